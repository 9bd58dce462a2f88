"""List the kinds that a plan refers to, and update the plan's records after a kind is renamed in the schema.

A plan names the kind of each object, and also the kinds of the objects that it links to. Renaming ``LabHost`` to
``LabServer`` therefore also changes how a host's port is identified::

    {"name": "eth0", "host": {"peer_kind": "LabHost", "identity": {"name": "h1"}}}
    {"name": "eth0", "host": {"peer_kind": "LabServer", "identity": {"name": "h1"}}}
"""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Any

from ledger.core.errors import ApplyLedgerError
from ledger.plan.canonical import Identity, canonical_identity, canonical_json_text
from ledger.plan.changes import Change
from ledger.plan.claims import Claim
from ledger.plan.describe import is_reference
from ledger.plan.model import PlannedOperation, RelationshipReference, RemovedObject


def collect_kinds(change: Change) -> set[str]:
    """Return the kinds of the objects that a change writes, deletes or claims, and those of the peers that it names."""
    kinds = {change.kind}
    for operation in change.operations:
        for reference in operation.relationships or ():
            kinds.update(_iter_peer_kinds([reference.value, change.observed.get(reference.field)]))
    for removed in change.cascade:
        kinds.add(removed.kind)
        for peer_kinds in removed.links.values():
            kinds.update(peer_kinds.values())
    claim = change.claim.claim if change.claim else None
    if claim is not None and claim.identity is not None:
        kinds.update(_iter_peer_kinds(list(claim.identity.values())))
    return kinds


def _iter_peer_kinds(value: Any) -> Iterator[str]:
    if isinstance(value, list):
        for item in value:
            yield from _iter_peer_kinds(item)
    elif is_reference(value):
        yield value["peer_kind"]
        yield from _iter_peer_kinds(list(value["identity"].values()))


@dataclass(frozen=True, slots=True)
class KindRenames:
    """Renames of kinds that apply at once, so two kinds can swap their names. The methods return copies.

    Attributes:
        names: The new name of each renamed kind, by its old name.
    """

    names: Mapping[str, str] = field(default_factory=dict)

    def translate(self, kind: str) -> str:
        """Return the new name of a kind, or the same one if it was not renamed."""
        return self.names.get(kind, kind)

    def translate_paths[T](self, values: Mapping[str, T]) -> dict[str, T]:
        """Translate keys of the form ``Kind`` or ``Kind.field``."""
        translated = {}
        for path, value in values.items():
            kind, dot, name = path.partition(".")
            translated[self.translate(kind) + dot + name] = value
        return translated

    def translate_peers(self, value: Any) -> Any:
        """Translate a reference to a peer, or a list of them. Any other value stays as it is."""
        if isinstance(value, list):
            return [self.translate_peers(item) for item in value]
        if not is_reference(value):
            return value
        return {"identity": self.translate_identity(value["identity"]), "peer_kind": self.translate(value["peer_kind"])}

    def translate_identity(self, identity: Mapping[str, Any]) -> Identity:
        """Translate the peers in an identity."""
        return {name: self.translate_peers(value) for name, value in identity.items()}

    def translate_claim(self, claim: Claim) -> Claim:
        """Translate the keys by which a source knows an object. Its links are node ids, which a rename keeps."""
        identity = claim.identity and self.translate_identity(claim.identity)
        row_keys = sorted(map(self._translate_row_key, claim.row_keys))
        return claim.model_copy(update={"identity": identity, "row_keys": row_keys})

    def translate_change(self, change: Change) -> Change:
        """Translate the kind and the operations of a change. It keeps the target by which decisions name it."""
        return replace(
            change,
            kind=self.translate(change.kind),
            operation=change.operation and self.translate_operation(change.operation),
            steps=[self.translate_operation(step) for step in change.steps],
        )

    def translate_operation(self, operation: PlannedOperation) -> PlannedOperation:
        """Translate a stored operation. The result keeps its logged id, so it is not valid in a new plan."""
        if not self.names:
            return operation
        references = [self._translate_reference(reference) for reference in operation.relationships or ()]
        cascade = [self._translate_removed(removed) for removed in operation.cascade or ()]
        return operation.model_copy(
            update={
                "kind": self.translate(operation.kind),
                "identity": self.translate_identity(operation.identity),
                "relationships": references or None,
                "cascade": cascade or None,
            }
        )

    def _translate_row_key(self, text: str) -> str:
        # Admission does not parse a row key, and one from another tool must not stop the projection.
        try:
            return canonical_json_text(self.translate_identity(canonical_identity(json.loads(text), kind="")))
        except ApplyLedgerError, AttributeError, RecursionError, TypeError, ValueError:
            return text

    def _translate_reference(self, reference: RelationshipReference) -> RelationshipReference:
        return RelationshipReference(  # This sorts the peers again.
            field=reference.field,
            cardinality=reference.cardinality,
            peer_kind=self.translate(reference.peer_kind),
            peers=[self.translate_identity(peer) for peer in reference.peers],
            peer_kinds=reference.peer_kinds and [self.translate(kind) for kind in reference.peer_kinds],
        )

    def _translate_removed(self, removed: RemovedObject) -> RemovedObject:
        links = {}
        for name, peer_kinds in removed.links.items():
            links[name] = {peer_id: self.translate(kind) for peer_id, kind in peer_kinds.items()}
        peers = {peer_id: self.translate_identity(identity) for peer_id, identity in removed.peer_identities.items()}
        return removed.model_copy(
            update={
                "kind": self.translate(removed.kind),
                "identity": self.translate_identity(removed.identity),
                "links": links,
                "peer_identities": peers,
            }
        )
