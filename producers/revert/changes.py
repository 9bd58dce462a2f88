"""Reading of what a run changed, from its stored plan and its outcomes.

A plan names peers by key: "set the site of sw1 to ams". Its coverage report has the previous values: "it was lon". The
result is by node id instead, because keys may have changed since: sw1's node has gained a link to the node of ams, and
has lost one to the node of lon.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from ledger.core.schema import TEMPLATE_FIELD, DestinationSchema
from ledger.infrahub.cascades import Link, iter_links
from ledger.infrahub.nodes import NodeLookup, NodeReader, PeerPointer, is_readable, list_peers
from ledger.plan.canonical import object_key
from ledger.plan.coverage import CoverageLine
from ledger.plan.model import PlannedOperation, RemovedObject, is_placeholder
from producers.revert.model import ChangedValue, Note, RunChanges, StoredRun
from producers.revert.ownership import OwnershipHistory


async def read_changes(
    run: StoredRun, history: OwnershipHistory, reader: NodeReader, schema: DestinationSchema
) -> RunChanges:
    """Return the effects of a run. The destination decides whether an operation with an unknown outcome had any."""
    lines = run.ledger.iter_plan_lines(run.manifest.plan_checksum)
    planned = [PlannedOperation.model_validate_json(line) async for line in lines]
    attempted = [operation for operation in planned if operation.operation_id in run.outcomes]
    updates = await _read_update_lines(run)

    # Ids come before a search by key, because a peer may have been renamed since, and another may have its key.
    known_ids = await _read_linked_ids(run, history, NodeLookup(reader, schema), schema)
    known_ids |= _list_written_ids(run, history, attempted, updates)
    lookup = NodeLookup(reader, schema, lambda kind, identity: known_ids.get(object_key(kind, identity)))
    await lookup.resolve(link.value for item in attempted for link in item.relationships or ())  # In few requests.

    collector = _Collector(run, history, lookup, schema)
    for operation in attempted:
        if operation.cascade:
            await collector.add_delete(operation, operation.cascade)
    for operation in attempted:  # After the deletes, because a write can drop its link to a deleted object.
        if not operation.cascade:
            await collector.add_write(operation, updates.get(operation.target))
    collector.add_links_of_removed_objects(planned, updates)
    return collector.changes


async def _read_update_lines(run: StoredRun) -> dict[str, CoverageLine]:
    """Return what the plan observed about the objects that it updates, by their node id as of the run."""
    updates = {}
    async for text in run.ledger.iter_coverage_lines(run.manifest.plan_checksum):
        line = CoverageLine.model_validate_json(text)
        if line.destination_id and line.action == "update":
            updates[line.destination_id] = line
    return updates


async def _read_linked_ids(
    run: StoredRun, history: OwnershipHistory, lookup: NodeLookup, schema: DestinationSchema
) -> dict[bytes, str]:
    """Return the ids that the ledger recorded for the peers in the run's writes, by object key, if they still exist."""
    recorded: dict[bytes, PeerPointer] = {}
    for write in await run.ledger.list_written_links(run.binding_id, run.manifest.run_id):
        for peer, peer_id in zip(list_peers(write.new), write.peer_ids or (), strict=True):
            if peer_id:
                key = object_key(peer["peer_kind"], peer["identity"])
                recorded[key] = PeerPointer(peer["peer_kind"], history.get_current_id(peer_id))
    wanted = [(kind, peer.id, ()) for peer in recorded.values() for kind in schema.concrete_kinds(peer.kind)]
    existing = await lookup.read(wanted)
    return {key: peer.id for key, peer in recorded.items() if peer.id in existing}


def _list_written_ids(
    run: StoredRun,
    history: OwnershipHistory,
    attempted: Sequence[PlannedOperation],
    updates: Mapping[str, CoverageLine],
) -> dict[bytes, str]:
    """Return the ids of the objects that the plan updates or that the run has created, by object key."""
    ids = {object_key(line.kind, line.identity): node_id for node_id, line in updates.items()}
    for operation in attempted:
        node_id = _get_recorded_id(run, operation)
        if node_id and not operation.cascade:
            ids[object_key(operation.kind, operation.identity)] = node_id
    return {key: history.get_current_id(node_id) for key, node_id in ids.items()}


def _get_recorded_id(run: StoredRun, operation: PlannedOperation) -> str | None:
    """Return the node of an attempted operation as of the run, or None for a create whose outcome is unknown."""
    # The target of a step is the operation that creates its object.
    return run.outcomes[operation.operation_id] or operation.destination_id or run.outcomes.get(operation.target)


class _FieldWrite(NamedTuple):
    """A value that an operation sent, and the one that it replaced, with the ids of its peers if the plan has them."""

    name: str
    value: Any
    previous: Any = None
    previous_peer_ids: Sequence[str] = ()


def _list_updated_fields(operation: PlannedOperation, line: CoverageLine) -> list[_FieldWrite]:
    """Return the fields of an update that did not have their value already."""
    writes = []
    for name, value in operation.field_values.items():
        if name in line.differences:
            previous = None if name in line.inherited else line.differences[name].observed
            writes.append(_FieldWrite(name, value, previous, line.peer_ids.get(name, ())))
    return writes


class _Collector:
    """Adds the effects of operations to ``changes``. ``lookup`` finds the node that a key meant to the run."""

    def __init__(
        self, run: StoredRun, history: OwnershipHistory, lookup: NodeLookup, schema: DestinationSchema
    ) -> None:
        self.changes = RunChanges()
        self._run = run
        self._history = history
        self._lookup = lookup
        self._schema = schema

    def _point(self, kind: str, node_id: str) -> PeerPointer:
        """Return a pointer to a node of the run, or to the one with which an earlier revert has replaced it."""
        return PeerPointer(kind, self._history.get_current_id(node_id))

    async def add_delete(self, operation: PlannedOperation, cascade: Sequence[RemovedObject]) -> None:
        """Record the objects that a delete removed."""
        is_unknown = self._run.outcomes[operation.operation_id] is None
        if is_unknown and await self._lookup.read([(operation.kind, operation.target, ())]):
            return  # The object is still there.
        for item in cascade:
            node = self._point(item.kind, item.id)
            self.changes.removed[node] = item
            self.changes.identities[node] = item.identity

    async def add_write(self, operation: PlannedOperation, line: CoverageLine | None) -> None:
        """Record a create, an update or a step. ``line`` is what the plan observed, if it planned an update."""
        node_id = _get_recorded_id(self._run, operation) or await self._find_unconfirmed_create(operation)
        if node_id is None:
            return
        node = self._point(operation.kind, node_id)
        self.changes.identities[node] = operation.identity
        # A create is an upsert, so one that hit a known node did not create it.
        if operation.action == "create" and not self._history.was_known(node_id):
            self.changes.created.add(node)

        if line is not None:
            writes = _list_updated_fields(operation, line)
        elif node in self.changes.created:
            writes = [_FieldWrite(name, value) for name, value in operation.field_values.items()]
        else:
            self.changes.notes.append(Note(node, "the plan did not record its previous values"))
            return

        kind = self._schema.node(node.kind)
        for write in writes:
            if kind is None or not is_readable(kind, write.name):
                self.changes.notes.append(Note(node, f"{write.name} is no longer in the schema"))
            elif write.name in kind.attributes:
                self._add_value(node, write, kind.attributes[write.name].default)
            elif write.name not in (operation.payload or ()):  # A null relationship in the payload is never sent.
                await self._add_links(node, write)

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

    def _add_value(self, node: PeerPointer, write: _FieldWrite, default: Any) -> None:
        # Only a plan with partial updates records whether a value was the object's own or its default.
        is_default = not self._run.manifest.partial_updates and write.previous == default
        values = self.changes.values.setdefault(node, {})
        earlier_steps = values[write.name].written if write.name in values else ()
        values[write.name] = ChangedValue(None if is_default else write.previous, (*earlier_steps, write.value))

    async def _add_links(self, node: PeerPointer, write: _FieldWrite) -> None:
        old_peers, new_peers = list_peers(write.previous), list_peers(write.value)
        old_ids = [self._history.get_current_id(peer_id) for peer_id in write.previous_peer_ids]
        if not old_ids:
            old_ids = await self._find_peer_ids(old_peers)
        new_ids = await self._find_peer_ids(new_peers)
        if len(old_ids) < len(old_peers) or len(new_ids) < len(new_peers):
            self.changes.notes.append(Note(node, f"a peer in {write.name} has been renamed or deleted"))

        for peer in await self._find_kinds(set(new_ids) - set(old_ids), new_peers):
            self.changes.added_as_written.add(Link(node, write.name, peer))
        for peer in await self._find_kinds(set(old_ids) - set(new_ids), old_peers):
            self.changes.dropped_as_written.add(Link(node, write.name, peer))

    async def _find_peer_ids(self, peers: Sequence[Mapping[str, Any]]) -> list[str]:
        """Return the node that each key meant, or else the last one that had it. Unknown peers are left out."""
        await self._lookup.resolve(peers)
        peer_ids = []
        for peer in peers:
            if node_id := self._lookup.get_peer_ids(peer).pop():
                peer_ids.append(node_id)
                continue
            key = object_key(peer["peer_kind"], peer["identity"])
            if ids_by_key := await self._run.ledger.find_nodes_by_key(self._run.binding_id, [key]):
                peer_ids.append(ids_by_key[key][-1])
        return [self._history.get_current_id(peer_id) for peer_id in peer_ids]

    async def _find_kinds(self, peer_ids: set[str], peers: Sequence[Mapping[str, Any]]) -> list[PeerPointer]:
        """Return pointers for the ids of some of ``peers``. The plan does not say which id is which peer."""
        kinds = sorted({kind for peer in peers for kind in self._schema.concrete_kinds(peer["peer_kind"])})
        if len(kinds) <= 1:
            return [PeerPointer(kind, peer_id) for kind in kinds for peer_id in peer_ids]
        existing = await self._lookup.read((kind, peer_id, ()) for kind in kinds for peer_id in peer_ids)
        pointers = []
        for peer_id in peer_ids:
            candidates = [PeerPointer(kind, peer_id) for kind in kinds]
            removed = [pointer for pointer in candidates if pointer in self.changes.removed]
            if peer_id in existing:
                pointers.append(PeerPointer(existing[peer_id].kind, peer_id))
            elif removed:
                pointers.append(removed[0])
            else:  # It has been deleted since. No link to it can be restored, so any of the kinds will do.
                pointers.append(candidates[0])
        return pointers

    def add_links_of_removed_objects(
        self, planned: Sequence[PlannedOperation], updates: Mapping[str, CoverageLine]
    ) -> None:
        """Record every observed link to or from a removed object as dropped, apart from the link to its template.

        A delete drops the references to an object even if the run stopped before their holder's own delete or update.
        This therefore looks at the whole plan, and not only at the attempted operations.
        """
        changes = self.changes
        removed = {node.id: node for node in changes.removed}
        dropped = changes.dropped_as_written | set(self._iter_updated_links(updates, removed))
        template_ends: set[tuple[str, str]] = set()  # The ids of a template and of a removed object made from it.
        for link in self._iter_cascade_links(planned):
            if link.holder.id in removed and link.field == TEMPLATE_FIELD:
                text = "the link to its template would make Infrahub copy the template again"
                changes.notes.append(Note(link.holder, text))
                template_ends.add((link.peer.id, link.holder.id))
            elif link.holder.id in removed or link.peer.id in removed:
                dropped.add(link)
        changes.dropped_as_written = {link for link in dropped if (link.holder.id, link.peer.id) not in template_ends}

    def _iter_updated_links(
        self, updates: Mapping[str, CoverageLine], removed: Mapping[str, PeerPointer]
    ) -> Iterator[Link]:
        """Yield the links to removed objects in the relationships that the plan updates."""
        for node_id, line in updates.items():
            for name, peer_ids in line.peer_ids.items():
                for peer_id in removed.keys() & map(self._history.get_current_id, peer_ids):
                    yield Link(self._point(line.kind, node_id), name, removed[peer_id])

    def _iter_cascade_links(self, planned: Sequence[PlannedOperation]) -> Iterator[Link]:
        """Yield the links of the objects that the plan deletes."""
        for operation in planned:
            for item in operation.cascade or ():
                for holder, name, peer in iter_links(item):
                    yield Link(self._point(holder.kind, holder.id), name, self._point(peer.kind, peer.id))
