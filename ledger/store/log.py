"""Queries for bindings and their events."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Collection, Sequence
from datetime import datetime
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.events.catalog import NewEvent, StoredEvent
from ledger.store.database import PAGE_SIZE, Session
from ledger.store.errors import StoreError
from ledger.store.records import BindingRow, InFlight, OutcomeRow, build_record


class BindingQueries:
    """The binding and event methods of ``Ledger``."""

    _session: Session

    async def register_binding(self, binding: DestinationBinding) -> int:
        """Return the ID of a binding, registering its normalized form on first use."""
        normalised = binding.normalised()
        return int(await self._session.fetch_value("register_binding", normalised.url, normalised.branch))

    async def get_binding(self, binding: DestinationBinding) -> BindingRow | None:
        """Return the current state of a binding, or None if it is not registered."""
        normalised = binding.normalised()
        rows = await self._session.fetch_all("bindings", normalised.url, normalised.branch, None)
        return _parse_binding(rows[0]) if rows else None

    async def get_binding_by_id(self, binding_id: int) -> BindingRow | None:
        """Return the binding with this ID, or None."""
        rows = await self._session.fetch_all("bindings", None, None, binding_id)
        return _parse_binding(rows[0]) if rows else None

    async def list_bindings(self) -> list[BindingRow]:
        """Return all bindings, oldest first."""
        return [_parse_binding(row) for row in await self._session.fetch_all("bindings", None, None, None)]

    async def iter_events(
        self,
        binding_id: int,
        *,
        after: int = 0,
        until: int | None = None,
        run_id: str | None = None,
        page_size: int = 5000,
    ) -> AsyncIterator[StoredEvent]:
        """Yield stored events in order. Each page is read by a separate statement.

        Args:
            binding_id: The binding to read.
            after: The exclusive lower position.
            until: The inclusive upper position, or None to read to the end.
            run_id: Yield only the events of this run.
            page_size: The number of events per round trip.
        """
        name, run = ("events", ()) if run_id is None else ("events_of_run", (run_id,))
        while True:
            rows = await self._session.fetch_all(name, binding_id, after, until, page_size, *run)
            for row in rows:
                yield parse_event(row)
            if len(rows) < page_size:
                return
            after = rows[-1]["position"]

    async def list_events_of_kinds(
        self, binding_id: int, after: int, until: int, kinds: Collection[str], limit: int | None = PAGE_SIZE
    ) -> list[StoredEvent]:
        """Return the events of these kinds in ``(after, until]``. Applied and skipped operations are never included."""
        rows = await self._session.fetch_all("events_of_kinds", binding_id, after, until, sorted(kinds), limit)
        return [parse_event(row) for row in rows]

    async def get_recorded_at(self, binding_id: int, position: int) -> datetime | None:
        """Return the UTC timestamp of the event at ``position``, or None."""
        timestamp: datetime | None = await self._session.fetch_value("recorded_at", binding_id, position)
        return timestamp

    async def iter_outcome_pages(
        self, binding_id: int, *, until: int, page_size: int = 5000
    ) -> AsyncIterator[list[OutcomeRow]]:
        """Yield pages of events up to ``until``, with the columns needed to reconstruct object state."""
        after = 0
        while after < until:
            rows = await self._session.fetch_all("outcomes_page", binding_id, after, until, page_size)
            if not rows:
                return
            yield [OutcomeRow._make(row) for row in rows]
            after = rows[-1]["position"]

    async def _require_binding(self, binding_id: int) -> BindingRow:
        row = await self.get_binding_by_id(binding_id)
        if row is not None:
            return row
        raise StoreError(
            f"Binding {binding_id} does not exist.",
            checked="the binding ID",
            expected="a registered binding",
            found=str(binding_id),
            next_action="register the binding first",
        )


def _parse_binding(row: Any) -> BindingRow:
    return build_record(BindingRow, row, in_flight=parse_in_flight(row))


def parse_in_flight(row: Any) -> InFlight | None:
    """Return the in-flight marker of a binding or lease row, if it is set."""
    if row["in_flight_run"] is None:
        return None
    return InFlight(row["in_flight_run"], row["in_flight_ordinal"], row["in_flight_attempt"])


def parse_event(row: Any) -> StoredEvent:
    """Convert a row whose columns are in ``StoredEvent`` field order."""
    *columns, body, prev_hash, event_hash = row
    return StoredEvent._make((*columns, body.encode(), prev_hash, event_hash))


def encode_events(events: Sequence[NewEvent]) -> str:
    """Return the JSON array of ``ledger.new_event`` objects that the append functions take."""
    objects = [
        {
            "event_id": str(event.event_id),
            "kind": event.kind,
            "schema_version": event.schema_version,
            "run_id": event.run_id,
            "operation_id": event.operation_id,
            "ordinal": event.ordinal,
            "attempt": event.attempt,
            "body": event.body.decode(),
        }
        for event in events
    ]
    return json.dumps(objects)
