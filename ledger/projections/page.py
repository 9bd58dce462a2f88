"""Load events in batches, called pages, for updating the ledger's derived tables.

Each event is loaded together with the related lines of its plan. This module also defines the database transaction in
which a page is applied to the tables.
"""

import asyncio
import json
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Any, NamedTuple

from ledger.core.errors import TamperingError
from ledger.database.connections import Connection, PinnedSession, Record, Session
from ledger.database.log import BindingQueries, EventQueries, load_details, parse_event
from ledger.database.plans import PlanQueries
from ledger.events.bodies.approvals import ApprovalRequested
from ledger.events.bodies.branches import DeliveryFailed
from ledger.events.catalog import EventKind
from ledger.events.chain import GENESIS
from ledger.events.envelope import EVENT_COLUMNS, StoredEvent
from ledger.events.loaded import (
    LoadedEvent,
    PlanLines,
    PlannedChanges,
    build_malformed_error,
    count_objects,
    parse_body,
)
from ledger.events.upcast import mask_early_delivery
from ledger.lifecycle.change_counter import ChangeCounter
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import CoverageLine
from ledger.plan.model import PlannedOperation

PAGE_SIZE = 2000
"""The number of events that one transaction folds."""

_ROWS_PER_STATISTICS_CHECK = 500

Page = Sequence[LoadedEvent]
"""Consecutive events of one binding. The rows that a fold writes must not depend on where a page ends (G9)."""


class Cursor(NamedTuple):
    """The position and hash of the last event that the tables include."""

    position: int = 0
    hash: bytes = GENESIS


class Transaction:
    """The transaction in which a page is folded. It can read the log and the plans, and run named queries."""

    def __init__(self, connection: Connection, binding_id: int) -> None:
        self.binding_id = binding_id
        self.session = PinnedSession(connection)
        self.bindings = BindingQueries(self.session)
        self.events = EventQueries(self.session, self.bindings)
        self.plans = PlanQueries(self.session)
        self._connection = connection
        self._unchecked_rows: Counter[str] = Counter()
        self._last_manifest: tuple[str, dict[str, Any]] | None = None

    async def read_manifest(self, checksum: str) -> Mapping[str, Any] | None:
        """Return the checksummed part of a plan's manifest, or None if the plan is not stored.

        The start, the outcomes and the end of a run all need it. A stored plan never changes, so the last one is kept.
        """
        if self._last_manifest is None or self._last_manifest[0] != checksum:
            body = await self.plans.get_body(checksum)
            if body is None:
                return None
            self._last_manifest = checksum, json.loads(body)
        return self._last_manifest[1]

    async def insert(self, table: str, rows: Sequence[NamedTuple]) -> None:
        """Insert rows whose fields are named like the columns of ``ledger.<table>``. Give ``jsonb`` as JSON text."""
        if rows:
            columns = rows[0]._fields
            await self._connection.copy_records_to_table(table, schema_name="ledger", columns=columns, records=rows)
            await self.note_written_rows(table, len(rows))

    async def note_written_rows(self, table: str, count: int) -> None:
        """After many rows were written, make sure that the table's statistics include this binding (ADR 0026).

        Autovacuum cannot see the rows of this transaction. If PostgreSQL expects no rows, it may choose the wrong
        index, and each lookup of a node may read the whole binding.
        """
        self._unchecked_rows[table] += count
        if self._unchecked_rows[table] >= _ROWS_PER_STATISTICS_CHECK:
            del self._unchecked_rows[table]
            await self.session.fetch_all("refresh_statistics", table, self.binding_id)


async def read_page(session: Session, binding_id: int, after: int, limit: int) -> Page:
    """Return up to ``limit`` events after a position. Raise ``TamperingError`` if one is malformed."""
    rows = await session.fetch_all("projection_page", binding_id, after, limit)
    events = await load_details(session, [parse_event(row[: len(EVENT_COLUMNS)]) for row in rows])
    # Parse in a thread, so that a writer can renew its lease meanwhile.
    page = await asyncio.to_thread(lambda: list(map(_load_event, events, rows, strict=True)))
    for index, row in enumerate(rows):
        if row["kind"] == EventKind.APPROVAL_REQUESTED and row["plan_checksum"] is not None:
            changes = await _count_planned_changes(session, page[index], row["plan_checksum"])
            page[index] = replace(page[index], planned_changes=changes)
        elif isinstance(body := page[index].body, DeliveryFailed):
            masked = await mask_early_delivery(body, _iter_plan_lines(session, row["plan_checksum"]))
            page[index] = replace(page[index], body=masked)
    return page


async def _iter_plan_lines(session: Session, checksum: bytes | None) -> AsyncIterator[bytes]:
    next_ordinal = 0
    while rows := await session.fetch_all("plan_lines", checksum, next_ordinal, PAGE_SIZE):
        for row in rows:
            yield row["line"].encode()
        next_ordinal = rows[-1]["ordinal"] + 1


async def _count_planned_changes(session: Session, loaded: LoadedEvent, checksum: bytes) -> PlannedChanges:
    counter = ChangeCounter(loaded.body.holds if isinstance(loaded.body, ApprovalRequested) else ())
    async for line in _iter_plan_lines(session, checksum):
        operation = _decode(loaded.event, line)
        action, objects = operation.get("action", ""), count_objects(operation)
        counter.add_write(action, operation.get("kind", ""), objects=objects)
        if objects and counter.needs_operation(action):
            counter.add_operations(parse_lines([line], PlannedOperation.model_validate_json))

    next_ordinal = 0
    while counter.needs_lines:
        rows = await session.fetch_all("coverage_lines", checksum, next_ordinal, PAGE_SIZE)
        if not rows:
            break
        lines = [row["line"].encode() for row in rows]
        counter.add_lines(await asyncio.to_thread(parse_lines, lines, CoverageLine.model_validate_json))
        next_ordinal = rows[-1]["ordinal"] + 1

    claims = (await session.fetch_value("plan_claims", checksum) or "").encode().splitlines()
    notable = [line for line in claims if b'"loss":' in line or b'"forced":' in line]  # The others need no parsing.
    counter.add_claims(await asyncio.to_thread(parse_lines, notable, ClaimChange.model_validate_json))
    return counter.build(claims=len(claims))


def parse_lines[T](lines: Iterable[bytes], parse: Callable[[bytes], T]) -> list[T]:
    """Parse the lines of a stored plan. Skip invalid lines, which were edited and which ``verify`` reports."""
    records = []
    for line in lines:
        with suppress(ValueError):
            records.append(parse(line))
    return records


def _load_event(event: StoredEvent, row: Record) -> LoadedEvent:
    lines = None
    if row["line"] is not None:
        lines = PlanLines(
            source=row["source"],
            plan_checksum=row["plan_checksum"].hex(),
            object_key=row["object_key"],
            operation=_decode(event, row["line"]),
            coverage=_decode(event, row["coverage"]) if row["coverage"] else None,
        )
    manifest = _decode(event, row["manifest"]) if row["manifest"] else None
    return LoadedEvent(event, parse_body(event, lines.operation if lines else None), lines, manifest)


def _decode(event: StoredEvent, text: str | bytes) -> dict[str, Any]:
    try:
        return dict(json.loads(text))
    except (TypeError, ValueError) as exc:
        raise build_malformed_error(event, "plan") from exc


def follow_chain(binding_id: int, cursor: Cursor, page: Page) -> Cursor:
    """Return the cursor after a page. Raise ``TamperingError`` unless the page continues the chain without a gap."""
    if not page:
        raise build_mismatch_error(binding_id, cursor.position + 1)
    for loaded in page:
        if loaded.event.position != cursor.position + 1 or loaded.event.prev_hash != cursor.hash:
            raise build_mismatch_error(binding_id, cursor.position + 1)
        cursor = Cursor(loaded.event.position, loaded.event.hash)
    return cursor


def build_mismatch_error(binding_id: int, position: int) -> TamperingError:
    """Return the error for a log that does not match the tables or a recorded merge."""
    return TamperingError(
        f"The derived tables of destination {binding_id} do not match the log at position {position}.",
        next_action="run `apply-ledger verify` and, if the log is intact, `apply-ledger rebuild`",
    )
