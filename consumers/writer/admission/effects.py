"""What a plan's remaining operations would write, by node id.

Nodes are looked up at the destination, because sources identify them by different fields, and the ledger does not know
about renames and deletes that were made by hand.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from typing import Any

from consumers.writer.history import RunHistory
from ledger.core.schema import DestinationSchema
from ledger.infrahub.nodes import READ_BATCH_SIZE, NodeKey, NodeLookup, get_pointers, iter_batches, list_peers
from ledger.infrahub.objects import NodeReader, PeerPointer
from ledger.plan.canonical import Identity, object_key
from ledger.plan.describe import is_reference
from ledger.plan.model import PlannedOperation, RelationshipReference, RemovedObject, collect_removed
from ledger.plan.read import ObservedValues

End = tuple[str, str]
"""A node and one of its fields. A node that does not exist yet has the id of the operation that creates it."""


@dataclass(frozen=True, slots=True)
class LinkChange:
    """The peers that one end of a relationship gains and loses."""

    added: list[PeerPointer]
    removed: list[PeerPointer]


class PlanEffects:
    """The final effect of a plan on existing nodes. Without a ``reader``, only the attributes of updates are known.

    Attributes:
        values: The written attributes.
        links: The written relationships.
        existing: The node that already has the key of a create, by operation id.
        names: The kind and identity by which the plan names each node.
        removed: The objects that are deleted, cascades included.
    """

    def __init__(
        self, schema: DestinationSchema, reader: NodeReader | None, history: RunHistory, observed: ObservedValues | None
    ) -> None:
        self.values: dict[End, Any] = {}
        self.links: dict[End, LinkChange] = {}
        self.existing: dict[str, str] = {}
        self.names: dict[str, NodeKey] = {}
        self.removed: dict[str, RemovedObject] = {}
        self._schema = schema
        self._reader = reader
        self._history = history
        self._observed = observed
        self._ids: dict[bytes, str] = {}
        self._new: set[str] = set()

    def get_node(self, target: str) -> str:
        """Return the node id for the id of a create whose node exists. Any other id is returned unchanged."""
        return self._history.node_ids.get(target) or self.existing.get(target, target)

    async def load(self, operations: Sequence[PlannedOperation]) -> None:
        """Add the operations in order, so that an identity means what it will mean at that point of the run."""
        self.removed = await asyncio.to_thread(collect_removed, operations)
        pending = (op for op in operations if op.action != "delete" and not self._history.has_success(op.operation_id))
        for _, tier in groupby(pending, key=lambda operation: operation.tier):
            for batch in iter_batches(tier, READ_BATCH_SIZE):
                if self._reader is not None:
                    lookup = NodeLookup(self._reader, self._schema, self._get_known_id, removed=self.removed)
                    await self._match_creates(
                        [operation for operation in batch if operation.action == "create"], lookup
                    )
                    await self._add_links(batch, lookup)
                for operation in batch:
                    self._add_values(operation)
                await asyncio.sleep(0)  # Let the lease be renewed.

    def _get_known_id(self, kind: str, identity: Mapping[str, Any]) -> str | None:
        return self._ids.get(object_key(kind, identity))

    def _list_sent_fields(self, operation: PlannedOperation) -> set[str]:
        fields = set(operation.field_values)
        if self._observed is None or operation.action == "create":
            return fields
        return fields - (operation.identity.keys() - self._observed.get(operation.target, {}).keys())

    def _add_values(self, operation: PlannedOperation) -> None:
        node, kind = self.get_node(operation.target), self._schema.kinds[operation.kind]
        if node not in self._new:
            sent = self._list_sent_fields(operation).intersection(kind.attributes)
            self.values |= {(node, name): value for name, value in (operation.payload or {}).items() if name in sent}
        self.names[node] = (operation.kind, operation.identity)
        self._ids[object_key(operation.kind, operation.identity)] = node

    async def _add_links(self, batch: Sequence[PlannedOperation], lookup: NodeLookup) -> None:
        written = [
            (operation.kind, self.get_node(operation.target), reference)
            for operation in batch
            for reference in operation.relationships or ()
            if self._can_affect_claims(operation, reference)
        ]
        await lookup.resolve(reference.value for _, _, reference in written)
        current = await lookup.read((kind, node, [item.field]) for kind, node, item in written if node not in self._new)
        for _, node, reference in written:
            before = {peer.id: peer for peer in get_pointers(current[node], reference.field)} if node in current else {}
            after = {peer.id: peer for peer in (self._get_peer(item, lookup) for item in list_peers(reference.value))}
            self.links[node, reference.field] = LinkChange(
                added=[peer for peer in after.values() if peer.id not in before],
                removed=[peer for peer in before.values() if peer.id not in after],
            )

    def _can_affect_claims(self, operation: PlannedOperation, reference: RelationshipReference) -> bool:
        """Return whether a link is sent and, if its object is new, can take a peer away from another object."""
        if operation.target not in self._new:
            return reference.field in self._list_sent_fields(operation)
        relationship = self._schema.kinds[operation.kind].relationships[reference.field]
        kinds = (kind for peer, _ in reference.typed_peers for kind in self._schema.concrete_kinds(peer))
        ends = (self._schema.find_reverse(relationship, kind) for kind in kinds)
        return any(end is not None and end.cardinality == "one" for end in ends)

    def _get_peer(self, peer: Mapping[str, Any], lookup: NodeLookup) -> PeerPointer:
        kind, identity = peer["peer_kind"], peer["identity"]
        node = lookup.get_peer_ids(peer).pop() or object_key(kind, identity).hex()
        self.names.setdefault(node, (kind, identity))
        return PeerPointer(kind, node)

    async def _match_creates(self, creates: Sequence[PlannedOperation], lookup: NodeLookup) -> None:
        keys = [(create, key) for create in creates for key in self._iter_keys(create) if self._can_exist(key)]
        found = await lookup.find([(create.kind, key) for create, key in keys])
        for (create, key), nodes in zip(keys, found, strict=True):
            for node in nodes:
                if not any(self._is_changed((node, name), value) for name, value in key.items()):
                    self.existing[create.operation_id] = node
        self._new.update(create.operation_id for create in creates if create.operation_id not in self.existing)

    def _can_exist(self, key: Identity) -> bool:
        parents = (
            self._get_known_id(part["peer_kind"], part["identity"]) for part in key.values() if is_reference(part)
        )
        return None not in key.values() and self._new.isdisjoint(parents)

    def _is_changed(self, end: End, value: Any) -> bool:
        """Return whether an earlier operation replaces this part of a key, which frees the key."""
        return bool(self.links[end].removed if end in self.links else self.values.get(end, value) != value)

    def _iter_keys(self, create: PlannedOperation) -> Iterator[Identity]:
        """Yield the values by which the server would match a create or reject it as a duplicate."""
        kind = self._schema.kinds[create.kind]
        values = {name: attribute.default for name, attribute in kind.attributes.items()} | create.field_values
        for paths in kind.uniqueness_constraints if kind.keyed_by_constraint_alone else [kind.human_friendly_id]:
            yield {path.field: values.get(path.field) for path in paths}
        if kind.has_generated_key:
            yield create.identity
