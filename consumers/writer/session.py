"""Bundle the connections and state that a writer uses while it has the exclusive right to write to a destination."""

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial

import structlog

from consumers.writer.history import RunHistory, read_history
from consumers.writer.lease import LeaseGuard, LeaseKeeper
from consumers.writer.log import RunLog
from ledger.audit.integrity.witness import Witness
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError
from ledger.database.errors import StoreError
from ledger.infrahub.branches import BranchClient
from ledger.infrahub.destination import DestinationOpener
from ledger.infrahub.errors import DestinationReadError
from ledger.store.ledger import Ledger

_log = structlog.get_logger(__name__)

BranchClaimer = Callable[[str], AbstractAsyncContextManager["WriterSession"]]


@dataclass(frozen=True, slots=True)
class WriterSession:
    """The resources of a writer that holds the lease on ``binding``.

    ``claim_branch`` returns a session for any branch of the same server, or raises ``LeaseHeldError``. If this writer
    already holds that lease, the existing session is returned.
    """

    binding: DestinationBinding
    ledger: Ledger
    keeper: LeaseKeeper
    opener: DestinationOpener
    claim_branch: BranchClaimer
    witness: Witness

    @property
    def binding_id(self) -> int:
        """The binding's id in the ledger."""
        return self.keeper.lease.binding_id

    async def check_log(self) -> None:
        """Raise ``LostEventsError`` if the log has lost events.

        Otherwise remember its head for the next append to check.
        """
        seen = [self.keeper.head] if self.keeper.head else []
        self.keeper.head = await self.witness.check(self.ledger, self.binding, seen)

    async def read_history(self, run_id: str) -> RunHistory:
        """Return the recorded state of a run."""
        return await read_history(run_id, self.ledger.events.iter_all(self.binding_id, run_id=run_id))

    async def open_log(self, run_id: str) -> RunLog:
        """Return the log of a run, to append to it."""
        return RunLog(self.keeper, await self.read_history(run_id))

    @asynccontextmanager
    async def open_branches(self) -> AsyncIterator[BranchClient]:
        """Connect to the server. Every request is checked against the lease.

        Writes through this client have no in-flight marker. Each write therefore checks the database for a freeze, and
        can raise ``DestinationFrozenError``.
        """
        await self.keeper.renew_if_needed()
        async with self.opener(self.binding, run_id="", guard=LeaseGuard(self.keeper)) as destination:
            destination.branches.before_write = partial(self.ledger.freezes.require_unfrozen, self.binding_id)
            yield destination.branches

    @asynccontextmanager
    async def recording_outage(self) -> AsyncIterator[None]:
        """Record an outage that ends the block, and raise its error again. No event says why a run stays queued."""
        try:
            yield
        except DestinationReadError as error:
            if error.is_outage:
                with suppress(StoreError):  # Do not hide the error that the caller can act on.
                    await self.ledger.outages.record(self.binding, str(error))
            raise

    async def update_projections(self) -> None:
        """Update the projections for readers that may not do so. This runs between runs, so it slows no write."""
        try:
            await self.ledger.projections.catch_up(self.binding_id)
        except ApplyLedgerError as error:  # Everything is in the log, and the next admission tries again.
            _log.warning("projections not updated", error=str(error))
