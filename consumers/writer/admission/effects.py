"""Find the Infrahub objects (nodes) and fields that would change if the rest of a plan were applied.

For example, if a plan moves ``sw1`` from rack A to rack B, the node's ``rack`` field gains B and loses A. The results
are keyed by node id. An object that does not exist yet has no node id, so the id of its create operation is used.

Nodes are looked up in Infrahub rather than in the ledger, for two reasons. Different sources identify a node by
different fields, and the ledger does not know about manual renames and deletes.
"""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import batched, groupby
from typing import Any, NamedTuple

from consumers.writer.history import RunHistory
from ledger.core.schema import DestinationSchema
from ledger.infrahub.nodes import (
    READ_BATCH_SIZE,
    NodeKey,
    NodeLookup,
    NodeReader,
    PeerPointer,
    get_pointers,
    list_peers,
)
from ledger.plan.canonical import Identity, object_key
from ledger.plan.describe import is_reference
from ledger.plan.model import PlannedOperation, RelationshipReference, collect_removed
from ledger.plan.read import PlanArtifact


class NodeField(NamedTuple):
    """One field of one node. A node that does not exist yet has the id of the operation that creates it."""

    node: str
    name: str


@dataclass(frozen=True, slots=True)
class LinkEffect:
    """The peers that one end of a relationship gains and loses."""

    added: list[PeerPointer]
    removed: list[PeerPointer]


class PlanEffects:
    """The final effect of a plan on existing nodes. Create it with :meth:`read`.

    Attributes:
        values: The written attributes.
        links: The written relationships.
        existing: The node that already has the key of a create, by operation id.
        names: The kind and identity by which the plan names each node.
        removed: The objects that are deleted, cascades included, by node id.
    """

    def __init__(self, artifact: PlanArtifact, schema: DestinationSchema, history: RunHistory) -> None:
        self.values: dict[NodeField, Any] = {}
        self.links: dict[NodeField, LinkEffect] = {}
        self.existing: dict[str, str] = {}
        self.names: dict[str, NodeKey] = {}
        self.removed = collect_removed(artifact.operations)
        self._observed = artifact.observed
        self._schema = schema
        self._history = history
        self._nodes_by_key: dict[bytes, str] = {}  # The nodes that earlier operations write, by object key.
        self._new_nodes: set[str] = set()  # The operation ids of the creates whose object does not exist.

    @classmethod
    async def read(
        cls, artifact: PlanArtifact, schema: DestinationSchema, history: RunHistory, reader: NodeReader
    ) -> PlanEffects:
        """Return the effects of the remaining operations."""
        effects = cls(artifact, schema, history)
        await effects._add_operations(artifact.operations[history.done :], reader)
        return effects

    def get_node(self, target: str) -> str:
        """Translate a create operation's id to a node id, if the node exists. Return any other id unchanged."""
        return self._history.node_ids.get(target) or self.existing.get(target, target)

    async def _add_operations(self, operations: Sequence[PlannedOperation], reader: NodeReader) -> None:
        """Add the operations in order, so that each identity refers to the node that has it at that point of the run.

        Each batch takes three steps, whose order matters. First, creates are matched to existing nodes, which shows the
        node that each operation writes. Then the links are resolved. Finally, the nodes are registered under their new
        identities.
        """
        writes = [operation for operation in operations if operation.action != "delete"]
        for _, tier in groupby(writes, key=lambda operation: operation.tier):
            for batch in batched(tier, READ_BATCH_SIZE, strict=False):
                lookup = NodeLookup(reader, self._schema, self._get_known_node, removed=self.removed)
                await self._match_creates(batch, lookup)
                await self._add_links(batch, lookup)
                for operation in batch:
                    self._add_values(operation)
                    self._add_identity(operation)
                await asyncio.sleep(0)  # Let the lease be renewed.

    def _get_known_node(self, kind: str, identity: Mapping[str, Any]) -> str | None:
        return self._nodes_by_key.get(object_key(kind, identity))

    def _list_sent_fields(self, operation: PlannedOperation) -> set[str]:
        fields = set(operation.field_values)
        if self._observed is None or operation.action == "create":
            return fields
        # A partial update sends a part of the identity only if it changes.
        changed = self._observed.get(operation.target, {})
        return {name for name in fields if name in changed or name not in operation.identity}

    def _add_values(self, operation: PlannedOperation) -> None:
        node = self.get_node(operation.target)
        if node not in self._new_nodes:
            sent = self._list_sent_fields(operation)
            attributes = self._schema.kinds[operation.kind].attributes
            for name, value in (operation.payload or {}).items():
                if name in sent and name in attributes:
                    self.values[NodeField(node, name)] = value

    def _add_identity(self, operation: PlannedOperation) -> None:
        node = self.get_node(operation.target)
        self.names[node] = (operation.kind, operation.identity)
        self._nodes_by_key[object_key(operation.kind, operation.identity)] = node

    # Links

    async def _add_links(self, batch: Sequence[PlannedOperation], lookup: NodeLookup) -> None:
        written: list[tuple[str, str, RelationshipReference]] = []
        for operation in batch:
            for reference in operation.relationships or ():
                if self._can_change_existing_node(operation, reference):
                    written.append((operation.kind, self.get_node(operation.target), reference))
        await lookup.resolve(reference.value for _, _, reference in written)
        current = await lookup.read(
            (kind, node, [reference.field]) for kind, node, reference in written if node not in self._new_nodes
        )
        for _, node, reference in written:
            old_peers = get_pointers(current[node], reference.field) if node in current else ()
            new_peers = [self._find_peer(peer, lookup) for peer in list_peers(reference.value)]
            before = {peer.id: peer for peer in old_peers}
            after = {peer.id: peer for peer in new_peers}
            self.links[NodeField(node, reference.field)] = LinkEffect(
                added=[peer for peer in after.values() if peer.id not in before],
                removed=[peer for peer in before.values() if peer.id not in after],
            )

    def _can_change_existing_node(self, operation: PlannedOperation, reference: RelationshipReference) -> bool:
        """Return whether writing a relationship can change an existing node.

        For an existing object, this is true whenever the relationship is sent. For a new object, it is true if the link
        can take a peer away from another object.
        """
        if operation.target not in self._new_nodes:
            return reference.field in self._list_sent_fields(operation)
        relationship = self._schema.kinds[operation.kind].relationships[reference.field]
        for peer_kind, _ in reference.typed_peers:
            for kind in self._schema.concrete_kinds(peer_kind):
                reverse = self._schema.find_reverse(relationship, kind)
                if reverse is not None and reverse.cardinality == "one":
                    return True
        return False

    def _find_peer(self, peer: Mapping[str, Any], lookup: NodeLookup) -> PeerPointer:
        kind, identity = peer["peer_kind"], peer["identity"]
        (found,) = lookup.get_peer_ids(peer)
        node = found or object_key(kind, identity).hex()  # A missing peer still needs an id of its own.
        self.names.setdefault(node, (kind, identity))
        return PeerPointer(kind, node)

    # Creates whose object exists

    async def _match_creates(self, batch: Sequence[PlannedOperation], lookup: NodeLookup) -> None:
        creates = [operation for operation in batch if operation.action == "create"]
        keys: list[tuple[PlannedOperation, Identity]] = []
        for create in creates:
            keys += [(create, key) for key in self._iter_keys(create) if self._can_exist(key)]
        found = await lookup.find([(create.kind, key) for create, key in keys])
        for (create, key), nodes in zip(keys, found, strict=True):
            for node in nodes:
                if not self._is_key_freed(node, key):
                    self.existing[create.operation_id] = node
        self._new_nodes.update(create.operation_id for create in creates if create.operation_id not in self.existing)

    def _iter_keys(self, create: PlannedOperation) -> Iterator[Identity]:
        """Yield the values by which the server would match a create or refuse it as a duplicate."""
        kind = self._schema.kinds[create.kind]
        values = {name: attribute.default for name, attribute in kind.attributes.items()} | create.field_values
        keys = kind.uniqueness_constraints if kind.keyed_by_constraint_alone else [kind.human_friendly_id]
        for paths in keys:
            yield {path.field: values.get(path.field) for path in paths}
        if kind.has_generated_key:
            yield create.identity

    def _can_exist(self, key: Identity) -> bool:
        """Return False for a key that is incomplete, or that has a parent which the plan has yet to create."""
        for part in key.values():
            if part is None:
                return False
            if is_reference(part) and self._get_known_node(part["peer_kind"], part["identity"]) in self._new_nodes:
                return False
        return True

    def _is_key_freed(self, node: str, key: Identity) -> bool:
        """Return whether an earlier operation replaces a part of the node's key."""
        for name, value in key.items():
            field = NodeField(node, name)
            if field in self.links and self.links[field].removed:
                return True
            if field in self.values and self.values[field] != value:
                return True
        return False
