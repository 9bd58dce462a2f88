"""The writer's interfaces to the ledger, and the connector that implements them with PostgreSQL."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass
from typing import Literal, Protocol

from consumers.writer.settings import WriterSettings
from ledger.approvals.model import Approval
from ledger.core.binding import DestinationBinding
from ledger.events.catalog import NewEvent, PolicyChanged, StoredEvent
from ledger.events.commit import PlanCommit
from ledger.ownership.model import Ownership
from ledger.plan.read import PlanArtifact
from ledger.store.inbox import CommandState, RunCommand
from ledger.store.ledger import Ledger
from ledger.store.log import AppendResult, BindingRow, InFlight, Lease
from ledger.store.writer import WriterStore


class StopCommandPort(Protocol):
    """A source of stop commands."""

    async def get_pending_stop(self, binding_id: int, run_id: str) -> RunCommand | None: ...  # noqa: D102 - see LedgerPort


class LedgerPort(Protocol):
    """The methods of :class:`ledger.store.ledger.Ledger` that the writer uses. None needs the lease."""

    async def register_binding(self, binding: DestinationBinding) -> int: ...  # noqa: D102 - see the class

    async def get_binding(self, binding: DestinationBinding) -> BindingRow | None: ...  # noqa: D102

    async def list_open_commands(self, binding_id: int) -> list[RunCommand]: ...  # noqa: D102

    async def get_pending_stop(self, binding_id: int, run_id: str) -> RunCommand | None: ...  # noqa: D102

    def iter_events(  # noqa: D102
        self, binding_id: int, *, after: int = 0, until: int | None = None, run_id: str | None = None
    ) -> AsyncIterator[StoredEvent]: ...

    async def get_run_commit(self, binding_id: int, run_id: str) -> PlanCommit | None: ...  # noqa: D102

    async def store_plan(self, binding_id: int, artifact: PlanArtifact, *, source: str) -> None: ...  # noqa: D102

    async def pause_source(self, binding_id: int, run_id: str, *, by: str, reason: str) -> None: ...  # noqa: D102

    def iter_plan_lines(self, checksum: str) -> AsyncIterator[bytes]: ...  # noqa: D102

    async def has_other_sources(self, binding_id: int, source: str) -> bool: ...  # noqa: D102

    async def get_last_policy(self, binding_id: int) -> tuple[int, PolicyChanged]: ...  # noqa: D102

    async def get_approval(self, binding_id: int, run_id: str) -> Approval | None: ...  # noqa: D102

    async def list_pending_approvals(  # noqa: D102
        self, binding_id: int, source: str | None = None
    ) -> list[Approval]: ...

    async def read_rejected_operations(self, binding_id: int, source: str) -> dict[str, Approval]: ...  # noqa: D102

    async def find_last_transfer(self, binding_id: int, source: str) -> int | None: ...  # noqa: D102

    async def find_newer_apply(  # noqa: D102
        self, binding_id: int, *, source: str, run_id: str, after_position: int
    ) -> int | None: ...

    async def get_last_applied_manifest(self, binding_id: int, source: str) -> bytes | None: ...  # noqa: D102

    async def read_ownership(  # noqa: D102
        self, binding_id: int, node_ids: Collection[str] | None = None, kinds: Collection[str] | None = None
    ) -> Ownership: ...

    async def find_nodes_by_key(  # noqa: D102
        self, binding_id: int, object_keys: Collection[bytes]
    ) -> dict[bytes, list[str]]: ...

    async def store_detail(self, data: bytes) -> str: ...  # noqa: D102


class WriterStorePort(Protocol):
    """The methods of :class:`ledger.store.writer.WriterStore`, which manage or need the lease."""

    async def claim(  # noqa: D102 - see the class
        self, binding_id: int, *, owner: str, ttl: float, settle: float, body_host: str, body_process_id: str
    ) -> Lease: ...

    async def renew(self, lease: Lease) -> None: ...  # noqa: D102

    async def release(self, lease: Lease) -> None: ...  # noqa: D102

    async def append(  # noqa: D102
        self,
        lease: Lease,
        events: Sequence[NewEvent],
        *,
        in_flight: InFlight | Literal["keep"] | None = "keep",
        settle: float | None = None,
        close_commands: Sequence[tuple[int, CommandState]] = (),
    ) -> AppendResult: ...

    async def close_command(self, lease: Lease, inbox_id: int, state: CommandState) -> None: ...  # noqa: D102


@dataclass(frozen=True, slots=True)
class StorePorts:
    """The two ports of one connection to the ledger."""

    ledger: LedgerPort
    writer: WriterStorePort


StoreConnector = Callable[[str], AbstractAsyncContextManager[StorePorts]]
"""Opens both ports for a DSN and closes them at the end of the block."""


def postgres_connector(settings: WriterSettings, *, allow_unsafe_fsync: bool = False) -> StoreConnector:
    """Return a connector to a PostgreSQL ledger.

    A call that loses its connection is retried for at most half the lease's TTL, so that it ends before another process
    can hold the lease. ``allow_unsafe_fsync`` lets tests use a server without fsync.
    """
    retry_for = settings.lease_ttl / 2

    @asynccontextmanager
    async def connect(dsn: str) -> AsyncIterator[StorePorts]:
        ledger = await Ledger.open(dsn, retry_for=retry_for, allow_unsafe_fsync=allow_unsafe_fsync)
        async with ledger:
            writer = await WriterStore.open(dsn, retry_for=retry_for, allow_unsafe_fsync=allow_unsafe_fsync)
            async with writer:
                yield StorePorts(ledger=ledger, writer=writer)

    return connect
