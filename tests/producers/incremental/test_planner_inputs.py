"""The shortcut of a pass accounts for every input of the planner.

An input that it does not know can change unnoticed until the daily full read. So whoever adds one must say here what
notices its change. ``test_shortcut.py`` tests those checks.
"""

from dataclasses import fields

from ledger.app.sync.shortcut import Shortcut
from producers.planner.decisions import Decisions
from producers.planner.match.missing_nodes import depends_on_default_branch
from producers.planner.request import LedgerState, PlanRequest

# fmt: off
INPUTS_BY_CHECK: dict[object, set[str]] = {
    # These change only with an event, or with the whole log.
    Shortcut._are_events_harmless: {
        "ledger_id", "position", "revision", "fingerprints", "mapping_version", "mapped_kinds", "remapped_plans",
        "list_former_values", "past_writes", "failed_writes", "reverted_writes",
        "waiting", "waiting_claims", "waiting_targets", "partial_requests", "requested_claims",
        "rejected", "rejected_claims", "rejected_matches", "undecided", "transferred_rejections", "kept_by_others",
        "left_out", "field_usage",
    },
    # Apart from events, these follow the schedules, an unrecorded policy, and other sources' settings and passes.
    Shortcut._has_ledger_changed: {
        "ownership", "outgoing_keys", "has_pruning_schedule",
        "approval", "max_deletes", "scopes", "require_scope", "requires_proposal",
    },
    # These also follow Infrahub's deployment id and its Proposed Changes.
    Shortcut._find_change: {"server", "destination_change", "proposal", "proposed", "proposed_claims"},
    # These also follow the time.
    Shortcut._find_due_work: {"clock", "releases", "retry_policy", "unstable_writes"},
    # The options are hashed as a whole, which includes any new one.
    Shortcut._hash_configuration: {"options", "deliver"},
    Shortcut._follow_destination: {"reader"},
    depends_on_default_branch: {"default_reader"},
}
# fmt: on

WITHOUT_CHECK = {
    "ledger": "Its fields are listed one by one.",
    "decisions": "Its fields are listed one by one.",
    "root": "The saved pass is in that directory.",
    "missed_nodes": "They only hold a new rename, and a pass that finds one has planned.",
    "find_read_times": "It only names who edited the row of a new change.",
    "actor": "It only names who gave an option.",
    "record_missed_nodes": "It is an output.",
    "progress": "It is an output.",
    "explain": "It only words an error.",
}


def test_shortcut_knows_every_input_of_the_planner() -> None:
    inputs = {field.name for field in (*fields(PlanRequest), *fields(LedgerState), *fields(Decisions))}
    known = set(WITHOUT_CHECK).union(*INPUTS_BY_CHECK.values())

    assert inputs == known, "See 'To add an input of the planner' in producers/planner/request.py."
