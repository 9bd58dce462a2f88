"""Tell the nodes that a run has made from those that existed before it. A rule on a field protects only the latter.

A create is sent as an upsert, so it *lands* on any node that has its key at that moment. Its node is new only if the
key was free, or if the node is a *copy*: a component that Infrahub has made from the template of a new parent.
"""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence, Set
from datetime import datetime
from typing import Any

from consumers.writer.admission.freshness.writes import list_create_keys
from consumers.writer.history import RunHistory
from ledger.core.schema import TEMPLATE_FIELD, DestinationSchema
from ledger.infrahub.errors import DestinationReadError
from ledger.infrahub.mutations import needs_client_id
from ledger.infrahub.nodes import NodeLookup, NodeReader, PeerPointer
from ledger.infrahub.responses import ResponseCause
from ledger.plan.describe import is_reference
from ledger.plan.model import NODE_ID, PlannedOperation

SentPeers = Mapping[str, Set[PeerPointer]]
"""The peers that a write sends, by relationship. Their kinds are those that the plan states."""

ReadOwnCreation = Callable[[str, str], Awaitable[datetime | None]]
"""See ``InfrahubReader.read_own_creation``."""


class NewNodes:
    """The nodes that one run has made, as far as :meth:`find_target` was asked about their creates."""

    def __init__(
        self, schema: DestinationSchema, reader: NodeReader, read_own_creation: ReadOwnCreation, history: RunHistory
    ) -> None:
        self._schema = schema
        self._reader = reader
        self._read_own_creation = read_own_creation
        self._history = history
        self._node_ids: set[str] = set()
        self._making: set[str] = set()  # The operation ids of the creates whose node is new.
        self._landed: dict[str, str] = {}  # The node that existed, by the operation id of a create.
        self._copy_parents: set[str] = set()  # The new nodes that may have copies, since the last start.
        self._earlier_copy_parents: dict[str, PeerPointer] = {}  # Those from before it, by node id.
        self._named: set[str] = set()  # The nodes that the writes since the last start may have moved.

    def __contains__(self, node_id: str) -> bool:
        """Return whether the run has made a node."""
        return node_id in self._node_ids

    def add_earlier_writes(self, operations: Iterable[PlannedOperation]) -> None:
        """Take in the creates from before a resumption. Their events say which of them have found an object."""
        for operation in operations:
            operation_id = operation.operation_id
            if operation.action != "create" or operation_id in self._history.adopted:
                continue
            seen = self._history.seen.get(operation_id)
            node_id = self._history.node_ids.get(operation_id) or (seen and seen.node_id)
            if not node_id:
                continue
            self._node_ids.add(node_id)
            if has_template(operation):
                self._earlier_copy_parents[node_id] = PeerPointer(operation.kind, node_id)

    def add_sent(self, operation: PlannedOperation, peers: SentPeers) -> None:
        """Remember the nodes that a write names. The write could move them to a new parent, so they are no copies."""
        if operation.destination_id is not None:
            self._named.add(operation.destination_id)
        for pointers in peers.values():
            self._named.update(peer.id for peer in pointers)

    def add_written(self, operation: PlannedOperation, node_id: str) -> None:
        """Take in a confirmed write."""
        if operation.operation_id not in self._making:
            return
        self._node_ids.add(node_id)
        if has_template(operation):
            self._copy_parents.add(node_id)

    def was_found(self, create: PlannedOperation, node_id: str) -> bool:
        """Return whether a create has landed on a node that existed before the run."""
        return self._landed.get(create.operation_id) == node_id

    def may_be_copy(self, peers: SentPeers) -> bool:
        """Return whether a create links to a new node that may have copies."""
        return any(peer.id in self._copy_parents for pointers in peers.values() for peer in pointers)

    async def find_target(self, create: PlannedOperation, key: Mapping[str, Any] | None) -> str | None:
        """Return the node on which a create would land now, if any. ``key`` comes from :func:`build_upsert_key`."""
        operation_id = create.operation_id
        node_ids: Sequence[str] = ()
        if key is not None:
            [node_ids] = await NodeLookup(self._reader, self._schema).find([(create.kind, key)])
        if key is None or not node_ids:
            self._making.add(operation_id)
            return None

        node_id = node_ids[0]
        was_free = operation_id in self._making
        self._making.discard(operation_id)
        if was_free and operation_id in self._history.in_doubt:  # An attempt whose answer was lost has made it.
            self._making.add(operation_id)
            self._node_ids.add(node_id)
        elif node_id not in self._node_ids:
            if await self._is_copy(create, key, node_id):
                self._node_ids.add(node_id)
                self._copy_parents.add(node_id)
            else:
                self._landed[operation_id] = node_id
        return node_id

    async def _is_copy(self, create: PlannedOperation, key: Mapping[str, Any], node_id: str) -> bool:
        parent_ids = {part["identity"][NODE_ID] for part in key.values() if is_reference(part)}
        if not parent_ids.isdisjoint(self._copy_parents):
            return node_id not in self._named

        # While this run was stopped, another one may have moved an old node to the new parent.
        parents = [self._earlier_copy_parents[item] for item in parent_ids & self._earlier_copy_parents.keys()]
        return bool(parents) and await self._was_made_since(PeerPointer(create.kind, node_id), parents[0])

    async def _was_made_since(self, node: PeerPointer, parent: PeerPointer) -> bool:
        try:
            node_made_at = await self._read_own_creation(node.kind, node.id)
            parent_made_at = await self._read_own_creation(parent.kind, parent.id)
        except DestinationReadError as error:
            if error.cause is not ResponseCause.PERMISSION_DENIED:
                raise
            return False  # The token may not view accounts.
        return node_made_at is not None and parent_made_at is not None and node_made_at >= parent_made_at


def has_template(create: PlannedOperation) -> bool:
    """Return whether a create copies a template."""
    return any(reference.field == TEMPLATE_FIELD and reference.peers for reference in create.relationships or ())


def build_upsert_key(create: PlannedOperation, peers: SentPeers, schema: DestinationSchema) -> dict[str, Any] | None:
    """Return the key by which Infrahub would find a create's object, or None if the create is not sent as an upsert.

    The key has the ids of the peers that are sent, so no name is looked up a second time.
    """
    kind = schema.kinds[create.kind]
    if needs_client_id(create, kind):
        return None
    key = dict(list_create_keys(create, kind)[0])
    for name in key.keys() & peers.keys():
        references = [{"peer_kind": peer.kind, "identity": {NODE_ID: peer.id}} for peer in peers[name]]
        key[name] = references[0] if len(references) == 1 else references
    return key
