"""Find all objects and links that a delete would remove from Infrahub.

Infrahub cannot preview a delete, so this module reads the data that is needed to predict the result. Infrahub deletes
an object as follows:

- It also deletes the linked objects in every relationship that has ``on_delete: cascade``. Together, the deleted
  objects are called the *cascade*.
- It refuses the delete if an object outside the cascade has a mandatory link to an object in the cascade.
- It silently removes optional links to the deleted objects.

When an Infrahub generator runs for an object, Infrahub stores a record called a *generator instance*. Deleting the
object does not remove its generator instances. apply-ledger deletes these records itself, and counts them as part of
the cascade.

A link usually has two *ends*, such as a device's ``rack`` field and the rack's ``devices`` field. The device depends on
the rack: if the rack is deleted, the device loses a value. The rack does not depend on the device, because ``devices``
only lists the devices that point to the rack. The field on the dependent object, here ``rack``, is called a
*dependency* in the code and a *reference* in messages.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from itertools import batched
from typing import Any, NamedTuple

from ledger.core.labelled_passwords import list_passwords
from ledger.core.schema import PROFILES_FIELD, DestinationSchema, Kind, Relationship
from ledger.infrahub.nodes import (
    READ_BATCH_SIZE,
    FieldSelection,
    NodeLookup,
    NodeReader,
    ObservedObject,
    PeerPointer,
    get_pointers,
    is_unset,
)
from ledger.plan.derived import GENERATOR_INSTANCE, OBJECT_FIELD, find_derived
from ledger.plan.describe import format_object, list_nested_secrets, looks_secret
from ledger.plan.model import NODE_ID, RemovedObject
from ledger.plan.values import is_blank, normal_form


class Link(NamedTuple):
    """One end of a link: ``holder`` has ``peer`` in its relationship ``field``."""

    holder: PeerPointer
    field: str
    peer: PeerPointer

    def list_ends(self, schema: DestinationSchema) -> list[Link]:
        """Return this end and, unless the link is one-way, the peer's end."""
        reverse = schema.find_reverse(schema.kinds[self.holder.kind].relationships[self.field], self.peer.kind)
        return [self, Link(self.peer, reverse.name, self.holder)] if reverse else [self]

    def is_dependency(self, schema: DestinationSchema) -> bool:
        """Return whether the holder depends on the peer, as a device does on its rack."""
        end = schema.kinds[self.holder.kind].relationships[self.field]
        return is_dependent_end(end, schema.find_reverse(end, self.peer.kind))


def is_dependent_end(end: Relationship, reverse: Relationship | None) -> bool:
    """Return whether an end is a dependency, like a device's rack, rather than the reverse of a dependency.

    If the schema does not tell the ends apart, both are dependencies.
    """
    if not end.optional:
        return True
    if end.read_only:
        return False
    return reverse is None or _rank(end) >= _rank(reverse)


def _rank(end: Relationship) -> tuple[bool, ...]:
    """Return the indications that users set this end rather than the opposite end, strongest indication first."""
    is_writable = not end.read_only
    is_mandatory = not end.optional
    is_one = end.cardinality == "one"
    # Users assign a parent, tags, groups and profiles. The peer's end only lists what it was assigned to.
    if is_one:
        is_assigned = end.kind == "Parent"
    else:
        is_assigned = end.kind in ("Attribute", "Group") or end.name == PROFILES_FIELD or end.on_delete == "cascade"
    return is_writable, is_mandatory, is_one, is_assigned


@dataclass(slots=True)
class DeleteGraph:
    """Some objects, their cascades and their links, all by node id.

    Attributes:
        objects: The objects as they were read. Changes to the graph affect only ``links``.
        links: The link ends in which each object is the holder or the peer.
        labels: The names of the objects, and of those that refer to them.
        refused: Why no plan may delete an object, as the rest of a sentence about it.
        cable_ends: The links from cables to ports that block the port's delete for as long as the cable stays.
    """

    schema: DestinationSchema
    objects: dict[str, RemovedObject] = field(default_factory=dict)
    links: dict[str, set[Link]] = field(default_factory=lambda: defaultdict(set))
    labels: dict[str, str] = field(default_factory=dict)
    refused: dict[str, str] = field(default_factory=dict)
    cable_ends: set[Link] = field(default_factory=set)

    def copy(self) -> DeleteGraph:
        """Return a graph whose links can be changed independently."""
        return replace(self, links=defaultdict(set, {node_id: set(ends) for node_id, ends in self.links.items()}))

    def add_link(self, link: Link) -> None:
        """Add both ends of a link."""
        for node in (link.holder, link.peer):
            self.links[node.id].update(link.list_ends(self.schema))

    def remove_links(self, links: Iterable[Link]) -> None:
        """Remove both ends of some links."""
        for link in list(links):
            for node in (link.holder, link.peer):
                self.links[node.id].difference_update(link.list_ends(self.schema))

    def get_relationship(self, link: Link) -> Relationship:
        """Return the definition of an end."""
        return self.schema.kinds[link.holder.kind].relationships[link.field]

    def iter_cascading_peers(self, node_id: str) -> Iterator[PeerPointer]:
        """Yield the peers that are deleted with an object.

        Infrahub matches links by identifier and peer kind, and ignores their direction. If a kind cascades into
        itself, deleting a child therefore also deletes its parent.
        """
        if node_id not in self.objects:
            return
        for holder, name, peer in self.links[node_id]:
            if (holder.kind, name, peer.id) == (GENERATOR_INSTANCE, OBJECT_FIELD, node_id):
                yield holder
        for end in self.schema.kinds[self.objects[node_id].kind].relationships.values():
            if end.on_delete != "cascade":
                continue
            kinds = self.schema.concrete_kinds(end.peer)
            for link in self.links[node_id]:
                peer = link.peer if link.holder.id == node_id else link.holder
                if peer.kind in kinds and self.get_relationship(link).identifier == end.identifier:
                    yield peer

    def get_cascade(self, root: str) -> list[str]:
        """Return an object's id, followed by the ids of everything that is deleted with it, in order of name."""
        found = {root}
        pending = [root]
        while pending:
            peers = {peer.id for peer in self.iter_cascading_peers(pending.pop())} - found
            found |= peers
            pending += peers
        return [root, *sorted(found - {root}, key=lambda node_id: (self.get_label(node_id), node_id))]

    def get_objects(self, node_ids: Iterable[str]) -> list[RemovedObject]:
        """Return the objects with these ids in the given order, omitting objects that have not been read."""
        return [self.objects[node_id] for node_id in node_ids if node_id in self.objects]

    def omit_derived(self, cascade: Sequence[str]) -> list[str]:
        """Return a cascade without the members that Infrahub has derived from other members."""
        derived_ids = find_derived(self.get_objects(cascade))
        return [node_id for node_id in cascade if node_id not in derived_ids]

    def find_references(self, node_ids: Iterable[str]) -> list[Link]:
        """Return the references that other objects would lose if these were deleted."""
        members = set(node_ids)
        references: list[Link] = []
        for node_id in members:
            inbound = [link for link in self.links[node_id] if link.holder.id not in members]
            references += [link for link in inbound if link.is_dependency(self.schema)]
        return sorted(references)

    def find_blocking_links(self, node_ids: Iterable[str]) -> list[Link]:
        """Return the references and the cable ends that other objects would lose if these were deleted."""
        members = set(node_ids)
        links = set(self.find_references(members))
        for node_id in members:
            links.update(link for link in self.links[node_id] & self.cable_ends if link.holder.id not in members)
        return sorted(links)

    def get_label(self, node_id: str) -> str:
        """Return an object's name in messages."""
        return self.labels.get(node_id, node_id)

    def describe_link(self, link: Link) -> str:
        """Return a reference as a clause for a message."""
        return f"{self.get_label(link.holder.id)} refers to {self.get_label(link.peer.id)} in {link.field}"


async def read_graph(reader: NodeReader, schema: DestinationSchema, roots: Iterable[PeerPointer]) -> DeleteGraph:
    """Read some objects, everything that their deletes cascade to, and the references to any of them."""
    graph = DeleteGraph(schema)
    objects = await _read_objects(reader, schema, roots)
    while objects:
        for item in objects:
            graph.objects[item.id] = item
            graph.labels[item.id] = format_object(item.kind, item.identity)
            for link in iter_links(item):
                graph.add_link(link)
        await _read_one_way_links(reader, graph, _group_by_kind(objects))
        cascading = {peer for item in objects for peer in graph.iter_cascading_peers(item.id)}
        objects = await _read_objects(reader, schema, [peer for peer in cascading if peer.id not in graph.objects])

    holders = {link.holder for link in graph.find_references(graph.objects)}
    identities = await NodeLookup(reader, schema).identify(holders)
    for holder in holders:
        graph.labels[holder.id] = format_object(holder.kind, identities.get(holder.id) or {NODE_ID: holder.id})

    agnostic = [item.id for item in graph.objects.values() if schema.kinds[item.kind].is_branch_agnostic]
    if agnostic and not await reader.is_default_branch():
        graph.refused = dict.fromkeys(agnostic, "is branch-agnostic, and would disappear from every branch")
    return graph


async def read_graph_for_review(
    reader: NodeReader, schema: DestinationSchema, roots: Iterable[PeerPointer]
) -> DeleteGraph:
    """Read a graph whose objects also have their ``peer_identities``, which the writer does not need."""
    graph = await read_graph(reader, schema, roots)
    peers = {link.peer for item in graph.objects.values() for link in iter_links(item)}
    known = await NodeLookup(reader, schema).identify([peer for peer in peers if peer.id not in graph.objects])
    known |= {item.id: item.identity for item in graph.objects.values()}
    for item in graph.objects.values():
        for link in iter_links(item):
            if link.peer.id in known:
                item.peer_identities[link.peer.id] = known[link.peer.id]
    return graph


async def _read_objects(
    reader: NodeReader, schema: DestinationSchema, pointers: Iterable[PeerPointer]
) -> list[RemovedObject]:
    """Return all values and links of some objects. Those that do not exist are omitted."""
    lookup = NodeLookup(reader, schema)
    known = [pointer for pointer in sorted(pointers) if schema.node(pointer.kind)]
    nodes = await lookup.read((pointer.kind, pointer.id, _list_fields(schema.kinds[pointer.kind])) for pointer in known)
    identities = await lookup.identify([PeerPointer(node.kind, node.id) for node in nodes.values()])
    secrets = await _find_set_passwords(reader, schema, nodes.values())
    return [
        RemovedObject(
            id=node.id,
            kind=node.kind,
            identity=identities.get(node.id) or {NODE_ID: node.id},
            values=_collect_own_values(node, schema.kinds[node.kind]),
            links=_collect_links(node),
            secrets=secrets[node.id],
        )
        for node in nodes.values()
    ]


def _collect_own_values(node: ObservedObject, kind: Kind) -> dict[str, Any]:
    return {
        name: normal_form(kind.attributes[name], value, kind=node.kind)
        for name, value in node.attributes.items()
        if not is_unset(node, name)
    }


def _collect_links(node: ObservedObject) -> dict[str, dict[str, str]]:
    """Return the kind of each peer by its id, for each relationship that has peers."""
    links = {}
    for name in (*node.one, *node.many):
        peers = get_pointers(node, name)
        if peers:
            links[name] = {peer.id: peer.kind for peer in peers}
    return links


def find_omissible_secrets(schema: DestinationSchema, item: RemovedObject) -> set[str]:
    """Return the attributes whose values may be omitted from a planned delete, like passwords (ADR 0094).

    These attributes are named like secrets, or have such a key or a labelled password in their values. They are
    optional and not part of a key, so a revert can recreate the object without them.
    """
    names = set()
    for name, value in item.values.items():
        could_be_password = not is_blank(value) and not isinstance(value, bool)
        has_secret = looks_secret(name, value) or list_nested_secrets(value) or list_passwords(value)
        if could_be_password and has_secret and not _is_needed(schema, item, name):
            names.add(name)
    return names


def _is_needed(schema: DestinationSchema, item: RemovedObject, name: str) -> bool:
    kind = schema.kinds[item.kind]
    attribute = kind.attributes[name]
    if not attribute.optional or attribute.unique or name in item.identity:
        return True
    generics = [schema.kinds[generic] for generic in kind.inherit_from if generic in schema.kinds]
    for definition in (kind, *generics):
        for key in (definition.human_friendly_id, *definition.uniqueness_constraints):
            if any(path.field == name for path in key):
                return True
    return False


async def _find_set_passwords(
    reader: NodeReader, schema: DestinationSchema, nodes: Collection[ObservedObject]
) -> dict[str, list[str]]:
    """Return the names of the passwords that are set, by node id. A filter finds them without reading them (G12)."""
    names: dict[str, list[str]] = defaultdict(list)
    for kind, ids in _group_by_kind(nodes).items():
        passwords = sorted(name for name, attribute in schema.kinds[kind].attributes.items() if attribute.is_secret)
        for name in passwords:
            for batch in batched(ids, READ_BATCH_SIZE, strict=False):
                for node in await reader.find(kind, FieldSelection(), {"id": batch, name: []}):
                    names[node.id].append(name)
    return names


async def _read_one_way_links(reader: NodeReader, graph: DeleteGraph, ids_by_kind: dict[str, list[str]]) -> None:
    """Add the references to some objects that cannot be seen from those objects."""
    searches = _list_one_way_ends(graph.schema, ids_by_kind)
    counts = await reader.counts(sorted({kind for kind, _ in searches}))  # Most of these kinds are empty.
    for (kind, end), targets in searches.items():
        if not counts[kind]:
            continue
        selection = FieldSelection(one=[end.name]) if end.cardinality == "one" else FieldSelection(many=[end.name])
        for batch in batched(targets, READ_BATCH_SIZE, strict=False):
            for node in await reader.find(kind, selection, {end.name: batch}):
                for peer in get_pointers(node, end.name):
                    graph.add_link(Link(PeerPointer(kind, node.id), end.name, peer))


def _list_one_way_ends(
    schema: DestinationSchema, ids_by_kind: dict[str, list[str]]
) -> dict[tuple[str, Relationship], list[str]]:
    """Return the ids to search for, by the kind and relationship that may refer to them.

    Reading a device shows its rack, but reading a tag does not show what is tagged. Such references need a search.
    """
    get_kinds = cache(schema.concrete_kinds)
    searches: dict[tuple[str, Relationship], list[str]] = defaultdict(list)
    node_kinds = [kind for kind in schema.kinds.values() if kind.is_node]
    for kind in node_kinds:
        for end in kind.relationships.values():
            for target in sorted(ids_by_kind.keys() & get_kinds(end.peer)):
                reverse = schema.find_reverse(end, target)
                # The read of the target has already returned the links of a writable reverse end.
                is_seen = reverse is not None and not reverse.read_only and kind.kind in get_kinds(reverse.peer)
                if is_seen or end.name in kind.closed_ends:
                    continue
                if is_dependent_end(end, reverse):
                    searches[kind.kind, end] += ids_by_kind[target]
    return searches


def _list_fields(kind: Kind) -> list[str]:
    """Return the fields that a revert could restore, and those that the cascade follows."""
    ends = [name for name, end in kind.relationships.items() if not end.read_only or end.on_delete == "cascade"]
    attributes = [name for name, attribute in kind.attributes.items() if not attribute.read_only]
    return [*attributes, *(name for name in ends if name not in kind.closed_ends)]


def iter_links(item: RemovedObject) -> Iterator[Link]:
    """Yield the ends that an object holds."""
    for name, peers in item.links.items():
        for peer_id, kind in peers.items():
            yield Link(PeerPointer(item.kind, item.id), name, PeerPointer(kind, peer_id))


def _group_by_kind(objects: Collection[ObservedObject | RemovedObject]) -> dict[str, list[str]]:
    ids: dict[str, list[str]] = defaultdict(list)
    for item in objects:
        ids[item.kind].append(item.id)
    return ids
