"""A database shared by all examples, each of which registers its own bindings.

Hypothesis is synchronous, so this class runs the store's coroutines in its own event loop.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Coroutine, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, TypeVar

import asyncpg

from ledger.core.binding import DestinationBinding
from ledger.events.catalog import SCHEMA_VERSION
from ledger.store.db.pool import translate_errors
from ledger.store.db.sql_files import get_query
from ledger.store.ledger import Ledger
from ledger.store.queries.records import Lease
from ledger.store.writer import WriterStore
from tests.resilience.state_machine.builders import HOST, opened
from tests.resilience.state_machine.tables import Tables
from tests.support.ledgers.store import end_settle_period

T = TypeVar("T")
OWNERS = ("writer-a", "writer-b", "writer-c")
LONG = 3600.0
"""The lease and settle duration in seconds. It outlasts any example, so only a rule can expire them."""

# Check the owner in SQL, so that the table checks do not depend on the model.
_RUN_OUT = """
update ledger.binding set lease_expires_at = clock_timestamp() - interval '1 ms'
where id = $1 and lease_owner is not null
"""


class Database:
    """Connections for three writers, the ledger and an administrator."""

    def __init__(self, dsns: Mapping[str, str]) -> None:
        self._dsns = dsns
        self._runner = asyncio.Runner()
        self._number = itertools.count(1)
        self.stores: dict[str, WriterStore] = {}
        self.examples = 0
        self.steps = 0
        self.ledger: Ledger
        self.admin: Any
        self.raw: Any

    @classmethod
    @contextmanager
    def opened(cls, dsns: Mapping[str, str]) -> Iterator[Database]:
        """Connect, and close everything at the end."""
        database = cls(dsns)
        try:
            database.run(database._open())
            yield database
        finally:
            database.run(database._close())
            database._runner.close()

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine and return its result."""
        return self._runner.run(work)

    def get_store(self, lease: Lease) -> WriterStore:
        """Return the connection of the lease's owner, or any connection for an unknown owner."""
        return self.stores.get(lease.owner, self.stores[OWNERS[0]])

    def new_binding(self) -> tuple[int, DestinationBinding]:
        """Register a new binding."""
        binding = DestinationBinding(url="http://infrahub.example:8000", branch=f"branch-{next(self._number)}")
        return self.run(self.ledger.register_binding(binding)), binding

    def claim(self, owner: str, binding_id: int, binding: DestinationBinding, expected_epoch: int) -> Lease:
        """Send a single claim with the given expected epoch."""
        return self.run(self._claim(owner, binding_id, binding, expected_epoch))

    def tables(self, binding_id: int) -> Tables:
        """Read the rows of a binding."""
        return self.run(Tables.read(self.admin, binding_id))

    def expire_lease(self, binding_id: int) -> None:
        """Expire the binding's lease."""
        self.run(self.admin.execute(_RUN_OUT, binding_id))

    def end_settle_period(self, binding_id: int) -> None:
        """End the binding's settle period."""
        self.run(end_settle_period(self.admin, binding_id))

    async def _claim(self, owner: str, binding_id: int, binding: DestinationBinding, expected: int) -> Lease:
        event = opened(binding, owner, expected + 1)
        with translate_errors("claim the lease"):
            row = await self.raw.fetchrow(
                get_query("claim"),
                binding_id,
                owner,
                LONG,
                LONG,
                HOST,
                expected,
                event.event_id,
                SCHEMA_VERSION,
                event.body.decode(),
            )
        return Lease(binding_id, binding.url, binding.branch, row["epoch"], owner, LONG, None, row["settle_for"])

    async def _open(self) -> None:
        writer = self._dsns["writer"]
        for owner in OWNERS:
            self.stores[owner] = await WriterStore.open(writer, allow_unsafe_fsync=True)
        self.ledger = await Ledger.open(writer, connections=1, allow_unsafe_fsync=True)
        self.admin = await asyncpg.connect(self._dsns["admin"])
        self.raw = await asyncpg.connect(writer)

    async def _close(self) -> None:
        for store in self.stores.values():
            await store.close()
        if hasattr(self, "ledger"):
            await self.ledger.close()
        for name in ("admin", "raw"):
            if hasattr(self, name):
                await getattr(self, name).close()
