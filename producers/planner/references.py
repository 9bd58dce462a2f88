"""The first stage: give each source record an identity, and find the peers that it refers to.

This takes the extracted records and gives rows. A reference has one of two forms:

* A ``RowId``, such as ``{"id": 17}``, is looked up in the source.
* A ``UniqueId`` is the peer's identity as one text, such as ``"sw1__eth0"``. It is looked up in the source and, if no
  row has it, at the destination.

:func:`resolve_references` takes two steps. :class:`_IdentityBuilder` comes first, because a reference leads to an
identity. :class:`_PeerResolver` then requires that each reference fits exactly one object, and reports the others.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import cache
from itertools import combinations
from typing import Any

from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import TEMPLATE_FIELD
from ledger.plan.canonical import Identity, canonical_json_text
from ledger.plan.describe import is_reference
from producers.errors import InvalidRowError, UnresolvedReferenceError
from producers.planner.checks import build_identifier_error, check_unidentified_values, list_missing_identifiers
from producers.planner.extract.mapping import NAMESPACE_FIELD, CompiledMapping, FieldMapping, has_namespace
from producers.planner.extract.records import ExcludedRow, LinkPool, Node, ObjectRef, SourceRecord
from producers.planner.extract.references import Reference, RowId, UniqueId
from producers.planner.model import Context, Row
from producers.planner.problems import Problems

_MAX_LISTED_KINDS = 10


@dataclass(frozen=True, slots=True)
class SourceRows:
    """The source with its references resolved. ``Matches`` explains ``unidentified`` and ``referenced``."""

    rows: Sequence[Row]
    unidentified: Sequence[SourceRecord]
    referenced: Mapping[str, str]


def resolve_references(context: Context, records: Sequence[SourceRecord], problems: Problems) -> SourceRows:
    """Return a row for each record that has a complete identity, and add the errors of all records to ``problems``."""
    context.progress("resolving references", 0, len(records))
    records = [_fill_default_namespace(context, record) for record in records]
    for record in records:
        for error in record.errors:
            _add_error(context, record, error, problems)

    row_index, node_index = _RowIndex(context, records), _NodeIndex(context)
    _IdentityBuilder(context, row_index, node_index, problems).identify(records)

    resolver = _PeerResolver(context, records, row_index, node_index, problems)
    links = LinkPool()
    rows, unidentified = [], []
    for record in records:
        peers = resolver.resolve_peers(record)  # Also without an identity, to report all errors at once (G11).
        ref = row_index.get_ref(record)
        if ref is None:
            check_unidentified_values(context, record, problems)
            unidentified.append(record)
        else:
            invalid_fields = record.invalid_fields
            if unresolved := record.references.keys() - peers.keys():
                invalid_fields = invalid_fields.union(unresolved)
            rows.append(Row(record, ref=ref, source_ref=ref, peers=links.share(peers), invalid_fields=invalid_fields))

    for (_, name), node in sorted(resolver.renamed_peers.items()):
        problems.warnings.append(
            f"The source refers to {name!r}, which has been renamed to {node.label}. Update the name in the source."
        )
    return SourceRows(rows, unidentified, resolver.referenced)


def _add_error(
    context: Context, record: SourceRecord, error: ApplyLedgerError, problems: Problems, subject: str = ""
) -> None:
    """Record an error, which costs only the link if it is about an optional one."""
    if context.can_drop_link(record.kind, error.field):
        problems.add_link_error(record, error, subject)
    else:
        problems.add_error(record, error, subject)


def _fill_default_namespace(context: Context, record: SourceRecord) -> SourceRecord:
    """Put an address or prefix whose namespace is null into the default one, as Infrahub would."""
    if NAMESPACE_FIELD not in record.null_references or not has_namespace(context.schema.kinds[record.kind]):
        return record
    namespace = context.destination.default_namespace
    if namespace is None or namespace.identity is None:
        return record
    reference = UniqueId(_format_unique_id(context.mapping, namespace.kind, namespace.identity))
    return replace(
        record,
        references={**record.references, NAMESPACE_FIELD: (reference,)},
        null_references=record.null_references - {NAMESPACE_FIELD},
    )


# Identities


class _Unidentified(Enum):
    """Why a record has no identity."""

    WAITING = auto()  # A peer in it may be identified in a later round.
    FAILED = auto()


class _IdentityBuilder:
    """Adds the identities of records to a ``_RowIndex``.

    An identity can contain peers, as that of an interface contains its device, so this works in rounds, peers first.
    It does not report bad references, because ``_PeerResolver`` meets them again.

    ``ignored_kinds`` are the kinds whose *nodes* must not be consulted yet, because a record that is still to be
    identified may get the same unique id. No record is passed over.
    """

    def __init__(self, context: Context, rows: _RowIndex, nodes: _NodeIndex, problems: Problems) -> None:
        self._context = context
        self._rows = rows
        self._nodes = nodes
        self._problems = problems
        self._failed: set[SourceRecord] = set()

    def identify(self, records: Sequence[SourceRecord]) -> None:
        """Identify every record that can be. Each round ends with fewer waiting records than it started with."""
        while records:
            # A unique id means a row rather than a node, so ignore the nodes of the kinds that still have records.
            waiting = self._run_round(records, ignored_kinds={record.kind for record in records})
            if len(waiting) == len(records):  # No record will get those unique ids, so try the nodes.
                waiting = self._run_round(records, ignored_kinds=set())
            if len(waiting) == len(records):  # The nodes did not help either.
                self._fail_stuck_records(waiting)
            records = [record for record in waiting if record not in self._failed]

    def _run_round(self, records: Sequence[SourceRecord], ignored_kinds: set[str]) -> list[SourceRecord]:
        """Identify the records whose peers are known, and return those that must wait."""
        waiting = []
        for record in records:
            result = self._build_ref(record, ignored_kinds)
            if result is _Unidentified.WAITING:
                waiting.append(record)
            elif result is _Unidentified.FAILED:
                self._failed.add(record)
            else:
                self._rows.add(record, result)
        return waiting

    def _build_ref(self, record: SourceRecord, ignored_kinds: set[str]) -> ObjectRef | _Unidentified:
        mapped = self._context.mapping.kinds[record.kind]
        identity = {}
        for name in sorted(mapped.identifiers):
            if name in record.values:
                identity[name] = record.values[name]
            elif record.references.get(name):
                part = self._build_peer_part(record, name, ignored_kinds)
                if isinstance(part, _Unidentified):
                    return part
                identity[name] = part

        if missing := list_missing_identifiers(mapped, record):
            unreported = [name for name in missing if name not in record.invalid_fields]
            if unreported:
                error = build_identifier_error(mapped, record, unreported)
                self._problems.add_error(record, error, subject=", ".join(unreported))
            return _Unidentified.FAILED

        ref = ObjectRef.build(record.kind, identity)
        nodes = self._context.destination.find(ref)
        return (nodes[0].ref or ref) if nodes else ref  # The node's ref is equal, and sharing it saves memory.

    def _build_peer_part(self, record: SourceRecord, name: str, ignored_kinds: set[str]) -> Any:
        """Return the JSON of a peer or a list of peers, or the ``_Unidentified`` of the first that has no identity."""
        field = record.entry.get_field(name)
        peer_kinds = self._context.mapping.kinds[record.kind].peer_kinds[name]
        peers = []
        for reference in record.references[name]:
            if isinstance(reference, RowId):
                peer = self._find_by_row_id(field, reference)
            else:
                peer = self._find_by_unique_id(peer_kinds, reference, ignored_kinds)
            if isinstance(peer, _Unidentified):
                return peer
            peers.append(peer)
        if field.relationship is not None and field.relationship.cardinality == "many":
            return [ref.to_json() for ref in sorted(set(peers))]
        return peers[0].to_json()

    def _find_by_row_id(self, field: FieldMapping, reference: RowId) -> ObjectRef | _Unidentified:
        records = self._rows.find_by_row_id(field, reference)
        if len(records) != 1 or records[0] in self._failed:
            return _Unidentified.FAILED
        return self._rows.get_ref(records[0]) or _Unidentified.WAITING

    def _find_by_unique_id(
        self, kinds: Sequence[str], reference: UniqueId, ignored_kinds: set[str]
    ) -> ObjectRef | _Unidentified:
        """Return the first row that fits or, unless one of the kinds is ignored, the first node.

        If several fit, the identity is provisional, and ``_PeerResolver._resolve`` reports the ambiguity later. Both
        must try rows before nodes, or an identity could contain another peer than the one that its row links to.
        """
        if refs := self._rows.find_by_unique_id(kinds, reference.text):
            return refs[0]
        nodes = self._nodes.find(kinds, reference.text) if ignored_kinds.isdisjoint(kinds) else []
        if nodes and nodes[0].ref is not None:
            return nodes[0].ref
        return _Unidentified.WAITING

    def _fail_stuck_records(self, records: Sequence[SourceRecord]) -> None:
        """Fail the records that refer to an unknown unique id. If there are none, all wait for each other and fail."""
        with_unknown_peer = [record for record in records if self._has_unknown_peer(record)]
        if with_unknown_peer:
            self._failed.update(with_unknown_peer)
            return
        for record in records:
            error = InvalidRowError(
                f"The identity of {record.label} depends on itself.",
                next_action="choose identifiers that do not refer back to the object",
            )
            self._problems.add_error(record, error, "circular identity")
            self._failed.add(record)

    def _has_unknown_peer(self, record: SourceRecord) -> bool:
        mapped = self._context.mapping.kinds[record.kind]
        for name in mapped.identifiers:
            for reference in record.references.get(name, ()):
                if isinstance(reference, UniqueId):
                    peer = self._find_by_unique_id(mapped.peer_kinds[name], reference, ignored_kinds=set())
                    if peer is _Unidentified.WAITING:
                        return True
        return False


# Peers


class _PeerResolver:
    """Finds the object that each reference means, given the identities in ``rows``.

    Attributes:
        referenced: The nodes that references mean, and their parents, each with a referring ``Kind.field``.
        renamed_peers: The nodes that were found by a former unique id, by kind and that id.
    """

    def __init__(
        self, context: Context, records: Sequence[SourceRecord], rows: _RowIndex, nodes: _NodeIndex, problems: Problems
    ) -> None:
        self.referenced: dict[str, str] = {}
        self.renamed_peers: dict[tuple[str, str], Node] = {}
        self._context = context
        self._rows = rows
        self._nodes = nodes
        self._copies = _CopyIndex(context, rows, records)
        self._problems = problems

    def resolve_peers(self, record: SourceRecord) -> dict[str, tuple[ObjectRef, ...]]:
        """Return the distinct peers of each relationship in order, and record the problem of each bad reference.

        An optional list keeps its good peers. Any other relationship is left out if it has a bad one.
        """
        peers = {}
        for field in record.entry.fields:
            references = record.references.get(field.name)
            if references is None:
                continue
            results = [self._resolve(record, field, reference) for reference in references]
            refs = [ref for ref in results if ref is not None]
            is_complete = len(refs) == len(references)
            # With no peer left, the field must be left out: an empty tuple would remove the existing links.
            if is_complete or (refs and self._context.can_drop_link(record.kind, field.name)):
                peers[field.name] = tuple(sorted(set(refs)) if len(refs) > 1 else refs)
        return peers

    def _resolve(self, record: SourceRecord, field: FieldMapping, reference: Reference) -> ObjectRef | None:
        """Return the only object that fits a reference, or else record the problem and return None."""
        if isinstance(reference, RowId):
            return self._resolve_row_id(record, field, reference)
        refs = self._rows.find_by_unique_id(self._get_peer_kinds(record, field), reference.text)
        if refs:
            return self._require_one_row(record, field, reference, refs)
        return self._resolve_at_destination(record, field, reference)

    def _resolve_row_id(self, record: SourceRecord, field: FieldMapping, reference: RowId) -> ObjectRef | None:
        peers = self._rows.find_by_row_id(field, reference)
        if len(peers) != 1:
            self._report_unresolved(record, field, reference, [self._rows.describe(peer) for peer in peers])
            return None
        ref = self._rows.get_ref(peers[0])
        if ref is None:  # The error to correct is the peer's, so this record gets none.
            reason = f"{field.name} refers to {peers[0].label}, which cannot be planned"
            self._skip_link(record, field, reason, because=peers[0])
            return None
        peer_kinds = self._get_peer_kinds(record, field)
        if reference.object_type or peer_kinds == (ref.kind,):
            return ref
        # Without a type, the reference is ambiguous if a row of another possible kind has the same identity.
        candidates = [replace(ref, kind=kind) for kind in peer_kinds]
        return self._require_one_row(record, field, reference, [item for item in candidates if item in self._rows])

    def _require_one_row(
        self, record: SourceRecord, field: FieldMapping, reference: Reference, refs: Sequence[ObjectRef]
    ) -> ObjectRef | None:
        if len(refs) == 1:
            return refs[0]
        self._report_unresolved(record, field, reference, [self._rows.describe_ref(ref) for ref in refs])
        return None

    def _resolve_at_destination(self, record: SourceRecord, field: FieldMapping, name: UniqueId) -> ObjectRef | None:
        peer_kinds = self._get_peer_kinds(record, field)
        nodes = self._nodes.find(peer_kinds, name.text)
        if not nodes and self._copies.is_expected(peer_kinds, name.text):
            self._problems.needs_second_pass = True
            reason = f"its {field.name} comes from a template, so it waits for a second pass"
            self._skip_link(record, field, reason, because=None)
            return None
        if len(nodes) != 1 or nodes[0].ref is None:
            self._report_unresolved(record, field, name, [node.label for node in nodes])
            return None
        (node,) = nodes
        if not self._nodes.is_current_name(node.kind, name.text):
            self.renamed_peers[node.kind, name.text] = node
        self._mark_referenced(node, f"{record.kind}.{field.name}")
        return node.ref

    def _mark_referenced(self, node: Node, referrer: str) -> None:
        """Keep a peer and its parents from being planned as deletes."""
        self.referenced.setdefault(node.id, referrer)
        for parent_id in node.parent_ids:
            self._mark_referenced(self._context.destination.nodes[parent_id], referrer)

    def _get_peer_kinds(self, record: SourceRecord, field: FieldMapping) -> tuple[str, ...]:
        return self._context.mapping.kinds[record.kind].peer_kinds[field.name]

    def _skip_link(self, record: SourceRecord, field: FieldMapping, reason: str, because: SourceRecord | None) -> None:
        """Leave out a link, and the row too if it cannot do without the link."""
        if self._context.can_drop_link(record.kind, field.name):
            self._problems.skip_link(record, field.name, reason, because=because)
        else:
            self._problems.skip(record, reason, because=because)

    def _report_unresolved(
        self, record: SourceRecord, field: FieldMapping, reference: Reference, found: Sequence[str]
    ) -> None:
        """Add the error of a reference that fits no object, or the several that ``found`` names.

        The references of one field that fail the same ``check`` share a root cause.
        """
        peer_kinds = self._get_peer_kinds(record, field)
        kinds = " or ".join(peer_kinds) if len(peer_kinds) <= _MAX_LISTED_KINDS else field.reference
        target = repr(reference.text)
        excluded = self._find_excluded_row(peer_kinds, reference)
        if found:
            check = "is ambiguous"
            problem = f"is ambiguous among {kinds}: it could be {' or '.join(found)}"
            advice = "choose identifiers that are unique among the peers"
        elif excluded is not None:
            check = f"is excluded by {excluded.filter}"
            problem = f"is excluded by {excluded.describe_filter()}"
            is_optional = self._context.can_drop_link(record.kind, field.name)
            otherwise = "remove the link in the source" if is_optional else "filter this row out too"
            advice = f"change that filter so that it selects the peer, or {otherwise}"
        elif isinstance(reference, UniqueId):
            check = "has an unknown name"
            problem = f"does not exist in the source or at the destination as {kinds}"
            advice = "add the peer to the source or to Infrahub, or filter this row out"
        elif reference.object_type:
            target += f" of type {reference.object_type}"
            check = f"has an unknown {reference.object_type}"
            problem = f"is not among the rows mapped to {field.reference}"
            advice = "map the peer to that kind, or exclude this reference with a filter or a transform"
        elif any(kind in self._context.mapping.kinds for kind in peer_kinds):
            check = "has an unknown id"
            problem = f"does not exist in the source as {kinds}"
            advice = "add the peer to the source, or filter this row out"
        else:
            check = "has an unmapped kind"
            problem = f"does not exist in the source, because no entry of this configuration is for {kinds}"
            advice = f"add an entry for {kinds}, or map the peer's name instead of its id to find it in Infrahub"
        message = f"{self._rows.describe(record)} refers to {field.name} {target}, which {problem}."
        error = UnresolvedReferenceError(message, next_action=advice).about(field.name)
        _add_error(self._context, record, error, self._problems, subject=f"{field.name} {check}")

    def _find_excluded_row(self, kinds: Sequence[str], reference: Reference) -> ExcludedRow | None:
        """Return the row that a reference would mean if a filter had not excluded it."""
        untyped = RowId(reference.text) if isinstance(reference, RowId) else reference  # The index has no types.
        for kind in kinds:
            row = self._context.sync.excluded_rows.get((kind, untyped))
            if row is None:
                continue
            if isinstance(reference, UniqueId) or reference.accepts(row.url_type, row.entry.endpoint):
                return row
        return None


# Indexes of the rows and nodes that a reference could mean


def _format_unique_id(mapping: CompiledMapping, kind: str, identity: Identity) -> str:
    """Return an identity as a reference spells it: its parts in the order of the identifiers, joined by ``__``.

    ``("a__b", "c")`` and ``("a", "b__c")`` give the same text. A unique id is therefore only looked up, never split,
    and a look-up can have several results.
    """
    mapped = mapping.kinds.get(kind)
    names = mapping.get_identifiers(kind) if mapped is None else mapped.declared_identifiers
    return "__".join(_format_part(mapping, identity[name]) for name in names if name in identity)


def _format_part(mapping: CompiledMapping, part: Any) -> str:
    if is_reference(part):
        return _format_unique_id(mapping, part["peer_kind"], part["identity"])
    return str(part)


class _RowIndex:
    """The source's records by row id and, once they are identified, by identity and unique id."""

    def __init__(self, context: Context, records: Iterable[SourceRecord]) -> None:
        self._mapping = context.mapping
        self._list_concrete_kinds = cache(context.schema.concrete_kinds)
        self._refs: dict[SourceRecord, ObjectRef] = {}
        self._first_records: dict[ObjectRef, SourceRecord] = {}
        # Both indexes are by kind and text.
        self._by_row_id: dict[tuple[str, str], list[SourceRecord]] = defaultdict(list)
        self._by_unique_id: dict[tuple[str, str], list[ObjectRef]] = defaultdict(list)
        self._unindexed: list[ObjectRef] = []  # Those that are not in ``_by_unique_id`` yet.
        for record in records:
            if record.row_id is not None:
                self._by_row_id[record.kind, record.row_id].append(record)

    def __contains__(self, ref: ObjectRef) -> bool:
        return ref in self._first_records

    def add(self, record: SourceRecord, ref: ObjectRef) -> None:
        """Record the identity of a record."""
        self._refs[record] = ref
        if ref not in self._first_records:
            self._first_records[ref] = record
            self._unindexed.append(ref)

    def get_ref(self, record: SourceRecord) -> ObjectRef | None:
        """Return the name of a record, or None if it has not been identified."""
        return self._refs.get(record)

    def describe(self, record: SourceRecord) -> str:
        """Return the name of a record in messages, with its identity if that is known."""
        return record.describe(self.get_ref(record))

    def describe_ref(self, ref: ObjectRef) -> str:
        """Return the name in messages of the first record that has an identity."""
        return self._first_records[ref].describe(ref)

    def find_by_row_id(self, field: FieldMapping, reference: RowId) -> list[SourceRecord]:
        """Return the records that a reference in a field can mean: those of the field's peer kind with that id."""
        peer_kind = field.reference or ""
        records: list[SourceRecord] = []
        for kind in self._list_concrete_kinds(peer_kind) or (peer_kind,):
            records += self._by_row_id.get((kind, reference.text), ())
        records = [record for record in records if reference.accepts(record.url_type, record.entry.endpoint)]
        return _drop_derived_records(records) if len(records) > 1 else records

    def find_by_unique_id(self, kinds: Iterable[str], text: str) -> list[ObjectRef]:
        """Return the distinct identities of some kinds that have a unique id, among the records identified so far."""
        # This index is filled on demand, because many sources refer to peers only by row id.
        for ref in self._unindexed:
            self._by_unique_id[ref.kind, _format_unique_id(self._mapping, ref.kind, ref.identity)].append(ref)
        self._unindexed.clear()
        return [ref for kind in kinds for ref in self._by_unique_id.get((kind, text), ())]


def _drop_derived_records(records: list[SourceRecord]) -> list[SourceRecord]:
    """Return the main ones among records that share a row id.

    Several entries can map one row. The row of a rack may also give the room that the rack is in, and a constant site.
    All three records have the row's id, but a reference to that id means the rack.
    """
    not_constant = [record for record in records if not record.entry.is_constant] or records
    is_one_row = len({record.entry.endpoint for record in not_constant}) == 1
    if not is_one_row:
        return not_constant
    derived_kinds: set[str | None] = set()  # The kinds that another of these records refers to, such as the room's.
    for record in not_constant:
        derived_kinds.update(field.reference for field in record.entry.fields if field.reference != record.kind)
    return [record for record in not_constant if record.kind not in derived_kinds] or not_constant


class _NodeIndex:
    """The destination's nodes by their current and former unique ids. Each kind is indexed on first use."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._indexes: dict[tuple[str, bool], dict[str, list[Node]]] = {}  # By kind, and whether the ids are former.

    def find(self, kinds: Sequence[str], text: str) -> list[Node]:
        """Return the nodes of some kinds that have a unique id or, if none has it now, those that had it.

        With former names, a source keeps working after another one has renamed a site or a tag that it links to.
        """
        return self._find(kinds, text, former=False) or self._find(kinds, text, former=True)

    def is_current_name(self, kind: str, text: str) -> bool:
        """Return whether a node of a kind has a unique id now."""
        return bool(self._find([kind], text, former=False))

    def _find(self, kinds: Sequence[str], text: str, *, former: bool) -> list[Node]:
        nodes: list[Node] = []
        for kind in kinds:
            if (kind, former) not in self._indexes:
                self._indexes[kind, former] = self._build_index(kind, former=former)
            nodes += self._indexes[kind, former].get(text, ())
        return nodes

    def _build_index(self, kind: str, *, former: bool) -> dict[str, list[Node]]:
        index: dict[str, list[Node]] = defaultdict(list)
        for node in self._context.destination.get_nodes(kind):
            for unique_id in self._list_unique_ids(node, former=former):
                index[unique_id].append(node)
        return index

    def _list_unique_ids(self, node: Node, *, former: bool) -> set[str]:
        context, current = self._context, node.identity
        if current is None or not context.is_in_scope(node):
            return set()
        identities = [current]
        if former:
            # Another source may have used fewer identifiers. The current identity supplies the rest.
            identities = [{**current, **recorded} for recorded in context.claims.list_peer_identities(node.id)]
        if context.destination.is_in_default_namespace(node):  # A reference need not spell out that namespace.
            identities += [_drop_namespace(identity) for identity in identities]
        return {_format_unique_id(context.mapping, node.kind, identity) for identity in identities}


def _drop_namespace(identity: Identity) -> Identity:
    return {name: part for name, part in identity.items() if name != NAMESPACE_FIELD}


class _CopyIndex:
    """Tells which names can be those of components that Infrahub will copy from a template during this plan."""

    def __init__(self, context: Context, rows: _RowIndex, records: Iterable[SourceRecord]) -> None:
        self._parents: dict[str, set[str]] = defaultdict(set)  # The unique ids of new objects, by component kind.
        find_component_kinds = cache(context.schema.find_component_kinds)
        for record in records:
            ref = rows.get_ref(record) if record.references.get(TEMPLATE_FIELD) else None
            if ref is not None and not context.destination.find(ref):
                for kind in find_component_kinds((record.kind,)):
                    self._parents[kind].add(_format_unique_id(context.mapping, ref.kind, ref.identity))

    def is_expected(self, kinds: Iterable[str], text: str) -> bool:
        """Return whether a unique id names a parent that is created from a template with components of these kinds.

        This is a guess. If it is wrong, the reference fails in the next pass.
        """
        parts = text.split("__")
        # The parent can be anywhere in it, so try every run of parts: "sw1__eth0" gives sw1, eth0 and sw1__eth0.
        names = {"__".join(parts[start:stop]) for start, stop in combinations(range(len(parts) + 1), 2)}
        return any(not names.isdisjoint(self._parents.get(kind, ())) for kind in kinds)


# Identical rows


def merge_identical_rows(rows: Sequence[Row], problems: Problems) -> Sequence[Row]:
    """Return the rows without those that repeat an earlier one. Rows that share only their identity all remain.

    This lets a mapping derive a parent from a column: a thousand hosts in three zones give three zones. Call it after
    the references are resolved, so that the id of any of those rows refers to the merged object.
    """
    uses = Counter(row.ref for row in rows)
    if len(uses) == len(rows):
        return rows
    groups: dict[Hashable, list[Row]] = defaultdict(list)
    for row in rows:
        content = _encode_content(row) if uses[row.ref] > 1 else None  # Encoding is slow, and most rows are unique.
        groups[row.ref, content, problems.is_skipped(row.record)].append(row)
    _drop_borrowed_row_ids(list(groups.values()))
    return [group[0] for group in groups.values()]


def _encode_content(row: Row) -> Hashable:
    record = row.record
    peers = frozenset(row.peers.items())
    return canonical_json_text(record.values), peers, record.null_references, row.invalid_fields


def _drop_borrowed_row_ids(groups: Sequence[Sequence[Row]]) -> None:
    """Clear the row id of each derived object, such as a zone that comes from the rows of its hosts.

    If the zone kept the id of its first host, moving that host would rename the zone. An object is derived if rows with
    different ids give it. If that is true of most rows of an entry, so is a zone that has only one host today.

    The records are changed in place, because ``Problems`` already knows them by object identity.
    """
    merged: Counter[int] = Counter()  # By entry: the rows that are merged with rows of other ids.
    single: Counter[int] = Counter()  # By entry: the objects that come from one id.
    for group in groups:
        index = group[0].record.entry.index
        if _has_several_ids(group):
            merged[index] += len(group)
        else:
            single[index] += 1
    for group in groups:
        record = group[0].record
        # This is "most rows": zones of 3, 1 and 1 hosts give 3 > 2, so all three zones lose their ids.
        is_entry_derived = merged[record.entry.index] > single[record.entry.index]
        if is_entry_derived or _has_several_ids(group):
            record.row_id = None


def _has_several_ids(group: Sequence[Row]) -> bool:
    return len({row.record.row_id for row in group}) > 1
