"""Compilation of a document's operations into one desired state per object, without I/O (ADR 0031).

An entry finds its object by a *key*, or else *by value*: by its scalar attributes and its peers. The *scope* is what an
operation's selector requires. A *root* is an object that an operation deletes, and a *member* one that the cascade of
that delete takes with it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from ledger.core.errors import Finding
from ledger.core.schema import TEMPLATE_FIELD, DestinationSchema, Kind
from ledger.plan.model import RemovedObject
from producers.documents.graph import Fields, Graph, TemplateCopies, encode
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
from producers.planner.declared import DeclaredObject
from producers.planner.duplicates import MAX_LISTED_ROWS
from producers.planner.extract.mapping import NAMESPACE_FIELD, has_namespace


class _CompileError(Exception):
    """A problem whose location is added when it is reported.

    One that ``may_follow`` from an earlier problem is reported only if there is no other so far.
    """

    def __init__(
        self,
        problem: str,
        next_action: str,
        error_class: type[PlanningError] = InvalidDocumentError,
        *,
        may_follow: bool = False,
    ) -> None:
        super().__init__(problem)
        self.problem = problem
        self.next_action = next_action
        self.error_class = error_class
        self.may_follow = may_follow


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
        copies: The components that Infrahub will copy from templates.
        unmatched: The destroys that select no object.
    """

    def __init__(self, graph: Graph, findings: list[Finding]) -> None:
        self.graph = graph
        self.copies = TemplateCopies(graph)
        self.unmatched: list[Operation] = []
        # By node id: the first operation that deletes the node, and its scope.
        self._deletes: dict[str, tuple[Operation, Fields]] = {}
        self._findings = findings
        self._object_ids: dict[str, str] = {}  # By client id.
        self._creators: dict[str, tuple[Operation, Entry]] = {}  # By the id of each new object.
        self._matched_by_value: set[str | None] = set()  # The client ids of the entries that found an object by value.
        # By object id and relationship: the references that may point to a later entry.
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
                if entry.client_id in self._matched_by_value:
                    self._require_same_peers(object_id, name, peers)
                self.graph.update(object_id, {name: peers}, override=False)
                if name == TEMPLATE_FIELD:
                    self.copies.watch(object_id)
            if name not in item.peers:  # The block above reported an error. Do not report the field as missing too.
                item.invalid_fields |= {name}

    def locate_deletes(self) -> dict[str, str]:
        """Return the origin of each delete by node id. An object that any operation matches stays."""
        origins = {}
        for node_id, (operation, _) in self._deletes.items():
            if node_id not in self.graph.declared:
                origins[node_id] = locate(operation)
        return origins

    def explain_kept(self, root: str, member: RemovedObject) -> str | None:
        """Return a reason if the delete of ``root`` cascades to an object outside the scope of its operation."""
        operation, scope = self._deletes[root]
        if operation.action == "reconcile" and member.kind in self.graph.list_kinds(operation.kind):
            return "is outside the scope"  # Otherwise it would be a root itself.
        kind = self.graph.schema.kinds[member.kind]
        for name, wanted in scope.items():
            value = self._find_comparable_value(operation, root, member, name)
            if value is not None and encode(kind, name, value) != encode(kind, name, wanted):
                return f"is outside the scope, because it has another {name}"
        return None

    def explain_taken_key(self, object_id: str) -> tuple[str, str] | None:
        """Return the problem and the next step for a new object whose key another object has, if one is known."""
        if object_id not in self._creators:
            return None
        operation, entry = self._creators[object_id]
        for key, holder in self.graph.iter_key_holders(object_id):
            fields = " and ".join(key)
            verb = "already exists" if holder in self.graph.nodes else "is also declared"
            reason, advice = self._explain_mismatch(operation, entry, holder, key)
            problem = f"{self.graph.describe(holder)} {verb} with the same {fields}, but {reason}"
            return problem, f"{advice}, or change the entry's {fields}"
        return None

    def _explain_mismatch(self, operation: Operation, entry: Entry, holder: str, key: Sequence[str]) -> tuple[str, str]:
        """Return why an entry did not match the object that has its key, and how to make it match."""
        kind = self.graph.get_kind(holder)
        if kind.kind != entry.kind:
            return "is of another kind", "destroy that object"
        if operation.action == "create":
            return "a create never matches an object", "use upsert"
        scope = self._resolve_scope(operation) or {}
        for name, wanted in scope.items():
            if encode(kind, name, self.graph.get(holder, name)) != encode(kind, name, wanted):
                return f"its {name} puts it outside the scope", "widen the scope"
        advice = f"set matchOn to [{', '.join(key)}]"
        if match_key := operation.get_match_key(kind):
            return f"the entry is matched on {' and '.join(match_key)}, which it does not share", advice
        return "the entry is matched by value, and differs from it", advice

    def _find_comparable_value(self, operation: Operation, root: str, member: RemovedObject, name: str) -> Any:
        """Return a cascade member's value for a field of the scope, or None if the field means something else there."""
        kind = self.graph.schema.kinds[member.kind]
        root_kind = self.graph.get_kind(root)
        if name in root_kind.relationships and name in member.links:
            has_same_peer_kind = kind.relationships[name].peer == root_kind.relationships[name].peer
            # A link to the root, such as "parent", is what makes this object a member.
            return member.links[name] if has_same_peer_kind and root not in member.links[name] else None
        attribute = kind.attributes.get(name)
        if attribute is None or attribute != root_kind.attributes.get(name):
            return None
        # The filter of a destroy describes only its roots, and a key such as "name" differs for every object.
        if operation.action != "reconcile" or name in find_default_key(kind):
            return None
        return member.values.get(name, attribute.default)

    def _compile_operation(self, operation: Operation) -> None:
        scope = self._resolve_scope(operation)
        if scope is None:
            self.unmatched.append(operation)
            return
        entries = operation.entries
        keys = [operation.get_match_key(self.graph.schema.kinds[kind]) for kind in operation.selector.kinds]
        if not all(keys):
            # Entries with more values are matched first, so that a vaguer one cannot take their object.
            entries = sorted(entries, key=lambda entry: len(entry.values), reverse=True)
        seen: dict[str, Entry] = {}  # The entries of this operation so far, by the id of their object.
        for entry in entries:
            with self._reporting(operation, entry):
                match = self._match(operation, entry, scope, seen)
                object_id = self._declare(operation, entry, match)
                seen[object_id] = entry
        # After an error, the object of the failed entry would look unwanted.
        is_every_entry_declared = len(seen) == len(entries)
        if operation.action in ("destroy", "reconcile") and is_every_entry_declared:
            self._select_deletes(operation, scope)

    def _resolve_scope(self, operation: Operation) -> Fields | None:
        """Return the fields of a scope or filter with peers as ids, or None if a destroy names a peer that is gone."""
        selector = operation.selector
        scope = dict(selector.values)
        for name, references in selector.peers.items():
            kinds = {peer for kind in selector.kinds for peer in self._list_peer_kinds(kind, name)}
            if operation.action == "destroy" and not all(self._find(kinds, item) for item in references):
                return None  # An earlier run of this document may have removed it.
            scope[name] = tuple({self._resolve(kinds, name, item) for item in references})
        return scope

    def _select_deletes(self, operation: Operation, scope: Fields) -> None:
        """Record every object in the scope. :meth:`locate_deletes` later leaves out those that are declared."""
        selected = self.graph.find(operation.selector.kinds, scope)
        if operation.target is not None:
            selected = [node for node in self._find(operation.selector.kinds, operation.target) if node in selected]
            self._require_unique(selected, f"id {operation.target}", "use the node id")
        if operation.action == "destroy" and not selected:
            self.unmatched.append(operation)
        for node in selected:
            self._deletes.setdefault(node, (operation, scope))

    def _match(self, operation: Operation, entry: Entry, scope: Fields, seen: dict[str, Entry]) -> str | None:
        """Return the object that an entry describes, or None if it is new."""
        if operation.target is not None:
            return self._resolve(self.graph.list_kinds(entry.kind), "id", operation.target)
        if operation.action == "create":
            return None
        kind = self.graph.schema.kinds[entry.kind]
        for name in operation.selector.peers:
            if set(self._resolve_field(entry, name)) != set(scope[name]):
                raise _CompileError(f"its {name} contradicts the scope", "move it to an operation of its own")
        key = operation.get_match_key(kind)
        has_explicit_key = isinstance(operation.match_on, tuple)
        if has_namespace(kind) and not has_explicit_key:  # The same address can exist in several namespaces.
            scope = {NAMESPACE_FIELD: self._resolve_field(entry, NAMESPACE_FIELD), **scope}
        fields = {name: self._resolve_field(entry, name) for name in key or _list_scalars(kind)}
        fields.update(scope)
        found = self.graph.find([entry.kind], fields) if key else self._find_by_value(entry, fields, scope)
        subject = f"the match on {', '.join(key)}" if key else "the match by value"
        match = self._require_unique(found, subject, "add a field to matchOn, or add a scope")
        if match is not None and match in seen:
            problem = f"{subject} makes it a duplicate of {seen[match].label}"
            raise _CompileError(problem, "remove one of them, or add a field that differs to matchOn")
        if match is not None and not key:
            self._matched_by_value.add(entry.client_id)
        return match

    def _find_by_value(self, entry: Entry, scalars: Fields, scope: Fields) -> list[str]:
        """Return the objects that have an entry's scalars and peers, preferring those that have no other scalars.

        An object with other peers is never a match. Equal values say little: many hosts have the same firewall rule.
        """
        links = {}
        for name in entry.peers:
            with suppress(_CompileError):  # A peer that comes later is compared by _require_same_peers.
                links[name] = self._resolve_field(entry, name)
        given = {name: value for name, value in scalars.items() if name in entry.values or name in scope}

        exact = self.graph.find([entry.kind], {**scalars, **links})
        if exact or not (given or links):  # With nothing to compare, the next search would find every object.
            return exact
        # Next, accept objects that have further values, unless another entry has taken them.
        with_more_values = self.graph.find([entry.kind], given | links)
        return [object_id for object_id in with_more_values if object_id not in self.graph.declared]

    def _require_same_peers(self, object_id: str, name: str, peers: Collection[str]) -> None:
        """Refuse a match by value that a reference to a later entry would move to another peer."""
        if set(peers) != set(self.graph.get(object_id, name)):
            problem = f"it has the values of {self.graph.describe(object_id)}, and its {name} is needed for matching"
            raise _CompileError(problem, "move the peer to an earlier operation")

    def _declare(self, operation: Operation, entry: Entry, match: str | None) -> str:
        """Set the writable fields of an entry on its match or on a new object, and return the object's id."""
        kind = self.graph.get_kind(match) if match else self.graph.schema.kinds[entry.kind]
        unknown = (entry.values.keys() - kind.attributes.keys()) | (entry.peers.keys() - kind.relationships.keys())
        if unknown:
            raise _CompileError(f"{kind.kind} has no field {min(unknown)!r}", "remove the field")
        object_id = match or f"#{entry.client_id}"  # A new object has no node id yet.
        if match is None:
            self._creators[object_id] = operation, entry
        origin = locate(operation, entry)
        values = {name: value for name, value in entry.values.items() if not kind.attributes[name].read_only}

        declared = self.graph.declared.get(object_id)
        if declared is None:
            read_only = {name: value for name, value in entry.values.items() if name not in values}
            self.graph.add(DeclaredObject(kind.kind, object_id, origin, client_id=entry.client_id), read_only)
        else:
            declared.origin += f"; {origin}"
            declared.client_id = declared.client_id or entry.client_id
        if entry.client_id is not None:
            self._object_ids[entry.client_id] = object_id
        self.copies.mark_declared(object_id)
        self.graph.update(object_id, values | self._resolve_links(operation, entry, object_id))
        if TEMPLATE_FIELD in entry.peers:
            self.copies.watch(object_id)
        return object_id

    def _resolve_links(self, operation: Operation, entry: Entry, object_id: str) -> dict[str, Any]:
        """Return an entry's writable relationships with peers as ids. Defer those that cannot be resolved yet."""
        kind = self.graph.get_kind(object_id)
        links = entry.peers
        if self._is_in_default_namespace(object_id):
            # Declare the namespace even for an existing object, so that every run claims the same fields.
            links = {NAMESPACE_FIELD: (), **links}
        resolved = {}
        for name, references in links.items():
            if kind.relationships[name].read_only or (name in kind.closed_ends and not references):
                continue
            self._deferred.pop((object_id, name), None)  # The later entry wins.
            try:
                resolved[name] = self._resolve_peers(kind.kind, name, references)
            except _CompileError:
                self._deferred[object_id, name] = operation, entry
        return resolved

    def _is_in_default_namespace(self, object_id: str) -> bool:
        if not has_namespace(self.graph.get_kind(object_id)) or (object_id, NAMESPACE_FIELD) in self._deferred:
            return False
        return self.graph.get(object_id, NAMESPACE_FIELD) in ((), self.graph.default_namespace)

    def _resolve_field(self, entry: Entry, name: str) -> Any:
        """Return an entry's value for an attribute, or the ids of its peers for a relationship."""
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
        """Return the ids of all objects of some kinds that a reference could mean."""
        if isinstance(reference, ClientId):
            if reference.name not in self._object_ids:
                # That entry comes later, or has an error of its own.
                problem = f"{reference} is needed for matching"
                raise _CompileError(problem, "move it to an earlier operation", may_follow=True)
            return [self._object_ids[reference.name]]
        if isinstance(reference, NodeId):
            node = self.graph.nodes.get(reference.id)
            if node is not None and node.kind in kinds:
                return [node.id]
            reference = FriendlyId((reference.id,))  # A name can look like a node id.
        if reference.kind is not None:
            kinds = [kind for kind in self.graph.list_kinds(reference.kind) if kind in kinds]
        found = set(self.graph.find_by_friendly_id(kinds, reference.parts))
        if not found and self.copies.add_copies(kinds):
            found = set(self.graph.find_by_friendly_id(kinds, reference.parts))
        return sorted(found)

    def _require_unique(self, found: Sequence[str], subject: str, next_action: str) -> str | None:
        if len(found) > 1:
            labels = " and ".join(map(self.graph.describe, sorted(found)[:MAX_LISTED_ROWS]))
            problem = f"{subject} is ambiguous, because it finds {len(found):,} objects: {labels}"
            raise _CompileError(problem, next_action, InvalidRowError)
        return found[0] if found else None

    @contextmanager
    def _reporting(self, operation: Operation, entry: Entry | None = None) -> Iterator[None]:
        """Record a ``_CompileError`` of the block as a finding, and continue after the block."""
        try:
            yield
        except _CompileError as exc:
            if exc.may_follow and self._findings:
                return
            name = (entry or operation).kind
            if entry and entry.client_id:
                name += f" #{entry.client_id}"
            message = f"{name} ({locate(operation, entry)}): {exc.problem}."
            self._findings += exc.error_class(message, next_action=exc.next_action).findings


def locate(operation: Operation, entry: Entry | None = None) -> str:
    """Return the file, line and operation number of an entry or an operation."""
    return f"{(entry or operation).location}, operation {operation.number}"


def _list_scalars(kind: Kind) -> tuple[str, ...]:
    """Return the attributes that a match by value compares."""
    writable = (item for item in kind.attributes.values() if not item.is_secret and not item.read_only)
    return tuple(item.name for item in writable if item.kind not in ("List", "JSON", "Any"))
