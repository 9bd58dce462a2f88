"""Collect the excerpt of some edits from the index: their records and objects, and all that those link to.

Links are followed in one direction, so the excerpt of a port has its switch, but not the switch's other ports. The
exception is a link that takes up a single end: the claim on a port includes its cable, so the cable's row is needed.
"""

from collections import Counter
from collections.abc import AsyncIterator, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

from ledger.infrahub.nodes import FieldSelection, ObservedObject
from ledger.infrahub.reader import InfrahubReader
from producers.narrow.edits import Edit
from producers.narrow.encoding import decode_record
from producers.narrow.errors import WholePlanRequiredError, require
from producers.narrow.index import Index, StoredRecord
from producers.planner.extract.cache import CachingReader, get_links
from producers.planner.extract.mapping import CompiledMapping
from producers.planner.extract.records import SourceRecord
from producers.planner.extract.references import RowId

MAX_EXCERPT = 2_000
"""The most objects in an excerpt."""


@dataclass
class Excerpt:
    """A part of a source and of Infrahub, from which no link leads outside.

    Attributes:
        records: The records as the index has them, by entry and row number.
        nodes: The objects by id. Some may have no record, such as a site of another source.
    """

    mapping: CompiledMapping
    records: dict[tuple[int, int], StoredRecord] = field(default_factory=dict)
    nodes: dict[str, ObservedObject] = field(default_factory=dict)

    def build_records(self, edits: Iterable[Edit] = ()) -> list[SourceRecord]:
        """Return new copies of the records, with some edits. A plan modifies its records, so none can be reused."""
        records = self.records | {(edit.new.entry, edit.new.row_number): edit.new for edit in edits}
        entries = {entry.index: entry for entry in self.mapping.entries}
        return [decode_record(entries[stored.entry], stored) for _, stored in sorted(records.items())]


def collect_excerpt(index: Index, mapping: CompiledMapping, edits: Sequence[Edit]) -> Excerpt:
    """Return the excerpt of some edits that change no link. All records must be settled."""
    excerpt = Excerpt(mapping)
    records = [edit.old for edit in edits]
    node_ids: set[str] = set()
    while records or node_ids:
        for record in records:
            if not record.is_settled or record.node_id is None:
                raise WholePlanRequiredError("a changed or linked row has a problem, a conflict or a request")
            excerpt.records.setdefault((record.entry, record.row_number), record)
            node_ids.add(record.node_id)
        node_ids -= excerpt.nodes.keys()
        nodes = index.read_nodes(node_ids)
        require(nodes.keys() == node_ids, "the index lacks an object")
        excerpt.nodes |= nodes
        require(len(excerpt.nodes) <= MAX_EXCERPT, "the changed rows link to many objects")

        found = [*index.find_by_node(node_ids), *_find_peers(index, mapping, records)]
        records = [record for record in found if (record.entry, record.row_number) not in excerpt.records]
        node_ids = index.find_holders(node_ids).union(_iter_peer_ids(nodes.values())) - excerpt.nodes.keys()
    return excerpt


def _find_peers(index: Index, mapping: CompiledMapping, records: Sequence[StoredRecord]) -> list[StoredRecord]:
    """Return every record that a reference of some records could mean, so that an ambiguous one stays ambiguous."""
    entries = {entry.index: entry for entry in mapping.entries}
    row_ids: set[tuple[str, str]] = set()  # Both have a kind and a text.
    names: set[tuple[str, str]] = set()
    for stored in set(records):
        record = decode_record(entries[stored.entry], stored)
        for name, references in record.references.items():
            peer_kinds = mapping.kinds[record.kind].peer_kinds[name]
            for reference in references:
                wanted = row_ids if isinstance(reference, RowId) else names
                wanted.update((kind, reference.text) for kind in peer_kinds)

    peers = []
    for candidate in index.find_by_row_id({text for _, text in row_ids}):
        if (entries[candidate.entry].kind, candidate.row_id) in row_ids:
            peers.append(candidate)
    for candidate in index.find_by_name({text for _, text in names}):
        if (entries[candidate.entry].kind, candidate.name) in names:
            peers.append(candidate)
    return peers


def _iter_peer_ids(nodes: Iterable[ObservedObject]) -> Iterator[str]:
    for item in nodes:
        for peers in get_links(item).values():
            yield from (peer.id for peer in peers)


class ExcerptReader(CachingReader):
    """Stands in for Infrahub, and has only the objects of an excerpt."""

    def __init__(self, reader: InfrahubReader, excerpt: Excerpt) -> None:
        super().__init__(reader)
        self.mode = "incremental"
        self._nodes = [excerpt.nodes[node_id] for node_id in sorted(excerpt.nodes)]

    async def counts(self, kinds: Sequence[str]) -> Mapping[str, int]:
        """Return the number of objects of each kind."""
        counts = Counter(item.kind for item in self._nodes)
        return {kind: counts[kind] for kind in kinds}

    async def read(self, kind: str, fields: FieldSelection) -> AsyncIterator[ObservedObject]:
        """Yield the objects of a kind. The whole plan has read them with the same fields."""
        self.selections[kind] = fields
        for item in self._nodes:
            if item.kind == kind:
                yield item

    def read_by_id(self, kind: str, fields: FieldSelection, ids: Collection[str]) -> AsyncIterator[ObservedObject]:  # noqa: ARG002
        """Raise ``WholePlanRequiredError``, because a link leads outside the excerpt."""
        raise WholePlanRequiredError("the index lacks an object")

    def describe(self) -> str:
        """Return which kind of read was made, for the review."""
        return f"incremental (only the {len(self._nodes):,} objects that the changed rows describe or link to)"
