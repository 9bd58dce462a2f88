"""Look-up of the rows and nodes that a reference could mean. ``references`` decides which one it does mean."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import cache
from itertools import combinations
from typing import Any

from ledger.core.schema import TEMPLATE_FIELD
from ledger.plan.canonical import Identity
from ledger.plan.describe import is_reference
from producers.planner.extract.mapping import NAMESPACE_FIELD, CompiledMapping
from producers.planner.extract.records import Node, ObjectRef, SourceRecord
from producers.planner.extract.references import RowId
from producers.planner.model import Context


def format_unique_id(mapping: CompiledMapping, kind: str, identity: Identity) -> str:
    """Return an identity as a reference spells it: its parts in the order of the identifiers, joined by ``__``.

    ``("a__b", "c")`` and ``("a", "b__c")`` give the same text. A unique id is therefore only looked up, never split,
    and a look-up can have several results.
    """
    mapped = mapping.kinds.get(kind)
    names = mapping.get_identifiers(kind) if mapped is None else mapped.declared_identifiers
    return "__".join(_format_part(mapping, identity[name]) for name in names if name in identity)


def _format_part(mapping: CompiledMapping, part: Any) -> str:
    if is_reference(part):
        return format_unique_id(mapping, part["peer_kind"], part["identity"])
    return str(part)


class RowIndex:
    """The source's records by row id and, once they are identified, by identity and unique id."""

    def __init__(self, mapping: CompiledMapping, records: Iterable[SourceRecord]) -> None:
        self._mapping = mapping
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

    def find_by_row_id(self, kinds: Iterable[str], reference: RowId) -> list[SourceRecord]:
        """Return the records of some kinds that have the id and the type of a reference."""
        records: list[SourceRecord] = []
        for kind in kinds:
            records += self._by_row_id.get((kind, reference.text), ())
        return [record for record in records if reference.accepts(record.url_type, record.entry.endpoint)]

    def find_by_unique_id(self, kinds: Iterable[str], text: str) -> list[ObjectRef]:
        """Return the distinct identities of some kinds that have a unique id, among the records identified so far."""
        # This index is filled on demand, because many sources refer to peers only by row id.
        for ref in self._unindexed:
            self._by_unique_id[ref.kind, format_unique_id(self._mapping, ref.kind, ref.identity)].append(ref)
        self._unindexed.clear()
        return [ref for kind in kinds for ref in self._by_unique_id.get((kind, text), ())]


class NodeIndex:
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
        return {format_unique_id(context.mapping, node.kind, identity) for identity in identities}


def _drop_namespace(identity: Identity) -> Identity:
    return {name: part for name, part in identity.items() if name != NAMESPACE_FIELD}


class CopyIndex:
    """Tells which names can be those of components that Infrahub will copy from a template during this plan."""

    def __init__(self, context: Context, rows: RowIndex, records: Iterable[SourceRecord]) -> None:
        self._parents: dict[str, set[str]] = defaultdict(set)  # The unique ids of new objects, by component kind.
        find_component_kinds = cache(context.schema.find_component_kinds)
        for record in records:
            ref = rows.get_ref(record) if record.references.get(TEMPLATE_FIELD) else None
            if ref is not None and not context.destination.find(ref):
                for kind in find_component_kinds((record.kind,)):
                    self._parents[kind].add(format_unique_id(context.mapping, ref.kind, ref.identity))

    def is_expected(self, kinds: Iterable[str], text: str) -> bool:
        """Return whether a unique id names a parent that is created from a template with components of these kinds.

        This is a guess. If it is wrong, the reference fails in the next pass.
        """
        parts = text.split("__")
        # The parent can be anywhere in it, so try every run of parts: "sw1__eth0" gives sw1, eth0 and sw1__eth0.
        names = {"__".join(parts[start:stop]) for start, stop in combinations(range(len(parts) + 1), 2)}
        return any(not names.isdisjoint(self._parents.get(kind, ())) for kind in kinds)
