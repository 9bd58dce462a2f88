"""What a run changed, by node id, according to its stored plan and its outcomes."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from ledger.core.schema import TEMPLATE_FIELD, DestinationSchema
from ledger.infrahub.cascades import Link, iter_links
from ledger.infrahub.nodes import NodeLookup, is_readable, list_peers
from ledger.infrahub.objects import NodeReader, PeerPointer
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
        written: The values that the run sent, by node and attribute. A step adds a second one.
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


class ChangeReader:
    """Reads the effects of one run. The destination decides whether an operation with an unknown outcome had any."""

    def __init__(
        self, run: StoredRun, history: OwnershipHistory, reader: NodeReader, schema: DestinationSchema
    ) -> None:
        self._run = run
        self._history = history
        self._schema = schema
        self._changes = RunChanges()
        self._ids: dict[bytes, str] = {}
        self._updates: dict[str, CoverageLine] = {}
        self._lookup = NodeLookup(reader, schema, lambda kind, identity: self._ids.get(object_key(kind, identity)))

    async def read(self) -> RunChanges:
        """Return the effects."""
        run, changes, checksum = self._run, self._changes, self._run.manifest.plan_checksum
        async for raw in run.ledger.iter_coverage_lines(checksum):
            line = CoverageLine.model_validate_json(raw)
            if line.destination_id and line.action in ("update", "none"):
                self._ids[object_key(line.kind, line.identity)] = line.destination_id
            if line.destination_id and line.action == "update":
                self._updates[line.destination_id] = line
        planned = [PlannedOperation.model_validate_json(raw) async for raw in run.ledger.iter_plan_lines(checksum)]
        done = [
            (item, node) for item in planned if item.operation_id in run.outcomes and (node := await self._locate(item))
        ]
        await self._lookup.resolve(reference.value for item, _ in done for reference in item.relationships or ())
        for operation, node in done:
            changes.names[node] = operation.identity
            if operation.cascade:
                changes.removed |= {self._point(item.kind, item.id): item for item in operation.cascade}
            else:
                await self._add_write(operation, node)
        # A delete also drops the references of objects whose own delete or update the run did not reach.
        removed = {node.id: node for node in changes.removed}
        templates: set[tuple[str, str]] = set()
        for holder, name, peer in self._iter_observed_links(planned):
            if holder.id in removed and name == TEMPLATE_FIELD:
                changes.notes[holder].append("the link to its template would make Infrahub copy the template again")
                templates.add((peer.id, holder.id))
            elif holder.id in removed or peer.id in removed:
                changes.dropped.add(Link(holder, name, removed.get(peer.id, peer)))
        changes.dropped -= {link for link in changes.dropped if (link.holder.id, link.peer.id) in templates}
        return changes

    def _point(self, kind: str, node_id: str) -> PeerPointer:
        return PeerPointer(kind, self._history.get_current_id(node_id))

    async def _locate(self, operation: PlannedOperation) -> PeerPointer | None:
        """Return the node that an operation wrote or deleted, or None if it had no effect."""
        kind, outcomes = operation.kind, self._run.outcomes
        node_id = outcomes[operation.operation_id] or operation.destination_id or outcomes.get(operation.target)
        if node_id is None:
            if is_placeholder(operation.identity):
                found = [self._run.derive_id(operation.target)]
            else:
                (found,) = await self._lookup.find([(kind, operation.identity)])
            # A later run may have created the object instead.
            if len(found) != 1 or self._history.get(PeerPointer(kind, found[0])).created_by:
                return None
            node_id = found[0]
        if not operation.cascade:
            self._ids[object_key(kind, operation.identity)] = node_id
        elif not outcomes[operation.operation_id] and await self._lookup.read([(kind, node_id, ())]):
            return None
        return self._point(kind, node_id)

    async def _add_write(self, operation: PlannedOperation, node: PeerPointer) -> None:
        changes, kind, line = self._changes, self._schema.node(node.kind), self._updates.get(operation.target)
        # A create is an upsert, so one that hit a known node did not create it.
        if operation.action == "create" and self._run.outcomes[operation.target] not in self._history.before:
            changes.created.add(node)
        elif line is None and node not in changes.created:
            changes.notes[node].append("the plan did not record its previous values")
            return
        for name, value in operation.field_values.items():
            if line is not None and name not in line.differences:
                continue
            before = None if line is None or name in line.inherited else line.differences[name].observed
            if kind is None or not is_readable(kind, name):
                changes.notes[node].append(f"{name} is no longer in the schema")
            elif name in kind.attributes:
                # Version 0.1.0 did not record whether a value was the object's own.
                is_default = not self._run.manifest.partial_updates and before == kind.attributes[name].default
                changes.previous[node, name] = None if is_default else before
                changes.written[node].setdefault(name, []).append(value)
            elif name not in (operation.payload or ()):
                old = await self._find_links(node, name, before, line.peer_ids.get(name, ()) if line and before else ())
                new = await self._find_links(node, name, value)
                changes.added |= new - old
                changes.dropped |= old - new

    async def _find_links(self, node: PeerPointer, name: str, value: Any, ids: Sequence[str] = ()) -> set[Link]:
        """Return the links in the value of a relationship. ``ids`` are its peers, if the plan recorded them."""
        peers = list_peers(value)
        ids = ids or [peer_id for peer in peers if (peer_id := await self._find_peer(peer))]
        if len(ids) < len(peers):
            self._changes.notes[node].append(f"a peer in {name} has been renamed or deleted")
        kinds = sorted({kind for peer in peers for kind in self._schema.concrete_kinds(peer["peer_kind"])})
        wanted = [(kind, self._history.get_current_id(peer_id), ()) for kind in kinds for peer_id in ids]
        found = await self._lookup.read(wanted) if len(kinds) > 1 else {}
        return {
            Link(node, name, PeerPointer(found[peer_id].kind if peer_id in found else kinds[0], peer_id))
            for _, peer_id, _ in wanted
        }

    async def _find_peer(self, peer: Mapping[str, Any]) -> str | None:
        await self._lookup.resolve([peer])
        if node_id := self._lookup.get_peer_ids(peer).pop():
            return node_id
        key = object_key(peer["peer_kind"], peer["identity"])
        known = await self._run.ledger.find_nodes_by_key(self._run.binding_id, [key])
        return known[key][-1] if known else None

    def _iter_observed_links(self, planned: Sequence[PlannedOperation]) -> Iterator[Link]:
        for item in (item for operation in planned for item in operation.cascade or ()):
            for holder, name, peer in iter_links(item):
                yield Link(self._point(holder.kind, holder.id), name, self._point(peer.kind, peer.id))
        for node_id, line in self._updates.items():
            for name, ids in line.peer_ids.items():
                yield from (Link(self._point(line.kind, node_id), name, self._point("", peer)) for peer in ids)
