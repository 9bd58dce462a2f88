"""The outages of PostgreSQL. Every statement of the product passes through ``retry_transient``, where they occur."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any
from unittest import mock

import asyncpg

from consumers.writer.settings import Failpoint
from ledger.core.text import format_count
from ledger.database import connections
from ledger.database.connections import retry_transient
from ledger.store import append
from tests.support.ledgers.store import expire_lease

STATEMENTS_OF_A_PLAN = 45
STATEMENTS_OF_A_PASS = 150
"""Roughly how many statements a pass has sent when it has made its plan, and when it has applied a small one."""


@dataclass(frozen=True)
class Outage:
    """A time during one pass in which the database is away for longer than the product retries.

    Attributes:
        start: The number of statements that the pass gets through first, or the place that its writer reaches.
        length: The number of statements that fail. None is the rest of the pass.
        loses_answer: Whether the first of them is executed, and only its answer is lost.
    """

    start: int | Failpoint
    length: int | None
    loses_answer: bool = False

    def __str__(self) -> str:
        start = f"after {self.start} statements" if isinstance(self.start, int) else self.start
        length = format_count(self.length, "statement") if self.length else "the rest of the pass"
        return f"{start}, for {length}{', and an answer is lost' if self.loses_answer else ''}"


class Database:
    """The ledger's database.

    Attributes:
        failures: The number of statements that have failed in the last outage.
    """

    def __init__(self, admin_dsn: str) -> None:
        self.failures = 0
        self._admin_dsn = admin_dsn
        self._outage: Outage | None = None
        self._statements = 0
        self._has_begun = False

    @contextmanager
    def suffer(self, outage: Outage) -> Iterator[None]:
        """Let an outage happen in a block. The database is back afterwards."""
        self._outage, self._statements, self._has_begun, self.failures = outage, 0, False, 0
        with (
            mock.patch.object(connections, "retry_transient", self._execute),
            mock.patch.object(append, "retry_transient", self._execute),
        ):
            yield

    def note_failpoint(self, failpoint: Failpoint) -> None:
        if self._outage is not None and self._outage.start is failpoint:
            self._has_begun = True

    async def expire_leases(self) -> None:
        """Let the time pass that the lease of a writer lasts."""
        admin = await asyncpg.connect(self._admin_dsn)
        for row in await admin.fetch("select id from ledger.binding where lease_owner is not null"):
            await expire_lease(admin, row["id"])
        await admin.close()

    async def _execute(self, seconds: float, statement: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
        assert self._outage is not None
        self._has_begun |= self._statements == self._outage.start
        self._statements += 1
        if not self._has_begun or self.failures == self._outage.length:
            return await retry_transient(seconds, statement, *arguments)
        self.failures += 1
        if self.failures == 1 and self._outage.loses_answer:
            await retry_transient(seconds, statement, *arguments)
        if self.failures == self._outage.length:  # Otherwise the pass would wait for a lease that it could not release.
            await self.expire_leases()
        raise ConnectionRefusedError("the database is restarting")
