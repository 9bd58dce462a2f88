"""Fast creation of large ledgers.

Appending and folding a million outcomes would take most of an hour. The runs that create the objects are real, except
that their outcomes are hashed here and loaded with COPY. Later runs are copies of their rows, made with SQL, so the
result has realistic tables and indexes, but passes ``verify`` only without them.
"""

import uuid
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Any

from benchmarks.server import open_connection
from ledger.core.binding import DestinationBinding
from ledger.database.embedded import Dsns
from ledger.database.log import AppendResult, Lease
from ledger.events.bodies.approvals import ApprovalRequested
from ledger.events.bodies.operations import OperationApplied
from ledger.events.bodies.runs import RunEnded, RunStarted
from ledger.events.catalog import EventKind
from ledger.events.chain import event_hash
from ledger.events.commit import PlanCommit, Policy, commit_id
from ledger.events.envelope import StoredEvent, new_event, new_outcome
from ledger.plan.canonical import canonical_json_bytes, object_key
from ledger.plan.claims import Claim, ClaimChange, HeldLoss, summarise_claims
from ledger.plan.coverage import CoverageLine, MappingEntry, Providers, summarise_coverage
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.manifest import artifact_digest, encode_checksum_body, plan_checksum
from ledger.plan.model import PlannedOperation
from ledger.store.append import WriterStore
from ledger.store.ledger import Ledger
from tests.support.plans.operations import create, one

KIND = "DcimDeviceType"
_MAKER_KIND = "OrganizationManufacturer"
_SOURCE = "nightly"
_TIME = "2026-11-29T12:00:00.000000+00:00"
_COLUMNS = (
    "binding_id", "position", "event_id", "kind", "schema_version", "run_id", "operation_id", "ordinal", "attempt",
    "writer_epoch", "recorded_at", "body", "prev_hash", "hash",
)  # fmt: skip

_RUN_ID = "run_id || '-' || copy"
_CHECKSUM = "sha256(plan_checksum || int4send(copy))"
_COPIED_COLUMNS: dict[str, dict[str, str]] = {
    "event": {"event_id": "gen_random_uuid()"},
    "inbox": {"inbox_id": "inbox_id + shift", "command_id": "gen_random_uuid()", "commit_id": "gen_random_uuid()"},
    "artifact": {},
    "plan_operation": {"plan_checksum": _CHECKSUM},
    "plan_coverage": {"plan_checksum": _CHECKSUM},
    "run": {"created": "0", "updated": "created"},
    "operation": {"action": "'update'"},
    "field_write": {
        "action": "'update'",
        "branch_position": "branch_position",
        "old": "to_jsonb('revision ' || (copy - 1))",
        "new": "to_jsonb('revision ' || copy)",
    },
    "ownership": {
        "claims": "replace(claims::text, 'revision 0', 'revision ' || copy)::json",
        "to_position": "case when copy < last_copy then to_position + shift end",
    },
}
"""The SQL expressions of the columns that differ in a copy, by table. Run ids and positions always do."""
_COPIED_ROWS = {"event": "run_id is not null", "field_write": "field = 'description'"}


async def record_inventory(dsns: Dsns, binding: DestinationBinding, *, makers: int, size: int, passes: int) -> None:
    """Fill an empty ledger with ``makers * size * passes`` applied operations, and their projections.

    Each run writes ``size`` objects: a manufacturer and its device types, such as ``maker 3 / model 7``. The first
    pass creates all objects, and each later one changes their descriptions a day later.
    """
    async with (
        await Ledger.open(dsns.writer) as ledger,
        await WriterStore.open(dsns.writer) as writer,
        open_connection(dsns.admin) as admin,
    ):
        binding_id = await ledger.bindings.register(binding)
        lease = await writer.claim(binding_id, owner="bench", ttl=3600, settle=0, host="host")
        for maker in range(makers):
            await _record_run(ledger, writer, admin, lease, _build_plan(binding, maker, size))
            await ledger.projections.update(binding_id)
        if passes > 1:
            await _copy_runs(admin, copies=passes - 1)
        await writer.release(lease)
        await admin.execute("vacuum analyze")
        await admin.execute("checkpoint")


async def record_request(
    dsns: Dsns, binding: DestinationBinding, *, maker: int, size: int, is_loss: bool = False
) -> None:
    """Add a run that waits for approval to create the ``size`` objects of another manufacturer, or to release them."""
    plan = _build_plan(binding, maker, size, is_loss=is_loss)
    request = ApprovalRequested(
        plan_checksum=plan.commit.plan_checksum,
        source=_SOURCE,
        holds=[Hold(cause="approval_rule", reason="it is large")],
        needs_approver=True,
        fingerprint=plan.commit.plan_checksum,
        policy=Policy(),
        created_at=_TIME,
    )
    async with await Ledger.open(dsns.writer) as ledger, await WriterStore.open(dsns.writer) as writer:
        binding_id = await ledger.bindings.register(binding)
        lease = await writer.claim(binding_id, owner="bench", ttl=3600, settle=0, host="host")
        command = await ledger.inbox.submit_commit(binding_id, plan.commit)
        await _store_plan(ledger, binding_id, plan)
        event = new_event(request, url=lease.url, branch=lease.branch, run_id=plan.commit.run_id, key=0)
        await writer.append(lease, [event], close_commands=[(command.inbox_id, "done")])
        await writer.release(lease)
        await ledger.projections.update(binding_id)


async def _copy_runs(admin: Any, copies: int) -> None:
    """Append copies of all runs, as updates. They keep their hashes, so the hash of the head does not change."""
    head = await admin.fetchval("select head_position from ledger.binding")
    await admin.execute("update ledger.ownership set to_position = from_position + $1", head)
    for table in _COPIED_COLUMNS:
        await _copy_rows(admin, table, copies, head)
    await admin.execute("update ledger.binding set head_position = $1", head * (copies + 1))
    await admin.execute("update ledger.projection_cursor set position = $1", head * (copies + 1))


async def _copy_rows(admin: Any, table: str, copies: int, head: int) -> None:
    rows = await admin.fetch(
        """select column_name from information_schema.columns
           where table_schema = 'ledger' and table_name = $1 and is_identity = 'NO' and is_generated = 'NEVER'""",
        table,
    )
    columns = [row["column_name"] for row in rows]
    changes = {name: f"{name} + shift" for name in columns if name.endswith("position")}
    changes["recorded_at"] = "recorded_at + copy * interval '24 hours'"
    changes |= {"run_id": _RUN_ID, **_COPIED_COLUMNS[table]}
    await admin.execute(f"""
        insert into ledger.{table} ({", ".join(columns)})
        select {", ".join(changes.get(name, name) for name in columns)}
        from (select copy, copy * {head} as shift, {copies} as last_copy from generate_series(1, {copies}) copy) copies
        cross join ledger.{table} original
        where {_COPIED_ROWS.get(table, "true")}
        order by copy, original.ctid
    """)


@dataclass(frozen=True)
class _Plan:
    """One run's plan as it is committed and stored."""

    commit: PlanCommit
    manifest: bytes
    body: bytes
    operations: Sequence[PlannedOperation]
    lines: Sequence[bytes]
    coverage: Sequence[bytes]
    claims: Sequence[bytes]


def _build_plan(binding: DestinationBinding, maker: int, size: int, *, is_loss: bool = False) -> _Plan:
    run_id = f"20261129T120000-{maker:08x}"
    operations = _build_operations(f"maker {maker}", size)
    if is_loss:
        claims = _encode_losses(operations)
        operations = []
    else:
        claims = _encode_claims(operations)
    lines = [operation.line() for operation in operations]
    coverage = _encode_coverage(operations)
    document = {
        "format_version": 3,
        "run_id": run_id,
        "created_at": _TIME,
        "config_version": "v1",
        "source": _SOURCE,
        "source_snapshot": [],
        "operations_count": len(operations),
        "delete_operations_computed": True,
        "destination_binding": {"url": binding.url, "branch": binding.branch},
        "coverage": summarise_coverage(coverage).model_dump(),
        "claims": summarise_claims(claims).model_dump(),
    }
    checksum = plan_checksum(document, b"".join(lines))
    manifest = canonical_json_bytes({**document, "plan_checksum": checksum})
    commit = PlanCommit(
        commit_id=commit_id(run_id, checksum),
        run_id=run_id,
        binding=binding,
        plan_checksum=checksum,
        artifact_digest=artifact_digest(manifest, b"".join(lines)),
        format_version=3,
        operations_count=len(operations),
        config_version="v1",
        source=_SOURCE,
        artifact=f"{_SOURCE}/{run_id}",
        actor="somebody",
        reason=f"CHG-{maker}",
        committed_at=_TIME,
    )
    return _Plan(commit, manifest, encode_checksum_body(document), operations, lines, coverage, claims)


def _build_operations(maker: str, size: int) -> list[PlannedOperation]:
    """Return the creates of a manufacturer and then of its device types, in plan order."""
    operations = [create(_MAKER_KIND, {"name": maker}, {"name": maker, "description": "revision 0"})]
    reference = one("manufacturer", _MAKER_KIND, name=maker)
    for number in range(1, size):
        name = f"model {number}"
        identity = {"manufacturer": reference.value, "name": name}
        operation = create(KIND, identity, {"name": name, "description": "revision 0"}, reference)
        operations.append(operation.model_copy(update={"tier": 1}))
    return sorted(operations, key=lambda operation: operation.order)


def _encode_coverage(operations: Sequence[PlannedOperation]) -> list[bytes]:
    lines = [
        CoverageLine(
            kind=operation.kind,
            identity=operation.identity,
            action="create",
            tier=operation.tier,
            operation_id=operation.operation_id,
            entry=MappingEntry(index=operation.tier, name=operation.kind),
            providers=Providers(source="jsonl", destination="infrahub"),
        )
        for operation in operations
    ]
    return [line.line() for line in sorted(lines, key=lambda line: line.order)]


def _encode_claims(operations: Sequence[PlannedOperation]) -> list[bytes]:
    manufacturer = operations[0]
    lines = []
    for operation in sorted(operations, key=lambda operation: operation.operation_id):
        links: dict[str, str] = {"manufacturer": manufacturer.target} if operation.kind == KIND else {}
        claim = Claim(identity=operation.identity, values=operation.payload or {}, links=links)
        lines.append(ClaimChange(kind=operation.kind, node=operation.target, claim=claim).line())
    return lines


def _encode_losses(creates: Sequence[PlannedOperation]) -> list[bytes]:
    """Return the claims that release the objects of some creates."""
    lines = []
    for number, operation in enumerate(creates):
        node = TargetId(str(uuid.UUID(int=number)))
        lines.append(ClaimChange(kind=operation.kind, node=node, loss=HeldLoss(identity=operation.identity)).line())
    return lines


async def _store_plan(ledger: Ledger, binding_id: int, plan: _Plan) -> None:
    commit = plan.commit
    await ledger.plans.store_content(
        checksum=commit.plan_checksum,
        body=plan.body,
        lines=plan.lines,
        object_keys=[object_key(operation.kind, operation.identity) for operation in plan.operations],
        coverage=plan.coverage,
        claims=plan.claims,
    )
    await ledger.plans.store_artifact(
        binding_id=binding_id,
        run_id=commit.run_id,
        checksum=commit.plan_checksum,
        source=commit.source,
        manifest=plan.manifest,
        digest=commit.artifact_digest,
    )


async def _record_run(ledger: Ledger, writer: WriterStore, admin: Any, lease: Lease, plan: _Plan) -> None:
    commit = plan.commit
    command = await ledger.inbox.submit_commit(lease.binding_id, commit)
    await _store_plan(ledger, lease.binding_id, plan)
    run_event = partial(new_event, url=lease.url, branch=lease.branch, run_id=commit.run_id, key=0)
    count = commit.operations_count
    started = RunStarted(plan_checksum=commit.plan_checksum, operations_count=count, policy=Policy(), source=_SOURCE)
    head = await writer.append(lease, [run_event(started)])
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
        lease,
        [run_event(ended, kind=EventKind.RUN_APPLIED)],
        in_flight=None,
        close_commands=[(command.inbox_id, "done")],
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
    for ordinal, operation in enumerate(plan.operations):
        node_id = str(uuid.uuid4())
        new = new_outcome(
            OperationApplied(node_id=node_id, sent_ms=ordinal * 2, duration_ms=2),
            url=lease.url,
            branch=lease.branch,
            run_id=plan.commit.run_id,
            operation_id=operation.operation_id,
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
            operation_id=operation.operation_id,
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
