"""What can be read of the ledger, page by page; the HTTP routes answer with it, and so can pages for people.

Lists go on behind a key. A filter that no index has is applied to at most :data:`SCAN` rows for one page, so a page may
be short, and its cursor goes on where the looking ended.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from datetime import datetime
from typing import Any, TypeVar

from ledger.app.queries import models, run_models, views
from ledger.app.queries.cursors import new_cursor, read_cursor
from ledger.app.queries.errors import build_not_found_error
from ledger.app.queries.filters import OperationFilter, RunFilter
from ledger.app.queries.follower import ProjectionFollower
from ledger.app.queries.runs import add_operation_ids, list_attempted_operations, load_run_detail, load_run_views
from ledger.audit.history.before_images import find_coverage
from ledger.audit.model.records import try_parse_object
from ledger.events.catalog import StoredEvent
from ledger.plan.format.asserted import observed_values
from ledger.projections.run_lines import RunLine
from ledger.store.ledger import ApiLedger
from ledger.store.projections import ProjectionStore
from ledger.store.queries.pages import CommittedRun, OperationRow, PageKey
from ledger.store.queries.records import BindingRow

SCAN = 1000
"""Rows that a filter looks at for one page."""

_RUNS_URL = "list the runs: GET /api/v1/runs"
_BINDINGS_URL = "list the bindings: GET /api/v1/bindings"
T = TypeVar("T")


class LedgerReader:
    """Reads for any number of requests at once. Every method may raise ``StoreError``."""

    def __init__(self, ledger: ApiLedger, projections: ProjectionStore, follower: ProjectionFollower) -> None:
        """``ledger`` and ``projections`` need the reader's rights, ``follower`` brings the projections up to date."""
        self.ledger = ledger
        self._projections = projections
        self._follower = follower

    async def _fresh(self) -> None:
        """Wait a moment for the projections, where they are behind; an answer says how far they are."""
        if await self.ledger.projections_are_behind():
            await self._follower.caught_up()

    async def bindings(self, *, after: int = 0, limit: int | None = None) -> list[models.BindingView]:
        """Destinations, oldest first.

        Args:
            after: those behind this one.
            limit: how many at most; None is all.
        """
        await self._fresh()
        rows = [row for row in await self.ledger.list_bindings() if row.id > after][:limit]
        return await self._bindings(rows)

    async def binding(self, binding_id: int) -> models.BindingView:
        """One destination.

        Raises:
            NotFoundError: there is none with this id.
        """
        await self._fresh()
        [found] = await self._bindings([await self.binding_row(binding_id)])
        return found

    async def binding_row(self, binding_id: int) -> BindingRow:
        """A binding as the store has it; raises as :meth:`binding`."""
        row = await self.ledger.get_binding_by_id(binding_id)
        if row is not None:
            return row
        raise build_not_found_error(f"the binding {binding_id}", _BINDINGS_URL)

    async def _bindings(self, rows: Sequence[BindingRow]) -> list[models.BindingView]:
        projected, waiting = await self.ledger.get_projected_positions(), await self.ledger.get_command_backlogs()
        statuses = await self._projections.get_binding_statuses([row.id for row in rows])
        return [
            views.binding_view(row, statuses.get(row.id), projected.get(row.id, 0), waiting.get(row.id)) for row in rows
        ]

    async def runs(self, wanted: RunFilter, *, cursor: str | None, limit: int) -> models.Page[run_models.RunView]:
        """Runs of all bindings or of one, newest first.

        Raises:
            InvalidCursorError, NotFoundError: the cursor; the binding.
        """
        await self._fresh()
        scope = ["runs", wanted.binding_id, wanted.source, wanted.state, wanted.since, wanted.until, wanted.text]
        scan = limit + 1 if wanted.takes_all else max(SCAN, limit + 1)
        if wanted.binding_id is not None:
            await self.binding_row(wanted.binding_id)
        if wanted.binding_id is None or wanted.by_time:
            place: PageKey | None = None if wanted.until is None else (wanted.until, 0, 0)
            if cursor is not None:
                place = read_cursor(cursor, scope, (datetime, int, int))
            rows = await self.ledger.list_runs(before=place, limit=scan)
        else:
            behind = None if cursor is None else read_cursor(cursor, scope, (int,))[0]
            rows = await self.ledger.list_binding_runs(wanted.binding_id, before=behind, limit=scan)
        shown = [row for row in rows if wanted.takes(row)][:limit]
        last = _last_seen(rows, shown, limit, scan)
        if last is not None and wanted.is_behind(rows[-1]) and not any(map(wanted.takes, _behind(rows, last))):
            last = None  # what follows is older still
        return models.Page(
            items=await load_run_views(self.ledger, shown),
            next=new_cursor(scope, last.page_key if wanted.by_time else (last.inbox_id,)) if last else None,
        )

    async def get_run_detail(self, binding_id: int, run_id: str, *, messages: bool = False) -> run_models.RunDetail:
        """Return a run without its operation IDs. ``messages`` includes the destination's error message."""
        await self._fresh()
        run = await self._committed(binding_id, run_id)
        return await load_run_detail(self.ledger, await self.binding_row(binding_id), run, messages=messages)

    async def get_run(self, binding_id: int, run_id: str, *, messages: bool = False) -> run_models.Run:
        """Return a complete run. ``messages`` includes the destination's error message."""
        return await add_operation_ids(self.ledger, await self.get_run_detail(binding_id, run_id, messages=messages))

    async def operations(
        self, binding_id: int, run_id: str, wanted: OperationFilter, *, cursor: str | None, limit: int
    ) -> models.Page[models.OperationView]:
        """The operations of a run in stored order, none before a writer has verified its plan.

        Raises:
            InvalidCursorError, NotFoundError: the cursor; the run.
        """
        await self._fresh()
        run = await self._committed(binding_id, run_id)
        scope = ["operations", binding_id, run_id, wanted.outcome, wanted.kind, wanted.had, wanted.but]
        behind = -1 if cursor is None else read_cursor(cursor, scope, (int,))[0]
        scan = limit + 1 if wanted.takes_all else max(SCAN, limit + 1)
        if wanted.had is not None:
            rows = await list_attempted_operations(self.ledger, run, wanted.had, after=behind, limit=scan)
        elif wanted.outcome in ("failed", "unknown"):
            rows = await self._unsettled(run, wanted.outcome, behind)
        else:
            rows = await self.ledger.list_operations(
                binding_id, run_id, run.commit.plan_checksum, after=behind, limit=scan
            )
        shown = [row for row in rows if wanted.takes(row)][:limit]
        last = _last_seen(rows, shown, limit, scan)
        return models.Page(
            items=[views.operation_view(row) for row in shown],
            next=new_cursor(scope, (last.ordinal,)) if last else None,
        )

    async def operation(self, binding_id: int, run_id: str, ordinal: int) -> models.OperationDetail:
        """One operation by its place in the plan.

        Raises:
            NotFoundError: the run, or no stored plan of it has this operation.
        """
        await self._fresh()
        run = await self._committed(binding_id, run_id)
        checksum = run.commit.plan_checksum
        rows = await self.ledger.get_operations_at(binding_id, run_id, checksum, [ordinal])
        if not rows:
            raise build_not_found_error(
                f"the operation {ordinal} of run {run_id}",
                "list its operations; there are none before a writer has verified the plan",
            )
        coverage = await find_coverage(self.ledger, checksum, try_parse_object(rows[0].line) or {}, ordinal=ordinal)
        return views.operation_detail(rows[0], observed_values(coverage))

    async def events(
        self, binding_id: int, *, cursor: str | None, after: int, limit: int, of: Sequence[str] = ()
    ) -> tuple[list[StoredEvent], str | None]:
        """Events by position, and the cursor behind them; ``of``: a run id, or a run id and an operation id.

        Raises:
            InvalidCursorError, NotFoundError: the cursor; the binding, or the run.
        """
        await self.binding_row(binding_id)
        if of:
            await self._committed(binding_id, of[0])
        scope = ["events", binding_id, *of]
        behind = after if cursor is None else max(after, read_cursor(cursor, scope, (int,))[0])
        run_id, operation_id = [*of, None, None][:2]
        found = await self.ledger.list_events(
            binding_id, after=behind, until=None, limit=limit + 1, run_id=run_id, operation_id=operation_id
        )
        shown = found[:limit]
        return shown, new_cursor(scope, (shown[-1].position,)) if len(found) > limit else None

    async def event(self, binding_id: int, position: int) -> StoredEvent:
        """One event.

        Raises:
            NotFoundError: the binding, or its log has not come to this position.
        """
        await self.binding_row(binding_id)
        found = await self.ledger.list_events(binding_id, after=position - 1, until=position, limit=1)
        if not found:
            raise build_not_found_error(
                f"the event {position} of binding {binding_id}", "read the binding for its head"
            )
        return found[0]

    async def orders(self, binding_id: int, *, cursor: str | None, limit: int) -> models.Page[models.OrderView]:
        """The inbox of a binding, newest first; raises as :meth:`events`."""
        await self.binding_row(binding_id)
        scope = ["orders", binding_id]
        behind = None if cursor is None else read_cursor(cursor, scope, (int,))[0]
        rows = await self.ledger.list_commands(binding_id, before=behind, limit=limit + 1)
        last = _last_seen(rows, rows[:limit], limit, limit + 1)
        return models.Page(
            items=[views.order_view(row) for row in rows[:limit]],
            next=new_cursor(scope, (last.command.inbox_id,)) if last else None,
        )

    async def run_lines(self, runs: Collection[tuple[int, str]]) -> dict[tuple[int, str], RunLine]:
        """What is known of each of these runs, by binding and run id; one that the projection has not is left out."""
        await self._fresh()
        return await self.ledger.get_run_lines(runs)

    async def orders_of_run(self, binding_id: int, run_id: str, *, limit: int) -> list[models.OrderView]:
        """The newest orders for a run: its commit, resumptions and stops."""
        return [views.order_view(row) for row in await self.ledger.list_run_commands(binding_id, run_id, limit=limit)]

    async def refused_messages(self, *, cursor: str | None, limit: int) -> models.Page[models.RefusedMessageView]:
        """Messages that could not become an order, newest first; raises InvalidCursorError."""
        scope = ["refused-messages"]
        place: Any = None if cursor is None else read_cursor(cursor, scope, (datetime, str, int, int))
        rows = await self.ledger.list_refused_messages(before=place, limit=limit + 1)
        last = _last_seen(rows, rows[:limit], limit, limit + 1)
        return models.Page(
            items=[views.refused_message_view(row) for row in rows[:limit]],
            next=new_cursor(scope, last.page_key) if last else None,
        )

    async def plan_refusals(self, *, cursor: str | None, limit: int) -> models.Page[run_models.PlanRefusalView]:
        """Every refusal of a plan in the logs of all bindings, newest first; raises InvalidCursorError."""
        await self._fresh()
        scope = ["plan-refusals"]
        place: Any = None if cursor is None else read_cursor(cursor, scope, (datetime, int, int))
        marks = await self.ledger.list_refusals(before=place, limit=limit + 1)
        last = _last_seen(marks, marks[:limit], limit, limit + 1)
        committed = [await self.ledger.get_committed_run(mark.binding_id, mark.run_id) for mark in marks[:limit]]
        run_views = await load_run_views(self.ledger, [run.row for run in committed if run])
        runs = {(run.binding_id, run.run_id): run for run in run_views}
        return models.Page(
            items=[views.plan_refusal_view(mark, runs.get((mark.binding_id, mark.run_id))) for mark in marks[:limit]],
            next=new_cursor(scope, last.page_key) if last else None,
        )

    async def workers(self) -> list[models.WorkerView]:
        """Processes that said lately that they serve bindings."""
        return [views.worker_view(row) for row in await self.ledger.list_live_workers()]

    async def _committed(self, binding_id: int, run_id: str) -> CommittedRun:
        run = await self.ledger.get_committed_run(binding_id, run_id)
        if run is None:
            raise build_not_found_error(f"the run {run_id} of binding {binding_id}", _RUNS_URL)
        return run

    async def _unsettled(self, run: CommittedRun, outcome: str, behind: int) -> list[OperationRow]:
        """They are few and named, so the plan is not searched for them."""
        row = run.row
        named = row.line.unsettled if row.line else ()
        ordinals = [item.ordinal for item in named if item.outcome == outcome and item.ordinal > behind]
        return await self.ledger.get_operations_at(row.binding_id, row.run_id, run.commit.plan_checksum, ordinals)


def _behind(rows: Sequence[T], row: T) -> Sequence[T]:
    """What of a page stands behind one of its rows."""
    return rows[rows.index(row) + 1 :]


def _last_seen(rows: Sequence[T], shown: Sequence[T], limit: int, scan: int) -> T | None:
    """The row behind which a list goes on, or None at its end: the last one shown where more may follow on this page,
    else the last one that was looked at."""
    if len(shown) == limit and shown and shown[-1] is not rows[-1]:
        return shown[-1]
    return rows[-1] if len(rows) >= scan else None
