"""The interface through which verification reads a ledger or an export."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Sequence
from typing import Protocol, runtime_checkable

from ledger.core.binding import DestinationBinding
from ledger.events.catalog import StoredEvent
from ledger.store.checkpoints import CheckpointEvent
from ledger.store.records import BindingRow, CommitRow, StoredArtifact, StoredOperation, StoredPlan

Progress = Callable[[int, int], None]
"""A callback that receives the number of events processed and the total."""


class AuditSource(Protocol):
    """The read methods of :class:`ledger.store.ledger.Ledger` that an export also provides."""

    async def get_binding(self, binding: DestinationBinding) -> BindingRow | None:
        """Return the current row of a binding."""
        ...

    async def list_bindings(self) -> list[BindingRow]:
        """Return all bindings."""
        ...

    def iter_events(
        self,
        binding_id: int,
        *,
        after: int = 0,
        until: int | None = None,
        run_id: str | None = None,
        page_size: int = 5000,
    ) -> AsyncIterator[StoredEvent]:
        """Yield events in order of position."""
        ...

    async def count_events(self, binding_id: int, *, after: int, until: int) -> int | None:
        """Count the rows in a range of the log, or return None if reading cannot miss any."""
        ...

    def iter_checkpoint_events(self, binding_id: int, *, after: int = 0, until: int) -> AsyncIterator[CheckpointEvent]:
        """Yield plan seals and checkpoints in order of position."""
        ...

    async def get_artifact(self, binding_id: int, run_id: str) -> StoredArtifact | None:
        """Return the stored manifest of a run."""
        ...

    async def get_plan(self, checksum: str) -> StoredPlan | None:
        """Return the header of a stored plan."""
        ...

    def iter_plan_operations(self, checksum: str) -> AsyncIterator[StoredOperation]:
        """Yield the lines of a plan with their index columns."""
        ...

    def iter_coverage_lines(self, checksum: str) -> AsyncIterator[bytes]:
        """Yield the coverage lines of a plan."""
        ...

    def iter_plan_lines(self, checksum: str) -> AsyncIterator[bytes]:
        """Yield the operation lines of a plan."""
        ...

    def iter_claim_lines(self, checksum: str) -> AsyncIterator[bytes]:
        """Yield the lines of a plan's claims file."""
        ...

    async def get_commit_row(self, binding_id: int, run_id: str) -> CommitRow | None:
        """Return the inbox row of a run's commit."""
        ...

    async def get_detail(self, sha256: str) -> bytes | None:
        """Return the full version of a list that was truncated in an event."""
        ...


@runtime_checkable
class HashedSource(AuditSource, Protocol):
    """A source that can also return pages of raw bytes, for batch verification."""

    def iter_encoded_events(
        self, binding_id: int, *, after: int = 0, until: int
    ) -> AsyncGenerator[tuple[Sequence[bytes], Sequence[bytes]], None]:
        """Yield pages of events as two columns: encoded events and stored hashes."""
        ...

    def iter_plan_batches(
        self, checksum: str
    ) -> AsyncGenerator[tuple[Sequence[bytes], Sequence[bytes], Sequence[bytes]], None]:
        """Yield pages of a plan as three columns: lines, operation ids and object keys."""
        ...
