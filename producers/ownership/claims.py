"""The difference between what a source claims now and what the ledger has recorded."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Any

from ledger.plan.canonical import canonical_json_text, canonical_operation_id, same_bytes
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.validation.keying import is_usable
from producers.diff.desired import DesiredObject
from producers.diff.matching import Handle, Matches
from producers.extract.mapping import CompiledMapping
from producers.extract.records import SourceRecord
from producers.ownership.conflicts import ConflictResolver
from producers.ownership.index import OwnershipIndex


def find_skipped_nodes(
    records: Iterable[SourceRecord], matches: Matches, index: OwnershipIndex, mapping: CompiledMapping
) -> set[str]:
    """Return the nodes that skipped rows describe, which are neither released nor deleted.

    A row without a match may describe any unmatched node that has its row id or the known parts of its identity.
    """
    skipped: set[str] = set()
    keys: dict[str, dict[tuple[str, ...], set[str]]] = defaultdict(lambda: defaultdict(set))
    for record in (record for record in records if record.is_skipped):
        skipped.update(node_id for node_id in index.previous.get_node_ids(record) if matches.get_row(node_id) is None)
        if node := matches.get_node(record):
            skipped.add(node.id)
            continue
        parts = record.identity or record.values
        identifiers = mapping.kinds[record.kind].identifiers
        names = tuple(name for name in identifiers if name not in record.invalid_fields and is_usable(parts.get(name)))
        keys[record.kind][names].add(_encode_parts(parts, names))
    for node in filter(None, map(index.nodes.get, index.claimed if keys else ())):
        claim = index.get_own_claim(node.id) if node.kind in keys and matches.get_row(node.id) is None else None
        if claim is not None and claim.identity is not None:
            has_key = any(_encode_parts(claim.identity, names) in texts for names, texts in keys[node.kind].items())
            if has_key:
                skipped.add(node.id)
    return skipped


def _encode_parts(parts: Mapping[str, Any], names: Iterable[str]) -> str:
    return canonical_json_text([parts.get(name) for name in names])


class ClaimChanges:
    """The changed claims of a finished plan. They are built one at a time, because a first pass claims everything.

    Args:
        objects: The objects as the rows state them, with the values that lost a conflict and without foreign peers.
        skipped: The nodes of skipped rows.
        index: The recorded claims.
        resolver: The resolved conflicts.
        matches: The node of each row.
        mapping: The compiled mapping.
        track_renames: Record the id of each row.
    """

    def __init__(
        self,
        objects: Mapping[Handle, DesiredObject],
        skipped: Collection[str],
        *,
        index: OwnershipIndex,
        resolver: ConflictResolver,
        matches: Matches,
        mapping: CompiledMapping,
        track_renames: bool,
    ) -> None:
        self._track_renames = track_renames
        self._objects = {handle: item for handle, item in objects.items() if not item.record.is_skipped}
        self._skipped = skipped
        self._index = index
        self._resolver = resolver
        self._matches = matches
        self._mapped = {(kind, name) for kind, plan in mapping.kinds.items() for name in plan.fields}
        self._creates = {
            handle: canonical_operation_id("create", item.record.kind, item.record.identity or {})
            for handle, item in self._objects.items()
            if item.observed is None
        }
        self._links: dict[Handle, dict[str, str]] = defaultdict(dict)
        self._peers: dict[Handle, dict[str, list[str]]] = defaultdict(dict)
        for item in self._objects.values():
            for name in item.peers:
                self._add_links(item, name)

    def __iter__(self) -> Iterator[ClaimChange]:
        index = self._index
        for handle in {*self._objects, *self._links, *index.claimed}:
            previous = index.get_own_claim(handle)
            claim = self._build_claim(handle, previous)
            forced = sorted(self._resolver.forced.get(handle, set()).intersection(self._list_stated_fields(handle)))
            if forced or not _is_same(claim, previous) or self._gains_field(handle):
                state = index.get(handle)
                yield ClaimChange(
                    kind=(state or index.nodes.get(handle) or self._objects[handle].record).kind,
                    node=self._creates.get(handle, handle),
                    claim=claim,
                    forced=forced,
                    contested={} if state is None else state.find_contested(index.source, claim),
                )

    def _add_links(self, item: DesiredObject, name: str) -> None:
        """Claim each link on its ends of cardinality one or, if it has none, on the end that the row lists."""
        is_one = item.kind.relationships[name].cardinality == "one"
        for peer in item.peers[name]:
            other = self._matches.get_handle(peer.kind, peer.text)
            ends = {(item.handle, name): other} if is_one else {}
            reverse = self._index.get_reverse(item.record.kind, name, peer.kind)
            if reverse is not None and reverse.cardinality == "one":
                ends[other, reverse.name] = item.handle
            if not ends:
                self._peers[item.handle].setdefault(name, []).append(self._creates.get(other, other))
            # A link that lost on one end is not written, so it must not make this source the owner of the other.
            for end in self._resolver.lost_links.get((item.handle, name, other), ends):
                self._links[end[0]][end[1]] = self._creates.get(ends[end], ends[end])

    def _build_claim(self, handle: Handle, previous: Claim | None) -> Claim | None:
        links = self._links.get(handle, {})
        if previous is not None and self._skipped:
            links = {name: peer for name, peer in previous.links.items() if self._is_kept(handle, name, peer)} | links
            if handle in self._skipped and previous.identity is not None:
                return previous.model_copy(update={"links": links})
        item = self._objects.get(handle)
        if item is None:
            return Claim(links=links) if links else None
        row_id = item.record.local_id if self._track_renames else None
        return Claim(
            rows={} if row_id is None else {item.record.entry.endpoint: row_id},
            identity=item.record.stated_identity or item.record.identity,
            values={name: value for name, value in item.values.items() if value is not None},
            links=links,
            peers={name: sorted(peers) for name, peers in self._peers.get(handle, {}).items()},
        )

    def _is_kept(self, node_id: str, name: str, peer_id: str) -> bool:
        """Return whether a recorded link may have come from a row that is now skipped, at either of its ends."""
        node, peer = self._index.nodes.get(node_id), self._index.nodes.get(peer_id)
        if node is not None and peer is not None:
            reverse = self._index.get_reverse(node.kind, name, peer.kind)
            if reverse is not None and (peer.kind, reverse.name) in self._mapped:
                return peer_id in self._skipped or (node_id in self._skipped and (node.kind, name) in self._mapped)
        return node_id in self._skipped

    def _list_stated_fields(self, handle: Handle) -> Iterator[str]:
        """Yield the fields of a shared object that the planned rows give a value."""
        if handle in self._index.shared:
            yield from self._links.get(handle, ())
            if item := self._objects.get(handle):
                yield from (name for name, value in item.values.items() if value is not None)

    def _gains_field(self, handle: Handle) -> bool:
        """Return whether a new precedence makes this source an owner, even if its claim is unchanged."""
        index, state = self._index, self._index.get_shared(handle)
        return state is not None and any(
            index.precedence.outranks(index.source, state.owners[name], state.kind, name)
            for name in self._list_stated_fields(handle)
        )


def _is_same(claim: Claim | None, other: Claim | None) -> bool:
    if claim is None or other is None:
        return claim is other
    # Python holds 1, 1.0 and True equal.
    return vars(claim) == vars(other) and same_bytes(claim.values, other.values)
