"""Fast creation of large ledgers.

Appending a million outcomes one by one would take half an hour, so they are hashed here and loaded with COPY. Plans,
coverage reports and claims are stored as the writer stores them, and the real fold computes the projections.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from typing import Any

from benchmarks.server import open_connection
from ledger.core.binding import DestinationBinding
from ledger.events.catalog import OperationApplied, RunEnded, RunStarted, StoredEvent, new_event, new_outcome
from ledger.events.chain import event_hash
from ledger.events.commit import PlanCommit, Policy, commit_id
from ledger.plan.canonical import canonical_json_bytes, object_key
from ledger.plan.claims import Claim, ClaimChange, summarise_claims
from ledger.plan.coverage import CoverageLine, Difference, Providers, summarise_coverage
from ledger.plan.manifest import artifact_digest, encode_checksum_body, plan_checksum
from ledger.plan.model import PlannedOperation
from ledger.store.embedded import Dsns
from ledger.store.ledger import Ledger
from ledger.store.log import AppendResult, Lease
from ledger.store.writer import WriterStore
from tests.support.plans.operations import create, one, update

KIND = "DcimDeviceType"
_MAKER_KIND = "OrganizationManufacturer"
_SOURCE = "nightly"
_OLD, _NEW = "<old>", "<new>"
"""Placeholders for descriptions. Replacing them in encoded lines is much faster than encoding each plan again."""
_TIME = "2026-11-29T12:00:00.000000+00:00"
_COLUMNS = (
    "binding_id", "position", "event_id", "kind", "schema_version", "run_id", "operation_id", "ordinal", "attempt",
    "writer_epoch", "recorded_at", "body", "prev_hash", "hash",
)  # fmt: skip


async def record_inventory(dsns: Dsns, binding: DestinationBinding, *, makers: int, size: int, passes: int) -> None:
    """Fill a new binding with ``makers * size * passes`` applied operations, and update its projections.

    Each run writes ``size`` objects: a manufacturer and its device types, such as ``maker 3 / model 7``. The first
    pass creates all objects, and each later one changes their descriptions.
    """
    async with (
        await Ledger.open(dsns.writer) as ledger,
        await WriterStore.open(dsns.writer) as writer,
        open_connection(dsns.admin) as admin,
    ):
        binding_id = await ledger.register_binding(binding)
        lease = await writer.claim(binding_id, owner="bench", ttl=7200, settle=0, host="host")
        for plan in _build_plans(binding, makers=makers, size=size, passes=passes):
            await _record_run(ledger, writer, admin, lease, plan)
            await ledger.update_projections(binding_id)
        await writer.release(lease)
        await admin.execute("vacuum analyze")
        await admin.execute("checkpoint")


@dataclass(frozen=True)
class _Batch:
    """The operations of one run, and the encoded lines of its plan with placeholders for the descriptions."""

    operation_ids: Sequence[str]
    object_keys: Sequence[bytes]
    operations: Sequence[bytes]
    coverage: Sequence[bytes]
    claims: Sequence[bytes]


@dataclass(frozen=True)
class _Plan:
    """One run's plan as it is committed and stored."""

    commit: PlanCommit
    manifest: bytes
    body: bytes
    batch: _Batch


def _build_plans(binding: DestinationBinding, *, makers: int, size: int, passes: int) -> Iterator[_Plan]:
    for maker in range(makers):
        yield _build_plan(maker, binding, _fill_in(_build_batch(maker, size, is_new=True), revision=0))
    updates = [_build_batch(maker, size, is_new=False) for maker in range(makers)]
    for revision in range(1, passes):
        for maker, batch in enumerate(updates):
            yield _build_plan(revision * makers + maker, binding, _fill_in(batch, revision))


def _build_batch(maker: int, size: int, *, is_new: bool) -> _Batch:
    maker_identity = {"name": f"maker {maker}"}
    manufacturer = _build_operation(_MAKER_KIND, maker_identity, is_new=is_new)
    reference = {"identity": maker_identity, "peer_kind": _MAKER_KIND}
    identities = [{"manufacturer": reference, "name": f"model {number}"} for number in range(1, size)]
    device_types = [_build_operation(KIND, identity, is_new=is_new) for identity in identities]
    operations = sorted([manufacturer, *device_types], key=lambda operation: operation.order)

    coverage = sorted(map(_build_coverage, operations), key=lambda line: line.order)
    claims = [_build_claim(manufacturer, links={})]
    claims += [_build_claim(operation, links={"manufacturer": manufacturer.target}) for operation in device_types]
    return _Batch(
        operation_ids=[operation.operation_id for operation in operations],
        object_keys=[object_key(operation.kind, operation.identity) for operation in operations],
        operations=[operation.line() for operation in operations],
        coverage=[line.line() for line in coverage],
        claims=[claim.line() for claim in sorted(claims, key=lambda claim: claim.node)],
    )


def _build_operation(kind: str, identity: dict[str, Any], *, is_new: bool) -> PlannedOperation:
    payload = {"name": identity["name"], "description": _NEW}
    references = [one("manufacturer", _MAKER_KIND, **identity["manufacturer"]["identity"])] if kind == KIND else []
    if is_new:
        operation = create(kind, identity, payload, *references)
    else:
        node_id = _derive_node_id(object_key(kind, identity))
        operation = update(kind, identity, payload, *references, destination_id=node_id)
    return operation.model_copy(update={"tier": len(references)})


def _build_coverage(operation: PlannedOperation) -> CoverageLine:
    is_new = operation.action == "create"
    return CoverageLine(
        kind=operation.kind,
        identity=operation.identity,
        action="create" if is_new else "update",
        tier=operation.tier,
        operation_id=operation.operation_id,
        destination_id=operation.destination_id,
        differences={} if is_new else {"description": Difference(observed=_OLD, desired=_NEW)},
        providers=Providers(source="jsonl", destination="infrahub"),
    )


def _build_claim(operation: PlannedOperation, links: dict[str, str]) -> ClaimChange:
    claim = Claim(identity=operation.identity, values=operation.payload or {}, links=links)
    return ClaimChange(kind=operation.kind, node=operation.target, claim=claim)


def _derive_node_id(key: bytes) -> str:
    return str(uuid.UUID(bytes=key[:16]))


def _fill_in(batch: _Batch, revision: int) -> _Batch:
    old, new = f"revision {revision - 1}".encode(), f"revision {revision}".encode()

    def fill(lines: Sequence[bytes]) -> list[bytes]:
        return [line.replace(_OLD.encode(), old).replace(_NEW.encode(), new) for line in lines]

    return replace(batch, operations=fill(batch.operations), coverage=fill(batch.coverage), claims=fill(batch.claims))


def _build_plan(number: int, binding: DestinationBinding, batch: _Batch) -> _Plan:
    run_id = f"20261129T120000-{number:08x}"
    operations = b"".join(batch.operations)
    document = {
        "format_version": 3,
        "run_id": run_id,
        "created_at": _TIME,
        "config_version": "v1",
        "source": _SOURCE,
        "source_snapshot": [],
        "operations_count": len(batch.operations),
        "delete_operations_computed": True,
        "destination_binding": {"url": binding.url, "branch": binding.branch},
        "coverage": summarise_coverage(batch.coverage).model_dump(),
        "claims": summarise_claims(batch.claims).model_dump(),
        "partial_updates": True,
    }
    checksum = plan_checksum(document, operations)
    manifest = canonical_json_bytes({**document, "plan_checksum": checksum})
    commit = PlanCommit(
        commit_id=commit_id(run_id, checksum),
        run_id=run_id,
        binding=binding,
        plan_checksum=checksum,
        artifact_digest=artifact_digest(manifest, operations),
        format_version=3,
        operations_count=len(batch.operations),
        config_version="v1",
        source=_SOURCE,
        artifact=f"{_SOURCE}/{run_id}",
        actor="somebody",
        reason=f"CHG-{number}",
        committed_at=_TIME,
    )
    return _Plan(commit, manifest, encode_checksum_body(document), batch)


async def _record_run(ledger: Ledger, writer: WriterStore, admin: Any, lease: Lease, plan: _Plan) -> None:
    commit = plan.commit
    command = await ledger.submit_commit(lease.binding_id, commit)
    await ledger.store_plan_content(
        checksum=commit.plan_checksum,
        body=plan.body,
        lines=plan.batch.operations,
        object_keys=plan.batch.object_keys,
        coverage=plan.batch.coverage,
        claims=plan.batch.claims,
    )
    await ledger.store_artifact(
        binding_id=lease.binding_id,
        run_id=commit.run_id,
        checksum=commit.plan_checksum,
        source=commit.source,
        manifest=plan.manifest,
        digest=commit.artifact_digest,
    )
    run_event = partial(new_event, url=lease.url, branch=lease.branch, run_id=commit.run_id, key=0)
    count = commit.operations_count
    started = RunStarted(plan_checksum=commit.plan_checksum, operations_count=count, policy=Policy(), source=_SOURCE)
    head = await writer.append(lease, [run_event("run.started", started)])
    await _copy_outcomes(admin, lease, plan, head)
    ended = RunEnded(
        applied=count,
        skipped=0,
        not_attempted=0,
        failed_operation=None,
        failed_operation_wrote=None,
        last_ordinal=count - 1,
    )
    await writer.append(
        lease, [run_event("run.applied", ended)], in_flight=None, close_commands=[(command.inbox_id, "done")]
    )


async def _copy_outcomes(admin: Any, lease: Lease, plan: _Plan, head: AppendResult) -> None:
    last = [head.last_position, head.head_hash]

    def rows() -> Iterator[tuple[Any, ...]]:
        for event in _build_outcomes(lease, plan, head):
            last[:] = event.position, event.hash
            yield (
                lease.binding_id, event.position, event.event_id, event.kind, event.schema_version, event.run_id,
                event.operation_id, event.ordinal, event.attempt, event.writer_epoch, event.recorded_at,
                event.body.decode(), event.prev_hash, event.hash,
            )  # fmt: skip

    async with admin.transaction():
        await admin.copy_records_to_table("event", schema_name="ledger", columns=_COLUMNS, records=rows())
        await admin.execute(
            "update ledger.binding set head_position = $2, head_hash = $3 where id = $1", lease.binding_id, *last
        )


def _build_outcomes(lease: Lease, plan: _Plan, head: AppendResult) -> Iterator[StoredEvent]:
    previous = head.head_hash
    for ordinal, operation in enumerate(plan.batch.operation_ids):
        node_id = _derive_node_id(plan.batch.object_keys[ordinal])
        new = new_outcome(
            OperationApplied(node_id=node_id, sent_ms=ordinal * 2, duration_ms=2),
            url=lease.url,
            branch=lease.branch,
            run_id=plan.commit.run_id,
            operation_id=operation,
            ordinal=ordinal,
            attempt=1,
        )
        unhashed = StoredEvent(
            url=lease.url,
            branch=lease.branch,
            position=head.last_position + 1 + ordinal,
            event_id=new.event_id,
            kind=new.kind,
            schema_version=new.schema_version,
            run_id=new.run_id,
            operation_id=operation,
            ordinal=ordinal,
            attempt=1,
            writer_epoch=lease.epoch,
            recorded_at=datetime.now(UTC),
            body=new.body,
            prev_hash=previous,
            hash=b"",
        )
        previous = event_hash(unhashed)
        yield unhashed._replace(hash=previous)
