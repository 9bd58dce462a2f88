"""Conflicts between sources, and values that were changed outside the ledger."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Literal

from pydantic import Field

from ledger.app.branches import try_noticing_endings
from ledger.app.context import Context
from ledger.app.destinations import Target, read_destination, resolve_run_destination
from ledger.app.lookup import require_kind, select_binding, select_bindings
from ledger.app.settings import DestinationSettings, Settings
from ledger.core.errors import ConfigurationError, UnavailableError
from ledger.core.models import Position, View
from ledger.core.schema import DestinationSchema
from ledger.infrahub.nodes import (
    NodeLookup,
    NodeReader,
    ObservedObject,
    get_pointers,
    is_readable,
    iter_batches,
    list_peers,
)
from ledger.ownership import Conflict, ObjectOwnership
from ledger.retries import MIN_REPEATS
from ledger.store.history import FieldWrite, Node
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow

_BATCH_SIZE = 2000
_RECENT_EVENTS = 200
"""Number of events that are searched for a run whose files declare the destination."""


class NodeView(View):
    """An object at a destination."""

    url: str
    branch: str
    node_id: str
    kind: str
    name: str
    identity: dict[str, Any]


class ConflictView(NodeView):
    """A source's value that differs from that of the field's owner."""

    field: str
    owner: str
    owner_value: Any
    source: str
    value: Any
    status: Literal["open", "overruled", "prevails"] = Field(
        description="Unless it is `open`, precedence decides: against `source`, or for it on its next run."
    )


class WriteView(NodeView):
    """The last confirmed write of a field."""

    field: str | None = Field(description="Null if the entry is about the whole object.")
    written: Any
    source: str
    run_id: str
    position: Position
    repeats: int = Field(description="The number of consecutive runs of the source that wrote this same value.")


class DriftView(WriteView):
    """A write that did not last."""

    status: Literal["changed", "deleted", "not_converging"]
    current: Any = Field(description="The destination's value. With `not_converging`, it may equal `written` for now.")


async def find_conflicts(
    context: Context, *, url: str | None = None, branch: str | None = None, resolved: bool = False
) -> list[ConflictView]:
    """Return the open conflicts and, with ``resolved``, those that the recorded precedence decides."""
    ledger = await context.get_existing_ledger()
    await try_noticing_endings(context, url)
    conflicts = []
    for row in await select_bindings(ledger, url, branch):
        conflicts += await list_conflicts(ledger, row, resolved=resolved)
    return conflicts


async def check_drift(context: Context, target: Target = Target(), *, kind: str | None = None) -> list[DriftView]:
    """Read one destination and return what differs from the values that the ledger last wrote.

    Raises the same errors as :meth:`DriftChecker.check`.
    """
    ledger = await context.get_existing_ledger()
    await try_noticing_endings(context, target.url)
    row = await select_binding(ledger, target.url, target.branch)
    destination = await _find_destination(context, ledger, row, target)
    return await DriftChecker(context.settings).check(ledger, row, kind, destination)


async def _find_destination(context: Context, ledger: Ledger, row: BindingRow, target: Target) -> DestinationSettings:
    """Return the declared destination of a binding. The files of any recent run can declare it."""
    events = ledger.iter_events(row.id, after=max(row.head_position - _RECENT_EVENTS, 0))
    run_ids = [event.run_id async for event in events if event.run_id]
    for run_id in dict.fromkeys(reversed(run_ids)):
        with suppress(ConfigurationError):
            return resolve_run_destination(context, row.binding, run_id, target)
    return context.settings.get_destination(row.binding)


class DriftChecker:
    """Reads destinations for drift, one at a time, so that concurrent requests do not multiply the load on them."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._lock = asyncio.Lock()

    async def check(
        self, ledger: Ledger, row: BindingRow, kind: str | None, destination: DestinationSettings | None = None
    ) -> list[DriftView]:
        """Return the drift of all kinds, or of one. ``destination`` defaults to the one in the settings.

        Raises:
            ConfigurationError: The destination is not declared, or has no token.
            UsageError: The destination's schema has no such kind.
            DestinationReadError: The destination cannot be read.
            UnavailableError: A run wrote to the destination meanwhile.
        """
        destination = destination or self._settings.get_destination(row.binding)
        async with self._lock, read_destination(self._settings, destination) as reader:
            schema = await reader.schema()
            require_kind(kind, schema.kinds, scope="the destination's schema")
            position = await _require_idle(ledger, row, since=None)
            await ledger.wait_for_ownership(row.id)
            found = await _find_drift(ledger, row.id, reader, schema, kind)
            await _require_idle(ledger, row, since=position)
        return found


async def _require_idle(ledger: Ledger, row: BindingRow, *, since: int | None) -> int:
    """Return the head position. Raise ``UnavailableError`` if a run is writing, or has written after ``since``."""
    row = await ledger.get_binding(row.binding) or row
    if since is None:  # A log that ends with a write means that its run is between two operations.
        since = row.head_position - 1
    run_id = row.in_flight.run_id if row.in_flight else await ledger.find_last_writing_run(row.id, since)
    if run_id:
        raise UnavailableError(
            f"Cannot check for drift while run {run_id} writes to {row.binding}.",
            next_action=f"try again when it has ended (`apply-ledger runs show {run_id}`)",
        )
    return row.head_position


async def list_conflicts(ledger: Ledger, row: BindingRow, *, resolved: bool = False) -> list[ConflictView]:
    """Return the open conflicts by kind, name and field. ``resolved`` adds those that precedence decides."""
    ownership = await ledger.read_conflicts(row.id)
    node_ids = set(ownership.objects)
    for owned in ownership.objects.values():
        for claim in owned.claims.values():
            node_ids.update(claim.links.values())
    nodes = await _read_nodes(ledger, row.id, node_ids)

    views = []
    for node_id, owned in ownership.objects.items():
        for conflict in owned.iter_conflicts():
            status = conflict.get_status(owned.kind, ownership.precedence)
            if status == "open" or resolved:
                view = ConflictView(
                    **_describe_node(nodes[node_id]),
                    **_describe_values(conflict, owned, nodes),
                    field=conflict.field,
                    owner=conflict.owner,
                    source=conflict.source,
                    status=status,
                )
                views.append(view)
    return sorted(views, key=_by_name)


def _describe_values(conflict: Conflict, owned: ObjectOwnership, nodes: Mapping[str, Node]) -> dict[str, Any]:
    """Return both values of a conflict. A claim has a peer's node id, for which a reader needs a name."""
    values = {"owner_value": conflict.owner_value, "value": conflict.value}
    if conflict.field in owned.claims[conflict.owner].links:
        for side, peer_id in values.items():
            if peer := nodes.get(str(peer_id)):
                values[side] = _to_reference(peer)
    return values


async def _read_nodes(ledger: Ledger, binding_id: int, node_ids: set[str]) -> dict[str, Node]:
    return {node.key: node for node in await ledger.list_nodes([binding_id], node_ids)}


def _to_reference(node: Node) -> dict[str, Any]:
    return {"identity": node.identity, "peer_kind": node.kind}


def _by_name(view: NodeView) -> tuple[str, str, str]:
    return view.kind, view.name, view.node_id


async def list_not_converging(ledger: Ledger, row: BindingRow) -> list[WriteView]:
    """Return the fields to which the last :data:`MIN_REPEATS` or more runs of a source wrote the same value."""
    await ledger.catch_up(row.id)
    writes = await ledger.list_repeated_writes(row.id, MIN_REPEATS)
    nodes = await _read_nodes(ledger, row.id, {write.node_id for write in writes if write.node_id})
    return sorted((_describe_write(nodes[str(write.node_id)], write) for write in writes), key=_by_name)


def _describe_write(node: Node, write: FieldWrite) -> WriteView:
    return WriteView(
        **_describe_node(node),
        field=write.field,
        written=write.new,
        source=write.source,
        run_id=write.run_id,
        position=write.position,
        repeats=write.repeats,
    )


def _describe_node(node: Node) -> dict[str, Any]:
    """Return the fields of a :class:`NodeView`."""
    return {name: getattr(node, name) for name in NodeView.model_fields} | {"node_id": node.key}


# Drift. The last write of each field is compared with the destination.

_End = tuple[str, str]
"""A node id and one of its relationships."""


class _Links:
    """The links that should exist. A write to one end of a relationship also changes the other end.

    Attributes:
        peers: The reference to each expected peer, by node id.
        unidentified: The written peers whose node id neither the ledger nor the destination knows.
    """

    def __init__(self, schema: DestinationSchema) -> None:
        self._schema = schema
        self._reverse: dict[tuple[_End, str], str] = {}  # The name of the peer's end, by own end and peer id.
        self.peers: dict[_End, dict[str, Any]] = defaultdict(dict)
        self.unidentified: dict[_End, list[Any]] = defaultdict(list)

    def write(self, end: _End, own: Mapping[str, Any], peers: list[tuple[str | None, Any]]) -> None:
        """Replace the peers of one end, given as ``(node id, reference)``. ``own`` refers to the written node."""
        node_id, name = end
        relationship = self._schema.kinds[own["peer_kind"]].relationships[name]
        self._clear(end)
        for peer_id, reference in peers:
            if peer_id is None:
                self.unidentified[end].append(reference)
                continue
            if reverse := self._schema.find_reverse(relationship, reference["peer_kind"]):
                other = peer_id, reverse.name
                if reverse.cardinality == "one":
                    self._clear(other)
                self.peers[other][node_id] = own
                self._reverse[end, peer_id] = reverse.name
                self._reverse[other, node_id] = name
            self.peers[end][peer_id] = reference

    def matches(self, end: _End, current: set[str]) -> bool:
        """Return whether an end has the expected peers. An unidentified one may have been renamed, so any will do."""
        expected = self.peers[end].keys()
        return expected <= current and len(current - expected) == len(self.unidentified[end])

    def _clear(self, end: _End) -> None:
        node_id, _ = end
        self.unidentified.pop(end, None)
        for peer_id in self.peers.pop(end, {}):
            if reverse := self._reverse.pop((end, peer_id), None):
                self.peers[peer_id, reverse].pop(node_id, None)


@dataclass(frozen=True, slots=True)
class _WrittenObject:
    """An object that has not been deleted, and the last confirmed write of each field that can be compared."""

    node: Node
    fields: dict[str, FieldWrite]


async def _find_drift(
    ledger: Ledger, binding_id: int, reader: NodeReader, schema: DestinationSchema, kind: str | None
) -> list[DriftView]:
    """Return the changed values, deleted objects and fields that do not converge, by kind and name."""
    # Read the writes of all kinds even if only one is compared, because a link can be written from either end.
    objects = await _read_written_objects(ledger, binding_id, schema)
    lookup = NodeLookup(reader, schema)
    links = await _replay_links(objects, lookup, schema)
    repeated = {(write.node_id, write.field) for write in await ledger.list_repeated_writes(binding_id, MIN_REPEATS)}
    comparison = _Comparison(lookup, links, repeated)

    kinds = schema.kinds if kind is None else schema.concrete_kinds(kind)
    selected = sorted((item for item in objects if item.node.kind in kinds), key=lambda item: item.node.kind)
    found: list[DriftView] = []
    for batch in iter_batches(selected, _BATCH_SIZE):
        ownership = await ledger.read_ownership(binding_id, [item.node.key for item in batch])
        found += await comparison.compare(batch, ownership.objects)
    return sorted(found, key=_by_name)


async def _read_written_objects(ledger: Ledger, binding_id: int, schema: DestinationSchema) -> list[_WrittenObject]:
    objects = []
    for node_ids in iter_batches(sorted(await ledger.list_written_node_ids(binding_id)), _BATCH_SIZE):
        last_writes = _select_last_writes(await ledger.list_latest_writes(binding_id, node_ids))
        for node in await ledger.list_nodes([binding_id], node_ids):
            writes = last_writes.get(node.node_id, {})
            fields = {name: write for name, write in writes.items() if _is_comparable(schema, node, write)}
            if fields and not node.is_deleted:
                objects.append(_WrittenObject(node, fields))
    return objects


def _select_last_writes(writes: Sequence[FieldWrite]) -> dict[str | None, dict[str, FieldWrite]]:
    """Return the last confirmed write by node id and field, without the peers that have been deleted since."""
    last: dict[str | None, dict[str, FieldWrite]] = defaultdict(dict)
    for write in writes:
        if not write.confirmed:
            continue
        fields = last[write.node_id]
        if write.action != "unlink":
            fields[write.field] = write
        elif write.field in fields:
            # Keep the position, so that this end does not overtake a later write to the other end.
            fields[write.field] = replace(fields[write.field], new=write.new, peer_ids=write.peer_ids)
    return last


def _is_comparable(schema: DestinationSchema, node: Node, write: FieldWrite) -> bool:
    """Return False for passwords (G12), and for fields that the schema no longer has in the written form."""
    kind = schema.node(node.kind)
    if kind is None or not is_readable(kind, write.field):
        return False
    is_relationship = write.field in kind.relationships
    was_relationship = write.peer_ids is not None
    return is_relationship == was_relationship


def _list_written_peers(write: FieldWrite) -> list[tuple[str | None, Any]]:
    """Return the node id, if the ledger knows it, and the reference of each peer that a write has set."""
    return list(zip(write.peer_ids or (), list_peers(write.new), strict=True))


async def _replay_links(objects: Sequence[_WrittenObject], lookup: NodeLookup, schema: DestinationSchema) -> _Links:
    """Apply the last write of each relationship, in the order of the log."""
    written: list[tuple[Node, FieldWrite]] = []
    unknown_peers = []
    for item in objects:
        for write in item.fields.values():
            if write.peer_ids is not None:
                written.append((item.node, write))
                unknown_peers += [peer for peer_id, peer in _list_written_peers(write) if peer_id is None]
    await lookup.resolve(unknown_peers)

    def replay() -> _Links:
        links = _Links(schema)
        for node, write in sorted(written, key=lambda pair: pair[1].order):
            peers = []
            for recorded_id, peer in _list_written_peers(write):
                [peer_id] = {recorded_id} if recorded_id else lookup.get_peer_ids(peer)
                peers.append((peer_id, peer))
            links.write((node.key, write.field), _to_reference(node), peers)
        return links

    return await asyncio.to_thread(replay)


@dataclass(frozen=True, slots=True)
class _Comparison:
    """Compares batches of written objects with the destination. ``repeated`` has the fields that do not converge."""

    lookup: NodeLookup
    links: _Links
    repeated: set[tuple[str | None, str]]

    async def compare(
        self, objects: Sequence[_WrittenObject], ownership: Mapping[str, ObjectOwnership]
    ) -> list[DriftView]:
        observed = await self.lookup.read((item.node.kind, item.node.key, item.fields) for item in objects)
        found = []
        drifted: list[tuple[Node, FieldWrite]] = []
        for item in objects:
            current, owned = observed.get(item.node.key), ownership.get(item.node.key)
            if current is not None:
                drifted += [
                    (item.node, write) for write in item.fields.values() if self._differs(current, write, owned)
                ]
            elif owned and owned.claimants:
                # Once no source maps an object, deleting it is what its recorded delete asks for.
                found.append(_describe_deletion(item))
        values = await self.lookup.describe([(observed[node.key], write.field) for node, write in drifted])
        for (node, write), value in zip(drifted, values, strict=True):
            found.append(self._describe_change(node, write, observed[node.key], value))
        return found

    def _describe_change(self, node: Node, write: FieldWrite, current: ObservedObject, value: Any) -> DriftView:
        end = node.key, write.field
        entry = dict(_describe_write(node, write))
        if write.field not in current.attributes:  # The expected peers include those written from the other end.
            peers = [*self.links.peers[end].values(), *self.links.unidentified[end]]
            entry["written"] = peers if write.field in current.many else next(iter(peers), None)
        return DriftView(**entry, status="not_converging" if end in self.repeated else "changed", current=value)

    def _differs(self, node: ObservedObject, write: FieldWrite, owned: ObjectOwnership | None) -> bool:
        if (node.id, write.field) in self.repeated:
            return True
        if self._has_value(node, write):
            return False
        return owned is None or not self._is_adopted(node, write, owned)

    def _has_value(self, node: ObservedObject, write: FieldWrite) -> bool:
        if write.field in node.attributes:
            return self.lookup.matches(node, write.field, write.new)
        return self.links.matches((node.id, write.field), {peer.id for peer in get_pointers(node, write.field)})

    def _is_adopted(self, node: ObservedObject, write: FieldWrite, owned: ObjectOwnership) -> bool:
        """Return whether the sources have followed a manual edit, so that no run will ever write it."""
        name = write.field
        if name in node.many:
            claimed = {peer for claim in owned.claims.values() for peer in claim.peers.get(name, ())}
            return bool(claimed) and claimed == {peer.id for peer in node.many[name]}
        if name not in owned.owners:
            return False
        value = owned.get_owned_value(name).value
        if name in node.attributes:
            return self.lookup.matches(node, name, value)
        # A claim that only repeats the write proves nothing: a later write to the other end may have replaced the link.
        repeats_write = [value] == write.peer_ids
        return not repeats_write and self.lookup.matches(node, name, {"destination_id": value})


def _describe_deletion(item: _WrittenObject) -> DriftView:
    last_write = max(item.fields.values(), key=lambda write: write.order)
    entry = dict(_describe_write(item.node, last_write), field=None, written=None)
    return DriftView(**entry, status="deleted", current=None)
