"""Every kind of event and every state of a run is defined and handled. A failure says what is left to do."""

from functools import partial
from typing import get_args

import pytest

from ledger.audit.integrity.runs import _REQUIRED_RUN_STATES
from ledger.cli.replay import summarize_event
from ledger.cli.runs import STATUS_STYLES
from ledger.events.bodies.approvals import PlanDecided
from ledger.events.bodies.branches import BranchRemoved
from ledger.events.bodies.operations import OutcomeBody
from ledger.events.catalog import EVENT_KINDS, EventKind, EventRole
from ledger.events.envelope import new_event
from ledger.events.run_state import RUN_STATES, RunState
from ledger.lifecycle import approvals, proposals, run_fold
from ledger.lifecycle.run import OutcomeName
from ledger.projections import node_fold
from ledger.projections.claims import OWNERSHIP_KINDS
from ledger.web.dashboard.rendering import STATES

NOT_FOLDED = {
    "checkpoint.published",
    "destination.frozen",
    "destination.unfrozen",
    "loss.accepted",
    "policy.changed",
    "server.identified",
    "sync.paused",
    "sync.unpaused",
    "writer.opened",
}
"""The kinds whose body no projection reads."""
NOT_SUMMARIZED = {
    "approval.requested",
    "branch.opened",
    "branch.removed",
    "plan.narrowed",
    "plan.superseded",
    "policy.changed",
    "proposal.ended",
    "rejection.withdrawn",
    "run.applied",
    "run.failed",
    "run.interrupted",
    "run.proposed",
}
"""The kinds that ``replay`` lists without details."""


@pytest.mark.parametrize("kind", EventKind)
def test_kind_is_defined(kind: EventKind) -> None:
    assert kind in EVENT_KINDS, "Add a row to EVENT_KINDS in ledger/events/catalog.py."
    definition = EVENT_KINDS[kind]
    is_ending = definition.role is EventRole.ENDING
    is_outcome = definition.role is EventRole.OUTCOME
    assert is_ending == (definition.state is not None), "Give a state to an ending, and to nothing else."
    assert is_outcome == kind.startswith("operation."), (
        "The database takes every `operation.*` event for an outcome, and no other. Change the name or the role."
    )
    if is_outcome:
        assert definition.body in get_args(OutcomeBody), (
            "Add its body to OutcomeBody in ledger/events/bodies/operations.py."
        )
        name = kind.removeprefix("operation.")
        assert name in get_args(OutcomeName), "Add it to OutcomeName, and count it, in ledger/lifecycle/run.py."


@pytest.mark.parametrize("kind", sorted(EVENT_KINDS.keys() - NOT_FOLDED))
def test_kind_is_folded(kind: EventKind) -> None:
    definition = EVENT_KINDS[kind]
    folds = (run_fold, node_fold, approvals, proposals)
    # Ruff removes unused imports, so a fold that has the name of a body also uses it.
    assert any(hasattr(fold, definition.body.__name__) for fold in folds), (
        f"Handle {definition.body.__name__} in {' or '.join(fold.__name__ for fold in folds)}. "
        "If no projection needs its body, add the kind to NOT_FOLDED."
    )
    if definition.role is EventRole.BINDING:
        assert kind in OWNERSHIP_KINDS, "Add it to OWNERSHIP_KINDS in ledger/projections/claims.py, or no fold gets it."


@pytest.mark.parametrize("kind", sorted(EVENT_KINDS.keys() - NOT_SUMMARIZED))
def test_kind_is_summarized(kind: EventKind) -> None:
    fields = EVENT_KINDS[kind].body.model_fields
    body = {name: {"actor": "ada"} if name == "commit" else "text" for name in fields}
    assert summarize_event(kind, body), (
        "Show its main values in summarize_event in ledger/cli/replay.py, or add the kind to NOT_SUMMARIZED."
    )


def test_verifier_has_a_rule_for_every_event_of_a_run() -> None:
    kinds = {kind for kind, definition in EVENT_KINDS.items() if definition.role is not EventRole.BINDING}
    assert set(_REQUIRED_RUN_STATES) == kinds, (
        "Say when the event may occur in _REQUIRED_RUN_STATES in ledger/audit/integrity/runs.py. "
        "If it moves the run on, add it to _RUN_STATES_AFTER too."
    )


@pytest.mark.parametrize("state", RunState)
def test_state_is_defined_and_rendered(state: RunState) -> None:
    assert state in RUN_STATES, "Add a row to RUN_STATES in ledger/events/run_state.py."
    assert state in STATUS_STYLES, "Give it a colour in STATUS_STYLES in ledger/cli/runs.py."
    assert state in STATES, "Give it a label in STATES in ledger/web/dashboard/rendering.py."


def test_kind_follows_from_the_body_unless_several_kinds_share_it() -> None:
    build = partial(new_event, url="http://infrahub", branch="main", key=0)
    decision = PlanDecided(plan_checksum="", actor="ada", token_id=None, reason="")

    assert build(BranchRemoved(branch="work")).kind == "branch.removed"
    assert build(decision, kind=EventKind.PLAN_REJECTED).kind == "plan.rejected"
    for wrong_kind in (None, EventKind.RUN_APPLIED):
        with pytest.raises(TypeError, match="PlanDecided"):
            build(decision, kind=wrong_kind)
