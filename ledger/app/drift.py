"""Conflicts between sources, and values that were changed outside the ledger."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from pydantic import Field

from ledger.app.context import Context
from ledger.app.destinations import Target, read_destination, resolve_run_destination
from ledger.app.lookup import require_kind, select_binding, select_bindings
from ledger.app.ownership import get_projected_ledger
from ledger.app.queries.models import Position, View
from ledger.app.settings import DestinationSettings, Settings
from ledger.core.errors import ConfigurationError, UnavailableError
from ledger.core.schema import DestinationSchema
from ledger.infrahub.nodes import NodeLookup, get_pointers, is_readable, iter_batches, list_peers
from ledger.infrahub.objects import NodeReader, ObservedObject
from ledger.ownership.model import ObjectOwnership
from ledger.plan import read_saved_plan
from ledger.plan.canonical import canonical_json_text, same_bytes
from ledger.plan.describe import format_object
from ledger.projections.ownership.documents import LastWrite, ObjectWrites
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow

MIN_REPEATS = 3
"""Two equal writes are normal: the second one reverts a manual edit."""

_BATCH_SIZE = 2000
_RECENT_EVENTS = 200
"""Number of events that are searched for a run whose files declare the destination."""


class NodeView(View):
    """An object at a destination."""

    url: str
    branch: str
    node_id: str
    kind: str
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
    ledger = await get_projected_ledger(context)
    conflicts = []
    for row in await select_bindings(ledger, url, branch):
        conflicts += await list_conflicts(ledger, row, resolved=resolved)
    return conflicts


async def check_drift(context: Context, target: Target = Target(), *, kind: str | None = None) -> list[DriftView]:
    """Read one destination and return what differs from the values that the ledger last wrote.

    Raises the same errors as :meth:`DriftChecker.check`.
    """
    ledger = await get_projected_ledger(context)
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
            found = await find_drift(ledger, row, await ledger.read_writes(row.id), reader, schema, kind)
            await _require_idle(ledger, row, since=position)
        return found


async def _require_idle(ledger: Ledger, row: BindingRow, *, since: int | None) -> int:
    """Return the head position, unless an operation is in flight or was applied after position ``since``."""
    row = await ledger.get_binding(row.binding) or row
    outcomes = await ledger.list_recent_outcomes(row.id, scan_limit=1 if since is None else row.head_position - since)
    applied = next((item for item in outcomes if item.kind == "operation.applied"), None)
    if last := row.in_flight or applied:
        raise UnavailableError(
            f"Cannot check for drift while run {last.run_id} writes to {row.binding}.",
            next_action=f"try again when it has ended (`apply-ledger runs show {last.run_id}`)",
        )
    return row.head_position


async def list_conflicts(ledger: Ledger, row: BindingRow, *, resolved: bool = False) -> list[ConflictView]:
    """Return the open conflicts by kind, identity and field. ``resolved`` adds those that precedence decides."""
    ownership = await ledger.read_conflicts(row.id)
    found = []
    nodes = set()
    for node_id, owned in ownership.objects.items():
        for conflict in owned.iter_conflicts():
            status = conflict.get_status(owned.kind, ownership.precedence)
            if status == "open" or resolved:
                found.append((node_id, owned, conflict, status))
                nodes.add(node_id)
                nodes.update(
                    claim.links[conflict.field] for claim in owned.claims.values() if conflict.field in claim.links
                )
    if not found:
        return []
    names = await name_nodes(ledger, row.id, nodes)
    views = []
    for node_id, owned, conflict, status in found:
        values = [conflict.owner_value, conflict.value]
        if conflict.field in owned.claims[conflict.owner].links:
            values = [names.get(str(peer), peer) for peer in values]
        views.append(
            ConflictView(
                url=row.url,
                branch=row.branch,
                node_id=node_id,
                kind=owned.kind,
                identity=names[node_id]["identity"] if node_id in names else {"id": node_id},
                field=conflict.field,
                owner=conflict.owner,
                owner_value=values[0],
                source=conflict.source,
                value=values[1],
                status=status,
            )
        )
    return sorted(views, key=lambda view: (view.kind, canonical_json_text(view.identity)))


async def name_nodes(ledger: Ledger, binding_id: int, node_ids: set[str]) -> dict[str, dict[str, Any]]:
    """Return a reference with the current identity of each node that a source maps."""
    objects = (await ledger.read_ownership(binding_id, node_ids)).objects
    return {
        node_id: {"identity": identities[-1], "peer_kind": owned.kind}
        for node_id, owned in objects.items()
        if (identities := owned.list_identities())
    }


async def list_not_converging(ledger: Ledger, row: BindingRow) -> list[WriteView]:
    """Return the fields to which the last :data:`MIN_REPEATS` or more runs of a source wrote the same value."""
    objects = await ledger.read_repeated_writes(row.id, MIN_REPEATS)
    views = [describe_write(row, node_id, item, name) for node_id, item in objects.items() for name in item.fields]
    return sorted(views, key=lambda view: (view.kind, canonical_json_text(view.identity)))


def describe_write(row: BindingRow, node_id: str, writes: ObjectWrites, field: str) -> WriteView:
    """Return the last write of one field."""
    write = writes.fields[field]
    return WriteView(
        url=row.url,
        branch=row.branch,
        node_id=node_id,
        kind=writes.kind,
        identity=writes.identity,
        field=field,
        written=write.value,
        source=write.source,
        run_id=write.run_id,
        position=write.position,
        repeats=write.repeats,
    )


async def check_convergence(ledger: Ledger, binding_id: int, run_dir: Path) -> list[str]:
    """Return a warning for each kind and field that a saved plan would rewrite once too often."""
    objects = await ledger.read_repeated_writes(binding_id, MIN_REPEATS - 1)
    return await asyncio.to_thread(_build_warnings, objects, run_dir) if objects else []


def _build_warnings(objects: Mapping[str, ObjectWrites], run_dir: Path) -> list[str]:
    plan = read_saved_plan(run_dir)
    counts: Counter[str] = Counter()
    examples: dict[str, tuple[str, int]] = {}
    for operation in plan.operations:
        writes, values = objects.get(operation.destination_id or ""), operation.field_values
        # An update lists its key even if it does not write it.
        values = {name: value for name, value in values.items() if name not in operation.identity} or values
        for name, write in writes.fields.items() if writes else ():
            if write.source == plan.manifest.source and name in values and same_bytes(values[name], write.value):
                path = f"{operation.kind}.{name}"
                counts[path] += 1
                examples.setdefault(path, (format_object(operation.kind, operation.identity), write.repeats))
    return [
        f"{path} is not converging on {example}{f' and {counts[path] - 1:,} more' if counts[path] > 1 else ''}: the"
        f" last {repeats} runs already wrote this value. Something changes it back, or Infrahub stores it in another"
        " form. Compare the values with `apply-ledger drift`."
        for path, (example, repeats) in sorted(examples.items())
    ]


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
        self._reverse: dict[tuple[_End, str], str] = {}
        self.peers: dict[_End, dict[str, Any]] = defaultdict(dict)
        self.unidentified: dict[_End, list[Any]] = defaultdict(list)

    def write(self, end: _End, own: Mapping[str, Any], peers: list[tuple[str | None, Any]]) -> None:
        """Replace the peers of one end, given as ``(node id, reference)``. ``own`` refers to the written node."""
        relationship = self._schema.kinds[own["peer_kind"]].relationships[end[1]]
        self._clear(end)
        for peer_id, reference in peers:
            if peer_id is None:
                self.unidentified[end].append(reference)
                continue
            if reverse := self._schema.find_reverse(relationship, reference["peer_kind"]):
                other = peer_id, reverse.name
                if reverse.cardinality == "one":
                    self._clear(other)
                self.peers[other][end[0]] = own
                self._reverse[end, peer_id], self._reverse[other, end[0]] = reverse.name, end[1]
            self.peers[end][peer_id] = reference

    def matches(self, end: _End, current: set[str]) -> bool:
        """Return whether an end has the expected peers. An unidentified one may have been renamed, so any will do."""
        expected = self.peers[end].keys()
        return expected <= current and len(current - expected) == len(self.unidentified[end])

    def _clear(self, end: _End) -> None:
        self.unidentified.pop(end, None)
        for peer_id in self.peers.pop(end, {}):
            if reverse := self._reverse.pop((end, peer_id), None):
                self.peers[peer_id, reverse].pop(end[0], None)


async def find_drift(
    ledger: Ledger,
    row: BindingRow,
    writes: Mapping[str, ObjectWrites],
    reader: NodeReader,
    schema: DestinationSchema,
    kind: str | None = None,
) -> list[DriftView]:
    """Return the changed values, deleted objects and fields that do not converge, by kind and identity.

    ``writes`` must have all objects even if only one ``kind`` is read, because links are written from either end.
    """
    lookup = NodeLookup(reader, schema)
    objects = await asyncio.to_thread(_select_comparable, writes, schema)
    links = await _replay_links(objects, lookup, schema)
    comparison = _Comparison(row, lookup, links, await ledger.read_repeated_writes(row.id, MIN_REPEATS))
    kinds = schema.kinds if kind is None else schema.concrete_kinds(kind)
    selected = sorted((item.kind, node_id) for node_id, item in objects.items() if item.kind in kinds)
    found: list[DriftView] = []
    for batch in iter_batches((node_id for _, node_id in selected), _BATCH_SIZE):
        ownership = await ledger.read_ownership(row.id, batch)
        found += await comparison.compare({node_id: objects[node_id] for node_id in batch}, ownership.objects)
    names = await name_nodes(ledger, row.id, {view.node_id for view in found})
    named = [
        view.model_copy(update={"identity": names[view.node_id]["identity"]}) if view.node_id in names else view
        for view in found
    ]
    return sorted(named, key=lambda view: (view.kind, canonical_json_text(view.identity)))


def _select_comparable(writes: Mapping[str, ObjectWrites], schema: DestinationSchema) -> dict[str, ObjectWrites]:
    """Leave out passwords (G12), what the schema no longer has, and null relationships that were never sent."""
    objects = {}
    for node_id, item in writes.items():
        if kind := schema.node(item.kind):
            fields = {
                name: write
                for name, write in item.fields.items()
                if is_readable(kind, name) and (name in kind.relationships) == (write.peers is not None)
            }
            if fields:
                objects[node_id] = item.model_copy(update={"fields": fields})
    return objects


def _list_written_peers(write: LastWrite) -> list[tuple[str | None, Any]]:
    return list(zip(write.peers or (), list_peers(write.value), strict=True))


async def _replay_links(objects: Mapping[str, ObjectWrites], lookup: NodeLookup, schema: DestinationSchema) -> _Links:
    written = [
        ((node_id, name), item, write)
        for node_id, item in objects.items()
        for name, write in item.fields.items()
        if write.peers is not None
    ]
    await lookup.resolve(peer for *_, write in written for known, peer in _list_written_peers(write) if not known)

    def replay() -> _Links:
        links = _Links(schema)
        for end, item, write in sorted(written, key=lambda entry: entry[2].position):
            peers = [(known or lookup.get_peer_ids(peer).pop(), peer) for known, peer in _list_written_peers(write)]
            links.write(end, {"identity": item.identity, "peer_kind": item.kind}, peers)
        return links

    return await asyncio.to_thread(replay)


@dataclass(frozen=True, slots=True)
class _Comparison:
    """Compares batches of written objects with the destination."""

    row: BindingRow
    lookup: NodeLookup
    links: _Links
    repeated: Mapping[str, ObjectWrites]

    async def compare(
        self, objects: Mapping[str, ObjectWrites], ownership: Mapping[str, ObjectOwnership]
    ) -> list[DriftView]:
        nodes = await self.lookup.read((item.kind, node_id, item.fields) for node_id, item in objects.items())
        fields = [
            (node, name)
            for node in nodes.values()
            for name, write in objects[node.id].fields.items()
            if self._is_repeated(node, name)
            or not (self._has_value(node, name, write) or self._is_adopted(node, name, write, ownership.get(node.id)))
        ]
        found = []
        for (node, name), current in zip(fields, await self.lookup.describe(fields), strict=True):
            entry = dict(describe_write(self.row, node.id, objects[node.id], name))
            if name not in node.attributes:
                peers = [*self.links.peers[node.id, name].values(), *self.links.unidentified[node.id, name]]
                entry["written"] = peers if name in node.many else next(iter(peers), None)
            entry["status"] = "not_converging" if self._is_repeated(node, name) else "changed"
            found.append(DriftView(**entry, current=current))
        for node_id, item in objects.items():
            # Once no source maps an object, deleting it is what its recorded delete asks for.
            if node_id not in nodes and (owned := ownership.get(node_id)) and owned.claimants:
                _, last = max((write.position, name) for name, write in item.fields.items())
                entry = dict(describe_write(self.row, node_id, item, last), field=None, written=None)
                found.append(DriftView(**entry, status="deleted", current=None))
        return found

    def _is_repeated(self, node: ObservedObject, name: str) -> bool:
        return node.id in self.repeated and name in self.repeated[node.id].fields

    def _has_value(self, node: ObservedObject, name: str, write: LastWrite) -> bool:
        if name in node.attributes:
            return self.lookup.matches(node, name, write.value)
        return self.links.matches((node.id, name), {peer.id for peer in get_pointers(node, name)})

    def _is_adopted(self, node: ObservedObject, name: str, write: LastWrite, owned: ObjectOwnership | None) -> bool:
        """Return whether the sources have followed a manual edit, so that no run will ever write it."""
        if owned is None:
            return False
        if name in node.many:
            claimed = {peer for claim in owned.claims.values() for peer in claim.peers.get(name, ())}
            return bool(claimed) and claimed == {peer.id for peer in node.many[name]}
        if name not in owned.owners:
            return False
        value = owned.claims[owned.owners[name]].get(name)
        if name in node.attributes:
            return self.lookup.matches(node, name, value)
        # A claim that only repeats the write may have been overtaken from the other end.
        return [value] != write.peers and self.lookup.matches(node, name, {"destination_id": value})
