"""A standard plan and the invariants that must hold after any fault."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Sequence

from ledger.events.catalog import OUTCOME_KINDS, WRITER_DIED, StoredEvent
from ledger.events.commit import Policy
from ledger.plan.model import PlannedOperation
from tests.support.harness.real_writer import RealWriter
from tests.support.plans.inventory_operations import (
    changed_manufacturer,
    deleted_manufacturer,
    device_type,
    interface_template,
    manufacturer,
)


def mixed_operations(known_id: str) -> list[PlannedOperation]:
    """Build creates, an update, a delete and creates of a kind keyed only by a constraint."""
    return [
        manufacturer("Juniper", description="first"),
        changed_manufacturer("Known", known_id, description="after"),
        deleted_manufacturer("Unlisted"),
        device_type("Juniper", "EX9214", slug="ex9214"),
        interface_template("Juniper", "EX9214", "xe-0/0/0"),
        interface_template("Juniper", "EX9214", "xe-0/0/1"),
    ]


def known_id(real: RealWriter) -> str:
    """Return the id of the seeded manufacturer, which is the same on every branch."""
    nodes = real.sandbox.store.branches[real.branch].nodes.values()
    return next(node.id for node in nodes if node.values.get("name") == "Known")


async def commit_mixed(real: RealWriter, run_id: str) -> list[PlannedOperation]:
    """Commit the standard plan with ``converge``, because a busy machine can lose a response."""
    return await real.commit(run_id, mixed_operations(known_id(real)), policy=Policy(on_unknown="converge"))


async def assert_invariants(real: RealWriter, run_id: str, operations: Sequence[PlannedOperation]) -> None:
    """Assert that each operation has an outcome, at most one success and no false failure."""
    events = await real.events(run_id)
    outcomes = [event for event in events if event.kind in OUTCOME_KINDS]
    successes = Counter(e.operation_id for e in outcomes if e.kind in ("operation.applied", "operation.skipped"))
    assert successes == Counter(operation.operation_id for operation in operations)
    assert not [event for event in outcomes if event.kind == "operation.failed"]
    attempts = Counter((event.operation_id, event.attempt) for event in outcomes)
    assert set(attempts.values()) == {1}
    for event in outcomes:
        if event.kind == "operation.unknown":
            assert json.loads(event.body)["wrote"] is None
    assert events[-1].kind == "run.applied"
    assert json.loads(events[-1].body)["not_attempted"] == 0
    row = await real.ledger.get_binding(real.binding)
    assert row is not None
    assert row.in_flight is None


def list_crash_outcomes(events: Sequence[StoredEvent]) -> list[StoredEvent]:
    """Return the outcomes that were recorded during takeovers."""
    return [e for e in events if e.kind == "operation.unknown" and json.loads(e.body)["error"] == WRITER_DIED]
