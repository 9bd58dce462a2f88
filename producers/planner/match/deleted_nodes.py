"""Find the source rows that look new, although a person has deleted their objects in Infrahub (ADR 0048).

Suppose that somebody has deleted the port eth1 of sw1. The source's claim on the deleted node remains, and ties the row
of that port to the node. If a person has kept the deletion, the rejected create does the same for a source that has
never claimed the port, such as a snapshot. Both have the id of sw1, so the row is found even after sw1 is renamed.

Only a row id outlasts a rename of the port itself. In a sheet without ids, the renamed row is a new object.
"""

from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence

from ledger.infrahub.composition import Composition
from ledger.lifecycle.held_changes import HeldChange
from ledger.plan.canonical import Identity
from producers.planner.extract.records import ObjectRef
from producers.planner.model import ManualDeletion, Matches, PlanningContext, Row


class AbsentObjects[T]:
    """Finds the rows of objects that the destination lacks, even after a rename of the objects that they link to."""

    def __init__(self, context: PlanningContext, matches: Matches) -> None:
        self._context = context
        self._matches = matches
        self._composition = Composition(context.schema)
        self._by_key: dict[Hashable, T] = {}
        self._kinds: set[str] = set()

    def add(self, item: T, kind: str, identity: Identity, peer_ids: Mapping[str, Sequence[str | None]]) -> None:
        """Add an object with its name, and with the ids of its peers by relationship."""
        if kind in self._context.schema.kinds:
            self._kinds.add(kind)
            self._by_key.update(dict.fromkeys(self._iter_keys(kind, identity, peer_ids), item))

    def add_row_ids(self, item: T, kind: str, row_ids: Mapping[str, str]) -> None:
        """Add the ids that an object has in this source, by endpoint."""
        for endpoint, row_id in row_ids.items():
            self._by_key[kind, endpoint, row_id] = item

    def find(self, row: Row) -> T | None:
        """Return the object of a row. Its id comes first, because it survives a rename of the row itself."""
        if row.kind not in self._kinds:
            return None
        peer_ids = {name: self._matches.get_ids(peers) for name, peers in row.peers.items()}
        row_id = (row.kind, row.record.entry.row_set, row.record.row_id)
        for key in [row_id, *self._iter_keys(row.kind, row.source_ref.identity, peer_ids)]:
            if key in self._by_key:
                return self._by_key[key]
        return None

    def _iter_keys(
        self, kind: str, identity: Identity, peer_ids: Mapping[str, Sequence[str | None]]
    ) -> Iterator[Hashable]:
        known_ids = {name: sorted(filter(None, ids)) for name, ids in peer_ids.items() if ids and all(ids)}
        parent_ids = {name: ids for name, ids in known_ids.items() if name in identity}
        if parent_ids:
            yield ObjectRef.build(kind, {**identity, **parent_ids})
        yield ObjectRef.build(kind, identity)
        relationships = self._context.schema.kinds[kind].relationships
        for name, ids in known_ids.items():
            # The name of a cable is often made from the names of its ends.
            if len(ids) > 1 and name in relationships and self._composition.has_cable_ends(kind, name):
                yield kind, name, frozenset(ids)


def index_claimed_nodes(context: PlanningContext, matches: Matches, node_ids: Iterable[str]) -> AbsentObjects[str]:
    """Return some nodes by the names and the row ids with which this source has claimed them."""
    claimed = AbsentObjects[str](context, matches)
    for node_id in node_ids:
        state, claim = context.claims.get(node_id), context.claims.get_own_claim(node_id)
        if state is None or claim is None or claim.identity is None:
            continue
        claimed.add(node_id, state.kind, claim.identity, {name: [peer_id] for name, peer_id in claim.links.items()})
        claimed.add_row_ids(node_id, state.kind, claim.rows)
    return claimed


class _KeptDeletions:
    """The deletions that people have kept, in the requests of all sources."""

    def __init__(self, context: PlanningContext, matches: Matches) -> None:
        self._context = context
        self._by_node: dict[str, HeldChange] = {}
        self._by_name: dict[ObjectRef, HeldChange] = {}  # Only the keeps that have no node id.
        self._objects = AbsentObjects[HeldChange](context, matches)
        for keep in reversed(context.ledger.decisions.list_keeps(with_others=True)):  # The last one added counts.
            line, kind, identity = keep.change.line, keep.change.kind, keep.operation.identity
            if line is None or keep.change.action != "create":
                continue
            if line.recreates is None:
                self._by_name[ObjectRef.build(kind, identity)] = keep
            elif self._is_still_mapped(line.recreates):
                self._by_node[line.recreates] = keep
                self._objects.add(keep, kind, identity, line.new_peer_ids)

    def _is_still_mapped(self, node_id: str) -> bool:
        """Return False once every source has dropped an object. A later row with its name is then a new object."""
        state = self._context.claims.get(node_id)
        return state is not None and any(claim.identity is not None for claim in state.claims.values())

    def find_for_node(self, row: Row, node_id: str) -> HeldChange | None:
        """Return the keep of a deleted node that this source has claimed for a row."""
        if node_id in self._by_node:
            return self._by_node[node_id]
        claim = self._context.claims.get_own_claim(node_id)  # It has the name under which the node was deleted.
        old_ref = ObjectRef.build(row.kind, claim.identity) if claim and claim.identity else row.ref
        return self._by_name.get(row.ref) or self._by_name.get(old_ref)

    def find_for_new_row(self, row: Row) -> HeldChange | None:
        """Return the keep of an object that only other sources have claimed."""
        keep = self._by_name.get(row.ref)
        if keep is not None and keep.approval.request.source != self._context.source:
            return keep
        return self._objects.find(row)


def find_deletions(context: PlanningContext, matches: Matches, unmatched: Sequence[Row]) -> dict[Row, ManualDeletion]:
    """Return the ``unmatched`` rows whose objects were deleted by hand, each with its deletion."""
    if not unmatched:
        return {}
    deleted_ids = context.claims.own.difference(context.destination.nodes, context.default_only)
    claimed = index_claimed_nodes(context, matches, deleted_ids)
    kept = _KeptDeletions(context, matches)
    deletions = {}
    for row in unmatched:
        if node_id := claimed.find(row):
            deletions[row] = ManualDeletion(node_id, kept.find_for_node(row, node_id))
        elif keep := kept.find_for_new_row(row):
            deletions[row] = ManualDeletion(keep.change.line.recreates if keep.change.line else None, keep)
    return deletions
