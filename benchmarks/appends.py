"""Timing of single appends, made as the writer makes them."""

import time
from collections.abc import Iterator

from ledger.core.binding import DestinationBinding
from ledger.database.embedded import Dsns
from ledger.database.log import InFlight, Lease
from ledger.events.bodies.operations import OperationApplied
from ledger.events.envelope import NewEvent, new_outcome
from ledger.store.append import WriterStore
from ledger.store.ledger import Ledger


class AppendTimer:
    """Appends ``count`` outcomes of a new run in each round."""

    def __init__(self, writer: WriterStore, lease: Lease, count: int) -> None:
        self._writer = writer
        self.lease = lease
        self.count = count
        self._rounds = 0

    @classmethod
    async def claim(cls, writer: WriterStore, dsns: Dsns, binding: DestinationBinding, count: int) -> AppendTimer:
        """Claim the binding."""
        async with await Ledger.open(dsns.writer) as ledger:
            binding_id = await ledger.bindings.register(binding)
        lease = await writer.claim(binding_id, owner="bench", ttl=3600, settle=0, host="host")
        return cls(writer, lease, count)

    async def time_append(self) -> float:
        """Run one round and return the seconds per event."""
        events = self.build_events()
        started = time.perf_counter()
        for ordinal, event in enumerate(events, start=1):
            marker = InFlight(event.run_id or "", ordinal, 1) if ordinal < self.count else None
            await self._writer.append(self.lease, [event], in_flight=marker)
        return (time.perf_counter() - started) / self.count

    async def release(self) -> None:
        """Release the lease."""
        await self._writer.release(self.lease)

    def build_events(self) -> list[NewEvent]:
        """Return the outcomes for the next round."""
        self._rounds += 1
        return list(self._build_outcomes(f"20261130T120000-{self._rounds:08x}"))

    def _build_outcomes(self, run_id: str) -> Iterator[NewEvent]:
        for ordinal in range(self.count):
            node = f"18c1f3a0-{ordinal:04x}-4c5e-b3a1-0123456789ab"
            yield new_outcome(
                OperationApplied(node_id=node, sent_ms=ordinal, duration_ms=2),
                url=self.lease.url,
                branch=self.lease.branch,
                run_id=run_id,
                operation_id=f"op_{ordinal * 2654435761 % 2**64:016x}",
                ordinal=ordinal,
                attempt=1,
            )
