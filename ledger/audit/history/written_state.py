"""Reconstruct what runs had written to objects at a point in the event log. ``state`` adds what they have found.

If a field was renamed in the schema, it appears under the name that it had at the requested point.

A linked object also appears under the name that it had at the requested point. A link can be written from either side,
such as a device's ``site`` or the site's ``devices``. The state includes the writes from both sides.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import batched, chain
from typing import Any, Self

from ledger.audit.history.field_names import FieldNames, read_field_names
from ledger.audit.history.links import (
    PeerFinder,
    ReverseWrite,
    identify_peers,
    list_peer_kinds,
    list_peers,
    list_reverse_writes,
    read_link_ends,
)
from ledger.audit.history.node_names import NameParts, NodeNames, collect_name_parts
from ledger.plan.canonical import object_key
from ledger.plan.records import asserted_fields
from ledger.store.history import Deletion, FieldWrite, Milestones, Node, Order, OutcomeByName
from ledger.store.ledger import Ledger

_NODES_PER_QUERY = 2000
_MAX_HOLDERS_OF_A_NAME = 2000


@dataclass(slots=True)
class WrittenState:
    """What the ledger had written to one object, up to a position.

    Attributes:
        identity: What the object was called at the position.
        writes: The last confirmed write of each field, by its present name. A deleted object keeps them.
        in_doubt: The writes with an unknown outcome that have not been overwritten since, likewise, oldest first.
        deletion: The delete that removed the object or may have, unless a later write shows that it did not.
        recorded_delete: The position of a delete that was recorded but not executed, unless a write followed.
        sent_at: The place of the last confirmed create or update that had each field.
        reverse_writes: The writes to other objects that have changed its links.
    """

    node: Node
    identity: dict[str, Any]
    writes: dict[str, FieldWrite] = field(default_factory=dict)
    in_doubt: dict[str, list[FieldWrite]] = field(default_factory=dict)
    deletion: Deletion | None = None
    recorded_delete: int | None = None
    sent_at: dict[str, Order] = field(default_factory=dict)
    reverse_writes: list[ReverseWrite] = field(default_factory=list)

    @property
    def is_deleted(self) -> bool:
        """Whether a delete of the object was confirmed."""
        return self.deletion is not None and self.deletion.confirmed


async def read_node_names(ledger: Ledger, binding_id: int, node_ids: Collection[str], at: int) -> NodeNames:
    """Return what some nodes were called at a position."""
    reader = WrittenStateReader(ledger, binding_id, [], await read_field_names(ledger, binding_id, at))
    return await reader.read_names(node_ids, at)


async def find_outcomes_by_name(ledger: Ledger, node: Node) -> list[OutcomeByName]:
    """Return the outcomes that belong to an object through one of its names, oldest first."""
    if node.node_id is None:
        keys = [object_key(node.kind, node.identity)]
    else:
        keys = [name.object_key for name in await ledger.history.list_node_names(node.binding_id, [node.node_id])]
    outcomes = await ledger.history.list_outcomes_by_name(node.binding_id, keys)
    return [outcome for outcome in outcomes if outcome.node_key == node.key]


@dataclass(frozen=True, slots=True)
class WrittenStateReader:
    """Reads the states of a binding's objects, in batches. It holds what all batches need.

    Attributes:
        written_relationships: The names of all relationships that any run has written. None in a reader for one object.
        names: The node names that have been read so far, by position.
    """

    ledger: Ledger
    binding_id: int
    outcomes: Sequence[OutcomeByName]
    field_names: FieldNames
    written_relationships: set[str] | None = None
    names: dict[int, NodeNames] = field(default_factory=lambda: defaultdict(NodeNames))

    @classmethod
    async def open(cls, ledger: Ledger, binding_id: int, *, names_at: int, only: Node | None = None) -> Self:
        """Return a reader for all objects or for ``only`` one. Fields get the names that they have at ``names_at``."""
        field_names = await read_field_names(ledger, binding_id, names_at)
        if only is not None:
            return cls(ledger, binding_id, await find_outcomes_by_name(ledger, only), field_names)
        outcomes = await ledger.history.list_outcomes_by_name(binding_id)
        return cls(ledger, binding_id, outcomes, field_names, await ledger.links.list_written_relationships(binding_id))

    async def iter_touched_nodes(self, after: int, until: int, kind: str | None) -> AsyncIterator[list[Node]]:
        """Yield the objects that had an outcome or a change of ownership after one position and up to another."""
        outcomes = [outcome for outcome in self.outcomes if after < outcome.position <= until]
        node_ids = set(await self.ledger.history.list_written_node_ids(self.binding_id, after, until))
        node_ids.update(await self.ledger.ownership.list_changed_node_ids(self.binding_id, after, until))
        node_ids.update(outcome.resolved_node_id for outcome in outcomes if outcome.resolved_node_id)
        for batch in batched(sorted(node_ids), _NODES_PER_QUERY, strict=False):
            nodes = await self.ledger.history.list_nodes([self.binding_id], batch)
            yield [node for node in nodes if kind in (None, node.kind)]

        # The ledger never learns the node id of some objects, as after a failed create.
        keys_without_id = {outcome.object_key for outcome in outcomes if outcome.resolved_node_id is None}
        unidentified = []
        for key in keys_without_id:
            matches = await self.ledger.history.match_names(
                [self.binding_id], kind, key=key, limit=_MAX_HOLDERS_OF_A_NAME
            )
            unidentified += [match.node for match in matches if match.node.node_id is None]
        yield unidentified

    async def read_states(
        self, nodes: Sequence[Node], at: int, *, with_single_links: bool = False
    ) -> list[WrittenState]:
        """Return the state of each node at a position."""
        states = await self._read_own_writes(nodes, at)
        await self._add_reverse_writes(states, at, with_single_links=with_single_links)

        peer_ids = await self._add_names(states, at)
        for state in states:
            for write in chain(state.writes.values(), *state.in_doubt.values()):
                peer_ids.update(filter(None, write.peer_ids or ()))
        names = await self.read_names(peer_ids, at)
        for state in states:
            state.identity = names.find_identity(state.node.node_id) or state.identity
            state.writes = {name: _rename_peers(write, names) for name, write in state.writes.items()}
            for name, doubts in state.in_doubt.items():
                state.in_doubt[name] = [_rename_peers(write, names) for write in doubts]
        return states

    async def read_names(self, node_ids: Iterable[str], at: int) -> NodeNames:
        """Return the names at a position, after adding those of some nodes and of the peers in their names."""
        names = self.names[at]
        pending = {node_id for node_id in node_ids if node_id not in names}
        while pending:
            batch = sorted(pending)[:_NODES_PER_QUERY]
            nodes = await self.ledger.history.list_nodes([self.binding_id], batch)
            for unknown_id in set(batch).difference(node.key for node in nodes):
                names.add(unknown_id, None)
            states = await self._read_own_writes(nodes, at)
            peer_ids = await self._add_names(states, at)
            pending = {node_id for node_id in pending | peer_ids if node_id not in names}
        return names

    async def _add_names(self, states: Sequence[WrittenState], at: int) -> set[str]:
        """Add the names of some objects, and return the ids of the peers in them."""
        names = self.names[at]
        unnamed = {state.node.key: state for state in states if state.node.key not in names}
        claimed = await self.ledger.links.read_claimed_names(self.binding_id, unnamed, at)
        known: dict[str, NameParts] = {}
        for node_id, state in unnamed.items():
            written_as = state.identity if state.sent_at else None
            parts = collect_name_parts(state.node.kind, written_as, state.writes, claimed.get(node_id))
            names.add(node_id, parts)
            if parts is not None:
                known[node_id] = parts
        await self._identify_parents(known, at)
        parent_ids: set[str] = set()
        for parts in known.values():
            parent_ids.update(peer_id for peer_id in parts.peer_ids.values() if peer_id)
        return parent_ids

    async def _identify_parents(self, known: dict[str, NameParts], at: int) -> None:
        """Find the peers in names that no run has written and no source claims, as in an enriched object."""
        references = {}
        for node_id, parts in known.items():
            for name, peer_id in parts.peer_ids.items():
                if peer_id is None:
                    references[node_id, name] = parts.identity[name]
        if not references:
            return
        node_ids = {node_id for node_id, _ in references}
        finder = await PeerFinder.load(self.ledger, self.binding_id, references.values(), node_ids)
        for (node_id, name), reference in references.items():
            parts = known[node_id]
            parts.peer_ids[name] = finder.find_peer(node_id, reference, written_at=parts.position, claimed_at=at)

    async def _add_reverse_writes(self, states: Sequence[WrittenState], at: int, *, with_single_links: bool) -> None:
        by_node_id = {state.node.key: state for state in states}
        kinds = {}
        for state in states:
            kinds[state.node.key] = state.node.kind
            for write in state.writes.values():
                kinds |= list_peer_kinds(write.new, write.peer_ids)
        ends = await read_link_ends(self.ledger, self.binding_id, kinds)

        fields: dict[str, dict[str, str]] = {}  # The name of each link in the state, by node id and present name.
        for node_id, state in by_node_id.items():
            kind = state.node.kind
            names = sorted(ends.list_single_links(kind)) if with_single_links else []
            for name, write in state.writes.items():
                if write.peer_ids is not None and self._may_be_written(ends.list_reverse_names(kind, name)):
                    names.append(name)
            fields[node_id] = {ends.get_present_name(kind, name): name for name in names}

        nodes = [state.node for state in states]
        for reverse in await list_reverse_writes(self.ledger, self.binding_id, ends, nodes, fields, until=at):
            state, name = by_node_id[reverse.node_id], fields[reverse.node_id][reverse.field]
            _add_reverse_write(state, name, reverse)

    def _may_be_written(self, relationships: set[str]) -> bool:
        """Return whether any of these relationships may have been written.

        Most links are only ever written from one end, so this usually avoids a search for the other end.
        """
        return self.written_relationships is None or not relationships.isdisjoint(self.written_relationships)

    async def _read_own_writes(self, nodes: Sequence[Node], at: int) -> list[WrittenState]:
        node_ids = [node.node_id for node in nodes if node.node_id]
        renamed_at = self.field_names.list_rename_positions()

        # All three are by ``Node.key``, which is the node id if there is one.
        milestones = await self.ledger.history.read_milestones(self.binding_id, node_ids, at)
        writes: dict[str | None, list[FieldWrite]] = defaultdict(list)
        latest = await self.ledger.history.list_latest_writes(self.binding_id, node_ids, at, renamed_at)
        for write in await identify_peers(self.ledger, self.binding_id, latest, at):
            writes[write.node_id].append(write)
        outcomes: dict[str, list[OutcomeByName]] = defaultdict(list)
        for outcome in self.outcomes:
            if outcome.position <= at:
                outcomes[outcome.node_key].append(outcome)

        return [
            self._build_state(node, milestones.get(node.key, Milestones()), writes[node.key], outcomes[node.key])
            for node in nodes
        ]

    def _build_state(
        self, node: Node, milestones: Milestones, writes: Sequence[FieldWrite], outcomes: Sequence[OutcomeByName]
    ) -> WrittenState:
        state = WrittenState(node, milestones.identity or node.identity)
        unconfirmed = _list_unconfirmed_writes(outcomes, {write.position for write in writes})
        for write in sorted([*writes, *unconfirmed], key=lambda write: write.order):
            _add_write(state, write, self.field_names)

        deletion = milestones.deletion
        # Even a confirmed delete is undone if Infrahub is restored from a backup.
        is_final = deletion is not None and deletion.confirmed and node.is_deleted
        if deletion and (is_final or not _was_written_since(deletion.position, writes)):
            state.deletion = deletion

        recorded_deletes = [outcome.position for outcome in outcomes if outcome.result == "skipped"]
        if milestones.recorded_delete:
            recorded_deletes.append(milestones.recorded_delete)
        if recorded_deletes and not state.is_deleted and not _was_written_since(max(recorded_deletes), writes):
            state.recorded_delete = max(recorded_deletes)
        return state


def _was_written_since(position: int, writes: Sequence[FieldWrite]) -> bool:
    """Return whether a write shows that the object still existed. An unlink does not, because it was never sent."""
    return any(write.confirmed and write.action != "unlink" and write.position >= position for write in writes)


def _add_write(state: WrittenState, write: FieldWrite, field_names: FieldNames) -> None:
    if write.action == "unlink":
        name = _find_unlinked_field(state, write)
    else:
        name = field_names.find_present_name(state.node.kind, write.field, write.position)
    if name is None:
        return
    if write.confirmed:
        state.writes[name] = write
        if write.action != "unlink":
            state.sent_at[name] = write.order
        state.in_doubt.pop(name, None)
    else:
        state.in_doubt.setdefault(name, []).append(write)


def _add_reverse_write(state: WrittenState, name: str, reverse: ReverseWrite) -> None:
    """Apply a write to the other end of the link ``name``, unless the object was deleted or it was set later."""
    order = reverse.write.order
    is_deleted = state.deletion is not None and state.is_deleted and state.deletion.order <= order
    if is_deleted or order < state.sent_at.get(name, Order(0)):
        return
    last = state.writes.get(name)
    peers = list_peers(last.new, last.peer_ids) if last else []
    others = [(reference, peer_id) for reference, peer_id in peers if peer_id != reverse.peer.node_id]
    has_link = len(others) < len(peers) if last else reverse.was_linked
    if has_link == reverse.is_linked:
        return

    write = reverse.to_write()
    is_single = last is None or not isinstance(last.new, list)
    if not is_single:
        peers = others + list_peers(write.new, write.peer_ids)
        write = replace(write, new=[reference for reference, _ in peers], peer_ids=[peer_id for _, peer_id in peers])
    state.reverse_writes.append(reverse)
    if write.confirmed:
        state.writes[name] = write
        # A write that was sent again has settled the doubt about its first attempt.
        for doubt in state.in_doubt.pop(name, []):
            is_later = doubt.order > order
            is_about_whole_list = not is_single and not doubt.link
            if is_later or is_about_whole_list:
                state.in_doubt.setdefault(name, []).append(doubt)
    else:
        state.in_doubt.setdefault(name, []).append(write)


def _rename_peers(write: FieldWrite, names: NodeNames) -> FieldWrite:
    value = names.rename_peers(write.new, write.peer_ids)
    return write if value == write.new else replace(write, new=value)


def _find_unlinked_field(state: WrittenState, unlink: FieldWrite) -> str | None:
    """Return the present name of the link that a delete removed, or None if the state does not have that link.

    An unlink has the field name of the last write that it changes, even if the field was renamed in between.
    """
    names = [name for name, write in state.writes.items() if write.field == unlink.field]
    return max(names, key=lambda name: state.writes[name].order, default=None)


def _list_unconfirmed_writes(outcomes: Sequence[OutcomeByName], known_positions: set[int]) -> list[FieldWrite]:
    """Return what the creates with an unknown outcome sent, unless ``field_write`` has their rows already."""
    writes = []
    for outcome in outcomes:
        if outcome.result != "unknown" or outcome.position in known_positions:
            continue
        for name, value in asserted_fields(outcome.line).items():
            # A new object has no value to clear, and a null relationship is not even sent.
            if value is not None:
                writes.append(
                    FieldWrite(
                        node_id=outcome.resolved_node_id,
                        field=name,
                        position=outcome.position,
                        action=outcome.action,
                        run_id=outcome.run_id,
                        source=outcome.source,
                        recorded_at=outcome.recorded_at,
                        new=value,
                    )
                )
    return writes
