"""Resolve the references in a document to object ids.

A device can refer to its ``site`` in three ways:

- ``"#ams"`` is a *client id*, a name that is defined elsewhere in the same document.
- ``ams`` is the site's human-friendly id in Infrahub.
- A UUID is the site's node id in Infrahub.

If the site exists, each form resolves to the site's node id. If the document creates the site, the first two forms
resolve to a temporary id that the compiler has assigned.
"""

from collections.abc import Collection, Sequence
from typing import Any

from ledger.core.errors import Finding
from ledger.core.schema import NAMESPACE_FIELD
from producers.documents.copies import TemplateCopies
from producers.documents.graph import Graph
from producers.documents.model import (
    ClientId,
    DocumentOperation,
    Entry,
    FriendlyId,
    InvalidDocumentError,
    Reference,
    ServerId,
)
from producers.errors import InvalidRowError, PlanningError, UnresolvedReferenceError
from producers.planner.extract.mapping import has_namespace
from producers.planner.match.duplicates import MAX_LISTED_ROWS


class CompileError(Exception):
    """A part of a document does not fit the destination. ``error_class`` has the code that users see."""

    def __init__(self, problem: str, next_action: str, error_class: type[PlanningError] = InvalidDocumentError) -> None:
        super().__init__(problem)
        self.problem = problem
        self.next_action = next_action
        self.error_class = error_class

    def to_findings(self, operation: DocumentOperation, entry: Entry | None = None) -> Sequence[Finding]:
        """Return the error with the place of the operation or the entry that caused it."""
        name = (entry or operation).kind
        if entry and entry.client_id:
            name += f" #{entry.client_id}"
        message = f"{name} ({operation.locate(entry)}): {self.problem}."
        return self.error_class(message, next_action=self.next_action).findings


class UndeclaredEntryError(CompileError):
    """A client id has no object yet, because its entry comes later or has an error of its own."""

    def __init__(self, reference: ClientId) -> None:
        super().__init__(
            f"{reference} is needed for matching, but is not defined yet", "move that entry to an earlier operation"
        )


class Resolver:
    """Resolves references against the graph as it is at the time of the call.

    Every ``resolve`` method raises ``CompileError`` unless each reference means exactly one object.
    """

    def __init__(self, graph: Graph, copies: TemplateCopies) -> None:
        self.graph = graph
        self._copies = copies
        self._object_ids: dict[str, str] = {}  # By client id.

    def define(self, client_id: str, object_id: str) -> None:
        """Record the object that an entry stands for."""
        self._object_ids[client_id] = object_id

    def resolve_field(self, entry: Entry, name: str) -> Any:
        """Return an entry's value for an attribute, or the ids of its peers for a relationship."""
        if name in self.graph.schema.kinds[entry.kind].attributes:
            return entry.values.get(name)
        return self.resolve_peers(entry.kind, name, entry.peers.get(name, ()))

    def resolve_peers(self, kind: str, name: str, references: Sequence[Reference]) -> tuple[str, ...]:
        """Return the ids of the peers in a relationship. An address without a namespace is in the default one."""
        if name == NAMESPACE_FIELD and not references and has_namespace(self.graph.schema.kinds[kind]):
            return self.graph.default_namespace
        kinds = self.graph.list_peer_kinds(kind, name)
        return tuple(dict.fromkeys(self.resolve(kinds, name, reference) for reference in references))

    def resolve(self, kinds: Collection[str], name: str, reference: Reference) -> str:
        """Resolve a reference in the field ``name``, and return the id of the object, which has one of ``kinds``."""
        found = self.find(kinds, reference)
        require_unambiguous(self.graph, found, f"{name} {reference}", "use a #id or the node id")
        if not found:
            problem = f"{name} refers to {reference}, which does not exist or is destroyed"
            next_action = "correct the reference, or create the object in an earlier operation"
            raise CompileError(problem, next_action, UnresolvedReferenceError)
        return found[0]

    def find(self, kinds: Collection[str], reference: Reference) -> list[str]:
        """Return the ids of all objects of some kinds that a reference could mean. This may add copies of templates.

        Raises:
            UndeclaredEntryError: The reference is a client id that has no object yet.
        """
        if isinstance(reference, ClientId):
            if reference.name not in self._object_ids:
                raise UndeclaredEntryError(reference)
            return [self._object_ids[reference.name]]
        if isinstance(reference, ServerId):
            node = self.graph.nodes.get(reference.id)
            if node is not None and node.kind in kinds:
                return [node.id]
            return self._find_by_friendly_id(kinds, FriendlyId((reference.id,)))  # A name can look like a node id.
        return self._find_by_friendly_id(kinds, reference)

    def _find_by_friendly_id(self, kinds: Collection[str], reference: FriendlyId) -> list[str]:
        if reference.kind is not None:
            kinds = [kind for kind in self.graph.list_kinds(reference.kind) if kind in kinds]
        found = set(self.graph.find_by_friendly_id(kinds, reference.parts))
        if not found:  # It may be a component that Infrahub will copy from a template.
            self._copies.add_copies(kinds)
            found = set(self.graph.find_by_friendly_id(kinds, reference.parts))
        return sorted(found)


def require_unambiguous(graph: Graph, found: Sequence[str], subject: str, next_action: str) -> None:
    """Raise ``CompileError`` if a search has found several objects. ``subject`` names the search in the message."""
    if len(found) > 1:
        labels = " and ".join(map(graph.describe, sorted(found)[:MAX_LISTED_ROWS]))
        problem = f"{subject} is ambiguous, because it finds {len(found):,} objects: {labels}"
        raise CompileError(problem, next_action, InvalidRowError)
