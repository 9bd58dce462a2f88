"""Makes duplicate names unique in the fields that have the ``qualify`` option (ADR 0039).

Suppose that device row 1 has been synced as "sw1", and somebody adds row 2, which is also called sw1. Row 2 has up to
three possible names. Its *plain* name is "sw1". Its *qualified* names are "sw1 (fra)", from the column that ``qualify``
specifies, and "sw1 #2", from its row id.

Each row gets a name that no other object has. The first rule that applies decides:

1. A row that was synced before keeps the name that is recorded in the ledger. Row 1 therefore stays "sw1". A qualified
   name is also kept, even after the duplicate has been removed.
2. If an Infrahub object already has one of the possible names, the row takes that name, so that the object is not
   created again. If several rows compete, the row that is most similar to the object wins.
3. The row takes its plain name, unless another row or an object of a different kind has that name too.
4. The row takes the first qualified name that is free. Row 2 therefore becomes "sw1 (fra)".

If no name is free, the row keeps its plain name, and ``duplicate_resolution`` reports the duplicate.

In a spreadsheet of devices, a column can name each device's rack. Every row then produces a record for the device and a
*derived* record for the rack. The rack's record counts as derived even if a filter excludes the device. All derived
records for one rack get the same name, and the devices then refer to the rack by that name.

A derived record never takes the name of an Infrahub object that has a different parent. Otherwise a new rack R1 would
match the rack R1 of another site, and the plan would move that rack with all of its contents. However, the
other site may be the same site under its old name. Only matching can tell, so the records are matched once on trial. A
rack whose site turns out to be renamed keeps its plain name.

If a site is replaced instead of renamed, its new racks can get names such as ``York/R1``. A later rename of that site
then also asks to rename them to ``R1``.
"""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import groupby
from typing import Any, NamedTuple

from ledger.plan.canonical import canonical_json_text
from producers.config.generated import PLACEHOLDER_PREFIX
from producers.planner.extract.mapping import CompiledMapping, EntryMapping
from producers.planner.extract.records import NodeRecord, SourceRecord
from producers.planner.extract.references import Reference, RowId, UniqueId
from producers.planner.match.peers import PeerIndex
from producers.planner.match.row_ids import find_nodes_with_distrusted_ids
from producers.planner.model import PlanningContext

_EVIDENCE_DEPTH = 2
"""A device's site can be two links away, by way of its rack."""

TrialMatcher = Callable[[], Mapping[SourceRecord, NodeRecord]]
"""Matches the records under their present names without changing them, and returns the node of each."""


class NameKey(NamedTuple):
    """A key with a name, which is unique among the objects of a kind or generic that agree in the ``scope`` fields."""

    owner: str
    scope: tuple[str, ...]


class _Slot(NamedTuple):
    """A name within its scope, such as "R1" in the site with the id 7. Only one object can occupy a slot."""

    key: NameKey
    scope_values: tuple[Hashable, ...]
    name: str


def list_name_keys(mapping: CompiledMapping, kind: str, field: str) -> list[NameKey]:
    """Return the keys of a mapped kind and its generics that include a field, and that the mapping fills."""
    mapped, kinds = mapping.kinds[kind], mapping.schema.kinds
    keys = [(kind, set(mapped.identifiers))]
    for owner in (kinds[name] for name in (kind, *mapped.kind.inherit_from) if name in kinds):
        for paths in (owner.human_friendly_id, *owner.uniqueness_constraints):
            keys.append((owner.kind, {path.field for path in paths}))
    filled = [(owner, fields) for owner, fields in keys if field in fields and fields.issubset(mapped.fields)]
    return sorted({NameKey(owner, tuple(sorted(fields - {field}))) for owner, fields in filled})


def qualify_names(context: PlanningContext, records: Sequence[SourceRecord], match_on_trial: TrialMatcher) -> None:
    """Give duplicates their qualified names. The records are changed in place, before anything else has read them."""
    fields = {field.name for entry in context.mapping.entries for field in entry.fields if field.qualify}
    if not fields:
        return
    derived = _DerivedRecords(context.mapping, records)
    copies = _group_copies(context.mapping, records, derived)
    repeats = {record for group in copies.values() for record in group[1:]}
    distinct = [record for record in records if record not in repeats]

    def set_name(record: SourceRecord, field: str, name: str) -> None:
        for copy in copies.get(record, [record]):
            copy.values[field] = name
            derived.update_references(copy)

    doubtful = []
    for field in sorted(fields):
        chooser = _NameChooser(context, distinct, field, derived)
        names = chooser.choose()
        doubtful += [(record, field, record.values[field]) for record in names if chooser.may_keep_plain_name(record)]
        for record, name in names.items():
            if name != record.values[field]:
                set_name(record, field, name)
    if not doubtful:
        return

    nodes = match_on_trial()
    for record, field, plain in doubtful:
        if record in nodes and nodes[record].values.get(field) == plain:
            set_name(record, field, plain)


def _group_copies(
    mapping: CompiledMapping, records: Sequence[SourceRecord], derived: _DerivedRecords
) -> dict[SourceRecord, list[SourceRecord]]:
    """Group the records of each object under the first record. Equal records stay apart if they have their own ids."""
    qualifying = {entry.index for entry in mapping.entries if any(field.qualify for field in entry.fields)}
    groups: dict[Hashable, list[SourceRecord]] = defaultdict(list)
    for record in records:
        if record in derived or (record.row_id is None and record.entry.index in qualifying):
            content = (repr(record.values), frozenset(record.references.items()), record.qualified_names)
            groups[record.kind, content].append(record)
    return {group[0]: group for group in groups.values()}


def _is_derived_entry(mapping: CompiledMapping, entry: EntryMapping) -> bool:
    """Return whether another entry of the same rows refers to this entry's objects by the columns that name them."""
    name_fields = [field for field in entry.fields if field.qualify]
    if not name_fields:
        return False
    name_columns = {path for field in name_fields for path in field.input_paths}
    for other in mapping.entries:
        if other is entry or other.row_set != entry.row_set:
            continue
        for field in other.fields:
            if field.relationship is None or field.reference_by == "id":
                continue
            if entry.kind in mapping.kinds[other.kind].peer_kinds[field.name] and name_columns <= field.input_paths:
                return True
    return False


class _DerivedRecords:
    """The records that another record of the same row refers to by name, or would without a filter or a bad cell.

    Attributes:
        referrers: The referring records and fields, by derived record.
        peers: The derived records, by referring record and field.
    """

    def __init__(self, mapping: CompiledMapping, records: Sequence[SourceRecord]) -> None:
        self._mapping = mapping
        self._entries = {entry.index for entry in mapping.entries if _is_derived_entry(mapping, entry)}
        self.referrers: dict[SourceRecord, list[tuple[SourceRecord, str]]] = {}
        self.peers: dict[tuple[SourceRecord, str], SourceRecord] = {}
        for _, group in groupby(records, key=lambda record: record.position):
            siblings = list(group)
            if len(siblings) > 1:
                self._add_row(siblings)

    def __contains__(self, record: SourceRecord) -> bool:
        return record.entry.index in self._entries or record in self.referrers

    def _add_row(self, siblings: Sequence[SourceRecord]) -> None:
        peers = {(record.kind, self._build_reference(record)): record for record in siblings}
        for record in siblings:
            for field, references in record.references.items():
                for kind in self._mapping.kinds[record.kind].peer_kinds[field]:
                    peer = peers.get((kind, references))
                    if peer is not None and peer is not record:
                        self.referrers.setdefault(peer, []).append((record, field))
                        self.peers[record, field] = peer

    def update_references(self, peer: SourceRecord) -> None:
        """Make the references to a record spell its current name."""
        for record, field in self.referrers.get(peer, ()):
            # Records share equal links, so these are replaced rather than changed.
            record.references = {**record.references, field: self._build_reference(peer)}
            if field in self._mapping.get_name_parts(record.kind):
                self.update_references(record)

    def _build_reference(self, record: SourceRecord) -> tuple[Reference, ...]:
        parts = []
        for field in self._mapping.get_name_parts(record.kind):
            references = record.references.get(field)
            parts.append(references[0].text if references else str(record.values.get(field)))
        return (UniqueId("__".join(parts)),)


class _NameChooser:
    """Chooses the values of one field in all kinds, because kinds can share the key of a generic."""

    def __init__(
        self, context: PlanningContext, records: Sequence[SourceRecord], field: str, derived: _DerivedRecords
    ) -> None:
        self._context = context
        self._derived = derived
        self._records = records
        self._field = field
        self._keys = {kind: list_name_keys(context.mapping, kind, field) for kind in context.mapping.kinds}
        self._distrusted_nodes = find_nodes_with_distrusted_ids(context)
        self._chosen: dict[SourceRecord, str] = {}
        self._taken: set[_Slot] = set()
        self._records_by_name: dict[_Slot, list[SourceRecord]] = defaultdict(list)  # By the slots of their plain names.
        self._nodes: dict[tuple[str, Any], list[NodeRecord]] = defaultdict(list)  # By kind and name.
        self._node_texts: dict[tuple[str, str], set[str]] = {}

    def choose(self) -> dict[SourceRecord, str]:
        """Return the chosen name of each record. Records without a free name are omitted."""
        qualifying = set()
        for entry in self._context.mapping.entries:
            if any(field.name == self._field and field.qualify for field in entry.fields):
                qualifying.add(entry.index)
        records = []
        for record in self._records:
            plain = record.values.get(self._field)
            if not plain or not isinstance(plain, str):
                continue
            slots = self._list_slots(record, plain)
            for slot in slots:
                self._records_by_name[slot].append(record)
            if record.entry.index in qualifying:
                records.append(record)
            else:
                self._taken.update(slots)
        self._index_nodes()

        for record in records:
            self._keep_known_name(record)
        self._adopt_existing_names([record for record in records if record not in self._chosen])
        for record in records:
            if record not in self._chosen:
                self._choose_new_name(record)
        return self._chosen

    def may_keep_plain_name(self, record: SourceRecord) -> bool:
        """Return whether a derived record has got a new name, although a node without a record has its plain name."""
        plain = record.values[self._field]
        has_new_name = (record.kind, self._chosen[record]) not in self._nodes
        if record not in self._derived or not has_new_name or (record.kind, plain) not in self._nodes:
            return False
        return self._taken.isdisjoint(self._list_slots(record, plain))

    def _index_nodes(self) -> None:
        owners = {key.owner for keys in self._keys.values() for key in keys}
        for kind in {kind for owner in owners for kind in self._context.schema.concrete_kinds(owner)}:
            for node in self._context.destination.get_nodes(kind):
                name = node.values.get(self._field)
                if isinstance(name, str):
                    self._nodes[kind, name].append(node)

    # The rules

    def _keep_known_name(self, record: SourceRecord) -> None:
        names = self._list_names(record)
        for node_id in self._context.get_tracked_nodes(record):
            if node_id in self._distrusted_nodes:
                continue
            name = self._context.destination.nodes[node_id].values.get(self._field)
            if name not in names:  # The row or the node has been renamed. The claim shows which.
                claim = self._context.claims.get_last_claim(node_id)
                name = claim.identity.get(self._field) if claim and claim.identity else None
            if name in names and self._take(record, name):
                return

    def _adopt_existing_names(self, records: Sequence[SourceRecord]) -> None:
        """Give rows the names of existing nodes. Qualified names are more specific, so they are tried first."""
        offers = []
        for record in records:
            plain, *qualified = self._list_names(record)
            is_duplicate = bool(self._list_duplicates(record))
            for rank, name in enumerate([*reversed(qualified), plain]):
                if (record.kind, name) in self._nodes and not self._is_elsewhere(record, name):
                    similarity = self._measure_similarity(record, name) if is_duplicate else 0
                    offers.append((rank, -similarity, record, name))
        for _, _, record, name in sorted(offers, key=lambda offer: offer[:2]):
            is_plain_name_of_other = name != record.values[self._field] and self._is_plain_name(record, name)
            if record not in self._chosen and not is_plain_name_of_other:
                self._take(record, name)

    def _choose_new_name(self, record: SourceRecord) -> None:
        plain, *qualified = self._list_names(record)
        # Among duplicates of different kinds, such as a manufacturer and a provider, the earlier entry keeps the name.
        is_contested = any(duplicate.kind == record.kind for duplicate in self._list_duplicates(record))
        is_contested = is_contested or self._is_elsewhere(record, plain)
        if not is_contested and not self._belongs_to_other_kind(record, plain) and self._take(record, plain):
            return
        for name in qualified:
            is_used = self._is_plain_name(record, name) or self._belongs_to_other_kind(record, name)
            if not is_used and self._take(record, name):
                return

    # Names and who has them

    def _list_names(self, record: SourceRecord) -> list[str]:
        """Return the plain name of a record, and then its qualified ones."""
        plain = record.values[self._field]
        names = [plain, *(name for field, name in record.qualified_names if field == self._field and name != plain)]
        has_own_id = record.row_id is not None and record not in self._derived
        return [*names, f"{plain} #{record.row_id}"] if has_own_id else names

    def _list_slots(self, record: SourceRecord, name: str) -> list[_Slot]:
        slots = []
        for key in self._keys[record.kind]:
            scope_values = tuple(_encode_field(record, field) for field in key.scope)
            slots.append(_Slot(key, scope_values, name))
        return slots

    def _take(self, record: SourceRecord, name: str) -> bool:
        """Give a record a name unless another record has taken it. Return whether the record got the name."""
        slots = self._list_slots(record, name)
        if not self._taken.isdisjoint(slots):
            return False
        self._taken.update(slots)
        self._chosen[record] = name
        return True

    def _list_duplicates(self, record: SourceRecord) -> list[SourceRecord]:
        """Return some other records with the same plain name. With wrong identifiers, there are thousands."""
        duplicates = []
        for slot in self._list_slots(record, record.values[self._field]):
            first_records = self._records_by_name[slot][:2]  # One of the two can be the record itself.
            duplicates += [other for other in first_records if other is not record]
        return duplicates

    def _is_plain_name(self, record: SourceRecord, name: str) -> bool:
        return any(slot in self._records_by_name for slot in self._list_slots(record, name))

    def _belongs_to_other_kind(self, record: SourceRecord, name: str) -> bool:
        """Return whether a node of a different kind has the name. Keys with a scope cannot be compared here."""
        for key in self._keys[record.kind]:
            if key.owner != record.kind and not key.scope:
                kinds = self._context.schema.concrete_kinds(key.owner)
                if any((kind, name) in self._nodes for kind in kinds if kind != record.kind):
                    return True
        return False

    # Where a derived record is

    def _is_elsewhere(self, record: SourceRecord, name: str) -> bool:
        """Return whether a derived record's parents differ from the parents of every node with the given name."""
        nodes = self._nodes.get((record.kind, name))
        if not nodes or record not in self._derived:
            return False
        return all(self._has_other_parent(record, node) for node in nodes)

    def _has_other_parent(self, record: SourceRecord, node: NodeRecord) -> bool:
        for field in record.references:
            pointer = node.one.get(field)
            if pointer is None:
                continue
            current = self._context.destination.nodes.get(pointer.id)  # None if the mapping does not read its kind.
            if self._names_other_peer(record, field, current):
                return True
            # Each site can have a "Floor 1", so the parent's name is not enough.
            parent = self._derived.peers.get((record, field))
            if current is None or parent is None or parent.kind == record.kind:
                continue
            is_ambiguous = bool(parent.qualified_names) or field in record.entry.create_only_fields
            if is_ambiguous and self._has_other_parent(parent, current):
                return True
        return False

    def _names_other_peer(self, record: SourceRecord, field: str, current: NodeRecord | None) -> bool:
        references = record.references[field]
        if not references or not isinstance(references[0], UniqueId):
            return False
        mapped = self._context.mapping.kinds[record.kind]
        is_synthetic = field in record.entry.create_only_fields or (current is not None and _is_placeholder(current))
        if is_synthetic and field not in mapped.identifiers:
            return False
        if current is None:
            return True
        parent = self._derived.peers.get((record, field))
        if parent is not None and any(current.values.get(key) == name for key, name in parent.qualified_names):
            return False
        named = self._peers.find_nodes(mapped.peer_kinds[field], references[0].text)
        return all(node.id != current.id for node in named)

    # Choosing among several rows for a node that the ledger does not know

    def _measure_similarity(self, record: SourceRecord, name: str) -> int:
        """Count the texts that a row and its peers share with the nodes of a name, such as a serial or a site."""
        key = (record.kind, name)
        if key not in self._node_texts:
            texts = (text for node in self._nodes[key] for text in self._iter_node_texts(node, _EVIDENCE_DEPTH))
            self._node_texts[key] = set(texts)
        return len(self._node_texts[key].intersection(self._iter_record_texts(record, _EVIDENCE_DEPTH)))

    def _iter_node_texts(self, node: NodeRecord, depth: int) -> Iterator[str]:
        yield from (str(value) for value in node.values.values() if value)
        for pointer in node.one.values():
            peer = self._context.destination.nodes.get(pointer.id) if pointer and depth else None
            if peer is not None:
                yield from self._iter_node_texts(peer, depth - 1)

    def _iter_record_texts(self, record: SourceRecord, depth: int) -> Iterator[str]:
        yield from (str(value) for value in record.values.values() if value)
        for field, references in record.references.items():
            for reference in references if depth else ():
                if not isinstance(reference, RowId):
                    yield reference.text
                    continue
                for peer in self._peers.find_by_row_id(record.entry.get_field(field), reference):
                    yield from self._iter_record_texts(peer, depth - 1)

    @cached_property
    def _peers(self) -> PeerIndex:
        return PeerIndex(self._context, self._records)


def _is_placeholder(node: NodeRecord) -> bool:
    return any(PLACEHOLDER_PREFIX in part for part in (node.identity or {}).values() if isinstance(part, str))


def _encode_field(record: SourceRecord, field: str) -> Hashable:
    if field in record.values:
        return canonical_json_text(record.values[field])
    return record.references.get(field, ())
