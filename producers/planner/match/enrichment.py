"""Find the existing object that each row of an ``update_only`` entry enriches (ADR 0060).

Infrahub has the devices sw1, sw2 and sw3. A sheet identifies its rows by host name:

===================  =========  ===============================================================
Row                  Node       Result
===================  =========  ===============================================================
``SW1.corp.example`` sw1        It is planned as an update of sw1, without its host name.
``printer``          none       It has no object, which is counted and is no problem.
``sw2.lab.example``  sw2        Both rows have an error. Nothing is written to sw2, and what the
``sw2.corp.example`` sw2        sheet has claimed about it stays.
``old-name``         sw3        No node fits, but the row found sw3 before that was renamed.
===================  =========  ===============================================================

A row's identifiers only find the node. They are its *row key*, which its claim records, and are neither written nor
owned. The plan names the object as Infrahub does, so the later stages see a row that renames nothing.

A port is looked for within the node of its device, so rows are settled in rounds, parents first.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from functools import cache, partial
from itertools import chain, combinations, product
from typing import Any, NamedTuple

from ledger.infrahub.nodes import PeerPointer
from ledger.plan.canonical import canonical_json_text
from ledger.plan.keys import is_usable
from producers.config.spellings import MatchRule, SpellingIndex, read_spelling
from producers.errors import InvalidRowError
from producers.planner.extract.mapping import NAMESPACE_FIELD, EntryMapping, FieldMapping
from producers.planner.extract.records import NodeRecord, ObjectRef, SourceRecord
from producers.planner.extract.references import Reference, RowId
from producers.planner.match.duplicates import MAX_LISTED_ROWS
from producers.planner.match.peers import PeerIndex, format_unique_id
from producers.planner.model import Matches, PlanningContext, Row, encode_peer_ids
from producers.planner.problems import Problems


class Candidates(NamedTuple):
    """The nodes that a row or a reference can mean.

    Attributes:
        nodes: One if it has an object, and none if it has not. If it is in doubt, any number.
        doubt: The skipped row because of which none of those nodes may be written.
    """

    nodes: Sequence[NodeRecord] = ()
    doubt: SourceRecord | None = None


class EnrichedPeer(NamedTuple):
    """The ``update_only`` row that a reference means, and the name of its node, if that is certain and unique."""

    record: SourceRecord
    ref: ObjectRef | None


@dataclass(frozen=True, slots=True)
class Enrichment:
    """What has become of the rows of all ``update_only`` entries.

    Attributes:
        nodes: The node of each record to plan. These are new records, with only the fields that may be written.
        skipped: The records that have an error, or that need one which has.
        protected: The ids of the nodes that those may describe. Their claims stay as they are.
        unmatched: The name of each row without an object, by its position.
    """

    nodes: Mapping[SourceRecord, NodeRecord] = field(default_factory=dict)
    skipped: Sequence[SourceRecord] = field(default_factory=list)
    protected: Set[str] = frozenset()
    unmatched: Mapping[str, str] = field(default_factory=dict)


def add_enriching_rows(matches: Matches, enrichment: Enrichment, rows: Iterable[Row]) -> Matches:
    """Return the matches with the ``rows`` of an enrichment, each under a name that only its node has."""
    if enrichment == Enrichment():  # As for most sources, so save copying the matches.
        return matches
    added: dict[str, Row] = {}  # By node id.
    for row in rows:
        node = enrichment.nodes[row.record]
        ref = matches.name_peer(PeerPointer(node.kind, node.id))
        added[node.id] = replace(row, ref=ref, source_ref=ref)
    nodes_by_ref = {row.ref: matches.destination.nodes[node_id] for node_id, row in added.items()}
    return replace(
        matches,
        rows=[*matches.rows, *added.values()],
        refs=matches.refs | nodes_by_ref.keys(),
        nodes_by_ref=matches.nodes_by_ref | nodes_by_ref,
        rows_by_node=matches.rows_by_node | added,
        unidentified=[*matches.unidentified, *enrichment.skipped],
        protected=enrichment.protected,
        unmatched_rows=enrichment.unmatched,
    )


class NodeFinder:
    """Finds the nodes of ``update_only`` rows. Call :meth:`find_all` first, and then :meth:`find_peer` as needed.

    ``index`` has all records of the source, because the parent of such a row can be the row of an ordinary entry.
    """

    def __init__(self, context: PlanningContext, index: PeerIndex, problems: Problems) -> None:
        self._context = context
        self._index = index
        self._problems = problems
        self._candidates: dict[SourceRecord, Candidates] = {}
        self._rows_by_node: dict[NodeRecord, list[SourceRecord]] = defaultdict(list)
        self._lagging: set[SourceRecord] = set()  # The rows that only remember their node, and their children.
        self._get_nodes_by_key = cache(partial(_index_nodes_by_key, context))
        self._get_nodes_by_name = cache(partial(_index_nodes_by_name, context))
        self._get_rows_by_name = cache(partial(_index_rows_by_name, context, index.records))
        self._enriched_kinds = {kind for kind, mapped in context.mapping.kinds.items() if mapped.update_only}

    def find_all(self) -> Enrichment:
        """Return the node of every ``update_only`` row, and add the errors of the ambiguous ones to ``problems``."""
        records = [record for record in self._index.records if record.entry.update_only]
        pending = self._add_ancestors(records)
        while pending:
            self._settle(self._select_next_round(pending))
            pending = [record for record in pending if record not in self._candidates]

        skipped = [record for record in records if self._candidates[record].doubt is not None]
        nodes = {}
        for node, rows in self._rows_by_node.items():
            for record in self._merge_rows([row for row in rows if self._candidates[row].doubt is None]):
                nodes[record] = node
        return Enrichment(nodes, skipped, self._find_protected_nodes(skipped), self._name_unmatched_rows(records))

    def find_peer(self, mapped: FieldMapping, reference: Reference) -> EnrichedPeer | None:
        """Return what a reference to an ``update_only`` row leads to, or None if it means no such row."""
        if not self._enriched_kinds or self._enriched_kinds.isdisjoint(self._list_peer_kinds(mapped)):
            return None
        rows = self._find_peer_rows(mapped, reference)
        if not rows or not all(row.entry.update_only for row in rows):
            return None
        nodes, doubt = _combine(self._candidates[row] for row in rows)
        ref = nodes[0].ref if len(nodes) == 1 and doubt is None else None
        if ref is not None and self._context.destination.find(ref) == nodes:
            return EnrichedPeer(rows[0], ref)
        return EnrichedPeer(doubt or rows[0], None)

    # The order of rows

    def _add_ancestors(self, records: Sequence[SourceRecord]) -> list[SourceRecord]:
        found = dict.fromkeys(records)
        pending = list(records)
        while pending:
            parents = [parent for parent in self._list_parent_rows(pending.pop()) if parent not in found]
            found.update(dict.fromkeys(parents))
            pending += parents
        return list(found)

    def _list_parent_rows(self, record: SourceRecord) -> list[SourceRecord]:
        parents = []
        for name in record.entry.identifiers:
            for reference in record.references.get(name, ()):
                parents += self._find_peer_rows(record.entry.get_field(name), reference)
        return parents

    def _select_next_round(self, pending: Sequence[SourceRecord]) -> Sequence[SourceRecord]:
        ready = [record for record in pending if self._has_settled_parents(record)]
        # The rows of a kind compete for its nodes, so they are settled together unless the kind is its own parent.
        waiting_kinds = {record.kind for record in set(pending).difference(ready)}
        of_ready_kinds = [record for record in ready if record.kind not in waiting_kinds]
        # Rows that are each other's parents are settled without them, and so find no object.
        return of_ready_kinds or ready or pending

    def _has_settled_parents(self, record: SourceRecord) -> bool:
        return all(parent in self._candidates for parent in self._list_parent_rows(record))

    def _has_lagging_parent(self, record: SourceRecord) -> bool:
        return not self._lagging.isdisjoint(self._list_parent_rows(record))

    # One round

    def _settle(self, records: Sequence[SourceRecord]) -> None:
        for record in records:
            record.row_keys = (self._build_row_key(record),)
        self._find_candidates(records)

        enriching = [record for record in records if record.entry.update_only]
        self._skip_rows_with_several_nodes(enriching)
        self._skip_rows_that_share_a_node(enriching)
        for record in enriching:
            doubt = self._candidates[record].doubt
            if doubt is not None and not doubt.entry.update_only:
                reason = f"it waits until {doubt.label} is applied"
                self._problems.skip(record, reason, because=doubt)
            elif doubt is not None and doubt is not record:
                self._problems.skip(record, f"it is part of {doubt.label}, which is skipped", because=doubt)

    def _find_candidates(self, records: Sequence[SourceRecord]) -> None:
        results = {record: self._find_by_key(record) for record in records}
        # A row that fits a node comes before one that only remembers it, such as the row with the name before a rename.
        # Its children give way in the same manner.
        if self._lagging:
            self._lagging.update([record for record in records if self._has_lagging_parent(record)])
        taken = {node for result in results.values() for node in result.nodes}.union(self._rows_by_node)
        fitted = {node for record, result in results.items() if record not in self._lagging for node in result.nodes}
        for record, result in results.items():
            if not record.entry.update_only:
                result = self._doubt_renamed_parent(record, result)
            elif not result.nodes and result.doubt is None:
                result = Candidates([node for node in self._find_remembered(record) if node not in taken])
                if result.nodes:
                    self._lagging.add(record)
            elif record in self._lagging and result.doubt is None:
                result = Candidates([node for node in result.nodes if node not in fitted])
            self._candidates[record] = result

    def _find_by_key(self, record: SourceRecord) -> Candidates:
        entry = record.entry
        if _has_unreadable_key(record):
            for error in record.errors if entry.update_only else ():
                self._problems.add_error(record, error)
            return Candidates(doubt=record)

        choices: list[Sequence[Hashable]] = []  # For each identifier, the values that it can have.
        doubt = None
        for name in entry.identifiers:
            mapped = entry.get_field(name)
            if mapped.attribute is not None:
                value = record.values.get(name)
                choices.append([_encode_value(value)] if is_usable(value) else [])
                continue
            parents = [self._find_parent(mapped, reference) for reference in record.references.get(name, ())]
            doubt = doubt or _combine(parents).doubt
            id_lists = product(*([node.id for node in parent.nodes] for parent in parents))
            choices.append([encode_peer_ids(ids) for ids in id_lists])

        rules = tuple(_get_rule(entry.get_field(name)) for name in entry.identifiers)
        nodes_by_key = self._get_nodes_by_key(record.kind, entry.identifiers, rules)
        nodes = [node for key in product(*choices) for node in nodes_by_key.find(key)]
        return Candidates(nodes, doubt)

    def _find_remembered(self, record: SourceRecord) -> list[NodeRecord]:
        """Return the nodes that a row has found before, unless its parent is another object by now."""
        nodes = self._list_claimed_nodes(record)
        for name in record.entry.identifiers:
            for reference in record.references.get(name, ()):
                parent_ids = {node.id for node in self._find_parent(record.entry.get_field(name), reference).nodes}
                if parent_ids:
                    nodes = [node for node in nodes if any(peer.id in parent_ids for peer in node.get_pointers(name))]
        return nodes

    def _list_claimed_nodes(self, record: SourceRecord) -> list[NodeRecord]:
        node_ids = self._context.claims.find_by_row_key(record.row_keys[0])
        return [self._context.destination.nodes[node_id] for node_id in node_ids]

    def _doubt_renamed_parent(self, record: SourceRecord, by_key: Candidates) -> Candidates:
        """Let the children of an ordinary row wait if its id leads to another node than its key.

        The plan then renames a node, and a person may yet reject that.
        """
        tracked = [self._context.destination.nodes[node_id] for node_id in self._context.get_tracked_nodes(record)]
        if tracked and tracked != by_key.nodes:
            return Candidates([*tracked, *by_key.nodes], doubt=record)
        return by_key

    # Ambiguous rows

    def _skip_rows_with_several_nodes(self, records: Sequence[SourceRecord]) -> None:
        # Entries that read the same columns are alternatives, like those for physical and for virtual ports.
        alternatives: dict[Hashable, list[SourceRecord]] = defaultdict(list)
        for record in records:
            if self._candidates[record].nodes and self._candidates[record].doubt is None:
                alternatives[record.position, record.entry.identifier_paths].append(record)
        for rows in alternatives.values():
            nodes = _combine(self._candidates[row] for row in rows).nodes
            if len(nodes) == 1:
                continue
            error = InvalidRowError(
                f"{rows[0].label} fits {len(nodes):,} objects: {_list_some(node.label for node in nodes)}.",
                next_action="spell it as Infrahub spells the right one, or add an identifier that tells them apart",
            )
            self._problems.add_error(rows[0], error, "several matches")
            for row in rows:
                self._candidates[row] = self._candidates[row]._replace(doubt=rows[0])

    def _skip_rows_that_share_a_node(self, records: Sequence[SourceRecord]) -> None:
        found = {}
        for record in records:
            nodes, doubt = self._candidates[record]
            if nodes and doubt is None:
                found[nodes[0]] = self._rows_by_node[nodes[0]]
                found[nodes[0]].append(record)
        for node, rows in found.items():
            if len(rows) == 1 or self._can_be_merged(rows):
                continue
            for row in rows:
                others = _list_some(other.label for other in rows if other is not row)
                error = InvalidRowError(
                    f"{row.label} fits {node.label}, and so does {others}.",
                    next_action="remove or correct one of these rows, or filter it out",
                )
                self._problems.add_error(row, error, "several rows")
                self._candidates[row] = Candidates([node], doubt=row)

    def _can_be_merged(self, rows: Sequence[SourceRecord]) -> bool:
        """Return whether the rows of one node are repeats, or come from tables that do not contradict each other."""
        if all(row.entry.merges_duplicates for row in rows):
            return True
        # Wrong identifiers can lead thousands of rows to one node, so only the distinct ones are compared in pairs.
        distinct = {(row.entry.index, row.row_keys, _encode_fields(row)): row for row in rows}
        return all(self._agree(first, second) for first, second in combinations(distinct.values(), 2))

    def _agree(self, first: SourceRecord, second: SourceRecord) -> bool:
        if first.entry is second.entry:
            return _encode_fields(first) == _encode_fields(second) and _are_spelt_alike(first, second)
        is_same_table = first.entry.row_set == second.entry.row_set
        if is_same_table and first.position != second.position:
            return False
        values, other_values = dict(_encode_fields(first)), dict(_encode_fields(second))
        return all(other_values.get(name, value) == value for name, value in values.items())

    # Parents

    def _find_parent(self, mapped: FieldMapping, reference: Reference) -> Candidates:
        if rows := self._find_peer_rows(mapped, reference):
            return _combine(self._candidates.get(row, Candidates()) for row in rows)
        if isinstance(reference, RowId):
            return Candidates()
        return Candidates(self._get_nodes_by_name(self._list_peer_kinds(mapped), mapped.match).find([reference.text]))

    def _find_peer_rows(self, mapped: FieldMapping, reference: Reference) -> list[SourceRecord]:
        if isinstance(reference, RowId):
            return self._index.find_by_row_id(mapped, reference)
        return self._get_rows_by_name(self._list_peer_kinds(mapped), mapped.match).find([reference.text])

    def _list_peer_kinds(self, mapped: FieldMapping) -> tuple[str, ...]:
        return self._index.list_concrete_kinds(mapped.reference or "")

    # Row keys

    def _build_row_key(self, record: SourceRecord) -> ObjectRef:
        """Return a row's identifiers as the source spells them, in the form of an identity."""
        identity: dict[str, Any] = {}
        for name in record.entry.identifiers:
            if name in record.values:
                value = record.values[name]
                identity[name] = value.strip() if isinstance(value, str) else value
            elif references := record.references.get(name):
                parts = [self._spell_reference(record.entry.get_field(name), item) for item in references]
                identity[name] = parts[0] if len(parts) == 1 else parts
        return ObjectRef.build(record.kind, identity)

    def _spell_reference(self, mapped: FieldMapping, reference: Reference) -> Any:
        # The text of a reference to the row around a list is a position, which changes when the file is sorted.
        parents = self._index.find_by_row_id(mapped, reference) if isinstance(reference, RowId) else []
        if parents and parents[0].row_keys:
            return parents[0].row_keys[0].to_json()
        return {"identity": {"name": reference.text.strip()}, "peer_kind": mapped.reference}

    # The result

    def _merge_rows(self, rows: Sequence[SourceRecord]) -> list[SourceRecord]:
        """Return one record for the rows of a node. Those of ``merge_duplicates`` are left to that stage."""
        records = [_drop_identifiers(row) for row in rows]
        if not records:
            return []
        if not all(row.entry.merges_duplicates for row in rows):
            merged, *others = records
            for other in others:
                merged = _add_fields(merged, other)
            records = [merged]
        row_keys = tuple(sorted({row.row_keys[0] for row in rows}))
        return [replace(record, row_keys=row_keys) for record in records]

    def _find_protected_nodes(self, skipped: Sequence[SourceRecord]) -> set[str]:
        node_ids: set[str] = set()
        unreadable_kinds = set()
        for record in skipped:
            nodes, doubt = self._candidates[record]
            node_ids.update(node.id for node in (*nodes, *self._list_claimed_nodes(record)))
            if doubt is not None and _has_unreadable_key(doubt):
                unreadable_kinds.add(record.kind)
        # A row whose key cannot be read may be that of any node which no other row has found.
        for node in chain.from_iterable(map(self._context.destination.get_nodes, unreadable_kinds)):
            if node not in self._rows_by_node:
                node_ids.add(node.id)
        return node_ids

    def _name_unmatched_rows(self, records: Sequence[SourceRecord]) -> dict[str, str]:
        """Return the names of the rows without an object, in the order of the source.

        A row has one if another entry finds it, either by the same columns or among the same kind.
        """
        unmatched = []
        found: set[tuple[str, Hashable]] = set()
        for record in records:
            nodes, doubt = self._candidates[record]
            if nodes or doubt is not None:
                found.update([(record.position, record.kind), (record.position, record.entry.identifier_paths)])
            else:
                unmatched.append(record)
        labels: dict[str, str] = {}  # By position.
        for record in unmatched:
            if found.isdisjoint([(record.position, record.kind), (record.position, record.entry.identifier_paths)]):
                labels.setdefault(record.position, record.label)
        return labels


def _combine(results: Iterable[Candidates]) -> Candidates:
    nodes: dict[NodeRecord, None] = {}
    doubt = None
    for result in results:
        nodes.update(dict.fromkeys(result.nodes))
        doubt = doubt or result.doubt
    return Candidates(list(nodes), doubt)


def _list_some(labels: Iterable[str]) -> str:
    remaining = iter(labels)
    listed = [label for _, label in zip(range(MAX_LISTED_ROWS), remaining, strict=False)]
    has_more = next(remaining, None) is not None
    return " and ".join([*listed, "others"] if has_more else listed)


# Indexes


def _index_nodes_by_key(
    context: PlanningContext, kind: str, names: tuple[str, ...], rules: tuple[MatchRule | None, ...]
) -> SpellingIndex[NodeRecord]:
    index: SpellingIndex[NodeRecord] = SpellingIndex(rules)
    for node in context.destination.get_nodes(kind):
        index.add([_encode_node_part(node, name) for name in names], node)
    return index


def _index_nodes_by_name(
    context: PlanningContext, kinds: tuple[str, ...], rule: MatchRule | None
) -> SpellingIndex[NodeRecord]:
    """Return the nodes by the text that refers to them: their one identifier in the file, or else their unique id."""
    mapping = context.mapping
    index: SpellingIndex[NodeRecord] = SpellingIndex([rule or _find_name_rule(context, kinds)])
    for kind in kinds:
        name_field = _get_name_field(mapping.kinds[kind].entries[0]) if kind in mapping.kinds else None
        for node in context.destination.get_nodes(kind):
            if name_field is not None and is_usable(node.values[name_field.name]):
                index.add([str(node.values[name_field.name])], node)
            elif name_field is None and node.identity is not None:
                index.add([format_unique_id(mapping, kind, node.identity)], node)
    return index


def _index_rows_by_name(
    context: PlanningContext, records: Sequence[SourceRecord], kinds: tuple[str, ...], rule: MatchRule | None
) -> SpellingIndex[SourceRecord]:
    index: SpellingIndex[SourceRecord] = SpellingIndex([rule or _find_name_rule(context, kinds)])
    for record in records:
        if record.kind in kinds and (name := _format_row_name(record)):
            index.add([name], record)
    return index


def _find_name_rule(context: PlanningContext, kinds: Sequence[str]) -> MatchRule | None:
    """Return how the entries of some kinds compare their names. A reference to them is compared in the same way."""
    for entry in context.mapping.entries:
        name_field = _get_name_field(entry) if entry.kind in kinds else None
        if name_field is not None and name_field.match is not None:
            return name_field.match
    return None


# Comparing keys


def _has_unreadable_key(record: SourceRecord) -> bool:
    return not record.invalid_fields.isdisjoint(record.entry.identifiers)


def _get_rule(mapped: FieldMapping) -> MatchRule | None:
    """Return the rule for one part of a key. That of a reference has found the peer, whose id must then be equal."""
    return mapped.match if mapped.attribute is not None else None


def _get_name_field(entry: EntryMapping) -> FieldMapping | None:
    """Return the identifier of an entry if it has only one, and that is an attribute."""
    fields = [entry.get_field(name) for name in entry.identifiers]
    return fields[0] if len(fields) == 1 and fields[0].attribute is not None else None


def _format_row_name(record: SourceRecord) -> str | None:
    """Return the text by which other rows refer to a row, such as ``sw1__eth0``, or None if it lacks a part of that."""
    parts = []
    for name in record.entry.identifiers:
        references = record.references.get(name, ())
        if is_usable(record.values.get(name)):
            parts.append(str(record.values[name]))
        elif len(references) != 1 or isinstance(references[0], RowId):
            return None
        elif not (name == NAMESPACE_FIELD and record.entry.get_field(name).is_static):
            parts.append(references[0].text)
    return "__".join(parts)


def _encode_value(value: Any) -> Hashable:
    return value if isinstance(value, str) else (canonical_json_text(value),)  # The tuple tells 1 from "1".


def _encode_node_part(node: NodeRecord, name: str) -> Hashable:
    if name in node.values:
        return _encode_value(node.values[name])
    return encode_peer_ids(pointer.id for pointer in node.get_pointers(name))


def _are_spelt_alike(first: SourceRecord, second: SourceRecord) -> bool:
    """Return False if two rows of an entry name different things, as sw1.lab.example and sw1.corp.example do."""
    for name in first.entry.identifiers:
        rule = first.entry.get_field(name).match
        for one, other in zip(_list_texts(first, name), _list_texts(second, name), strict=False):
            if not read_spelling(rule, one).fits(read_spelling(rule, other)):
                return False
    return True


def _list_texts(record: SourceRecord, name: str) -> list[Hashable]:
    if name in record.values:
        return [_encode_value(record.values[name])]
    if record.entry.get_field(name).match is None:  # Both have led to the same parent.
        return []
    return [reference.text for reference in record.references.get(name, ())]


# Merging rows


def _encode_fields(record: SourceRecord) -> frozenset[tuple[str, Hashable]]:
    """Return the fields for which a row has a value, apart from those that it never writes."""
    fields: dict[str, Hashable] = {name: references for name, references in record.references.items() if references}
    for name, value in record.values.items():
        if is_usable(value) and name not in record.defaulted:
            fields[name] = canonical_json_text(value)
    return frozenset(item for item in fields.items() if item[0] not in record.entry.unwritten_fields)


def _drop_identifiers(record: SourceRecord) -> SourceRecord:
    dropped = record.entry.unwritten_fields
    return replace(
        record,
        values={name: value for name, value in record.values.items() if name not in dropped},
        defaulted=tuple(name for name in record.defaulted if name not in dropped),
        references={name: value for name, value in record.references.items() if name not in dropped},
        null_references=record.null_references - dropped,
        errors=tuple(error for error in record.errors if error.field not in dropped),
        invalid_fields=record.invalid_fields - dropped,
    )


def _add_fields(record: SourceRecord, other: SourceRecord) -> SourceRecord:
    """Return a record with the fields that only another one has, or in which only that one has a value."""
    kept = dict(_encode_fields(record)).keys()
    own = record.values.keys() | record.references.keys() | record.null_references
    added = (other.values.keys() | other.references.keys() | other.null_references) - own
    added |= dict(_encode_fields(other)).keys() - kept
    fields = [mapped for mapped in record.entry.fields if mapped.name not in added]
    fields += [mapped for mapped in other.entry.fields if mapped.name in added]
    return replace(
        record,
        entry=replace(record.entry, fields=tuple(fields)) if added else record.entry,
        values=record.values | {name: value for name, value in other.values.items() if name in added},
        defaulted=(*(set(record.defaulted) - added), *added.intersection(other.defaulted)),
        references=record.references | {name: value for name, value in other.references.items() if name in added},
        null_references=(record.null_references - added) | (other.null_references & added),
        errors=record.errors + other.errors,
        invalid_fields=record.invalid_fields | other.invalid_fields,
    )
