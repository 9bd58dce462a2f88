"""Open a connection pool to the ledger database, and provide the ledger's queries grouped by subject (ADR 0020)."""

from datetime import datetime
from typing import NamedTuple, Self

from ledger.database.connections import PooledSession, Timeouts
from ledger.database.log import BindingQueries, EventQueries
from ledger.database.plans import PlanQueries
from ledger.projections.projector import Projector
from ledger.store.approvals import ApprovalQueries
from ledger.store.branches import BranchQueries
from ledger.store.changes import ChangeQueries
from ledger.store.choices import ChoiceQueries
from ledger.store.feed import FeedQueries
from ledger.store.freezes import FreezeQueries
from ledger.store.history import HistoryQueries
from ledger.store.inbox import InboxQueries
from ledger.store.links import LinkQueries
from ledger.store.lost_events import LossQueries
from ledger.store.notes import NoteQueries
from ledger.store.outages import OutageQueries
from ledger.store.ownership import OwnershipQueries
from ledger.store.policies import PolicyQueries
from ledger.store.proposals import ProposalQueries
from ledger.store.runs import RunQueries
from ledger.store.schedules import ScheduleQueries
from ledger.store.servers import ServerQueries
from ledger.store.snapshots import SnapshotQueries
from ledger.store.sources import SourceQueries
from ledger.store.syncs import SyncQueries
from ledger.store.tokens import TokenQueries
from ledger.store.uploads import UploadQueries
from ledger.store.workers import WorkerQueries


class Login(NamedTuple):
    """A database login. An owner could rewrite the ledger."""

    name: str
    is_writer: bool
    is_owner: bool


class Ledger:
    """A pool of connections to the ledger, with a part for each subject. The parts share the pool.

    Use it as an async context manager, or call :meth:`close`::

        async with await Ledger.open(dsn) as ledger:
            await ledger.inbox.submit_commit(binding_id, commit)
            run = await ledger.runs.get(binding_id, commit.run_id)

    Any method of any part can raise ``LedgerUnavailableError`` once its retries are exhausted. A command may then have
    been recorded, but it is safe to submit it again. Two calls never share a transaction.
    """

    def __init__(self, session: PooledSession, *, is_projector: bool) -> None:
        """Create the parts. ``is_projector`` says whether the login may update the projections."""
        self._session = session
        self.bindings = BindingQueries(session)
        self.events = EventQueries(session, self.bindings)
        self.plans = PlanQueries(session)
        self.projections = Projector(session, is_projector=is_projector)
        self.servers = ServerQueries(session)
        self.sources = SourceQueries(session)
        self.workers = WorkerQueries(session)
        self.outages = OutageQueries(session)
        self.freezes = FreezeQueries(session)
        self.inbox = InboxQueries(session, self.bindings)
        self.uploads = UploadQueries(session)
        self.schedules = ScheduleQueries(session)
        self.policies = PolicyQueries(session)
        self.approvals = ApprovalQueries(session, self.plans, self.sources)
        self.proposals = ProposalQueries(session, self.plans, self.servers)
        self.branches = BranchQueries(session)
        self.runs = RunQueries(
            session, self.bindings, self.plans, self.projections, self.servers, self.workers, self.freezes
        )
        self.ownership = OwnershipQueries(session, self.projections)
        self.choices = ChoiceQueries(session)
        self.syncs = SyncQueries(session, self.freezes, self.proposals, self.runs)
        self.history = HistoryQueries(session, self.servers)
        self.changes = ChangeQueries(session)
        self.notes = NoteQueries(session)
        self.links = LinkQueries(session)
        self.feed = FeedQueries(session)
        self.losses = LossQueries(session)
        self.snapshots = SnapshotQueries(session)
        self.tokens = TokenQueries(session)

    @classmethod
    async def open(
        cls,
        dsn: str,
        *,
        application_name: str = "apply-ledger",
        timeouts: Timeouts | None = None,
        connections: int = 4,
        retry_for: float = 15.0,
        allow_unsafe_fsync: bool = False,
    ) -> Self:
        """Connect and check the server's settings and schema.

        Args:
            dsn: The DSN of a reader role, or of a writer role to make changes.
            application_name: The name shown in ``pg_stat_activity``.
            timeouts: Connection and statement timeouts.
            connections: The maximum pool size.
            retry_for: Seconds to keep retrying a transient error.
            allow_unsafe_fsync: Accept a server without fsync. For tests only.

        Raises:
            LedgerUnavailableError, LedgerPermissionError: The connection failed.
            LedgerSetupError: The server could lose committed events, or its schema does not match this version.
        """
        session = await PooledSession.open(
            dsn,
            application_name=application_name,
            timeouts=timeouts or Timeouts(),
            connections=connections,
            retry_for=retry_for,
            allow_unsafe_fsync=allow_unsafe_fsync,
        )
        try:
            is_projector = bool(await session.fetch_value("is_projector"))
        except BaseException:  # Close the pool on cancellation too.
            await session.close()
            raise
        return cls(session, is_projector=is_projector)

    async def read_id(self) -> str:
        """Return the UUID that distinguishes this ledger from all others."""
        return str(await self._session.fetch_value("ledger_id"))

    async def read_time(self) -> datetime:
        """Return the present time by the clock that dates the events."""
        now: datetime = await self._session.fetch_value("ledger_time")
        return now

    async def read_login(self) -> Login:
        """Return the current login and what it may do."""
        [row] = await self._session.fetch_all("read_login")
        return Login(**row)

    async def close(self) -> None:
        """Close the connection pool."""
        await self._session.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()
