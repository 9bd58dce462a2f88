"""A ledger with several sources, actors and outcomes, for audit tests.

Runs, in order:

    run-create   netbox    ada   creates the tags red, blue and green
    run-update   library   bob   updates red (unknown, resumed by eve, applied), then fails on blue
    run-doubt    netbox    ada   updates red (unknown) and never attempts blue
    run-delete   netbox    ada   records the delete of green
"""

import hashlib
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ledger.events.bodies.runs import RunResumed
from ledger.events.commit import Policy
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import CoverageLine, SourceEdit, summarise_coverage
from ledger.plan.ids import TargetId
from ledger.plan.manifest import EXTENDED_FORMAT_VERSION, encode_checksum_body, plan_checksum
from ledger.plan.model import PlannedOperation
from tests.support.ledgers.events import BRANCH, URL
from tests.support.ledgers.recorded_runs import RecordedPlan, Recorder, copy_scenario, make_commit
from tests.support.plans.operations import create, delete, update
from tests.support.servers.postgres import PostgresServer

TAG = "BuiltinTag"


def tag(name: str, **fields: Any) -> PlannedOperation:
    """Build a create of a tag."""
    return create(TAG, {"name": name}, {"name": name, **fields})


def changed_tag(name: str, **fields: Any) -> PlannedOperation:
    """Build an update of a tag."""
    return update(TAG, {"name": name}, {"name": name, **fields}, destination_id=f"node-{name}")


def make_covered_plan(
    run_id: str,
    source: str,
    operations: Sequence[PlannedOperation],
    observed: Mapping[str, Mapping[str, Any]] | None = None,
    *,
    unchanged: Sequence[str] = (),
    claims: Sequence[ClaimChange] | None = None,
    partial_updates: bool = False,
    message: str | None = None,
    edited_fields: Sequence[str] = (),
) -> RecordedPlan:
    """Build a plan with the coverage that the planner would write.

    ``observed`` maps each updated tag to its previous values. ``unchanged`` names tags that have no operation.
    ``message`` is what somebody has written in the source's change log, for each operation. It is about the whole
    object, unless there are ``edited_fields``.
    """
    ordered = sorted(operations, key=lambda operation: (operation.tier, operation.operation_id))
    lines = b"".join(operation.line() for operation in ordered)
    covered = [
        _build_coverage(operation, (observed or {}).get(operation.identity["name"], {}))
        for operation in ordered
        if not operation.step
    ]
    if message is not None:
        edit = SourceEdit(user="ada", time="2026-11-29T11:00:00Z", message=message, fields=list(edited_fields))
        covered = [line.model_copy(update={"source_edits": [edit]}) for line in covered]
    covered += [_build_line("none", name, destination_id=f"node-{name}") for name in unchanged]
    covered.sort(key=lambda line: line.order)
    coverage = tuple(line.line() for line in covered)
    is_extended = any(operation.needs_extended_format for operation in ordered)
    document = {
        "format_version": EXTENDED_FORMAT_VERSION if is_extended else 3,
        "run_id": run_id,
        "created_at": "2026-11-29T12:00:00.000000+00:00",
        "config_version": "v1",
        "source": source,
        "source_snapshot": [],
        "operations_count": len(ordered),
        "delete_operations_computed": True,
        "destination_binding": {"url": URL, "branch": BRANCH},
        "coverage": summarise_coverage(coverage).model_dump(),
    }
    if partial_updates:
        document["partial_updates"] = True
    claim_lines = tuple(change.line() for change in sorted(claims or (), key=lambda change: change.node))
    if claims is not None:
        document["claims"] = {"digest": hashlib.sha256(b"".join(claim_lines)).hexdigest(), "count": len(claims)}
    checksum = plan_checksum(document, lines)
    manifest = canonical_json_bytes({**document, "plan_checksum": checksum})
    return RecordedPlan(
        run_id, source, tuple(ordered), manifest, encode_checksum_body(document), checksum, coverage, claim_lines
    )


def _build_coverage(operation: PlannedOperation, observed: Mapping[str, Any]) -> CoverageLine:
    action = {"create": "create", "update": "update", "delete": "remove"}[operation.action]
    payload = operation.payload or {}
    differences = {name: {"observed": value, "desired": payload.get(name)} for name, value in observed.items()}
    node_id = None if action == "create" else operation.destination_id or f"node-{operation.identity['name']}"
    return _build_line(
        action,
        operation.identity["name"],
        kind=operation.kind,
        identity=operation.identity,
        operation_id=operation.operation_id,
        differences=differences,
        destination_id=node_id,
        tier=operation.tier,
    )


def _build_line(action: str, name: str, **fields: Any) -> CoverageLine:
    return CoverageLine.model_validate(
        {
            "kind": TAG,
            "identity": {"name": name},
            "action": action,
            "entry": {"index": 0, "name": "tags"},
            "providers": {"source": "jsonl", "destination": "infrahub"},
            **fields,
        }
    )


async def commit(recording: Recorder, plan: RecordedPlan, *, actor: str, reason: str) -> None:
    """Commit and store a plan with the given actor and reason."""
    plan_commit = make_commit(plan).model_copy(update={"actor": actor, "reason": reason})
    await recording.ledger.inbox.submit_commit(recording.binding_id, plan_commit)
    await recording.store(plan)


CREATED = make_covered_plan(
    "run-create", "netbox", [tag("red", description="a", tags=["x"]), tag("blue", description="b"), tag("green")]
)
UPDATED = make_covered_plan(
    "run-update",
    "library",
    [changed_tag("red", description="warm", tags=["x"]), changed_tag("blue", description="cold")],
    {"red": {"description": "a"}, "blue": {"description": "b"}},
    unchanged=[f"other-{number}" for number in range(20)],
)
DOUBTED = make_covered_plan(
    "run-doubt",
    "netbox",
    [changed_tag("red", description="a"), changed_tag("blue", description="blue again")],
    {"red": {"description": "warm"}, "blue": {"description": "b"}},
)
DELETED = make_covered_plan(
    "run-delete",
    "netbox",
    [delete(TAG, {"name": "green"})],
    claims=[ClaimChange(kind=TAG, node=TargetId("node-green"))],
)
SCENARIO_PLANS = (CREATED, UPDATED, DOUBTED, DELETED)


async def record_audit_scenario(recording: Recorder) -> None:
    """Record the four runs."""
    await commit(recording, CREATED, actor="ada", reason="first import")
    await recording.started(CREATED)
    for ordinal in range(len(CREATED.operations)):
        await recording.outcome(CREATED, ordinal, "applied")
    await recording.ended(CREATED, "run.applied")
    await _record_update(recording)
    await commit(recording, DOUBTED, actor="ada", reason="ticket 7")
    await recording.started(DOUBTED)
    await recording.outcome(DOUBTED, 0, "unknown")
    await recording.ended(DOUBTED, "run.interrupted")
    await commit(recording, DELETED, actor="ada", reason="")
    await recording.started(DELETED)
    await recording.outcome(DELETED, 0, "skipped")
    await recording.ended(DELETED, "run.applied")


async def _record_update(recording: Recorder) -> None:
    await commit(recording, UPDATED, actor="bob", reason="colours of the year")
    await recording.started(UPDATED)
    await recording.outcome(UPDATED, 0, "unknown")
    await recording.ended(UPDATED, "run.interrupted")
    await recording.submit_resume(UPDATED, by="eve", reason="looked, it is safe")
    body = RunResumed(actor="eve", reason="looked, it is safe", from_ordinal=0, policy=Policy())
    await recording.event("run.resumed", body, UPDATED.run_id, n="resume")
    await recording.outcome(UPDATED, 0, "applied", attempt=2)
    await recording.outcome(UPDATED, 1, "failed")
    await recording.ended(UPDATED, "run.failed", n=1)


def create_audit_database(server: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield the DSNs of a fresh copy of this scenario."""
    yield from copy_scenario(server, record_audit_scenario)
