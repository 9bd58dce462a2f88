"""Compilation of a document's operations into one desired state per object, without I/O (ADR 0031).

The operations are applied in order to a ``Graph`` of the destination, so that each sees what the earlier ones leave. If
one upserts the device sw1 and a later one sets its description, the result is one ``DeclaredObject`` with the fields of
both. Errors are collected instead of being raised, so that one attempt reports all of them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import NamedTuple

from ledger.core.errors import Finding
from ledger.core.schema import TEMPLATE_FIELD, DestinationSchema
from producers.documents.copies import TemplateCopies
from producers.documents.graph import Fields, Graph
from producers.documents.matching import UnmatchedEntry, find_match, is_matched_by_value, list_matched_fields
from producers.documents.model import Entry, Operation, Reference
from producers.documents.resolver import CompileError, Resolver, UndeclaredEntryError, require_unambiguous
from producers.documents.scopes import ScopedDeletes, has_missing_peer, resolve_scope
from producers.planner.declared import DeclaredObject
from producers.planner.extract.mapping import NAMESPACE_FIELD, has_namespace


def select_fields(operations: Sequence[Operation], schema: DestinationSchema) -> dict[str, set[str]]:
    """Return the fields that the operations set or compare, by node kind. The graph must have these."""
    fields: dict[str, set[str]] = defaultdict(set)
    for operation in operations:
        for name in operation.selector.kinds:
            fields[name].update(operation.selector.values, operation.selector.peers)
            if operation.action in ("upsert", "reconcile"):
                fields[name].update(list_matched_fields(operation, schema.kinds[name]))
        for entry in operation.entries:
            for name in schema.concrete_kinds(entry.kind):
                fields[name].update(entry.values, entry.peers)
    return fields


# Destroys


class CompiledDestroys(NamedTuple):
    """The nodes that a document's destroys select, and a warning for each destroy that selects none."""

    deletes: ScopedDeletes
    warnings: list[str]
    findings: list[Finding]


def compile_destroys(graph: Graph, operations: Sequence[Operation]) -> CompiledDestroys:
    """Select the nodes that some destroys delete. The graph does not change."""
    resolver = Resolver(graph, TemplateCopies(graph))
    compiled = CompiledDestroys(ScopedDeletes(graph), warnings=[], findings=[])
    for operation in operations:
        try:
            scope, selected = _select_destroyed(resolver, operation)
        except CompileError as exc:
            compiled.findings.extend(exc.to_findings(operation))
            continue
        compiled.deletes.add(operation, scope, selected)
        if not selected:
            compiled.warnings.append(f"{operation.locate()}: the destroy matches no {operation.kind}.")
    return compiled


def _select_destroyed(resolver: Resolver, operation: Operation) -> tuple[Fields, list[str]]:
    """Return the filter of a destroy with peers as ids, and the nodes that it selects."""
    if has_missing_peer(resolver, operation):  # This is no error, because an earlier run may have removed the peer.
        return {}, []
    scope = resolve_scope(resolver, operation)
    in_scope = resolver.graph.find(operation.selector.kinds, scope)
    if operation.target is None:
        return scope, in_scope
    named = [node_id for node_id in resolver.find(operation.selector.kinds, operation.target) if node_id in in_scope]
    require_unambiguous(resolver.graph, named, f"id {operation.target}", "use the node id")
    return scope, named


# All other operations


@dataclass(frozen=True, slots=True)
class CompiledWrites:
    """What a document's creates, updates, upserts and reconciles ask for.

    Attributes:
        graph: The destination after them.
        objects: The objects to plan.
        unmatched: The entry of each new object, by that object's id.
        implicit_copies: The components that Infrahub will copy from a template and no entry describes, by id.
        deletes: The nodes that reconciles delete.
    """

    graph: Graph
    objects: Sequence[DeclaredObject]
    unmatched: Mapping[str, UnmatchedEntry]
    implicit_copies: Mapping[str, DeclaredObject]
    deletes: ScopedDeletes
    findings: Sequence[Finding]


def compile_writes(graph: Graph, operations: Sequence[Operation]) -> CompiledWrites:
    """Apply operations other than destroys to a graph."""
    return _Compiler(graph).compile(operations)


class _DeferredLink(NamedTuple):
    """A relationship whose references did not resolve when its entry was applied, and may mean a later entry.

    If the entry found its object by value, it did so without this relationship, which ``must_be_unchanged``.
    """

    operation: Operation
    entry: Entry
    must_be_unchanged: bool


class _Compiler:
    """Applies the operations in a first pass, and the relationships that had to be deferred in a second."""

    def __init__(self, graph: Graph) -> None:
        self._graph = graph
        self._copies = TemplateCopies(graph)
        self._resolver = Resolver(graph, self._copies)
        self._deferred: dict[tuple[str, str], _DeferredLink] = {}  # By object id and relationship.
        # The parts of the result, which ``CompiledWrites`` describes.
        self._unmatched: dict[str, UnmatchedEntry] = {}
        self._deletes = ScopedDeletes(graph)
        self._findings: list[Finding] = []

    def compile(self, operations: Sequence[Operation]) -> CompiledWrites:
        for operation in operations:
            with self._reporting(operation):
                self._apply_operation(operation)
        for (object_id, name), link in self._deferred.items():
            self._apply_deferred_link(object_id, name, link)
        return CompiledWrites(
            graph=self._graph,
            objects=self._copies.list_needed(),
            unmatched=self._unmatched,
            implicit_copies=self._copies.implicit,
            deletes=self._deletes,
            findings=self._findings,
        )

    @contextmanager
    def _reporting(self, operation: Operation, entry: Entry | None = None) -> Iterator[None]:
        """Record a ``CompileError`` of the block as a finding, and continue after the block."""
        try:
            yield
        except CompileError as exc:
            # A reference to an entry that has failed would only repeat that error.
            may_be_consequence = isinstance(exc, UndeclaredEntryError) and bool(self._findings)
            if not may_be_consequence:
                self._findings += exc.to_findings(operation, entry)

    # The first pass

    def _apply_operation(self, operation: Operation) -> None:
        scope = resolve_scope(self._resolver, operation)
        applied: dict[str, Entry] = {}  # By the id of their object.
        for entry in _order_entries(operation, self._graph.schema):
            with self._reporting(operation, entry):
                match = find_match(self._resolver, operation, entry, scope, siblings=applied)
                object_id = match or f"#{entry.client_id}"  # A new object has no node id yet.
                if match is None:
                    self._unmatched[object_id] = UnmatchedEntry(operation, entry, scope)
                values = self._declare(operation, entry, object_id, is_new=match is None)
                peers = self._resolve_or_defer_links(operation, entry, object_id, is_new=match is None)
                self._set_fields(object_id, {**values, **peers})
                applied[object_id] = entry

        # After an error, the object of the failed entry would look unwanted.
        if operation.action == "reconcile" and len(applied) == len(operation.entries):
            self._deletes.add(operation, scope, self._graph.find(operation.selector.kinds, scope))

    def _declare(self, operation: Operation, entry: Entry, object_id: str, *, is_new: bool) -> Fields:
        """Record that an entry describes an object, and return the entry's writable attributes."""
        kind = self._graph.schema.kinds[entry.kind] if is_new else self._graph.get_kind(object_id)
        # The parser has checked the fields, but an update may name a generic instead of its object's kind.
        unknown = (entry.values.keys() - kind.attributes.keys()) | (entry.peers.keys() - kind.relationships.keys())
        if unknown:
            raise CompileError(f"{kind.kind} has no field {min(unknown)!r}", "remove the field")
        writable = {name: value for name, value in entry.values.items() if not kind.attributes[name].read_only}

        origin = operation.locate(entry)
        declared = self._graph.declared.get(object_id)
        if declared is None:
            read_only = {name: value for name, value in entry.values.items() if name not in writable}
            self._graph.add(DeclaredObject(kind.kind, object_id, origin, client_id=entry.client_id), implied=read_only)
        else:
            declared.origin += f"; {origin}"
            declared.client_id = declared.client_id or entry.client_id
        if entry.client_id is not None:
            self._resolver.define(entry.client_id, object_id)
        self._copies.mark_declared(object_id)
        return writable

    def _resolve_or_defer_links(self, operation: Operation, entry: Entry, object_id: str, *, is_new: bool) -> Fields:
        """Return the peer ids of the entry's relationships that resolve now, and leave the rest to the second pass."""
        kind = self._graph.get_kind(object_id)
        resolved = {}
        for name, references in self._list_writable_links(entry, object_id).items():
            self._deferred.pop((object_id, name), None)  # The later entry wins.
            try:
                resolved[name] = self._resolver.resolve_peers(kind.kind, name, references)
            except CompileError:
                must_be_unchanged = not is_new and is_matched_by_value(operation, kind)
                self._deferred[object_id, name] = _DeferredLink(operation, entry, must_be_unchanged)
        return resolved

    def _list_writable_links(self, entry: Entry, object_id: str) -> dict[str, tuple[Reference, ...]]:
        kind = self._graph.get_kind(object_id)
        links: dict[str, tuple[Reference, ...]] = {}
        if self._is_in_default_namespace(object_id):
            links[NAMESPACE_FIELD] = ()  # Declare it even for an existing object, so that every run claims the same.
        links.update(entry.peers)

        writable = {}
        for name, references in links.items():
            is_closed_and_empty = name in kind.closed_ends and not references  # As the parent of a top-level region.
            if not kind.relationships[name].read_only and not is_closed_and_empty:
                writable[name] = references
        return writable

    def _is_in_default_namespace(self, object_id: str) -> bool:
        if not has_namespace(self._graph.get_kind(object_id)) or (object_id, NAMESPACE_FIELD) in self._deferred:
            return False
        return self._graph.get(object_id, NAMESPACE_FIELD) in ((), self._graph.default_namespace)

    def _set_fields(self, object_id: str, fields: Fields, *, override: bool = True) -> None:
        self._graph.update(object_id, fields, override=override)
        if TEMPLATE_FIELD in fields:
            self._copies.watch(object_id)

    # The second pass

    def _apply_deferred_link(self, object_id: str, name: str, link: _DeferredLink) -> None:
        item = self._graph.declared[object_id]
        with self._reporting(link.operation, link.entry):
            peers = self._resolver.resolve_peers(item.kind, name, link.entry.peers[name])
            if link.must_be_unchanged and set(peers) != set(self._graph.get(object_id, name)):
                label = self._graph.describe(object_id)
                problem = f"it has the values of {label}, and its {name} is needed for matching"
                raise CompileError(problem, "move the peer to an earlier operation")
            # What a later entry has declared at the other end of the link wins.
            self._set_fields(object_id, {name: peers}, override=False)
        if name not in item.peers:  # The block above reported an error. Do not report the field as missing too.
            item.invalid_fields |= {name}


def _order_entries(operation: Operation, schema: DestinationSchema) -> Sequence[Entry]:
    """Return the entries in the order in which they are matched."""
    if all(operation.get_match_key(schema.kinds[kind]) for kind in operation.selector.kinds):
        return operation.entries
    # Without a key, entries with more values come first, so that a vaguer one cannot take their object.
    return sorted(operation.entries, key=lambda entry: len(entry.values), reverse=True)
