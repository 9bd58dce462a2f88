"""Snapshots: the objects of a destination as a document of upserts.

A snapshot depends only on content. Client ids are derived from match keys, and node ids never appear.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from ledger.core.schema import PROFILES_FIELD, TEMPLATE_FIELD, DestinationSchema, Kind, Relationship
from ledger.infrahub.errors import IncompleteExtractionError
from ledger.infrahub.nodes import FieldSelection, ObservedObject, PeerPointer
from ledger.infrahub.reader import InfrahubReader
from producers.documents.model import find_default_key

_SERVER_KIND = re.compile(r"(?!CoreStandardGroup$)(Core|Internal)[A-Z]")
"""The kinds that belong to Infrahub itself. Standard groups are the user's data."""

_MAX_SLUG_LENGTH = 48


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A document in NDJSON with one object per line, and a description of everything that it cannot restore."""

    text: str
    not_restorable: tuple[str, ...]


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


async def take_snapshot(reader: InfrahubReader, kinds: Collection[str] = ()) -> Snapshot:
    """Read some kinds or generics, by default all but those that belong to Infrahub itself.

    Raises:
        IncompleteExtractionError: Objects were created or deleted during the read.
    """
    schema = await reader.schema()
    names = kinds or [name for name in schema.kinds if schema.node(name) and not _SERVER_KIND.match(name)]
    counts = await reader.counts(sorted({kind for name in names for kind in schema.concrete_kinds(name)}))
    builder = _Builder(schema, {kind for kind, count in counts.items() if count})
    await builder.read(reader)
    return builder.build()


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
    is_recognised_by_peers = not key
    return is_writable, is_required, is_recognised_by_peers, end.cardinality == "one", end.kind == "Attribute"


def _iter_peers(nodes: Iterable[ObservedObject], fields: Collection[str]) -> Iterator[PeerPointer]:
    for node in nodes:
        for name in fields:
            yield from node.many.get(name, ())
            peer = node.one.get(name)
            if peer is not None:
                yield peer


def _encode_key(node: ObservedObject, key: Sequence[str]) -> str:
    values = []
    for name in key:
        if name in node.attributes:
            values.append(node.attributes[name])
        else:
            values.append(sorted(peer.id for peer in _iter_peers([node], [name])))
    return json.dumps(values, sort_keys=True)


class _Builder:
    """The objects of the chosen kinds, and as much of their peers as is needed to refer to them."""

    def __init__(self, schema: DestinationSchema, chosen: set[str]) -> None:
        self._schema = schema
        self._chosen = chosen
        # The attributes that human-friendly ids take from peers, as in site__name__value.
        paths = (path for kind in schema.kinds.values() for path in kind.human_friendly_id)
        self._peer_attributes = {path.attribute for path in paths if path.relationship}
        # By kind.
        self._nodes: dict[str, dict[str, ObservedObject]] = {}
        self._fields: dict[str, list[str]] = {}  # The fields that an entry can have.
        self._key_peers: dict[str, set[str]] = {}  # The kinds that its match keys refer to.
        # By node id.
        self._keys: dict[str, Sequence[str]] = {}  # The fields of its ``matchOn``. Without any, it is matched by value.
        self._names: dict[str, _Name] = {}
        # The objects that get a line in the document.
        self._entries: list[ObservedObject] = []

    async def read(self, reader: InfrahubReader) -> None:
        """Read the chosen kinds, and then the keys of every kind that they lead to."""
        pending = set(self._chosen)
        while pending:
            kind = self._schema.kinds[pending.pop()]
            key = find_default_key(kind)
            needs_only_key = bool(key) and kind.kind not in self._chosen
            self._fields[kind.kind] = list(key) if needs_only_key else _list_fields(self._schema, kind)
            names = {*self._fields[kind.kind], *(path.field for path in kind.human_friendly_id)}
            nodes = {node.id: node async for node in reader.read(kind.kind, self._select_fields(kind, names))}
            self._nodes[kind.kind] = nodes
            self._key_peers[kind.kind] = {peer.kind for peer in _iter_peers(nodes.values(), key)}
            pending |= {peer.kind for peer in _iter_peers(nodes.values(), names)} - self._nodes.keys()

    def build(self) -> Snapshot:
        """Return the snapshot of what :meth:`read` has read."""
        for kind in sorted(self._nodes):  # The keys of one kind limit those of the next, so the order is fixed.
            self._choose_keys(self._schema.kinds[kind])
        for kind in self._chosen:
            for node in self._nodes[kind].values():
                self._add_entry(node)
        # Rendering can append peers to the entries, and this loop then reaches them too.
        lines = sorted((self._names[node.id], self._render(node)) for node in self._entries)

        losses = [loss for kind in sorted(self._chosen) for loss in self._find_losses(self._schema.kinds[kind])]
        for name, count in Counter(name for name, _ in lines).items():
            if count > 1:
                losses.append(f"{count - 1:,} of the {count:,} indistinguishable objects #{name.client_id}")
        one_line_per_name = dict(lines)
        return Snapshot("".join(one_line_per_name.values()), tuple(losses))

    def _select_fields(self, kind: Kind, names: set[str]) -> FieldSelection:
        wanted = names | self._peer_attributes
        attributes = [name for name, item in kind.attributes.items() if name in wanted and not item.is_secret]
        links = [link for name, link in kind.relationships.items() if name in names or name == TEMPLATE_FIELD]
        return FieldSelection(
            attributes=attributes,
            one=[link.name for link in links if link.cardinality == "one"],
            many=[link.name for link in links if link.cardinality == "many"],
            origins=attributes,
        )

    def _choose_keys(self, kind: Kind) -> None:
        """Match each object on the kind's key. If that does not identify it, add its peers and then its values."""
        nodes = self._nodes[kind.kind].values()
        default_key = find_default_key(kind)
        ambiguous = self._assign_key(nodes, nodes, default_key)
        if not ambiguous:
            return

        others = [name for name in self._fields[kind.kind] if name not in (*default_key, PROFILES_FIELD)]
        key_with_peers = list(default_key)
        for name in others:
            peer_kinds = {peer.kind for peer in _iter_peers(nodes, [name])}
            would_form_cycle = kind.kind in self._find_key_dependencies(peer_kinds)
            if peer_kinds and not would_form_cycle:
                self._key_peers[kind.kind] |= peer_kinds
                key_with_peers.append(name)
        ambiguous = self._assign_key(ambiguous, nodes, key_with_peers)

        key_with_values = [*key_with_peers, *(name for name in others if name in kind.attributes)]
        for node in ambiguous:
            self._keys[node.id] = key_with_values

    def _assign_key(
        self, pending: Collection[ObservedObject], nodes: Iterable[ObservedObject], key: Sequence[str]
    ) -> list[ObservedObject]:
        """Give a key to the pending objects that it tells apart from all other nodes, and return the rest."""
        if key and pending:
            counts = Counter(_encode_key(node, key) for node in nodes)
            self._keys |= {node.id: key for node in pending if counts[_encode_key(node, key)] == 1}
        return [node for node in pending if node.id not in self._keys]

    def _find_key_dependencies(self, kinds: set[str]) -> set[str]:
        """Return some kinds and all that their match keys refer to, directly or not."""
        reached = kinds.union(*(self._key_peers[kind] for kind in kinds))
        return kinds if reached == kinds else self._find_key_dependencies(reached)

    def _add_entry(self, node: ObservedObject) -> _Name:
        """Give an object an entry, unless it has one, and return its name: the kind, a slug and a hash of its key."""
        if node.id in self._names:
            return self._names[node.id]
        key = self._keys[node.id]
        values = [self._get_value(node, name) for name in key]  # This gives the peers in the key their entries.
        digest = hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:10]

        peers = sorted(self._names[peer.id] for peer in _iter_peers([node], key) if peer.id in self._names)
        texts = [peer.slug for peer in peers] + [str(node.attributes.get(name) or "") for name in key]
        words = re.findall(r"[a-z0-9]+", " ".join(texts).lower())
        slug = "-".join(words)[-_MAX_SLUG_LENGTH:].strip("-")

        client_id = "-".join(part for part in (node.kind, slug, digest) if part)
        depth = peers[-1].depth + 1 if peers else 0
        self._names[node.id] = _Name(depth, client_id, slug)
        self._entries.append(node)
        return self._names[node.id]

    def _render(self, node: ObservedObject) -> str:
        key = self._keys[node.id]
        fields = self._fields[node.kind] if node.kind in self._chosen else ()
        value = {self._names[node.id].client_id: {name: self._get_value(node, name) for name in (*key, *fields)}}
        operation = {"@type": "upsert", "object": node.kind, "matchOn": key or "*", "value": value}
        return json.dumps(operation, sort_keys=True, separators=(",", ":"), ensure_ascii=False) + "\n"

    def _get_value(self, node: ObservedObject, name: str) -> Any:
        """Return a field as the document has it. Null lets a default or a profile apply again."""
        if name in node.attributes:
            is_null = name in node.inherited and name not in self._keys[node.id]  # A key needs the actual value.
            return None if is_null else node.attributes[name]
        references = sorted(map(self._build_reference, _iter_peers([node], [name])), key=str)
        return references if name in node.many else next(iter(references), None)

    def _build_reference(self, pointer: PeerPointer) -> Any:
        """Refer to a peer. One of another kind that has no human-friendly id gets an entry with only its key."""
        node = self._get_node(pointer)
        if node.kind not in self._chosen:
            parts = self._find_friendly_id(node)
            if parts:
                return {"hfid": parts, "kind": node.kind}
        return f"#{self._add_entry(node).client_id}"

    def _find_friendly_id(self, node: ObservedObject) -> list[str]:
        """Return the parts of an object's human-friendly id, or nothing if one is missing."""
        parts = []
        for path in self._schema.kinds[node.kind].human_friendly_id:
            holder = node
            if path.relationship:
                peer = node.one.get(path.field)
                if peer is None:
                    return []
                holder = self._get_node(peer)
            value = holder.attributes.get(path.attribute or "")
            if value is None:
                return []
            parts.append(str(value))
        return parts

    def _get_node(self, pointer: PeerPointer) -> ObservedObject:
        if node := self._nodes[pointer.kind].get(pointer.id):
            return node
        raise IncompleteExtractionError(
            f"The {pointer.kind} objects changed while the snapshot was being taken.",
            next_action="try again when the destination is idle",
        )

    def _find_losses(self, kind: Kind) -> Iterator[str]:
        for name, item in sorted(kind.attributes.items()):
            if item.is_secret or item.kind == "NumberPool":
                yield f"{kind.kind}.{name} ({'a password' if item.is_secret else 'allocated from a pool'})"
        if any(_iter_peers(self._nodes[kind.kind].values(), [TEMPLATE_FIELD])):
            yield f"{kind.kind}.{TEMPLATE_FIELD} (the link only; values and components are included)"
