"""Builders and direct database access for tests of the store."""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

import asyncpg

from ledger.core.binding import DestinationBinding
from ledger.database.log import Lease
from ledger.events.bodies.operations import OperationApplied, OperationUnknown
from ledger.events.bodies.runs import RunEnded, RunStarted, RunStopped
from ledger.events.catalog import EventKind
from ledger.events.chain import event_hash
from ledger.events.commit import PlanCommit, Policy, commit_id
from ledger.events.envelope import NewEvent, new_event, new_outcome
from ledger.plan.canonical import canonical_json_bytes, canonical_operation_id, object_key
from ledger.store.append import WriterStore
from ledger.store.ledger import Ledger

BINDING = DestinationBinding(url="http://infrahub.example:8000", branch="main")
RUN = "20261129T1900-0a1b2c3d"


def make_commit(run_id: str = RUN, checksum: str = "c" * 64, *, source: str = "netbox", **changes: Any) -> PlanCommit:
    """Build a commit with an arbitrary checksum."""
    values: dict[str, Any] = {
        "commit_id": commit_id(run_id, checksum),
        "run_id": run_id,
        "binding": BINDING,
        "plan_checksum": checksum,
        "artifact_digest": "d" * 64,
        "format_version": 3,
        "operations_count": 3,
        "config_version": "config",
        "source": source,
        "artifact": f"{source}/{run_id}",
        "actor": "somebody",
        "policy": Policy(),
        "committed_at": "2026-11-29T19:00:00.000000+00:00",
    }
    return PlanCommit(**(values | changes))


def applied(lease: Lease, ordinal: int, *, run_id: str = RUN, attempt: int = 1, node_id: str = "node") -> NewEvent:
    """Build ``operation.applied`` with an operation id derived from the ordinal."""
    return applied_operation(lease, op_id(ordinal), ordinal, run_id=run_id, attempt=attempt, node_id=node_id)


def applied_operation(
    lease: Lease, operation: str, ordinal: int, *, run_id: str = RUN, attempt: int = 1, node_id: str = "node"
) -> NewEvent:
    """Build ``operation.applied`` for the given operation id."""
    body = OperationApplied(node_id=node_id, sent_ms=1, duration_ms=2)
    return new_outcome(
        body,
        url=lease.url,
        branch=lease.branch,
        run_id=run_id,
        operation_id=operation,
        ordinal=ordinal,
        attempt=attempt,
    )


def unknown(lease: Lease, ordinal: int, *, run_id: str = RUN, attempt: int = 1) -> NewEvent:
    """Build ``operation.unknown``."""
    body = OperationUnknown(error="ReadTimeout", message="no answer", sent=True, next_action="look")
    return new_outcome(
        body,
        url=lease.url,
        branch=lease.branch,
        run_id=run_id,
        operation_id=op_id(ordinal),
        ordinal=ordinal,
        attempt=attempt,
    )


def run_started(lease: Lease, *, run_id: str = RUN, n: int = 0) -> NewEvent:
    """Build ``run.started``."""
    body = RunStarted(plan_checksum="c" * 64, operations_count=3, policy=Policy(), source="netbox")
    return new_event(body, url=lease.url, branch=lease.branch, run_id=run_id, key=n)


def run_stopped(lease: Lease, *, run_id: str = RUN, n: int = 0) -> NewEvent:
    """Build ``run.stopped``."""
    body = RunStopped(actor="somebody", reason="test", last_ordinal=None)
    return new_event(body, url=lease.url, branch=lease.branch, run_id=run_id, key=n)


def run_interrupted(lease: Lease, *, run_id: str = RUN, n: int = 0) -> NewEvent:
    """Build ``run.interrupted`` at the first operation."""
    body = RunEnded(
        applied=0, skipped=0, not_attempted=2, failed_operation=op_id(0), failed_operation_wrote=None, last_ordinal=0
    )
    return new_event(body, kind=EventKind.RUN_INTERRUPTED, url=lease.url, branch=lease.branch, run_id=run_id, key=n)


def run_applied(lease: Lease, *, run_id: str = RUN, n: int = 0) -> NewEvent:
    """Build ``run.applied``."""
    body = RunEnded(
        applied=1, skipped=0, not_attempted=0, failed_operation=None, failed_operation_wrote=None, last_ordinal=0
    )
    return new_event(body, kind=EventKind.RUN_APPLIED, url=lease.url, branch=lease.branch, run_id=run_id, key=n)


def op_id(ordinal: int) -> str:
    """Return a well-formed operation id."""
    return f"op_{ordinal:016x}"


@dataclass(frozen=True)
class TinyPlan:
    """A minimal plan of tag creates, in the form that the store accepts."""

    checksum: str
    body: bytes
    lines: tuple[bytes, ...]
    object_keys: tuple[bytes, ...]
    operation_ids: tuple[str, ...]

    @classmethod
    def of(cls, names: list[str], *, note: str = "") -> TinyPlan:
        """Build a plan that creates these tags. ``note`` changes only the checksum."""
        identities = [{"name": name} for name in names]
        ids = [canonical_operation_id("create", "BuiltinTag", identity) for identity in identities]
        lines = tuple(
            canonical_json_bytes({"action": "create", "identity": identity, "kind": "BuiltinTag", "operation_id": id_})
            + b"\n"
            for identity, id_ in zip(identities, ids, strict=True)
        )
        body = canonical_json_bytes({"format_version": 3, "note": note})
        return cls(
            checksum=hashlib.sha256(body + b"".join(lines)).hexdigest(),
            body=body,
            lines=lines,
            object_keys=tuple(object_key("BuiltinTag", identity) for identity in identities),
            operation_ids=tuple(ids),
        )

    async def store(
        self, ledger: Ledger, coverage: list[bytes] | None = None, claims: list[bytes] | None = None
    ) -> None:
        """Store the plan."""
        await ledger.plans.store_content(
            checksum=self.checksum,
            body=self.body,
            lines=self.lines,
            object_keys=self.object_keys,
            coverage=coverage,
            claims=claims,
        )


@asynccontextmanager
async def open_writer(dsn: str, **options: Any) -> AsyncIterator[WriterStore]:
    """Open a writer store on a test cluster."""
    async with await WriterStore.open(dsn, allow_unsafe_fsync=True, **options) as store:
        yield store


@asynccontextmanager
async def connection_to(dsn: str) -> AsyncIterator[Any]:
    """Open a raw connection that bypasses the store."""
    connection = await asyncpg.connect(dsn)
    try:
        yield connection
    finally:
        await connection.close()


async def claim(store: WriterStore, binding_id: int, owner: str = "writer-1", *, ttl: float = 86400.0) -> Lease:
    """Claim a lease that does not expire during a test."""
    return await store.claim(binding_id, owner=owner, ttl=ttl, settle=30.0, host="host")


async def expire_lease(admin: Any, binding_id: int) -> None:
    """Move the end of the lease into the past, instead of waiting for it."""
    await admin.execute(
        "update ledger.binding set lease_expires_at = clock_timestamp() - interval '1 ms'"
        " where id = $1 and lease_owner is not null",
        binding_id,
    )


async def end_settle_period(admin: Any, binding_id: int) -> None:
    """Move the end of the settle period into the past."""
    await admin.execute(
        "update ledger.binding set settle_until = clock_timestamp() - interval '1 ms' where id = $1", binding_id
    )


async def until(condition: Callable[[], Any], *, within: float = 20.0) -> None:
    """Wait until an awaited condition is true; fails after ``within`` seconds."""
    async with asyncio.timeout(within):
        while not await condition():  # noqa: ASYNC110  # A database can only be polled.
            await asyncio.sleep(0.01)


async def assert_chain_intact(ledger: Ledger, binding_id: int) -> int:
    """Verify a binding's chain in Python and return the number of events."""
    position, previous = 0, bytes(32)
    async for event in ledger.events.iter_all(binding_id):
        position += 1
        assert event.position == position
        assert event.prev_hash == previous
        assert event.hash == event_hash(event)
        previous = event.hash
    row = next(row for row in await ledger.bindings.list_all() if row.id == binding_id)
    assert (row.head_position, row.head_hash) == (position, previous)
    return position
