"""Query what the ledger recorded: its events, and the history and state of objects.

``url`` and ``branch`` select bindings, and a filter that matches none raises ``UsageError``.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any

from ledger.app.context import Context
from ledger.app.lookup import find_run_binding, parse_run_id, select_binding, select_bindings
from ledger.app.ownership import get_projected_ledger
from ledger.audit.history.lookup import require_known_kind
from ledger.audit.history.objects import AttributeBlame, ObjectHistory, require_histories
from ledger.audit.history.state import ObjectState, StateChange, list_state_changes, list_states
from ledger.audit.history.window import Bound, resolve_lower_bound, resolve_upper_bound
from ledger.events.catalog import StoredEvent
from ledger.plan.canonical import object_key
from ledger.store.log import BindingRow

Identity = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class EventFilter:
    """Which events to replay. An event must match every field that is set.

    Attributes:
        run: A run id.
        operation_id: An operation id.
        kind: The kind of the object that ``identities`` names.
        identities: Select the outcomes of one object, as in :func:`history`.
        after: An exclusive position.
        start: The first position or time.
        end: The last position or time.
    """

    run: str | None = None
    operation_id: str | None = None
    kind: str | None = None
    identities: Sequence[Identity] = ()
    after: int = 0
    start: Bound | None = None
    end: Bound | None = None


@dataclass(frozen=True, slots=True)
class StateRecord:
    """The state of an object at position ``as_of`` of a binding."""

    url: str
    branch: str
    as_of: int
    state: ObjectState

    def to_dict(self) -> dict[str, Any]:
        """Return the record as a flat JSON object."""
        return {"url": self.url, "branch": self.branch, "as_of": self.as_of, **self.state.to_dict()}


@dataclass(frozen=True, slots=True)
class ChangeRecord:
    """The change of an object between two positions of a binding."""

    url: str
    branch: str
    start: int
    end: int
    change: StateChange

    def to_dict(self) -> dict[str, Any]:
        """Return the record as a flat JSON object."""
        return {"url": self.url, "branch": self.branch, "from": self.start, "to": self.end, **self.change.to_dict()}


async def replay(
    context: Context, where: EventFilter | None = None, *, url: str | None = None, branch: str | None = None
) -> AsyncGenerator[StoredEvent, None]:
    """Yield the events that match a filter, in order within each binding.

    Raises:
        NotFoundError: The run or the object is not in the ledger.
    """
    where = where or EventFilter()
    run_id = None if where.run is None else parse_run_id(where.run)
    ledger = await context.get_existing_ledger()
    if run_id is not None:
        await find_run_binding(ledger, run_id)
    rows = await select_bindings(ledger, url, branch)
    histories = await require_histories(ledger, rows, where.kind, where.identities) if where.identities else []
    for row in rows:
        lower = max(where.after, await resolve_lower_bound(ledger, row, where.start))
        upper = await resolve_upper_bound(ledger, row, where.end)
        if where.identities:
            positions = _list_outcome_positions(histories, row)
            ranges = [(position - 1, position) for position in positions if lower < position <= upper]
        else:
            ranges = [(lower, upper)] if lower < upper else []
        for after, until in ranges:
            async for event in ledger.iter_events(row.id, after=after, until=until, run_id=run_id):
                if where.operation_id in (None, event.operation_id):
                    yield event


def _list_outcome_positions(histories: Sequence[ObjectHistory], row: BindingRow) -> list[int]:
    positions = []
    for entry in histories:
        if (entry.url, entry.branch) == (row.url, row.branch):
            positions += [write.outcome.position for write in entry.assertions]
    return sorted(positions)


async def state(
    context: Context,
    *,
    url: str | None = None,
    branch: str | None = None,
    at: Bound | None = None,
    kind: str | None = None,
    identities: Sequence[Identity] = (),
) -> AsyncGenerator[StateRecord, None]:
    """Yield the recorded state of each object at a position or time, by default the latest.

    ``identities`` selects one object, as in :func:`history`.
    """
    ledger = await context.get_existing_ledger()
    rows = await select_bindings(ledger, url, branch)
    histories = await require_histories(ledger, rows, kind, identities) if identities else []
    selected = {entry.node.id or object_key(entry.kind, entry.identity) for entry in histories}
    is_empty = True
    for row in rows:
        position = await resolve_upper_bound(ledger, row, at)
        with context.reporter.progress("events") as show:
            states = await list_states(ledger, row, until=position, kind=kind, progress=partial(show, "replaying"))
        for item in states:
            is_empty = False
            if not selected or (item.node_id or item.object_key) in selected:
                yield StateRecord(row.url, row.branch, position, item)
    if is_empty and kind is not None:
        await require_known_kind(ledger, rows, kind)


async def diff(
    context: Context,
    start: Bound,
    end: Bound,
    *,
    url: str | None = None,
    branch: str | None = None,
    kind: str | None = None,
) -> AsyncGenerator[ChangeRecord, None]:
    """Yield the objects of one binding whose recorded state differs between two positions or times."""
    ledger = await context.get_existing_ledger()
    row = await select_binding(ledger, url, branch)
    first = await resolve_upper_bound(ledger, row, start)
    second = await resolve_upper_bound(ledger, row, end)
    with context.reporter.progress("events") as show:
        changes = await list_state_changes(
            ledger, row, first=first, second=second, kind=kind, progress=partial(show, "replaying")
        )
    if not changes and kind is not None:
        await require_known_kind(ledger, [row], kind)
    for change in changes:
        yield ChangeRecord(row.url, row.branch, first, second, change)


async def history(
    context: Context,
    kind: str | None,
    identity: Identity,
    *alternatives: Identity,
    url: str | None = None,
    branch: str | None = None,
) -> list[ObjectHistory]:
    """Return every attempt to write an object, with one history per binding and node.

    Any identity that a node has had finds it, and so does ``{"id": node_id}``, which needs no kind. If several
    nodes have had the identity, the one that has it now comes first.
    ``alternatives`` are other readings of the identity, such as ``{"vid": 10}`` for ``{"vid": "10"}``.

    Raises:
        NotFoundError: The ledger has no write of this object.
    """
    ledger = await get_projected_ledger(context)
    rows = await select_bindings(ledger, url, branch)
    return await require_histories(ledger, rows, kind, [identity, *alternatives])


async def blame(
    context: Context, kind: str | None, identity: Identity, *, url: str | None = None, branch: str | None = None
) -> list[AttributeBlame]:
    """Return the write that last set each attribute of an object in one binding."""
    row = await select_binding(await context.get_existing_ledger(), url, branch)
    histories = await history(context, kind, identity, url=row.url, branch=row.branch)
    return histories[0].blame_attributes()
