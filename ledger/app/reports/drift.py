"""Finding drift: values that the ledger has written, and that the destination no longer has.

For example, a run has set the ``site`` of device ``sw1`` to ``ams``, and a person has since moved it to ``fra``.
:func:`find_drift` reports that as ``changed``, in three steps:

1. Read the last write of each field from the ledger.
2. Replay the writes of relationships, because a write to a device's ``site`` also changes the site's ``devices``.
3. Read the objects from the destination, and compare each written field.

Throughout, ``node`` is an object as the ledger knows it, and ``observed`` is the same object at the destination.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Literal, NamedTuple

from pydantic import Field

from ledger.app.context import Context
from ledger.app.destinations import Target, get_default_address, read_destination, resolve_run_destination
from ledger.app.lookup import parse_url_option, require_kind, select_binding
from ledger.app.reports.conflicts import NodeView
from ledger.app.runs.branches import try_noticing_endings
from ledger.app.settings import DestinationSettings
from ledger.core.errors import ConfigurationError, UnavailableError
from ledger.core.models import Position
from ledger.core.schema import DestinationSchema
from ledger.database.log import BindingRow
from ledger.infrahub.nodes import (
    NodeLookup,
    ObservedObject,
    get_pointers,
    is_readable,
    iter_batches,
    list_peers,
)
from ledger.infrahub.reader import InfrahubReader
from ledger.ownership.rules import ObjectOwnership
from ledger.store.history import FieldWrite, Node
from ledger.store.ledger import Ledger

_BATCH_SIZE = 2000
_RECENT_EVENTS = 200
"""Number of events that are searched for a run whose files declare the destination."""


class DriftView(NodeView):
    """The last confirmed write of a field, which did not last."""

    field: str | None = Field(description="Null if the entry is about the whole object.")
    written: Any
    source: str
    run_id: str
    position: Position
    repeats: int = Field(description="The number of consecutive runs of the source that wrote this same value.")
    status: Literal["changed", "deleted"]
    current: Any = Field(description="The destination's value.")


async def check_drift(context: Context, target: Target = Target(), *, kind: str | None = None) -> list[DriftView]:
    """Read one destination and return what differs from the values that the ledger last wrote.

    The address of ``target`` defaults to ``INFRAHUB_ADDRESS``, then to the only one in the ledger.

    Raises:
        ConfigurationError: The destination is not declared, or has no token.
        UsageError: No destination in the ledger matches, or several do, or its schema has no such kind.
        DestinationReadError: The destination cannot be read.
        UnavailableError: A run wrote to the destination meanwhile.
    """
    ledger = await context.get_existing_ledger()
    url = _select_url(context, target)
    await try_noticing_endings(context, url)
    row = await select_binding(ledger, url, target.branch)
    destination = await _find_destination(context, ledger, row, target)
    async with read_destination(context.settings, destination) as reader:
        return await find_drift(ledger, row, reader, kind)


def _select_url(context: Context, target: Target) -> str | None:
    """Return the address that the caller names, if any. The ledger knows an alias by its destination's URL."""
    address = target.url or get_default_address(context.environ)
    if address is None:
        return None
    url = parse_url_option(address)
    for destination in context.settings.destination:
        if any(alias.url == url for alias in destination.alias_bindings):
            return destination.binding.url
    return url


async def _find_destination(context: Context, ledger: Ledger, row: BindingRow, target: Target) -> DestinationSettings:
    """Return the declared destination of a binding. The files of any recent run can declare it."""
    events = ledger.iter_events(row.id, after=max(row.head_position - _RECENT_EVENTS, 0))
    run_ids = [event.run_id async for event in events if event.run_id]
    for run_id in dict.fromkeys(reversed(run_ids)):
        with suppress(ConfigurationError):
            return resolve_run_destination(context, row.binding, run_id, target)
    return context.settings.get_destination(row.binding)


async def find_drift(ledger: Ledger, row: BindingRow, reader: InfrahubReader, kind: str | None) -> list[DriftView]:
    """Return the changed values and deleted objects, of all kinds or of one."""
    schema = await reader.schema()
    require_kind(kind, schema.kinds, scope="the destination's schema")
    start = (await ledger.get_binding(row.binding) or row).head_position
    await _require_no_write(ledger, row, after=start - 1)  # If the last event is a write, its run is not over.
    await ledger.wait_for_ownership(row.id)

    # Read the writes of all kinds even if only one is compared, because a link can be written from either end.
    objects = await _read_written_objects(ledger, row.id, schema)
    lookup = NodeLookup(reader, schema)
    await lookup.resolve(_list_peers_without_id(objects))
    links = await asyncio.to_thread(_replay_links, objects, lookup, schema)
    comparison = _Comparison(lookup, links)

    kinds = schema.kinds if kind is None else schema.concrete_kinds(kind)
    selected = sorted((item for item in objects if item.node.kind in kinds), key=lambda item: item.node.kind)
    found: list[DriftView] = []
    for batch in iter_batches(selected, _BATCH_SIZE):
        ownership = await ledger.read_ownership(row.id, [item.node.key for item in batch])
        found += await comparison.compare(batch, ownership.objects)

    await _require_no_write(ledger, row, after=start)
    return sorted(found, key=NodeView.get_sort_key)


async def _require_no_write(ledger: Ledger, row: BindingRow, *, after: int) -> None:
    """Raise ``UnavailableError`` if a write is in flight or follows a position, because it would look like drift."""
    current = await ledger.get_binding(row.binding) or row
    run_id = current.in_flight.run_id if current.in_flight else await ledger.find_last_writing_run(row.id, after)
    if current.in_flight and not current.has_live_lease:
        raise UnavailableError(
            f"Cannot check for drift, because the writer of run {run_id} ended during a write to {row.binding}.",
            next_action=f"continue the run as `apply-ledger runs show {run_id}` suggests",
        )
    if run_id:
        raise UnavailableError(
            f"Cannot check for drift while run {run_id} writes to {row.binding}.",
            next_action=f"try again when it has ended (`apply-ledger runs show {run_id}`)",
        )


# Step 1: the last writes


@dataclass(frozen=True, slots=True)
class _WrittenObject:
    """An object that has not been deleted, and the last confirmed write of each field that can be compared."""

    node: Node
    fields: dict[str, FieldWrite]


async def _read_written_objects(ledger: Ledger, binding_id: int, schema: DestinationSchema) -> list[_WrittenObject]:
    objects = []
    for node_ids in iter_batches(sorted(await ledger.list_written_node_ids(binding_id)), _BATCH_SIZE):
        last_writes = _select_last_writes(await ledger.list_latest_writes(binding_id, node_ids))
        for node in await ledger.list_nodes([binding_id], node_ids):
            writes = last_writes.get(node.key, {})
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


# Step 2: the expected links


class _End(NamedTuple):
    """One relationship of one object, such as the ``site`` of ``sw1``."""

    node_id: str
    field: str


class _Peer(NamedTuple):
    """An object that an end links to.

    Attributes:
        reference: Its kind and identity, as a plan names it.
        reverse: The name of its relationship that links back, if it has one.
    """

    reference: Mapping[str, Any]
    reverse: str | None


class _Links:
    """The peers that each end should have. Every link is kept at both of its ends."""

    def __init__(self, schema: DestinationSchema) -> None:
        self._schema = schema
        self._peers: dict[_End, dict[str, _Peer]] = defaultdict(dict)  # By the peer's node id.
        self._peers_without_id: dict[_End, list[Mapping[str, Any]]] = defaultdict(list)

    def clear(self, end: _End) -> None:
        """Remove all links of an end."""
        self._peers_without_id.pop(end, None)
        for peer_id, peer in self._peers.pop(end, {}).items():
            if peer.reverse is not None:
                self._peers[_End(peer_id, peer.reverse)].pop(end.node_id, None)

    def add(self, node: Node, field: str, peer_id: str | None, reference: Mapping[str, Any]) -> None:
        """Link a node to a peer. ``peer_id`` is None if neither the ledger nor the destination knows the peer."""
        end = _End(node.key, field)
        if peer_id is None:
            self._peers_without_id[end].append(reference)
            return
        relationship = self._schema.kinds[node.kind].relationships[field]
        reverse = self._schema.find_reverse(relationship, reference["peer_kind"])
        if reverse is not None:
            other_end = _End(peer_id, reverse.name)
            if reverse.cardinality == "one":  # Adding a device to a site takes it from its former site.
                self.clear(other_end)
            self._peers[other_end][node.key] = _Peer({"identity": node.identity, "peer_kind": node.kind}, field)
        self._peers[end][peer_id] = _Peer(reference, None if reverse is None else reverse.name)

    def list_references(self, end: _End) -> list[Mapping[str, Any]]:
        """Return the expected peers of an end, for display."""
        return [peer.reference for peer in self._peers[end].values()] + self._peers_without_id[end]

    def matches(self, end: _End, peer_ids: set[str]) -> bool:
        """Return whether these are the expected peers. One without an id may have been renamed, so any will do."""
        expected = self._peers[end].keys()
        return expected <= peer_ids and len(peer_ids - expected) == len(self._peers_without_id[end])


def _list_written_peers(write: FieldWrite) -> list[tuple[str | None, Any]]:
    """Return the node id, if the ledger knows it, and the reference of each peer. An attribute has no peers."""
    if write.peer_ids is None:
        return []
    return list(zip(write.peer_ids, list_peers(write.new), strict=True))


def _list_peers_without_id(objects: Sequence[_WrittenObject]) -> list[Any]:
    """Return the references of the written peers that have to be searched for at the destination."""
    references = []
    for item in objects:
        for write in item.fields.values():
            references += [reference for peer_id, reference in _list_written_peers(write) if peer_id is None]
    return references


def _replay_links(objects: Sequence[_WrittenObject], lookup: NodeLookup, schema: DestinationSchema) -> _Links:
    """Apply the last write of each relationship, in the order of the log. ``lookup`` has resolved the peers."""
    writes: list[tuple[Node, FieldWrite]] = []
    for item in objects:
        writes += [(item.node, write) for write in item.fields.values() if write.peer_ids is not None]

    links = _Links(schema)
    for node, write in sorted(writes, key=lambda pair: pair[1].order):
        links.clear(_End(node.key, write.field))
        for recorded_id, reference in _list_written_peers(write):
            peer_id = recorded_id or lookup.get_peer_ids(reference).pop()  # One reference gives one id, or None.
            links.add(node, write.field, peer_id, reference)
    return links


# Step 3: the comparison


@dataclass(frozen=True, slots=True)
class _Comparison:
    """Compares batches of written objects with the destination."""

    lookup: NodeLookup
    links: _Links

    async def compare(
        self, objects: Sequence[_WrittenObject], ownership: Mapping[str, ObjectOwnership]
    ) -> list[DriftView]:
        observed_by_id = await self.lookup.read((item.node.kind, item.node.key, item.fields) for item in objects)
        found = []
        drifted: list[tuple[Node, ObservedObject, FieldWrite]] = []
        for item in objects:
            observed, owned = observed_by_id.get(item.node.key), ownership.get(item.node.key)
            if observed is None:
                # Once no source maps an object, deleting it is what its recorded delete asks for.
                if owned is not None and owned.claimants:
                    found.append(_describe_deletion(item))
                continue
            for write in item.fields.values():
                if self._has_drifted(observed, write, owned):
                    drifted.append((item.node, observed, write))

        # Naming the current peers takes requests, so the values of the whole batch are described at once.
        values = await self.lookup.describe([(observed, write.field) for _, observed, write in drifted])
        for (node, observed, write), value in zip(drifted, values, strict=True):
            found.append(self._describe_change(node, observed, write, value))
        return found

    def _has_drifted(self, observed: ObservedObject, write: FieldWrite, owned: ObjectOwnership | None) -> bool:
        if self._has_written_value(observed, write):
            return False
        # If the sources have followed a manual edit, no run will ever write it, and it is not drift.
        return owned is None or not self._has_claimed_value(observed, write, owned)

    def _has_written_value(self, observed: ObservedObject, write: FieldWrite) -> bool:
        if write.field in observed.attributes:
            return self.lookup.matches(observed, write.field, write.new)
        peer_ids = {peer.id for peer in get_pointers(observed, write.field)}
        return self.links.matches(_End(observed.id, write.field), peer_ids)

    def _has_claimed_value(self, observed: ObservedObject, write: FieldWrite, owned: ObjectOwnership) -> bool:
        field = write.field
        if field in observed.many:  # A list of peers has no owner. Every source adds its own.
            claimed_ids = {peer for claim in owned.claims.values() for peer in claim.peers.get(field, ())}
            return bool(claimed_ids) and claimed_ids == {peer.id for peer in observed.many[field]}
        if field not in owned.owners:
            return False
        claimed = owned.get_owned_value(field).value
        if field in observed.attributes:
            return self.lookup.matches(observed, field, claimed)
        # The claim of a single link is the peer's node id. One that only repeats the write proves nothing, because a
        # later write to the other end may have replaced the link.
        repeats_write = [claimed] == write.peer_ids
        return not repeats_write and self.lookup.matches(observed, field, {"destination_id": claimed})

    def _describe_change(self, node: Node, observed: ObservedObject, write: FieldWrite, current: Any) -> DriftView:
        view = _describe_write(node, write, current)
        if write.field in observed.attributes:
            return view
        peers = self.links.list_references(_End(observed.id, write.field))  # Also those written from the other end.
        expected = peers if write.field in observed.many else next(iter(peers), None)
        return view.model_copy(update={"written": expected})


def _describe_deletion(item: _WrittenObject) -> DriftView:
    last_write = max(item.fields.values(), key=lambda write: write.order)
    view = _describe_write(item.node, last_write, current=None)
    return view.model_copy(update={"status": "deleted", "field": None, "written": None})


def _describe_write(node: Node, write: FieldWrite, current: Any) -> DriftView:
    return DriftView(
        **NodeView.describe(node),
        field=write.field,
        written=write.new,
        source=write.source,
        run_id=write.run_id,
        position=write.position,
        repeats=write.repeats,
        status="changed",
        current=current,
    )
