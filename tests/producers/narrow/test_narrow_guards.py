"""Every guard, hold cause and input of the planner has a check that keeps a narrow pass from getting around it.

Whoever adds one must decide whether it looks at objects that the changed row does not link to. If so, it needs a row in
the table of ``producers/narrow/guards.py``, and a test in ``test_holds.py``.
"""

import ast
from collections import Counter
from dataclasses import fields

from ledger.plan.holds import HOLD_CAUSES
from producers.narrow import guards
from producers.narrow.edits import find_edits
from producers.narrow.planner import _NarrowPlanner
from producers.planner.decisions import Decisions
from producers.planner.request import LedgerState
from scripts.paths import ROOT

ADVICE = "Assign it to a check here. See 'To add a guard' in ledger/plan/holds.py."

ONLY_UPDATES = (find_edits, guards.require_plain_updates)
"""A narrow plan neither creates, deletes, releases nor adopts."""

SAME_KEYS = guards.list_compared_fields
"""No key, serial number or link changes."""

FEW_EDITS = guards.require_plain_edits
AT_REST = guards.allows_narrow_passes
UNDECIDED = guards.require_no_decisions

IN_THE_EXCERPT = _NarrowPlanner._plan_twice
"""The rule looks only at an object and its peers, or at records of the ledger that the excerpt is planned with."""

# fmt: off
CAUSES_BY_CHECK = {
    ONLY_UPDATES: {"unconfirmed_delete", "incomplete_source", "claimed_elsewhere", "undecided_delete"},
    SAME_KEYS: {"reassigned_ids", "similar_key"},
    (SAME_KEYS, AT_REST, guards.find_settled_records): {"doubted_match"},
    FEW_EDITS: {"mass_delete"},
    (AT_REST, guards.require_own_allowance): {"approval_rule"},
    AT_REST: {"destination_changed", "ledger_behind", "branch_agnostic"},
    guards.require_confirmed_settings: {"source_changed"},
    (IN_THE_EXCERPT, UNDECIDED): {"manual_edit", "reverted_change"},
}

# Each module with the number of places in which it makes a ``Hold`` or a ``Doubt``.
GUARDS_BY_CHECK = {
    ONLY_UPDATES: {
        "planner/deletes/prune": 3, "planner/match/excluded": 1, "planner/match/totals": 1, "planner/match/twins": 1,
        "planner/match/suspected_renames": 2, "planner/triage/adopted": 1, "planner/triage/entered_values": 2,
        "planner/triage/exemptions": 1, "planner/triage/mass_deletes": 1, "lifecycle/kept_objects": 3,
    },
    SAME_KEYS: {"planner/match/renames": 1, "planner/match/similar_keys": 2},
    (SAME_KEYS, AT_REST, guards.find_settled_records): {
        "planner/match/serial_doubts": 5, "planner/match/moved_names": 2, "planner/order/doubted_changes": 1,
    },
    guards.is_supported: {"planner/match/reused_names": 1},
    FEW_EDITS: {"planner/triage/mass_loss": 1},
    AT_REST: {"lifecycle/approval_rules": 3},
    guards.require_own_allowance: {"lifecycle/field_rules": 1},
    (ONLY_UPDATES, AT_REST, guards.require_confirmed_settings): {"planner/triage/guards": 5},
    UNDECIDED: {"lifecycle/approvals": 2},
    IN_THE_EXCERPT: {"planner/ownership/drift": 1, "planner/triage/reverts": 1},
}

INPUTS_BY_CHECK = {
    # The excerpt is planned without the decisions, so none may concern it.
    UNDECIDED: {
        "decisions", "waiting", "waiting_claims", "waiting_targets", "rejected", "rejected_claims", "undecided",
        "left_out", "kept_by_others", "transferred_rejections", "proposed_claims", "requested_claims", "outgoing_keys",
    },
    AT_REST: {
        "partial_requests", "rejected_matches", "proposal", "proposed", "deliver", "requires_proposal",
        "failed_writes", "destination_change", "past_writes", "max_deletes",
    },
    guards.require_confirmed_settings: {"fingerprints", "mapping_version", "mapped_kinds"},
    ONLY_UPDATES: {"releases", "has_pruning_schedule"},
    guards.is_supported: {"list_former_values"},
    IN_THE_EXCERPT: {
        "ledger_id", "position", "revision", "server", "ownership", "unstable_writes", "missed_nodes",
        "reverted_writes", "remapped_plans", "approval", "field_usage", "scopes", "require_scope",
    },
}
# fmt: on


def count_guards():
    counts = Counter()
    for folder in (ROOT / "producers/planner", ROOT / "ledger/lifecycle"):
        for path in folder.rglob("*.py"):
            module = path.relative_to(folder.parent).with_suffix("").as_posix()
            for node in ast.walk(ast.parse(path.read_bytes())):
                if isinstance(node, ast.Call) and ast.unparse(node.func) in ("Hold", "Doubt"):
                    counts[module] += 1
    return dict(counts)


def test_every_hold_cause_has_a_check():
    assert set(HOLD_CAUSES) == set().union(*CAUSES_BY_CHECK.values()), ADVICE


def test_every_guard_has_a_check():
    known = {module: count for modules in GUARDS_BY_CHECK.values() for module, count in modules.items()}

    assert count_guards() == known, ADVICE


def test_every_input_from_the_ledger_has_a_check():
    inputs = {field.name for field in (*fields(LedgerState), *fields(Decisions))}

    assert inputs == set().union(*INPUTS_BY_CHECK.values()), ADVICE
