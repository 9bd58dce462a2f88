"""What a run changed, by node id, according to its stored plan and its outcomes."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ledger.core.schema import TEMPLATE_FIELD, DestinationSchema
from ledger.infrahub.cascades import Link, iter_links
from ledger.infrahub.nodes import NodeLookup, NodeReader, PeerPointer, is_readable, list_peers
from ledger.plan.canonical import Identity, object_key
from ledger.plan.coverage import CoverageLine
from ledger.plan.manifest import PlanManifest
from ledger.plan.model import PlannedOperation, RemovedObject, is_placeholder
from ledger.store.ledger import Ledger
from producers.revert.ownership import OwnershipHistory


@dataclass(frozen=True, slots=True)
class StoredRun:
    """A run that has ended.

    Attributes:
        outcomes: The node of each applied operation by operation id, or None if the outcome is unknown.
        derive_id: Returns the node id that the writer gives to a create without a key, by operation id.
    """

    ledger: Ledger
    binding_id: int
    manifest: PlanManifest
    outcomes: Mapping[str, str | None]
    derive_id: Callable[[str], str]


@dataclass(slots=True)
class RunChanges:
    """The effects of a run. An object that an earlier revert created again has its current id.

    Attributes:
        written: The values that the run sent, by node and attribute. There are several if it wrote in steps.
        previous: The values that they replaced. None stands for a default too.
        added, dropped: Links, each by the end that the plan has.
        names: The identity of each object in the plan.
        notes: What cannot be restored, by node.
    """

    created: set[PeerPointer] = field(default_factory=set)
    removed: dict[PeerPointer, RemovedObject] = field(default_factory=dict)
    written: dict[PeerPointer, dict[str, list[Any]]] = field(default_factory=lambda: defaultdict(dict))
    previous: dict[tuple[PeerPointer, str], Any] = field(default_factory=dict)
    added: set[Link] = field(default_factory=set)
    dropped: set[Link] = field(default_factory=set)
    names: dict[PeerPointer, Identity] = field(default_factory=dict)
    notes: dict[PeerPointer, list[str]] = field(default_factory=lambda: defaultdict(list))

    def list_node_ids(self) -> set[str]:
        """Return the ids of the objects that the run wrote, deleted, linked or unlinked."""
        node_ids = {node.id for node in (*self.names, *self.removed)}
        for link in self.added | self.dropped:
            node_ids.update((link.holder.id, link.peer.id))
        return node_ids


class ChangedLinks:
    """The links that a run changed, seen from both of their ends.

    Attributes:
        added, dropped: Both ends of each link.
        by_holder: The ends that a revert must check, by holder and relationship. These are the references, which it
            writes, and the ends with cardinality one, which a restored link could displace.
    """

    def __init__(self, changes: RunChanges, schema: DestinationSchema) -> None:
        self._schema = schema
        self.added = self.list_ends(changes.added)
        self.dropped = self.list_ends(changes.dropped)
        self.by_holder: dict[PeerPointer, dict[str, set[Link]]] = defaultdict(dict)
        for link in self.added | self.dropped:
            if self.is_reference(link) or self.is_single(link):
                self.by_holder[link.holder].setdefault(link.field, set()).add(link)

    def list_ends(self, links: Iterable[Link]) -> set[Link]:
        """Return both ends of the links that the schema still has."""
        ends: set[Link] = set()
        for link in links:
            kind = self._schema.node(link.holder.kind)
            if kind and link.field in kind.relationships:
                ends.update(link.list_ends(self._schema))
        return ends

    def is_reference(self, link: Link) -> bool:
        """Return whether the holder depends on the peer, as a device does on its rack."""
        return link.is_dependency(self._schema)

    def is_single(self, link: Link) -> bool:
        """Return whether the holder's relationship has cardinality one."""
        return self._schema.kinds[link.holder.kind].relationships[link.field].cardinality == "one"


class ChangeReader:
    """Reads the effects of one run. The destination decides whether an operation with an unknown outcome had any."""

    def __init__(
        self, run: StoredRun, history: OwnershipHistory, reader: NodeReader, schema: DestinationSchema
    ) -> None:
        self._run = run
        self._history = history
        self._schema = schema
        self._changes = RunChanges()
        self._ids: dict[bytes, str] = {}  # The node that each object key meant to the run.
        self._updates: dict[str, CoverageLine] = {}  # By node id.
        self._lookup = NodeLookup(reader, schema, lambda kind, identity: self._ids.get(object_key(kind, identity)))

    async def read(self) -> RunChanges:
        """Return the effects."""
        await self._read_updates()
        lines = self._run.ledger.iter_plan_lines(self._run.manifest.plan_checksum)
        planned = [PlannedOperation.model_validate_json(line) async for line in lines]
        effective = []
        for operation in planned:
            node = await self._locate(operation) if operation.operation_id in self._run.outcomes else None
            if node is not None:
                effective.append((operation, node))

        await self._identify_peers([operation for operation, _ in effective])
        for operation, node in effective:
            self._changes.names[node] = operation.identity
            if operation.cascade:  # A delete.
                self._changes.removed |= {self._point(item.kind, item.id): item for item in operation.cascade}
            else:
                await self._add_write(operation, node)
        self._add_links_of_removed_objects(planned)
        return self._changes

    def _point(self, kind: str, node_id: str) -> PeerPointer:
        """Return a pointer to a node, or to the one with which an earlier revert has replaced it."""
        return PeerPointer(kind, self._history.get_current_id(node_id))

    async def _read_updates(self) -> None:
        """Read what the plan observed about the objects that it updates."""
        async for text in self._run.ledger.iter_coverage_lines(self._run.manifest.plan_checksum):
            line = CoverageLine.model_validate_json(text)
            if line.destination_id and line.action == "update":
                self._ids[object_key(line.kind, line.identity)] = line.destination_id
                self._updates[line.destination_id] = line

    async def _locate(self, operation: PlannedOperation) -> PeerPointer | None:
        """Return the node that an attempted operation wrote or deleted, or None if it had no effect."""
        outcomes = self._run.outcomes
        confirmed_id = outcomes[operation.operation_id]
        # The target of a step is the operation that creates its object.
        node_id = confirmed_id or operation.destination_id or outcomes.get(operation.target)
        node_id = node_id or await self._find_unconfirmed_create(operation)
        if node_id is None:
            return None
        is_delete = bool(operation.cascade)
        if not is_delete:
            self._ids[object_key(operation.kind, operation.identity)] = node_id
        elif confirmed_id is None and await self._lookup.read([(operation.kind, node_id, ())]):
            return None  # The outcome of the delete is unknown, and the object is still there.
        return self._point(operation.kind, node_id)

    async def _find_unconfirmed_create(self, operation: PlannedOperation) -> str | None:
        if is_placeholder(operation.identity):
            found = [self._run.derive_id(operation.target)]
        else:
            [found] = await self._lookup.find([(operation.kind, operation.identity)])
        if len(found) != 1:
            return None
        # A later run may have created the object instead.
        await self._history.fetch(found)
        return None if self._history.get(PeerPointer(operation.kind, found[0])).created_by else found[0]

    async def _identify_peers(self, operations: Sequence[PlannedOperation]) -> None:
        """Find the nodes that the operations linked to.

        The ids that the ledger recorded come first, because a peer may have been renamed since, and another object
        may have its name. A search by name remains for peers that the ledger did not know, or that no longer exist.
        """
        recorded: dict[bytes, PeerPointer] = {}
        for write in await self._run.ledger.list_written_links(self._run.binding_id, self._run.manifest.run_id):
            for peer, peer_id in zip(list_peers(write.new), write.peer_ids or (), strict=True):
                key = object_key(peer["peer_kind"], peer["identity"])
                if peer_id and key not in self._ids:
                    recorded[key] = self._point(peer["peer_kind"], peer_id)
        wanted = [(kind, peer.id, ()) for peer in recorded.values() for kind in self._schema.concrete_kinds(peer.kind)]
        existing = await self._lookup.read(wanted)
        self._ids |= {key: peer.id for key, peer in recorded.items() if peer.id in existing}
        await self._lookup.resolve(reference.value for item in operations for reference in item.relationships or ())

    async def _add_write(self, operation: PlannedOperation, node: PeerPointer) -> None:
        changes = self._changes
        line = self._updates.get(operation.target)  # What the plan observed, or None unless it planned an update.
        # A create is an upsert, so one that hit a known node did not create it.
        if operation.action == "create" and not self._history.was_known(self._run.outcomes[operation.target] or ""):
            changes.created.add(node)
        elif line is None and node not in changes.created:
            changes.notes[node].append("the plan did not record its previous values")
            return

        kind = self._schema.node(node.kind)
        for name, value in operation.field_values.items():
            if line is not None and name not in line.differences:
                continue  # The field had this value already.
            previous = None if line is None or name in line.inherited else line.differences[name].observed
            if kind is None or not is_readable(kind, name):
                changes.notes[node].append(f"{name} is no longer in the schema")
            elif name in kind.attributes:
                # Only a plan with partial updates records whether a value was the object's own or its default.
                is_default = not self._run.manifest.partial_updates and previous == kind.attributes[name].default
                changes.previous[node, name] = None if is_default else previous
                changes.written[node].setdefault(name, []).append(value)
            elif name not in (operation.payload or ()):  # A null relationship in the payload is never sent.
                previous_ids = line.peer_ids.get(name, ()) if line and previous else ()
                old = await self._find_links(node, name, previous, previous_ids)
                new = await self._find_links(node, name, value)
                changes.added |= new - old
                changes.dropped |= old - new

    async def _find_links(self, node: PeerPointer, name: str, value: Any, peer_ids: Sequence[str] = ()) -> set[Link]:
        """Return the links in the value of a relationship. ``peer_ids`` are its peers, if the plan recorded them."""
        peers = list_peers(value)
        if not peer_ids:
            found = [await self._find_peer(peer) for peer in peers]
            peer_ids = [peer_id for peer_id in found if peer_id]
        if len(peer_ids) < len(peers):
            self._changes.notes[node].append(f"a peer in {name} has been renamed or deleted")

        current_ids = [self._history.get_current_id(peer_id) for peer_id in peer_ids]
        kinds = sorted({kind for peer in peers for kind in self._schema.concrete_kinds(peer["peer_kind"])})
        if not kinds:
            return set()
        # If the peers can be of several kinds, only the destination knows which is which.
        peer_kinds = dict.fromkeys(current_ids, kinds[0])
        if len(kinds) > 1:
            observed = await self._lookup.read((kind, peer_id, ()) for kind in kinds for peer_id in current_ids)
            peer_kinds |= {peer_id: peer.kind for peer_id, peer in observed.items()}
        return {Link(node, name, PeerPointer(kind, peer_id)) for peer_id, kind in peer_kinds.items()}

    async def _find_peer(self, peer: Mapping[str, Any]) -> str | None:
        """Return the node that has a name now, or else the last one that had it."""
        await self._lookup.resolve([peer])
        if node_id := self._lookup.get_peer_ids(peer).pop():
            return node_id
        key = object_key(peer["peer_kind"], peer["identity"])
        ids_by_key = await self._run.ledger.find_nodes_by_key(self._run.binding_id, [key])
        return ids_by_key[key][-1] if ids_by_key else None

    def _add_links_of_removed_objects(self, planned: Sequence[PlannedOperation]) -> None:
        """Record every observed link to or from a removed object as dropped, apart from the link to its template."""
        changes = self._changes
        removed = {node.id: node for node in changes.removed}
        template_ends: set[tuple[str, str]] = set()
        for holder, name, peer in self._iter_observed_links(planned):
            if holder.id in removed and name == TEMPLATE_FIELD:
                changes.notes[holder].append("the link to its template would make Infrahub copy the template again")
                template_ends.add((peer.id, holder.id))
            elif holder.id in removed or peer.id in removed:
                changes.dropped.add(Link(holder, name, removed.get(peer.id, peer)))
        changes.dropped = {link for link in changes.dropped if (link.holder.id, link.peer.id) not in template_ends}

    def _iter_observed_links(self, planned: Sequence[PlannedOperation]) -> Iterator[Link]:
        """Yield the links that the plan saw, also for operations that the run did not reach.

        A delete drops the references of an object even if the run stopped before that object's own delete or update.
        """
        for operation in planned:
            for item in operation.cascade or ():
                for holder, name, peer in iter_links(item):
                    yield Link(self._point(holder.kind, holder.id), name, self._point(peer.kind, peer.id))
        for node_id, line in self._updates.items():
            for name, peer_ids in line.peer_ids.items():
                for peer_id in peer_ids:
                    # The coverage has no kind for a peer id. The caller takes it from the removed object.
                    yield Link(self._point(line.kind, node_id), name, self._point("", peer_id))
