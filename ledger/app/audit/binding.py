"""Audit use cases for a single binding.

``Application.audit`` runs them on the shared ledger. The HTTP API runs them on read-only connections of its own.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ledger.app.audit.models import ChangeRecord, Evidence, Proof, StateRecord
from ledger.audit.checkpoints.proof import encode_proof, prove_operation
from ledger.audit.checkpoints.published import RecordedCheckpoint, list_checkpoints
from ledger.audit.checkpoints.verifier import require_known_bindings
from ledger.audit.export.layout import ExportManifest
from ledger.audit.history.state import iter_state_changes, iter_states
from ledger.audit.history.window import Bound, resolve_upper_bound
from ledger.audit.model.report import VerifyReport
from ledger.audit.verification.verify import verify_binding
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow

LedgerOpener = Callable[[], Awaitable[Ledger]]
Progress = Callable[[int, int], None]
"""Receives the number of events read and the total."""


@dataclass(frozen=True, slots=True)
class BindingAudit:
    """Queries and verifies the events of one binding."""

    ledger: Ledger
    row: BindingRow
    progress: Progress | None = None

    @asynccontextmanager
    async def reconnect(self, open_ledger: LedgerOpener, progress: Progress) -> AsyncIterator[BindingAudit]:
        """Yield a copy with its own connections, for use on another event loop."""
        async with await open_ledger() as ledger:
            yield BindingAudit(ledger, self.row, progress)

    async def resolve(self, bound: Bound | None) -> int:
        """Return the position of the last event at or before ``bound``. None means the head."""
        return await resolve_upper_bound(self.ledger, self.row, bound)

    async def get_hash(self, position: int) -> bytes:
        """Return the chain hash at a position, which identifies all events up to it. It is empty at position 0."""
        events = [event async for event in self.ledger.iter_events(self.row.id, after=position - 1, until=position)]
        return events[0].hash if events else b""

    async def iter_states(self, position: int, kind: str | None) -> AsyncGenerator[StateRecord, None]:
        """Yield the state of each object at a position."""
        states = iter_states(self.ledger, self.row, until=position, kind=kind, progress=self.progress)
        async with aclosing(states):
            async for state in states:
                yield StateRecord(self.row.url, self.row.branch, position, state)

    async def iter_changes(self, start: int, end: int, kind: str | None) -> AsyncGenerator[ChangeRecord, None]:
        """Yield the objects that differ between two positions."""
        changes = iter_state_changes(self.ledger, self.row, first=start, second=end, kind=kind, progress=self.progress)
        async with aclosing(changes):
            async for change in changes:
                yield ChangeRecord(self.row.url, self.row.branch, start, end, change)

    async def iter_ownership(self) -> AsyncGenerator[dict[str, Any], None]:
        """Yield the current position and precedence, and then the claims and owners of each object."""
        ownership = await self.ledger.read_ownership(self.row.id)
        yield {"position": ownership.position, "precedence": ownership.precedence.model_dump()}
        for node_id, item in ownership.objects.items():
            yield {"node_id": node_id, **item.model_dump(exclude_defaults=True)}

    async def iter_rejections(self, source: str) -> AsyncGenerator[dict[str, Any], None]:
        """Yield each change that the plans of a source must skip."""
        for fingerprint, item in (await self.ledger.read_rejected_operations(self.row.id, source)).items():
            yield {"fingerprint": fingerprint, "run_id": item.run_id, "note": item.describe_rejection()}

    def require_own_checkpoints(self, evidence: Evidence) -> None:
        """Raise ``CheckpointBindingError`` if a checkpoint belongs to another binding."""
        require_known_bindings(evidence.checkpoints, [self.row])

    async def verify(self, evidence: Evidence, *, ownership: bool = False) -> VerifyReport:
        """Verify the binding against those checkpoints that belong to it."""
        start = evidence.resume_from
        return await verify_binding(
            self.ledger,
            self.row.binding,
            progress=self.progress,
            checkpoints=evidence.checkpoints,
            resume_from=start if start and start.belongs_to(self.row.url, self.row.branch) else None,
            keys=evidence.keys,
            ownership=ownership,
        )

    async def list_checkpoints(self, *, before: int | None, limit: int) -> list[RecordedCheckpoint]:
        """Return the checkpoints recorded before a position, newest first."""
        return await list_checkpoints(self.ledger, self.row, before=before, limit=limit)

    async def prove(self, run_id: str, operation_id: str) -> Proof:
        """Build a proof of one operation's outcome."""
        document = await prove_operation(self.ledger, self.row, run_id, operation_id)
        return Proof(encode_proof(document), document["about"])

    async def export(self, folder: Path, *, row_group_size: int, ndjson: bool) -> ExportManifest:
        """Export the binding to a new or empty folder."""
        from ledger.audit.export.writer import export_binding  # pyarrow is slow to import

        return await export_binding(
            self.ledger, self.row, folder, row_group_size=row_group_size, ndjson=ndjson, progress=self.progress
        )
