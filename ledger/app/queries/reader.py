"""Paginated queries for the HTTP API and the dashboard.

Lists use keyset pagination. A filter without an index examines at most ``SCAN`` rows per page, so a page may be short
and its cursor continues where the scan ended.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import astuple, dataclass
from datetime import datetime
from typing import Any, Literal, TypeVar

from ledger.app.queries import models
from ledger.app.queries.cursors import decode_cursor, encode_cursor
from ledger.app.queries.follower import ProjectionFollower
from ledger.app.queries.runs import (
    PlanRefusalView,
    Run,
    RunDetail,
    RunStateName,
    RunView,
    add_operation_ids,
    get_status,
    list_attempted_operations,
    load_run_detail,
    load_run_views,
)
from ledger.audit.records import is_canonical, try_parse_object
from ledger.core.errors import NotFoundError
from ledger.events.catalog import StoredEvent
from ledger.events.chain import event_hash
from ledger.plan.records import observed_values
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow
from ledger.store.pages import CommittedRun, OperationRow, PageKey, RefusalEvent, RunRow
from ledger.store.projections import ProjectionStore

SCAN = 1000

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class RunFilter:
    """Selects runs. A field that is None matches everything.

    ``since`` (inclusive) and ``until`` (exclusive) apply to the time at which the commit was received. ``text`` is a
    case-insensitive search in the run ID, source, actor and the start of the reason.
    """

    binding_id: int | None = None
    source: str | None = None
    state: RunStateName | None = None
    since: datetime | None = None
    until: datetime | None = None
    text: str | None = None

    def matches(self, row: RunRow) -> bool:
        """Return whether the run passes the filter."""
        state = row.line.state if row.line else "open"
        if self.binding_id not in (None, row.binding_id) or self.source not in (None, row.source):
            return False
        if self.state not in (None, state) or self.is_too_old(row):
            return False
        if self.until is not None and row.received_at >= self.until:
            return False
        return self.text is None or _contains_text(row, self.text)

    def is_too_old(self, row: RunRow) -> bool:
        """Return whether the run was received before ``since``."""
        return self.since is not None and row.received_at < self.since

    @property
    def uses_time_index(self) -> bool:
        """Whether to read the index of all runs by time instead of the inbox of one binding."""
        return self.binding_id is None or self.until is not None

    @property
    def matches_all(self) -> bool:
        """Whether every row read from the index passes the filter."""
        any_binding = self.binding_id is None or not self.uses_time_index
        return any_binding and self.source is None and self.state is None and self.text is None


def _contains_text(row: RunRow, text: str) -> bool:
    actor = row.line.commitment.actor if row.line and row.line.commitment else ""
    fields = (row.run_id, row.source, actor, row.reason or "")
    return any(text.casefold() in field.casefold() for field in fields)


@dataclass(frozen=True, slots=True)
class OperationFilter:
    """Selects operations of a run.

    ``outcome`` is the outcome over all attempts. ``attempt_outcome`` matches any single attempt, even if a later one
    succeeded.
    """

    outcome: models.OutcomeName | None = None
    kind: str | None = None
    attempt_outcome: Literal["failed", "unknown"] | None = None
    excluded_outcome: models.OutcomeName | None = None

    def matches(self, row: OperationRow) -> bool:
        """Return whether the operation passes the filter."""
        outcome = models.get_outcome(row)
        if self.outcome not in (None, outcome) or outcome == self.excluded_outcome:
            return False
        return self.kind is None or (try_parse_object(row.line) or {}).get("kind") == self.kind

    @property
    def matches_all(self) -> bool:
        """Whether the filter is empty."""
        return self == OperationFilter()


class LedgerReader:
    """Reads the ledger with the reader role. Safe for concurrent use.

    Methods raise ``NotFoundError`` for an unknown binding, run, operation or event, ``UsageError`` for a bad
    cursor, and ``UnavailableError`` if the database fails.
    """

    def __init__(self, ledger: Ledger, projections: ProjectionStore, follower: ProjectionFollower) -> None:
        self.ledger = ledger
        self.follower = follower
        self._projections = projections

    async def check_connection(self) -> None:
        """Raise ``UnavailableError`` if the ledger cannot be read."""
        await self.ledger.projections_are_behind()

    async def list_heads(self) -> list[models.BindingHead]:
        """Return all bindings, oldest first, without reading the projections."""
        return [models.build_binding_head(row) for row in await self.ledger.list_bindings()]

    async def get_head(self, binding_id: int) -> models.BindingHead:
        """Return one binding without reading the projections."""
        return models.build_binding_head(await self.get_binding_row(binding_id))

    async def list_bindings(self) -> list[models.BindingView]:
        """Return all bindings, oldest first."""
        await self._wait_for_projections()
        return await self._load_bindings(await self.ledger.list_bindings())

    async def get_binding(self, binding_id: int) -> models.BindingView:
        """Return one binding."""
        await self._wait_for_projections()
        return (await self._load_bindings([await self.get_binding_row(binding_id)]))[0]

    async def get_binding_row(self, binding_id: int) -> BindingRow:
        """Return the stored row of a binding, for use within the application layer."""
        row = await self.ledger.get_binding_by_id(binding_id)
        if row is None:
            raise NotFoundError(
                f"Binding {binding_id} does not exist.", next_action="list the bindings with GET /api/v1/bindings"
            )
        return row

    async def list_runs(self, filters: RunFilter, *, cursor: str | None, limit: int) -> models.Page[RunView]:
        """Return a page of runs, newest first."""
        await self._wait_for_projections()
        scope = ["runs", filters.binding_id, filters.source, filters.state, filters.since, filters.until, filters.text]
        scan = limit + 1 if filters.matches_all else max(SCAN, limit + 1)
        if filters.binding_id is not None:
            await self.get_binding_row(filters.binding_id)
        if filters.binding_id is None or filters.uses_time_index:
            key: PageKey | None = None if filters.until is None else (filters.until, 0, 0)
            if cursor is not None:
                key = decode_cursor(cursor, scope, (datetime, int, int))
            rows = await self.ledger.list_old_runs(before=key, limit=scan)
        else:
            before = None if cursor is None else decode_cursor(cursor, scope, (int,))[0]
            rows = await self.ledger.list_binding_runs(filters.binding_id, before=before, limit=scan)
        matches = [row for row in rows if filters.matches(row)]
        last = _find_cursor_row(rows, matches[:limit], limit, scan)
        items = await load_run_views(self.ledger, matches[:limit])
        if last is None or (filters.is_too_old(rows[-1]) and len(matches) <= limit):
            return models.Page(items=items, next=None)
        next_key = last.page_key if filters.uses_time_index else (last.inbox_id,)
        return models.Page(items=items, next=encode_cursor(scope, next_key))

    async def get_run_detail(self, binding_id: int, run_id: str, *, messages: bool = False) -> RunDetail:
        """Return a run without its operation IDs. ``messages`` includes the destination's error message."""
        await self._wait_for_projections()
        run = await self._get_committed_run(binding_id, run_id)
        return await load_run_detail(self.ledger, await self.get_binding_row(binding_id), run, messages=messages)

    async def get_run(self, binding_id: int, run_id: str, *, messages: bool = False) -> Run:
        """Return a complete run. ``messages`` includes the destination's error message."""
        return await add_operation_ids(self.ledger, await self.get_run_detail(binding_id, run_id, messages=messages))

    async def get_run_statuses(self, runs: Collection[tuple[int, str]]) -> dict[tuple[int, str], str]:
        """Return the status for each pair of binding ID and run ID that the projections contain."""
        await self._wait_for_projections()
        leased = {row.id for row in await self.ledger.list_bindings() if row.has_live_lease}
        return {
            key: get_status(line.state, running=line.is_running, has_writer=key[0] in leased)
            for key, line in (await self.ledger.get_run_lines(runs)).items()
        }

    async def list_operations(
        self, binding_id: int, run_id: str, filters: OperationFilter, *, cursor: str | None, limit: int
    ) -> models.Page[models.OperationView]:
        """Return a page of operations in plan order. It is empty until a writer has verified the plan."""
        await self._wait_for_projections()
        run = await self._get_committed_run(binding_id, run_id)
        checksum = run.commit.plan_checksum
        scope = ["operations", binding_id, run_id, *astuple(filters)]
        after = -1 if cursor is None else decode_cursor(cursor, scope, (int,))[0]
        scan = limit + 1 if filters.matches_all else max(SCAN, limit + 1)
        if filters.attempt_outcome is not None:
            rows = await list_attempted_operations(self.ledger, run, filters.attempt_outcome, after=after, limit=scan)
        elif filters.outcome in ("failed", "unknown"):
            # The projection lists these few operations, so the plan need not be scanned.
            unsettled = run.row.line.unsettled if run.row.line else ()
            ordinals = [item.ordinal for item in unsettled if item.outcome == filters.outcome and item.ordinal > after]
            rows = await self.ledger.get_operations_at(binding_id, run_id, checksum, ordinals)
        else:
            rows = await self.ledger.list_old_operations(binding_id, run_id, checksum, after=after, limit=scan)
        matches = [row for row in rows if filters.matches(row)][:limit]
        last = _find_cursor_row(rows, matches, limit, scan)
        return models.Page(
            items=[models.build_operation_view(row) for row in matches],
            next=encode_cursor(scope, (last.ordinal,)) if last else None,
        )

    async def get_operation(self, binding_id: int, run_id: str, ordinal: int) -> models.OperationDetail:
        """Return an operation by its index in the plan."""
        await self._wait_for_projections()
        checksum = (await self._get_committed_run(binding_id, run_id)).commit.plan_checksum
        rows = await self.ledger.get_operations_at(binding_id, run_id, checksum, [ordinal])
        if not rows:
            raise NotFoundError(
                f"Operation {ordinal} of run '{run_id}' does not exist.",
                next_action="list the operations once a writer has verified the plan",
            )
        coverage = await self.ledger.find_coverage(checksum, try_parse_object(rows[0].line) or {})
        return models.build_operation_detail(rows[0], observed_values(coverage))

    async def list_events(
        self,
        binding_id: int,
        *,
        cursor: str | None,
        after: int,
        limit: int,
        run_id: str | None = None,
        operation_id: str | None = None,
    ) -> tuple[list[StoredEvent], str | None]:
        """Return a page of events, oldest first, and the next cursor. ``operation_id`` requires ``run_id``."""
        await self.get_binding_row(binding_id)
        if run_id is not None:
            await self._get_committed_run(binding_id, run_id)
        scope = ["events", binding_id, run_id, operation_id]
        if cursor is not None:
            after = max(after, decode_cursor(cursor, scope, (int,))[0])
        events = await self.ledger.list_events(
            binding_id, after=after, until=None, limit=limit + 1, run_id=run_id, operation_id=operation_id
        )
        return events[:limit], encode_cursor(scope, (events[limit - 1].position,)) if len(events) > limit else None

    async def list_event_range(
        self, binding_id: int, *, after: int, until: int, limit: int, run_id: str | None = None
    ) -> list[StoredEvent]:
        """Return the events with ``after < position <= until``. An unknown binding or run has none."""
        return await self.ledger.list_events(binding_id, after=after, until=until, limit=limit, run_id=run_id)

    async def list_latest_events(
        self, binding_id: int, *, until: int, limit: int, kind: str | None = None
    ) -> tuple[list[StoredEvent], int | None]:
        """Return a page of events, newest first, and the ``until`` of the next page."""
        if kind is not None:
            events = await self.ledger.list_events_by_kind(binding_id, kind, before=until + 1, limit=limit + 1)
            return events[:limit], events[limit].position if len(events) > limit else None
        after = max(0, until - limit)
        events = await self.list_event_range(binding_id, after=after, until=until, limit=limit)
        return events[::-1], after or None

    async def get_event(self, binding_id: int, position: int) -> StoredEvent:
        """Return the event at a position."""
        row = await self.get_binding_row(binding_id)
        events = await self.list_event_range(binding_id, after=position - 1, until=position, limit=1)
        if not events:
            raise NotFoundError(
                f"Event {position} of binding {binding_id} does not exist.",
                next_action=f"check the position; the log ends at {row.head_position}",
            )
        return events[0]

    async def check_event(self, binding_id: int, event: StoredEvent) -> models.EventCheck:
        """Recompute an event's hash, and compare its link with the previous event, which may have been deleted (G8)."""
        try:
            hash_matches = event_hash(event) == event.hash
        except ValueError:  # A column was edited to a value that cannot be encoded.
            hash_matches = False
        previous_hash: bytes | None = bytes(32)
        if event.position > 1:
            previous = await self.list_event_range(
                binding_id, after=event.position - 2, until=event.position - 1, limit=1
            )
            previous_hash = previous[0].hash if previous else None
        return models.EventCheck(
            hash_matches=hash_matches, link_matches=event.prev_hash == previous_hash, canonical=is_canonical(event.body)
        )

    async def list_commands(
        self, binding_id: int, *, cursor: str | None, limit: int
    ) -> models.Page[models.CommandView]:
        """Return a page of a binding's inbox, newest first."""
        await self.get_binding_row(binding_id)
        scope = ["commands", binding_id]
        before = None if cursor is None else decode_cursor(cursor, scope, (int,))[0]
        rows = await self.ledger.list_commands(binding_id, before=before, limit=limit + 1)
        return models.Page(
            items=[models.build_command_view(row) for row in rows[:limit]],
            next=encode_cursor(scope, (rows[limit - 1].command.inbox_id,)) if len(rows) > limit else None,
        )

    async def list_run_commands(self, binding_id: int, run_id: str, *, limit: int) -> list[models.CommandView]:
        """Return the latest commands of a run, newest first."""
        rows = await self.ledger.list_run_commands(binding_id, run_id, limit=limit)
        return [models.build_command_view(row) for row in rows]

    async def list_refused_messages(self, *, cursor: str | None, limit: int) -> models.Page[models.RefusedMessageView]:
        """Return a page of refused Kafka messages, newest first."""
        scope = ["refused-messages"]
        key: Any = None if cursor is None else decode_cursor(cursor, scope, (datetime, str, int, int))
        rows = await self.ledger.list_refused_messages(before=key, limit=limit + 1)
        return models.Page(
            items=[models.build_refused_message_view(row) for row in rows[:limit]],
            next=encode_cursor(scope, rows[limit - 1].page_key) if len(rows) > limit else None,
        )

    async def list_plan_refusals(self, *, cursor: str | None, limit: int) -> models.Page[PlanRefusalView]:
        """Return a page of the ``plan.refused`` events of all bindings, newest first."""
        await self._wait_for_projections()
        scope = ["plan-refusals"]
        key: Any = None if cursor is None else decode_cursor(cursor, scope, (datetime, int, int))
        events = await self.ledger.list_refusals(before=key, limit=limit + 1)
        page = events[:limit]
        committed = [await self.ledger.get_committed_run(event.binding_id, event.run_id) for event in page]
        run_views = await load_run_views(self.ledger, [run.row for run in committed if run])
        runs = {(run.binding_id, run.run_id): run for run in run_views}
        return models.Page(
            items=[_build_plan_refusal_view(event, runs.get((event.binding_id, event.run_id))) for event in page],
            next=encode_cursor(scope, page[-1].page_key) if len(events) > limit else None,
        )

    async def list_workers(self) -> list[models.WorkerView]:
        """Return the workers that have sent a heartbeat recently."""
        return [models.WorkerView.model_validate(row) for row in await self.ledger.list_live_workers()]

    async def list_writers(self, epochs: Collection[tuple[int, int]]) -> list[models.WriterProcess]:
        """Return the process for each pair of binding ID and epoch, highest epoch first."""
        writers = [models.build_writer_process(event) for event in await self.ledger.list_writer_openings(list(epochs))]
        return sorted(writers, key=lambda writer: writer.epoch, reverse=True)

    async def _wait_for_projections(self) -> None:
        if await self.ledger.projections_are_behind():
            await self.follower.wait_until_current()

    async def _load_bindings(self, rows: Sequence[BindingRow]) -> list[models.BindingView]:
        projected, backlogs = await self.ledger.get_projected_positions(), await self.ledger.get_command_backlogs()
        statuses = await self._projections.get_binding_statuses([row.id for row in rows])
        return [
            models.build_binding_view(row, statuses.get(row.id), projected.get(row.id, 0), backlogs.get(row.id))
            for row in rows
        ]

    async def _get_committed_run(self, binding_id: int, run_id: str) -> CommittedRun:
        run = await self.ledger.get_committed_run(binding_id, run_id)
        if run is None:
            raise NotFoundError(
                f"Run '{run_id}' on binding {binding_id} does not exist.",
                next_action="list the runs with GET /api/v1/runs",
            )
        return run


def _build_plan_refusal_view(event: RefusalEvent, run: RunView | None) -> PlanRefusalView:
    return PlanRefusalView(
        binding_id=event.binding_id,
        run_id=event.run_id,
        position=event.position,
        recorded_at=event.recorded_at,
        body=try_parse_object(event.body) or {},
        run=run,
    )


def _find_cursor_row(scanned: Sequence[T], page: Sequence[T], limit: int, scan: int) -> T | None:
    """Return the row after which a filtered list continues, or None at its end."""
    if len(page) == limit and page and page[-1] is not scanned[-1]:
        return page[-1]
    return scanned[-1] if len(scanned) >= scan else None
