"""Compilation of a document's operations into one desired state per object, without I/O (ADR 0031)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from ledger.core.errors import Finding
from ledger.core.schema import DestinationSchema, Kind
from ledger.plan.model import RemovedObject
from producers.documents.graph import Fields, Graph, encode
from producers.documents.model import (
    ClientId,
    Entry,
    FriendlyId,
    InvalidDocumentError,
    NodeId,
    Operation,
    Reference,
    find_default_key,
)
from producers.errors import InvalidRowError, PlanningError, UnresolvedReferenceError
from producers.planner.checks import MAX_LISTED_ROWS
from producers.planner.declared import DeclaredObject
from producers.planner.extract.mapping import NAMESPACE_FIELD, has_namespace


class _CompileError(Exception):
    """A problem whose location is added when it is reported."""

    def __init__(self, problem: str, next_action: str, code: type[PlanningError] = InvalidDocumentError) -> None:
        self.problem, self.next_action, self.code = problem, next_action, code


class _UnknownClientIdError(_CompileError):
    """A reference names an entry that comes later, or that has an error of its own."""


def select_fields(operations: Sequence[Operation], schema: DestinationSchema) -> dict[str, set[str]]:
    """Return the fields that the operations set or compare, by node kind."""
    fields: dict[str, set[str]] = defaultdict(set)
    for operation in operations:
        for name in operation.selector.kinds:
            fields[name].update(operation.selector.values, operation.selector.peers)
            if operation.action in ("upsert", "reconcile"):
                fields[name].update(operation.get_match_key(schema.kinds[name]) or _list_scalars(schema.kinds[name]))
        for entry in operation.entries:
            for name in schema.concrete_kinds(entry.kind):
                fields[name].update(entry.values, entry.peers)
    return fields


class Compiler:
    """Applies operations to a graph. Errors are added to ``findings`` instead of being raised.

    Attributes:
        unmatched: The destroys that select no object.
    """

    def __init__(self, graph: Graph, findings: list[Finding]) -> None:
        self.graph = graph
        self.unmatched: list[Operation] = []
        self._deletes: dict[str, tuple[Operation, Fields]] = {}
        self._findings = findings
        self._ids: dict[str, str] = {}
        self._deferred: dict[tuple[str, str], tuple[Operation, Entry]] = {}

    def compile(self, operations: Sequence[Operation]) -> None:
        """Apply operations in order, and then the references that point forward."""
        for operation in operations:
            with self._reporting(operation):
                self._compile_operation(operation)
        for (object_id, name), (operation, entry) in self._deferred.items():
            item = self.graph.declared[object_id]
            with self._reporting(operation, entry):
                peers = self._resolve_peers(item.kind, name, entry.peers[name])
                self.graph.update(object_id, {name: peers}, override=False)
            if name not in item.peers:
                item.invalid_fields |= {name}

    def locate_deletes(self) -> dict[str, str]:
        """Return the origin of each delete by node id. An object that any operation matches stays (S67)."""
        return {node: locate(item) for node, (item, _) in self._deletes.items() if node not in self.graph.declared}

    def check_cascade(self, root: str, member: RemovedObject) -> str | None:
        """Return a reason if the delete of ``root`` cascades to an object outside the scope of its operation (S44)."""
        operation, scope = self._deletes[root]
        kind, root_kind = self.graph.schema.kinds[member.kind], self.graph.get_kind(root)
        is_scope = operation.action == "reconcile"
        if is_scope and member.kind in self.graph.list_kinds(operation.kind):
            return "is outside the scope"  # Otherwise it would be a root itself.
        for name, wanted in scope.items():
            if name in root_kind.relationships and name in member.links:
                value: Any = member.links[name]
                is_comparable = (
                    root not in value and kind.relationships[name].peer == root_kind.relationships[name].peer
                )
            else:
                attribute = kind.attributes.get(name)
                value = member.values.get(name, attribute and attribute.default)
                is_same = value is not None and attribute == root_kind.attributes.get(name)
                is_comparable = is_scope and is_same and name not in find_default_key(kind)
            if is_comparable and encode(kind, name, value) != encode(kind, name, wanted):
                return f"is outside the scope, because it has another {name}"
        return None

    def _compile_operation(self, operation: Operation) -> None:
        selector, scope = operation.selector, dict(operation.selector.values)
        for name, references in selector.peers.items():
            kinds = {peer for kind in selector.kinds for peer in self._list_peer_kinds(kind, name)}
            if operation.action == "destroy" and not all(self._find(kinds, item) for item in references):
                self.unmatched.append(operation)  # An earlier run of this teardown may have removed the peer.
                return
            scope[name] = tuple({self._resolve(kinds, name, item) for item in references})
        seen: dict[str, Entry] = {}
        entries = operation.entries
        if not all(operation.get_match_key(self.graph.schema.kinds[kind]) for kind in selector.kinds):
            # When matching by value, an entry must not take the object of one that says more.
            entries = sorted(entries, key=lambda entry: -len(entry.values))
        for entry in entries:
            with self._reporting(operation, entry):
                seen[self._write(operation, entry, self._match(operation, entry, scope, seen))] = entry
        if operation.action in ("destroy", "reconcile") and len(seen) == len(entries):
            selected = self.graph.find(selector.kinds, scope)
            if operation.target is not None:
                selected = [node for node in self._find(selector.kinds, operation.target) if node in selected]
                self._require_unique(selected, f"id {operation.target}", "use the node id")
            if operation.action == "destroy" and not selected:
                self.unmatched.append(operation)
            for node in selected:
                self._deletes.setdefault(node, (operation, scope))  # S68

    def _match(self, operation: Operation, entry: Entry, scope: Fields, seen: dict[str, Entry]) -> str | None:
        """Return the object that an entry describes, or None if it is new."""
        if operation.target is not None:
            return self._resolve(self.graph.list_kinds(entry.kind), "id", operation.target)
        if operation.action == "create":
            return None
        kind = self.graph.schema.kinds[entry.kind]
        for name in operation.selector.peers:
            if set(self._get_field(entry, name)) != set(scope[name]):
                raise _CompileError(f"its {name} contradicts the scope", "move it to an operation of its own")
        key = operation.get_match_key(kind)
        if not isinstance(operation.match_on, tuple) and has_namespace(kind):
            scope = {NAMESPACE_FIELD: self._get_field(entry, NAMESPACE_FIELD), **scope}
        fields = {**{name: self._get_field(entry, name) for name in key or _list_scalars(kind)}, **scope}
        found = self.graph.find([entry.kind], fields) if key else self._find_by_value(entry, fields, scope)
        subject = f"the match on {', '.join(key)}" if key else "the match by value"
        match = self._require_unique(found, subject, "add a field to matchOn, or add a scope")
        if match is not None and match in seen:
            problem = f"{subject} makes it a duplicate of {seen[match].label}"
            raise _CompileError(problem, "remove one of them, or add a field that differs to matchOn")
        return match

    def _find_by_value(self, entry: Entry, scalars: Fields, scope: Fields) -> list[str]:
        """Return the objects that have an entry's scalars (S14), preferring those that have no others (S20).

        References only tell equal objects apart, such as two cables of one colour.
        """
        graph, links = self.graph, {}
        for name in entry.peers:
            with suppress(_CompileError):
                links[name] = self._get_field(entry, name)
        given = {name: value for name, value in scalars.items() if name in entry.values or name in scope}
        if (found := graph.find([entry.kind], {**scalars, **links})) or not (given or links):
            return found
        if found := [other for other in graph.find([entry.kind], given | links) if other not in graph.declared]:
            return found
        found = graph.find([entry.kind], given) if given else []
        return found if len(found) == 1 and found[0] not in graph.declared else []

    def _write(self, operation: Operation, entry: Entry, match: str | None) -> str:
        """Set the writable fields of an entry (S29) on its match or on a new object, and return the object's id."""
        kind = self.graph.get_kind(match) if match else self.graph.schema.kinds[entry.kind]
        if unknown := (entry.values.keys() - kind.attributes.keys()) | (entry.peers.keys() - kind.relationships.keys()):
            raise _CompileError(f"{kind.kind} has no field {min(unknown)!r}", "remove the field")
        object_id, origin = match or f"#{entry.client_id}", locate(operation, entry)
        fields = {name: value for name, value in entry.values.items() if not kind.attributes[name].read_only}
        if item := self.graph.declared.get(object_id):
            item.origin, item.client_id = f"{item.origin}; {origin}", item.client_id or entry.client_id
        else:
            read_only = {name: value for name, value in entry.values.items() if name not in fields}
            self.graph.add(DeclaredObject(kind.kind, object_id, origin, client_id=entry.client_id), read_only)
        if entry.client_id is not None:
            self._ids[entry.client_id] = object_id
        links = entry.peers
        may_imply = has_namespace(kind) and (object_id, NAMESPACE_FIELD) not in self._deferred
        if may_imply and self.graph.get(object_id, NAMESPACE_FIELD) in ((), self.graph.default_namespace):
            links = {NAMESPACE_FIELD: (), **links}  # Also for a match, so that every run claims the same.
        for name in (name for name in links if not kind.relationships[name].read_only):
            if name in kind.closed_ends and not links[name]:
                continue
            self._deferred.pop((object_id, name), None)
            try:
                fields[name] = self._resolve_peers(kind.kind, name, links[name])
            except _CompileError:
                self._deferred[object_id, name] = operation, entry
        self.graph.update(object_id, fields)
        return object_id

    def _get_field(self, entry: Entry, name: str) -> Any:
        if name in self.graph.schema.kinds[entry.kind].attributes:
            return entry.values.get(name)
        return self._resolve_peers(entry.kind, name, entry.peers.get(name, ()))

    def _list_peer_kinds(self, kind: str, name: str) -> tuple[str, ...]:
        return self.graph.list_kinds(self.graph.schema.kinds[kind].relationships[name].peer)

    def _resolve_peers(self, kind: str, name: str, references: Sequence[Reference]) -> tuple[str, ...]:
        if name == NAMESPACE_FIELD and not references and has_namespace(self.graph.schema.kinds[kind]):
            return self.graph.default_namespace
        kinds = self._list_peer_kinds(kind, name)
        return tuple(dict.fromkeys(self._resolve(kinds, name, reference) for reference in references))

    def _resolve(self, kinds: Collection[str], name: str, reference: Reference) -> str:
        found = self._require_unique(self._find(kinds, reference), f"{name} {reference}", "use a #id or the node id")
        if found is None:
            problem = f"{name} refers to {reference}, which does not exist or is destroyed"
            next_action = "correct the reference, or create the object in an earlier operation"
            raise _CompileError(problem, next_action, UnresolvedReferenceError)
        return found

    def _find(self, kinds: Collection[str], reference: Reference) -> list[str]:
        if isinstance(reference, ClientId):
            if reference.name not in self._ids:
                raise _UnknownClientIdError(f"{reference} is needed for matching", "move it to an earlier operation")
            return [self._ids[reference.name]]
        if isinstance(reference, NodeId):
            node = self.graph.nodes.get(reference.id)
            if node is not None and node.kind in kinds:
                return [node.id]
            reference = FriendlyId((reference.id,))  # A name can look like a node id.
        if reference.kind is not None:
            kinds = [kind for kind in self.graph.list_kinds(reference.kind) if kind in kinds]
        return sorted(set(self.graph.find_by_friendly_id(kinds, reference.parts)))

    def _require_unique(self, found: Sequence[str], subject: str, next_action: str) -> str | None:
        if len(found) > 1:
            labels = " and ".join(map(self.graph.describe, sorted(found)[:MAX_LISTED_ROWS]))
            problem = f"{subject} is ambiguous, because it finds {len(found):,} objects: {labels}"
            raise _CompileError(problem, next_action, InvalidRowError)
        return found[0] if found else None

    @contextmanager
    def _reporting(self, operation: Operation, entry: Entry | None = None) -> Iterator[None]:
        try:
            yield
        except _CompileError as exc:
            if isinstance(exc, _UnknownClientIdError) and self._findings:
                return
            client_id = f" #{entry.client_id}" if entry and entry.client_id else ""
            label = f"{(entry or operation).kind}{client_id} ({locate(operation, entry)})"
            self._findings += exc.code(
                f"{label}: {exc.problem}.",
                checked=label,
                expected="exactly one object for each entry and reference",
                found=exc.problem,
                next_action=exc.next_action,
            ).findings


def locate(operation: Operation, entry: Entry | None = None) -> str:
    """Return the file, line and operation number of an entry or an operation (S80)."""
    return f"{(entry or operation).location}, operation {operation.number}"


def _list_scalars(kind: Kind) -> tuple[str, ...]:
    """Return the attributes that a match by value compares (S14)."""
    writable = (item for item in kind.attributes.values() if not item.is_secret and not item.read_only)
    return tuple(item.name for item in writable if item.kind not in ("List", "JSON", "Any"))
