"""Matching of source rows to destination nodes.

A row matches by its tracked id, then by its source's claim, then by its identifiers, and last by a key of the
destination's schema. Peers are compared by node, so the children of a renamed object still match.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from ledger.infrahub.objects import PeerPointer
from ledger.plan.canonical import canonical_json_text
from ledger.plan.validation.keying import get_candidate_keys
from producers.diff.peer_index import PeerIndex
from producers.extract.destination import DestinationSide
from producers.extract.mapping import CompiledMapping
from producers.extract.records import ObservedRecord, Peer, SourceRecord, to_peer

Handle = str
"""The name of an object during planning: its node id or, if it does not exist yet, its kind and identity."""

_Key = tuple[str, ...]


@dataclass(slots=True)
class PreviousMatches:
    """What the ledger remembers of a source's rows.

    Attributes:
        rows: Node ids by kind and endpoint, and then by row id. Empty unless renames are tracked.
        identities: The identity that the source claimed for a node, if the node has another one now.
    """

    rows: dict[tuple[str, str], dict[str, tuple[str, ...]]] = field(default_factory=lambda: defaultdict(dict))
    identities: dict[str, str] = field(default_factory=dict)

    def get_node_ids(self, record: SourceRecord) -> tuple[str, ...]:
        """Return the nodes that a row became. There are several if several mapping entries selected it."""
        return self.rows[record.kind, record.entry.endpoint].get(record.local_id or "", ())


class Matches:
    """The node of each source row. Rows that share an identity share a node."""

    def __init__(self, destination: DestinationSide, index: PeerIndex) -> None:
        self._destination = destination
        self._index = index
        self._nodes: dict[str, dict[str, ObservedRecord]] = defaultdict(dict)
        self._rows: dict[str, SourceRecord] = {}

    def add(self, record: SourceRecord, node: ObservedRecord) -> None:
        """Record that a row describes a node."""
        self._nodes[record.kind][record.identity_text] = node
        self._rows.setdefault(node.id, record)
        if node.identity_text == record.identity_text:
            node.identity = record.identity  # Keep one copy.

    def add_alias(self, peer: Peer, node: ObservedRecord) -> None:
        """Record another name by which the plan refers to a node."""
        self._nodes[peer.kind][peer.text] = node

    def get_node(self, record: SourceRecord) -> ObservedRecord | None:
        """Return the node of a row, or None if the row has no match."""
        return self._nodes[record.kind].get(record.identity_text)

    def get_row(self, node_id: str) -> SourceRecord | None:
        """Return the row of a node, or None if no row describes it."""
        return self._rows.get(node_id)

    def get_handle(self, kind: str, identity_text: str) -> Handle:
        """Return the handle of a row, or of a peer that exists only at the destination."""
        node = self._nodes[kind].get(identity_text)
        if node is None and not self._index.find_by_identity(kind, identity_text):
            node = next(iter(self._destination.find_by_identity(kind, identity_text)), None)
        return kind + identity_text if node is None else node.id

    def get_handles(self, peers: Iterable[Peer]) -> list[Handle]:
        """Return the handles of peers, in the same order."""
        return [self.get_handle(peer.kind, peer.text) for peer in peers]

    def get_final_peer(self, pointer: PeerPointer) -> Peer | None:
        """Return a node with the identity that it has after the plan, or None if it has none."""
        row = self._rows.get(pointer.id)
        if row is None or row.identity is None:
            return self._destination.get_peer(pointer)
        return to_peer(row)


def encode_handles(handles: Iterable[Handle]) -> str:
    """Return a text that is equal for equal sets of peers."""
    return "\n".join(sorted(handles))


def encode_observed(node: ObservedRecord, name: str) -> str:
    """Return the comparable text of a node's field: canonical JSON, or the ids of its peers."""
    if name in node.values:
        return canonical_json_text(node.values[name])
    return encode_handles(pointer.id for pointer in node.get_pointers(name))


class Matcher:
    """The ways to match a row, each of which considers only the rows and nodes that are still unmatched."""

    def __init__(
        self,
        records: Sequence[SourceRecord],
        mapping: CompiledMapping,
        destination: DestinationSide,
        index: PeerIndex,
        previous: PreviousMatches,
    ) -> None:
        self.matches = Matches(destination, index)
        self._mapping = mapping
        self._destination = destination
        self._index = index
        self._nodes: dict[tuple[str, tuple[str, ...]], dict[_Key, list[ObservedRecord]]] = {}
        self._previous = previous
        self._claimed: dict[str, list[str]] = defaultdict(list)
        for node_id, identity_text in previous.identities.items():
            self._claimed[identity_text].append(node_id)
        # An identity contains those of its peers, so sorting by length puts peers first.
        self._pending = sorted(
            (record for record in records if record.is_comparable), key=lambda record: len(record.identity_text)
        )

    def match(self, *, rebind: bool = False) -> Matches:
        """Return the matches. A row that fits several nodes has none. With ``rebind``, current keys come first."""
        if rebind:
            self._match_by_identifiers()
        self._pair(self._find_by_row_id)
        self._pair(self._find_by_claim)
        self._match_by_identifiers()
        # Each match can complete the identifiers and keys of other rows, or leave them only one candidate.
        while self._pair(self._find_by_row_id) or self._pair(self._find_by_key):
            self._match_by_identifiers()
        return self.matches

    def find_by_identifiers(self, record: SourceRecord) -> Sequence[ObservedRecord]:
        """Return the nodes that have the identifiers of a row."""
        return self._find_nodes(record, self._mapping.kinds[record.kind].identifiers)

    def iter_ambiguous(self) -> Iterator[tuple[SourceRecord, list[ObservedRecord]]]:
        """Yield each unmatched row with the unmatched nodes that it may have described before."""
        for record in self._pending:
            if not record.is_skipped and (nodes := self._find_by_row_id(record) or self._find_by_claim(record)):
                yield record, nodes

    def _match_by_identifiers(self) -> None:
        """Match each row to the only node that has its identifiers."""
        for record in self._pending:
            nodes = self.find_by_identifiers(record)
            if len(nodes) == 1 and self.matches.get_row(nodes[0].id) is None and not self.matches.get_node(record):
                self.matches.add(record, nodes[0])
        self._pending = [record for record in self._pending if self.matches.get_node(record) is None]

    def _pair(self, find: Callable[[SourceRecord], list[ObservedRecord]]) -> bool:
        """Match the rows and nodes that ``find`` pairs one to one, and return whether there were any."""
        rows: dict[str, SourceRecord | None] = {}
        for record in self._pending:
            if len(nodes := find(record)) == 1:
                rows[nodes[0].id] = None if nodes[0].id in rows else record
        for node_id, row in rows.items():
            if row is not None and self.matches.get_node(row) is None:
                self.matches.add(row, self._destination.by_id[row.kind][node_id])
        self._pending = [record for record in self._pending if self.matches.get_node(record) is None]
        return any(rows.values())

    def _find_by_row_id(self, record: SourceRecord) -> list[ObservedRecord]:
        return self._list_unmatched(record.kind, self._previous.get_node_ids(record))

    def _find_by_claim(self, record: SourceRecord) -> list[ObservedRecord]:
        return self._list_unmatched(record.kind, self._claimed.get(record.identity_text, ()))

    def _find_by_key(self, record: SourceRecord) -> list[ObservedRecord]:
        nodes = {node.id: node for names in self._list_keys(record) for node in self._find_nodes(record, names)}
        return list(filter(self._is_free, nodes.values())) if len(nodes) == 1 else []

    def _list_unmatched(self, kind: str, node_ids: Iterable[str]) -> list[ObservedRecord]:
        nodes = self._destination.by_id.get(kind, {})
        return [nodes[node_id] for node_id in node_ids if node_id in nodes and self.matches.get_row(node_id) is None]

    def _list_keys(self, record: SourceRecord) -> list[tuple[str, ...]]:
        """Return the fields of each destination key for which the row has all values."""
        keys = [tuple(path.field for path in key) for key in get_candidate_keys(self._mapping.kinds[record.kind].kind)]
        return [key for key in keys if all(record.values.get(n) is not None or record.peers.get(n) for n in key)]

    def _is_free(self, node: ObservedRecord) -> bool:
        """Return whether the source no longer mentions a node, either as a row or as a peer."""
        is_peer = (node.kind, node.identity_text) in self._index.destination_peers
        return self.matches.get_row(node.id) is None and not is_peer

    def _find_nodes(self, record: SourceRecord, names: tuple[str, ...]) -> Sequence[ObservedRecord]:
        nodes = self._nodes.get((record.kind, names))
        if nodes is None:
            nodes = self._nodes[record.kind, names] = {}
            for node in filter(self._index.is_in_scope, self._destination.get_records(record.kind)):
                nodes.setdefault(tuple([encode_observed(node, name) for name in names]), []).append(node)
        return nodes.get(tuple([self._encode(record, name) for name in names]), ()) if nodes else ()

    def _encode(self, record: SourceRecord, name: str) -> str:
        if name in record.values:
            return canonical_json_text(record.values[name])
        return encode_handles(self.matches.get_handles(record.peers.get(name, ())))
