"""The ledger as seen by everybody but the writer: read it, put orders into it, store plans beside it."""

from __future__ import annotations

from types import TracebackType
from typing import Self

from ledger.store.db.connect import Limits
from ledger.store.db.pool import Session
from ledger.store.db.sql_functions import SqlFunction, defined_functions
from ledger.store.queries.bindings import StateQueries
from ledger.store.queries.checkpoints import CheckpointQueries
from ledger.store.queries.inbox import AuditedOrderQueries, InboxQueries
from ledger.store.queries.live_projections import LiveProjectionQueries
from ledger.store.queries.objects import KnownObjectQueries, ObjectHistoryQueries
from ledger.store.queries.pages import PageQueries
from ledger.store.queries.plans import PlanQueries
from ledger.store.queries.records import (
    BindingRow,
    ForeignWrite,
    InFlight,
    LastOutcome,
    LastWrite,
    Receipt,
    RunCommand,
    RunSnapshot,
    StoredArtifact,
    StoredPlan,
)
from ledger.store.queries.relay import RelayQueries
from ledger.store.queries.timeline import TimelineQueries
from ledger.store.queries.tokens import TokenQueries
from ledger.store.queries.workers import WorkerQueries

__all__ = [
    "BindingRow",
    "ForeignWrite",
    "InFlight",
    "LastOutcome",
    "LastWrite",
    "Ledger",
    "Receipt",
    "RunCommand",
    "RunSnapshot",
    "StoredArtifact",
    "StoredPlan",
]


class Ledger(
    InboxQueries,
    AuditedOrderQueries,
    PlanQueries,
    ObjectHistoryQueries,
    KnownObjectQueries,
    CheckpointQueries,
    LiveProjectionQueries,
    RelayQueries,
    WorkerQueries,
    StateQueries,
):
    """A few connections to the ledger's database. Use it as an asynchronous context manager, or close it.

    Every method may raise ``LedgerUnavailableError`` or ``LedgerBusyError`` after asking again for a bounded time; a
    submitted order may then be recorded or not, and submitting it again is safe.
    """

    def __init__(self, session: Session) -> None:
        self._session = session

    @classmethod
    async def open(
        cls,
        dsn: str,
        *,
        application_name: str = "apply-ledger",
        limits: Limits | None = None,
        connections: int = 4,
        retry_for: float = 15.0,
        allow_unsafe_fsync: bool = False,
    ) -> Self:
        """Connect, and look at the server's settings and schema once.

        Args:
            dsn: of a role that may execute the functions (to write) or select (to read).
            application_name: as shown by the server.
            limits: time limits.
            connections: at most so many.
            retry_for: seconds during which a call is repeated after a lost connection.
            allow_unsafe_fsync: for tests only: accept a server that runs without fsync.

        Raises:
            LedgerUnavailableError, LedgerPermissionError: no connection.
            UnsafeServerError: the server could lose committed events.
            NotMigratedError, NewerDatabaseError: another schema than this program's.
        """
        session = await Session.open(
            dsn,
            application_name=application_name,
            limits=limits or Limits(),
            connections=connections,
            retry_for=retry_for,
            allow_unsafe_fsync=allow_unsafe_fsync,
        )
        return cls(session)

    async def find_unguarded_tables(self) -> list[str]:
        """Tables of which a trigger or foreign key is not in force as it must be; an untouched ledger has none (G8)."""
        return [row["name"] for row in await self._session.rows("unguarded_tables")]

    async def find_orphaned_rows(self) -> list[tuple[str, int]]:
        """Table and id of each binding that has rows and is not registered; an untouched ledger has none (G8)."""
        return [(row["name"], row["id"]) for row in await self._session.rows("rows_of_no_binding")]

    async def find_changed_functions(self) -> list[str]:
        """Functions that are not what the migrations made them, or stand there twice; an untouched ledger has none."""
        stored: dict[str, list[SqlFunction]] = {}
        for row in await self._session.rows("stored_functions"):
            function = SqlFunction(row["body"], row["language"], row["security_definer"], frozenset(row["settings"]))
            stored.setdefault(row["name"], []).append(function)
        return sorted(name for name, function in defined_functions().items() if stored.get(name) != [function])

    async def find_missing_keys(self) -> list[tuple[str, str]]:
        """Table and columns of each key that no unique index keeps; an untouched ledger has none (G8)."""
        return [(row["name"], row["columns"]) for row in await self._session.rows("missing_keys")]

    async def close(self) -> None:
        """Give the connections back."""
        await self._session.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, exc: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


class ApiLedger(Ledger, PageQueries, TimelineQueries, TokenQueries):
    """A ledger whose lists are read page by page, by many at once."""
