"""Ensure that an operation in a document deletes only objects within its scope.

A *scope* is a filter, such as ``{"tenant": "acme"}``. With this scope, a ``reconcile`` operation on devices deletes
every acme device that the document does not list. This module treats the filter of a ``destroy`` operation as a scope
too.

When a device is deleted, Infrahub also deletes its interfaces. The code calls the device the *root* of this cascade,
and the interfaces its *members*. An interface that belongs to another tenant is outside the scope, so the device cannot
be deleted. An interface without a tenant counts as part of the device, and is deleted with the device.
"""

from collections.abc import Iterable

from ledger.core.schema import PROFILES_FIELD, Kind, find_default_key
from ledger.plan.model import RemovedObject
from producers.documents.graph import Fields, Graph, to_comparable
from producers.documents.model import DocumentOperation
from producers.documents.resolver import Resolver


def has_missing_peer(resolver: Resolver, operation: DocumentOperation) -> bool:
    """Return whether the scope of an operation refers to an object that does not exist."""
    for name, references in operation.selector.peers.items():
        kinds = _list_peer_kinds(resolver.graph, operation, name)
        if not all(resolver.find(kinds, reference) for reference in references):
            return True
    return False


def resolve_scope(resolver: Resolver, operation: DocumentOperation) -> Fields:
    """Return the fields of an operation's scope with peers as ids, or raise ``CompileError``."""
    scope = dict(operation.selector.values)
    for name, references in operation.selector.peers.items():
        kinds = _list_peer_kinds(resolver.graph, operation, name)
        scope[name] = tuple({resolver.resolve(kinds, name, reference) for reference in references})
    return scope


def _list_peer_kinds(graph: Graph, operation: DocumentOperation, name: str) -> set[str]:
    return {peer for kind in operation.selector.kinds for peer in graph.list_peer_kinds(kind, name)}


class ScopedDeletes:
    """The roots that are selected for deletion, each with the first operation that selected it and the scope."""

    def __init__(self, graph: Graph) -> None:
        self._graph = graph
        self._roots: dict[str, tuple[DocumentOperation, Fields]] = {}

    def add_candidates(self, operation: DocumentOperation, scope: Fields, object_ids: Iterable[str]) -> None:
        """Record the objects in the scope of an operation, including those that entries describe."""
        for object_id in object_ids:
            self._roots.setdefault(object_id, (operation, scope))

    def move_to(self, other: ScopedDeletes, object_ids: Iterable[str]) -> None:
        """Hand some roots to another set of deletes, each with its operation and scope."""
        for object_id in sorted(object_ids):
            other._roots[object_id] = self._roots.pop(object_id)

    def list_origins(self) -> dict[str, str]:
        """Return the place of each delete in the document, by node id. An object that any entry describes stays."""
        origins = {}
        for object_id, (operation, _) in self._roots.items():
            if object_id not in self._graph.declared:
                origins[object_id] = operation.locate()
        return origins

    def explain_undeletable(self, root: str, member: RemovedObject) -> str | None:
        """Return a reason if the delete of ``root`` cascades to an object outside the scope of its operation."""
        operation, scope = self._roots[root]
        if operation.action == "reconcile" and member.kind in self._graph.list_kinds(operation.kind):
            return "is outside the scope"  # A reconcile has made a root of each unmatched object in its scope.
        kind, root_kind = self._graph.schema.kinds[member.kind], self._graph.get_kind(root)
        for name, wanted in scope.items():
            if not _applies_to_members(operation, name, root_kind, kind):
                continue
            if name in kind.relationships:
                peers = member.links.get(name, {})
                # A link to the root, such as "parent", is what makes this object a member.
                is_outside = bool(peers) and root not in peers and set(peers) != set(wanted)
            elif name not in member.values and PROFILES_FIELD in member.links:  # Cascades omit inherited values.
                return f"may be outside the scope, because a profile can give it a different {name}"
            else:
                value = to_comparable(kind, name, member.values.get(name))
                is_outside = value is not None and value != to_comparable(kind, name, wanted)
            if is_outside:
                return f"is outside the scope, because it has a different {name}"
        return None


def _applies_to_members(operation: DocumentOperation, name: str, root_kind: Kind, kind: Kind) -> bool:
    """Return whether a field of a scope means the same for the members of a kind as for their root."""
    if name in root_kind.relationships:
        return name in kind.relationships and kind.relationships[name].peer == root_kind.relationships[name].peer
    # A destroy's attributes describe only its roots, and a key such as "name" differs for every object.
    if operation.action == "destroy" or name in find_default_key(kind):
        return False
    return name in kind.attributes and kind.attributes[name] == root_kind.attributes.get(name)
