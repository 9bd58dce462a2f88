"""Export Infrahub's objects as a *snapshot*: a document with one upsert operation per object.

For example, the device sw1 in the site ams becomes this line (shortened and wrapped here)::

    {"@type": "upsert", "object": "DcimDevice", "matchOn": ["name"],
     "value": {"DcimDevice-sw1-3f2a9c01de": {"name": "sw1", "site": "#LocationSite-ams-77b0e1c4aa"}}}

The same data always produces the same snapshot. Node ids never appear, and a label such as
``DcimDevice-sw1-3f2a9c01de`` is derived from the values of the ``matchOn`` fields.

The user can choose which kinds to export. If sites are not exported, the device refers to ams by the site's
human-friendly id. If the site has no human-friendly id, the snapshot includes a minimal upsert for the site, with only
the ``matchOn`` fields.

An entry lacks each attribute that seems to hold a password. A restore therefore leaves that field alone, and the ledger
does not store the password (ADR 0094). If a restore needs the field to create or to match the object, the snapshot is
refused.

A snapshot does not keep the origin of a link. One that an object inherits from a profile is restored as a direct link.
"""

import hashlib
import json
import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from graphlib import CycleError, TopologicalSorter
from typing import Any, NamedTuple

from ledger.core.schema import PROFILES_FIELD, TEMPLATE_FIELD, DestinationSchema, Kind, Relationship, find_default_key
from ledger.core.text import format_count, join_examples
from ledger.infrahub.missing_peers import resolve_missing_peers
from ledger.infrahub.nodes import FieldSelection, ObservedObject, PeerPointer
from ledger.infrahub.reader import InfrahubReader
from ledger.plan.report import MAX_EXAMPLES
from producers.config.secret_names import holds_secret
from producers.errors import InvalidRowError

_SERVER_KIND = re.compile(r"(?!CoreStandardGroup$)(Core|Internal)[A-Z]")
"""The kinds that belong to Infrahub itself. Standard groups are the user's data."""

_MAX_SLUG_LENGTH = 48


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A document in NDJSON with one object per line, and a description of everything that it cannot restore."""

    text: str
    not_restorable: tuple[str, ...]


async def take_snapshot(reader: InfrahubReader, kinds: Collection[str] = ()) -> Snapshot:
    """Read some kinds or generics, by default all but those that belong to Infrahub itself.

    Raises:
        IncompleteExtractionError: The server repeats or withholds an object.
        InvalidRowError: The keys of some objects refer to each other, or a restore would need a typed password.
    """
    schema = await reader.schema()
    wanted = kinds or [name for name in schema.kinds if schema.node(name) and not _SERVER_KIND.match(name)]
    counts = await reader.counts(sorted({kind for name in wanted for kind in schema.concrete_kinds(name)}))
    populated = {kind for kind, count in counts.items() if count}
    tables = await _TableReader(reader, schema, chosen=counts.keys()).read(populated)

    keys = _choose_keys(tables)
    entries = _collect_entries(tables, keys)
    _refuse_needed_secrets(entries.values())
    names = _name_entries(tables, entries)
    lines = sorted((names[node_id], _render(tables, names, entry)) for node_id, entry in entries.items())
    one_line_per_name = dict(lines)  # Objects with the same name cannot be told apart, which is listed as a loss.
    losses = [*_list_losses(tables, names.values()), *_list_omitted_secrets(entries.values())]
    return Snapshot("".join(one_line_per_name.values()), tuple(losses))


# Reading


class _Table(NamedTuple):
    """The objects of one kind by node id, and the ``fields`` that a document can give them."""

    kind: Kind
    is_chosen: bool
    fields: Sequence[str]
    nodes: Mapping[str, ObservedObject]


_Tables = Mapping[str, _Table]
"""By kind. Every peer in the fields or the human-friendly id of an object has a table too."""


class _TableReader:
    """Reads the chosen kinds in full. For linked kinds, it reads only the fields that references need."""

    def __init__(self, reader: InfrahubReader, schema: DestinationSchema, chosen: Set[str]) -> None:
        self._reader = reader
        self._schema = schema
        self._chosen = chosen
        self._tables: dict[str, _Table] = {}
        self._nodes: dict[str, dict[str, ObservedObject]] = {}  # Shared with the tables.
        self._needed_fields: dict[str, set[str]] = {}

    async def read(self, first_kinds: Set[str]) -> _Tables:
        pending = set(first_kinds)
        while pending:
            name = pending.pop()
            await self._read_table(name)
            pending |= _list_peer_kinds(self._nodes[name].values(), self._needed_fields[name]) - self._tables.keys()
        await resolve_missing_peers(self._nodes, self._list_peers, self._fetch_nodes)
        return self._tables

    async def _read_table(self, name: str) -> None:
        kind, is_chosen = self._schema.kinds[name], name in self._chosen
        # An object of another kind only has to be matched, for which its key is enough.
        key = find_default_key(kind)
        fields = _list_fields(self._schema, kind) if is_chosen or not key else key
        self._needed_fields[name] = {*fields, *(path.field for path in kind.human_friendly_id)}
        selection = _select_fields(self._schema, kind, self._needed_fields[name])
        self._nodes[name] = {node.id: node async for node in self._reader.read(name, selection)}
        self._tables[name] = _Table(kind, is_chosen, fields, self._nodes[name])

    def _list_peers(self, node: ObservedObject) -> Iterator[PeerPointer]:
        return _iter_peers(node, self._needed_fields[node.kind])

    async def _fetch_nodes(self, name: str, ids: Set[str]) -> dict[str, ObservedObject]:
        if name not in self._tables:
            await self._read_table(name)
        selection = _select_fields(self._schema, self._schema.kinds[name], self._needed_fields[name])
        return {node.id: node async for node in self._reader.read_by_id(name, selection, ids)}


def _list_fields(schema: DestinationSchema, kind: Kind) -> list[str]:
    """Return the writable fields, without the relationships that are better written from their other end."""
    names = [name for name, item in kind.attributes.items() if not item.read_only and not item.is_secret]
    for name, link in kind.relationships.items():
        # A template would create its components again. Groups list their members, and objects their profiles.
        is_derived = link.kind in ("Template", "Group", "Profile") and name != PROFILES_FIELD
        if link.read_only or is_derived or name in kind.closed_ends:
            continue
        if any(_owns_link(schema, kind, link, peer) for peer in schema.concrete_kinds(link.peer)):
            names.append(name)
    return sorted(names)


def _owns_link(schema: DestinationSchema, kind: Kind, link: Relationship, peer_kind: str) -> bool:
    """Return whether a link is written from this end. In a tie, it is written from both."""
    reverse = schema.find_reverse(link, peer_kind)
    if reverse is None or link.name == PROFILES_FIELD:
        return True
    return _rank(kind, link) >= _rank(schema.kinds[peer_kind], reverse)


def _rank(kind: Kind, end: Relationship) -> tuple[bool, ...]:
    """Return how much an object needs its end of a link, as criteria in order of importance."""
    key = find_default_key(kind)
    is_writable = not end.read_only and end.kind != "Group"
    is_required = end.name in key or not end.optional
    is_recognised_by_peers = not key  # For example, a cable is identified by its ends.
    return is_writable, is_required, is_recognised_by_peers, end.cardinality == "one", end.kind == "Attribute"


def _select_fields(schema: DestinationSchema, kind: Kind, needed: Set[str]) -> FieldSelection:
    """Add the template, and the attributes that human-friendly ids take from peers, as in ``site__name__value``."""
    paths = (path for other in schema.kinds.values() for path in other.human_friendly_id)
    wanted = needed | {path.attribute for path in paths if path.relationship and path.attribute}
    attributes = [name for name, item in kind.attributes.items() if name in wanted and not item.is_secret]
    links = [link for name, link in kind.relationships.items() if name in needed or name == TEMPLATE_FIELD]
    return FieldSelection(
        attributes=attributes,
        one=[link.name for link in links if link.cardinality == "one"],
        many=[link.name for link in links if link.cardinality == "many"],
        origins=attributes,
    )


def _iter_peers(node: ObservedObject, fields: Iterable[str]) -> Iterator[PeerPointer]:
    """Yield the node's peers in the given fields. Attributes are ignored."""
    for name in fields:
        yield from node.many.get(name, ())
        peer = node.one.get(name)
        if peer is not None:
            yield peer


def _list_peer_kinds(nodes: Iterable[ObservedObject], fields: Collection[str]) -> set[str]:
    return {peer.kind for node in nodes for peer in _iter_peers(node, fields)}


def _get_node(tables: _Tables, pointer: PeerPointer) -> ObservedObject:
    return tables[pointer.kind].nodes[pointer.id]


# Match keys


def _choose_keys(tables: _Tables) -> dict[str, Sequence[str]]:
    """Return the fields of each object's ``matchOn``, by node id. An object without any is matched by value.

    The default is the key of the object's kind. If that key is not unique, the object's relationships are added, and
    then its attributes.
    """
    key_graph = _KeyGraph(tables)
    keys: dict[str, Sequence[str]] = {}
    for _, table in sorted(tables.items()):  # The keys of one kind limit those of the next, so the order is fixed.
        default_key = find_default_key(table.kind)
        identified = _find_identified(table, default_key)
        keys.update(dict.fromkeys(identified, default_key))
        ambiguous = table.nodes.keys() - identified
        if not ambiguous:
            continue

        others = [field for field in table.fields if field not in (*default_key, PROFILES_FIELD)]
        with_peers = [*default_key, *key_graph.add_links(table, others)]
        with_attributes = [*with_peers, *(field for field in others if field in table.kind.attributes)]
        identified_by_peers = ambiguous & _find_identified(table, with_peers)
        keys.update(dict.fromkeys(identified_by_peers, with_peers))
        keys.update(_omit_needless_secrets(table, ambiguous - identified_by_peers, with_attributes))
    return keys


def _omit_needless_secrets(table: _Table, node_ids: Iterable[str], key: Sequence[str]) -> dict[str, Sequence[str]]:
    """Return a key for each object, without the fields that hold a password if the others tell the object apart."""
    keys: dict[str, Sequence[str]] = {}
    identified_by: dict[tuple[str, ...], set[str]] = {}
    for node_id in node_ids:
        attributes = table.nodes[node_id].attributes
        harmless = tuple(name for name in key if not holds_secret(attributes.get(name), name))
        if harmless not in identified_by:
            identified_by[harmless] = _find_identified(table, harmless)
        keys[node_id] = list(harmless) if node_id in identified_by[harmless] else key
    return keys


def _find_identified(table: _Table, key: Sequence[str]) -> set[str]:
    """Return the ids of the objects that a key tells apart from all others of their kind."""
    if not key:
        return set()
    encoded = {node.id: _encode_key(node, key) for node in table.nodes.values()}
    counts = Counter(encoded.values())
    return {node_id for node_id, text in encoded.items() if counts[text] == 1}


def _encode_key(node: ObservedObject, key: Sequence[str]) -> str:
    values = []
    for name in key:
        if name in node.attributes:
            values.append(node.attributes[name])
        else:
            values.append(sorted(peer.id for peer in _iter_peers(node, [name])))
    return json.dumps(values, sort_keys=True)


class _KeyGraph:
    """The kinds that the keys of each kind refer to. A peer in a key must come earlier in the document."""

    def __init__(self, tables: _Tables) -> None:
        self._peer_kinds: dict[str, set[str]] = {}
        for name, table in tables.items():
            self._peer_kinds[name] = _list_peer_kinds(table.nodes.values(), find_default_key(table.kind))

    def add_links(self, table: _Table, fields: Iterable[str]) -> list[str]:
        """Add to a kind's key each of ``fields`` that has peers and creates no cycle. Return the added fields."""
        added = []
        for field in fields:
            peer_kinds = _list_peer_kinds(table.nodes.values(), [field])
            if peer_kinds and table.kind.kind not in self._list_reachable(peer_kinds):
                self._peer_kinds[table.kind.kind] |= peer_kinds
                added.append(field)
        return added

    def _list_reachable(self, kinds: Set[str]) -> set[str]:
        reached = set(kinds)
        pending = list(kinds)
        while pending:
            further = self._peer_kinds[pending.pop()] - reached
            reached |= further
            pending += further
        return reached


# Entries


class _Entry(NamedTuple):
    """An object that gets a line in the document.

    Attributes:
        key: The fields of its ``matchOn``.
        secrets: The attributes that the line lacks, because they seem to hold a password.
    """

    table: _Table
    node: ObservedObject
    key: Sequence[str]
    secrets: Sequence[str]

    def list_fields(self) -> set[str]:
        """Return all fields of the line."""
        fields = {*self.key, *self.table.fields} if self.table.is_chosen else set(self.key)
        return fields.difference(self.secrets)


def _build_entry(table: _Table, node: ObservedObject, key: Sequence[str]) -> _Entry:
    secrets = []
    for name in table.fields if table.is_chosen else key:
        is_written = name in key or name not in node.inherited
        if is_written and holds_secret(node.attributes.get(name), name):
            secrets.append(name)
    return _Entry(table, node, key, secrets)


def _refuse_needed_secrets(entries: Iterable[_Entry]) -> None:
    """Raise if an entry lacks a field without which a restore would fail, or take two objects for one."""
    places = []
    for entry in entries:
        for name in entry.secrets:
            if name in entry.key or not entry.table.kind.attributes[name].optional:
                places.append(f"{entry.node.kind}.{name} of {entry.node.id}")  # The object's name may be the password.
    if places:
        examples = join_examples(sorted(places)[:MAX_EXAMPLES], len(places))
        raise InvalidRowError(
            f"Cannot take a snapshot, because a value that a restore needs seems to hold a password: {examples}.",
            next_action="remove the password in Infrahub, or use --kind to export only kinds that do not refer to it",
        )


def _collect_entries(tables: _Tables, keys: Mapping[str, Sequence[str]]) -> dict[str, _Entry]:
    """Return the objects of the chosen kinds, and the peers that only a client id can refer to, by node id."""
    pending: list[ObservedObject] = []
    for table in tables.values():
        if table.is_chosen:
            pending += table.nodes.values()

    entries = {}
    while pending:
        node = pending.pop()
        if node.id in entries:
            continue
        entry = _build_entry(tables[node.kind], node, keys[node.id])
        entries[node.id] = entry
        for pointer in _iter_peers(node, entry.list_fields()):
            peer = _get_node(tables, pointer)
            if not tables[peer.kind].is_chosen and not _find_friendly_id(tables, peer):
                pending.append(peer)
    return entries


def _find_friendly_id(tables: _Tables, node: ObservedObject) -> list[str]:
    """Return the parts of an object's human-friendly id, or nothing if a part is missing or holds a password."""
    parts = []
    for path in tables[node.kind].kind.human_friendly_id:
        holder = node
        if path.relationship:
            peer = node.one.get(path.field)
            if peer is None:
                return []
            holder = _get_node(tables, peer)
        value = holder.attributes.get(path.attribute or "")
        if value is None or holds_secret(value, path.attribute or ""):
            return []
        parts.append(str(value))
    return parts


# Client ids


class _Name(NamedTuple):
    """The name of an entry. Names sort so that the peers in a match key come before it.

    Attributes:
        depth: The length of the longest chain of entries that its match key refers to.
        client_id: The kind, the slug and a hash of the key, such as ``DcimInterface-sw1-eth0-3f2a9c01de``.
        slug: The readable part of the client id. It starts with the slugs of the peers in the key.
    """

    depth: int
    client_id: str
    slug: str


def _name_entries(tables: _Tables, entries: Mapping[str, _Entry]) -> dict[str, _Name]:
    """Return the name of each entry by node id. It depends on the names of the entries in its key."""
    key_entries = {}
    for node_id, entry in entries.items():
        key_entries[node_id] = [peer.id for peer in _iter_peers(entry.node, entry.key) if peer.id in entries]

    try:
        order = list(TopologicalSorter(key_entries).static_order())
    except CycleError as exc:  # The keys that the schema defines can form a cycle.
        cycle = " and ".join(sorted({f"{entries[node_id].node.kind} {node_id}" for node_id in exc.args[1]}))
        raise InvalidRowError(
            f"Cannot export {cycle}, because the keys of these objects refer to each other in a cycle.",
            next_action="change one of the links, or use --kind to omit these kinds and the kinds that link to them",
        ) from exc

    names: dict[str, _Name] = {}
    for node_id in order:
        entry = entries[node_id]
        key_values = [_render_field(tables, names, entry, field) for field in entry.key]
        names[node_id] = _build_name(entry, key_values, sorted(names[peer_id] for peer_id in key_entries[node_id]))
    return names


def _build_name(entry: _Entry, key_values: list[Any], peers: Sequence[_Name]) -> _Name:
    digest = hashlib.sha256(json.dumps(key_values, sort_keys=True).encode()).hexdigest()[:10]
    texts = [peer.slug for peer in peers] + [str(entry.node.attributes.get(field) or "") for field in entry.key]
    words = re.findall(r"[a-z0-9]+", " ".join(texts).lower())
    slug = "-".join(words)[-_MAX_SLUG_LENGTH:].strip("-")
    client_id = "-".join(part for part in (entry.node.kind, slug, digest) if part)
    depth = max((peer.depth + 1 for peer in peers), default=0)
    return _Name(depth, client_id, slug)


# Text


def _render(tables: _Tables, names: Mapping[str, _Name], entry: _Entry) -> str:
    body = {field: _render_field(tables, names, entry, field) for field in entry.list_fields()}
    value = {names[entry.node.id].client_id: body}
    operation = {"@type": "upsert", "object": entry.node.kind, "matchOn": entry.key or "*", "value": value}
    return json.dumps(operation, sort_keys=True, separators=(",", ":"), ensure_ascii=False) + "\n"


def _render_field(tables: _Tables, names: Mapping[str, _Name], entry: _Entry, field: str) -> Any:
    """Return a field as the document has it. ``names`` must include each of its peers that has an entry."""
    node = entry.node
    if field in node.attributes:
        # Null lets a default or a profile apply again, but a key needs the actual value.
        is_null = field in node.inherited and field not in entry.key
        return None if is_null else node.attributes[field]

    references: list[Any] = []
    for peer in _iter_peers(node, [field]):
        if peer.id in names:
            references.append(f"#{names[peer.id].client_id}")
        else:
            references.append({"hfid": _find_friendly_id(tables, _get_node(tables, peer)), "kind": peer.kind})
    references.sort(key=str)
    return references if field in node.many else next(iter(references), None)


def _list_losses(tables: _Tables, names: Iterable[_Name]) -> list[str]:
    """Return a description of everything that the snapshot cannot restore."""
    losses = []
    for kind, table in sorted(tables.items()):
        if not table.is_chosen:
            continue
        for field, item in sorted(table.kind.attributes.items()):
            if item.is_secret or item.traits.is_from_pool:
                losses.append(f"{kind}.{field} ({'a password' if item.is_secret else 'allocated from a pool'})")
        if _list_peer_kinds(table.nodes.values(), [TEMPLATE_FIELD]):
            losses.append(f"{kind}.{TEMPLATE_FIELD} (only the link is lost; values and components are included)")
    for name, count in sorted(Counter(names).items()):
        if count > 1:
            losses.append(f"{count - 1:,} of the {count:,} indistinguishable objects #{name.client_id}")
    return losses


def _list_omitted_secrets(entries: Iterable[_Entry]) -> list[str]:
    """Return a description of each attribute that some entries lack, because it seems to hold a password."""
    counts: Counter[str] = Counter()
    for entry in entries:
        counts.update(f"{entry.node.kind}.{name}" for name in entry.secrets)

    descriptions = []
    for path, count in sorted(counts.items()):
        descriptions.append(f"{path} of {format_count(count, 'object')} (it seems to hold a password)")
    return descriptions
