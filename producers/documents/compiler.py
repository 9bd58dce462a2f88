"""Compile the operations of a document into one desired state per object, without any I/O (ADR 0031).

The operations are applied in order to a ``Graph``, an in-memory model of Infrahub's objects. Each operation therefore
sees the results of the earlier operations. Suppose that one operation upserts the device sw1, and a later operation
sets the device's description. The result is a single ``DeclaredObject`` with the fields from both operations.

Errors are collected instead of raised, so that the user sees all errors at once.
"""

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from ledger.core.errors import Finding
from ledger.core.schema import NAMESPACE_FIELD, TEMPLATE_FIELD, DestinationSchema
from producers.documents.copies import TemplateCopies
from producers.documents.graph import Fields, Graph
from producers.documents.matching import UnmatchedEntry, find_match, is_matched_by_value, list_matched_fields
from producers.documents.model import DocumentOperation, Entry, Reference
from producers.documents.resolver import CompileError, Resolver, UndeclaredEntryError, require_unambiguous
from producers.documents.scopes import ScopedDeletes, has_missing_peer, resolve_scope
from producers.planner.extract.mapping import has_namespace
from producers.planner.match.declared import DeclaredObject


def select_fields(operations: Sequence[DocumentOperation], schema: DestinationSchema) -> dict[str, set[str]]:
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


def compile_destroys(
    graph: Graph, operations: Sequence[DocumentOperation]
) -> tuple[ScopedDeletes, list[str], list[Finding]]:
    """Return the nodes that some destroys select, their warnings and their errors. The graph does not change."""
    resolver = Resolver(graph, TemplateCopies(graph))
    deletes = ScopedDeletes(graph)
    warnings = []
    findings: list[Finding] = []
    for operation in operations:
        try:
            scope, selected = _select_destroyed(resolver, operation)
        except CompileError as exc:
            findings += exc.to_findings(operation)
            continue
        deletes.add_candidates(operation, scope, selected)
        if not selected:
            warnings.append(f"{operation.locate()}: the destroy operation matches no {operation.kind}.")
    return deletes, warnings, findings


def _select_destroyed(resolver: Resolver, operation: DocumentOperation) -> tuple[Fields, list[str]]:
    """Return the filter of a destroy with peers as ids, and the nodes that it selects."""
    if has_missing_peer(resolver, operation):  # Not an error: an earlier run may have removed the peer.
        return {}, []
    scope = resolve_scope(resolver, operation)
    in_scope = resolver.graph.find(operation.selector.kinds, scope)
    if operation.target is None:
        return scope, in_scope
    named = [node_id for node_id in resolver.find(operation.selector.kinds, operation.target) if node_id in in_scope]
    require_unambiguous(resolver.graph, named, f"id {operation.target}", "use the node id")
    return scope, named


# All other operations


class _DeferredLink(NamedTuple):
    """A relationship whose references did not resolve when its entry was applied, and may mean a later entry.

    ``must_be_unchanged`` is True if the entry was matched by value. That match ignored this relationship, so it is
    valid only if the object already has the same peers.
    """

    operation: DocumentOperation
    entry: Entry
    must_be_unchanged: bool


class WriteCompiler:
    """Applies a document's creates, updates, upserts and reconciles. Its attributes have the result.

    Attributes:
        graph: The destination after the operations.
        copies: The components that Infrahub will copy from templates.
        unmatched: The entry of each new object, by that object's id.
        deletes: The nodes that reconciles delete.
        findings: The errors.
    """

    def __init__(self, graph: Graph) -> None:
        self.graph = graph
        self.copies = TemplateCopies(graph)
        self.unmatched: dict[str, UnmatchedEntry] = {}
        self.deletes = ScopedDeletes(graph)
        self.findings: list[Finding] = []
        self._resolver = Resolver(graph, self.copies)
        self._deferred: dict[tuple[str, str], _DeferredLink] = {}  # By object id and relationship.

    def compile(self, operations: Sequence[DocumentOperation]) -> list[DeclaredObject]:
        """Return the objects to plan. A first pass applies the operations, and a second the deferred relationships."""
        for operation in operations:
            try:
                self._apply_operation(operation)
            except CompileError as exc:
                self._report(exc, operation)
        for (object_id, name), link in self._deferred.items():
            try:
                self._apply_deferred_link(object_id, name, link)
            except CompileError as exc:
                self._report(exc, link.operation, link.entry)
                self.graph.declared[object_id].invalid_fields |= {name}  # Do not report it as missing too.
        return self.copies.list_needed()

    def _report(self, error: CompileError, operation: DocumentOperation, entry: Entry | None = None) -> None:
        # A reference to an entry that has failed would only repeat that error.
        may_be_consequence = isinstance(error, UndeclaredEntryError) and bool(self.findings)
        if not may_be_consequence:
            self.findings += error.to_findings(operation, entry)

    # The first pass

    def _apply_operation(self, operation: DocumentOperation) -> None:
        scope = resolve_scope(self._resolver, operation)
        applied: dict[str, Entry] = {}  # By the id of their object.
        for entry in _order_entries(operation, self.graph.schema):
            try:
                match = find_match(self._resolver, operation, entry, scope, siblings=applied)
                is_new = match is None
                object_id = match or f"#{entry.client_id}"  # A new object has no node id yet.
                values = self._declare(operation, entry, object_id, is_new=is_new)
            except CompileError as exc:
                self._report(exc, operation, entry)
                continue
            if is_new:
                self.unmatched[object_id] = UnmatchedEntry(operation, entry, scope)
            peers = self._resolve_or_defer_links(operation, entry, object_id, is_new=is_new)
            self._set_fields(object_id, {**values, **peers})
            applied[object_id] = entry

        # After an error, the object of the failed entry would look unwanted.
        if operation.action == "reconcile" and len(applied) == len(operation.entries):
            self.deletes.add_candidates(operation, scope, self.graph.find(operation.selector.kinds, scope))

    def _declare(self, operation: DocumentOperation, entry: Entry, object_id: str, *, is_new: bool) -> Fields:
        """Record that an entry describes an object, and return the entry's writable attributes."""
        kind = self.graph.schema.kinds[entry.kind] if is_new else self.graph.get_kind(object_id)
        # The parser has checked the fields, but an update may name a generic instead of its object's kind.
        unknown = (entry.values.keys() - kind.attributes.keys()) | (entry.peers.keys() - kind.relationships.keys())
        if unknown:
            raise CompileError(f"{kind.kind} has no field {min(unknown)!r}", "remove the field")
        writable = {name: value for name, value in entry.values.items() if not kind.attributes[name].read_only}

        origin = operation.locate(entry)
        declared = self.graph.declared.get(object_id)
        if declared is None:
            read_only = {name: value for name, value in entry.values.items() if name not in writable}
            self.graph.add(DeclaredObject(kind.kind, object_id, origin, client_id=entry.client_id), read_only)
        else:
            declared.origin += f"; {origin}"
            declared.client_id = declared.client_id or entry.client_id
        if entry.client_id is not None:
            self._resolver.define(entry.client_id, object_id)
        self.copies.implicit.pop(object_id, None)  # A copy with an entry is planned and claimed like any other object.
        return writable

    def _resolve_or_defer_links(
        self, operation: DocumentOperation, entry: Entry, object_id: str, *, is_new: bool
    ) -> Fields:
        """Return the peer ids of the entry's relationships that resolve now, and leave the rest to the second pass."""
        kind = self.graph.get_kind(object_id)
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
        kind = self.graph.get_kind(object_id)
        links: dict[str, tuple[Reference, ...]] = {}
        if self._is_in_default_namespace(object_id):
            # No reference means the default. Declare it even for an existing object, so that every run claims the same.
            links[NAMESPACE_FIELD] = ()
        links.update(entry.peers)

        writable = {}
        for name, references in links.items():
            is_closed_and_empty = name in kind.closed_ends and not references  # As the parent of a top-level region.
            if not kind.relationships[name].read_only and not is_closed_and_empty:
                writable[name] = references
        return writable

    def _is_in_default_namespace(self, object_id: str) -> bool:
        if not has_namespace(self.graph.get_kind(object_id)) or (object_id, NAMESPACE_FIELD) in self._deferred:
            return False
        return self.graph.get(object_id, NAMESPACE_FIELD) in ((), self.graph.default_namespace)

    def _set_fields(self, object_id: str, fields: Fields, *, overrides_peers: bool = True) -> None:
        self.graph.update(object_id, fields, overrides_peers=overrides_peers)
        if TEMPLATE_FIELD in fields:
            self.copies.watch(object_id)

    # The second pass

    def _apply_deferred_link(self, object_id: str, name: str, link: _DeferredLink) -> None:
        peers = self._resolver.resolve_peers(self.graph.declared[object_id].kind, name, link.entry.peers[name])
        if link.must_be_unchanged and set(peers) != set(self.graph.get(object_id, name)):
            problem = (
                f"the entry has the same values as {self.graph.describe(object_id)}. Its {name} is needed to "
                "confirm the match, but refers to an object that is not defined yet"
            )
            raise CompileError(problem, "move the peer to an earlier operation")
        # What a later entry has declared at the other end of the link wins.
        self._set_fields(object_id, {name: peers}, overrides_peers=False)


def _order_entries(operation: DocumentOperation, schema: DestinationSchema) -> Sequence[Entry]:
    """Return the entries in the order in which they are matched."""
    if all(operation.get_match_key(schema.kinds[kind]) for kind in operation.selector.kinds):
        return operation.entries
    # Without a key, entries with more values come first, so that a vaguer one cannot take their object.
    return sorted(operation.entries, key=lambda entry: len(entry.values), reverse=True)
