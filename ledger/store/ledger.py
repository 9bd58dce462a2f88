"""The ledger interface for reading events, submitting commands and storing plans."""

from __future__ import annotations

from typing import NamedTuple, Self

from ledger.database.connections import PooledSession, Timeouts
from ledger.events.catalog import PolicyChanged
from ledger.lifecycle.policy_comparison import inherit_policy
from ledger.store.approvals import ApprovalQueries
from ledger.store.branches import BranchQueries
from ledger.store.changes import ChangeQueries
from ledger.store.feed import FeedQueries
from ledger.store.history import HistoryQueries
from ledger.store.inbox import InboxQueries
from ledger.store.links import LinkQueries
from ledger.store.lost_events import LossQueries
from ledger.store.ownership import OwnershipQueries
from ledger.store.servers import ServerQueries
from ledger.store.snapshots import SnapshotQueries
from ledger.store.sources import SourceQueries
from ledger.store.syncs import SyncQueries
from ledger.store.tokens import TokenQueries
from ledger.store.uploads import UploadQueries


class Login(NamedTuple):
    """A database login. An owner could rewrite the ledger."""

    name: str
    is_writer: bool
    is_owner: bool


class Ledger(
    InboxQueries,
    BranchQueries,
    SyncQueries,
    ApprovalQueries,
    SourceQueries,
    SnapshotQueries,
    HistoryQueries,
    ChangeQueries,
    FeedQueries,
    LinkQueries,
    OwnershipQueries,
    ServerQueries,
    LossQueries,
    TokenQueries,
    UploadQueries,
):
    """A pooled connection to the ledger. Use it as an async context manager, or call :meth:`close`.

    Any method can raise ``LedgerUnavailableError`` once its retries are exhausted. A command may then have been
    recorded, but it is safe to submit it again.
    """

    _session: PooledSession

    def __init__(self, session: PooledSession, *, is_projector: bool) -> None:
        self._session = session
        self.is_projector = is_projector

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

    async def read_policy(self, binding_id: int, base_id: int | None, *, inherits: bool = True) -> PolicyChanged:
        """Return the recorded policy of a binding, with the present schedules' ``approve_deletes``.

        ``base_id`` is the default branch, if the binding is another. A policy that a worker has declared there holds
        for each branch for which no worker has an entry. Any other counts only for a branch that ``inherits`` and has
        no policy yet.
        """
        position, policy = await self.get_last_policy(binding_id)
        sources = set(await self.list_approve_deletes(binding_id))
        if base_id is not None:
            _, base_policy = await self.get_last_policy(base_id)
            if policy.set_by == "default_branch" or (policy.set_by is None and base_policy.set_by == "worker"):
                policy = inherit_policy(base_policy, await self.get_worker_policy(binding_id))
            elif inherits and position == 0:
                policy = base_policy.model_copy(update={"deliver": "direct"})
            if inherits or policy.set_by == "default_branch":
                sources.update(await self.list_approve_deletes(base_id))
        return policy.model_copy(update={"approve_deletes": sorted(sources)})

    async def read_id(self) -> str:
        """Return the UUID that tells this ledger from all others."""
        return str(await self._session.fetch_value("ledger_id"))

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
