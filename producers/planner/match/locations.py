"""Recognises a renamed location by its contents, in a source that has no row ids (ADR 0027).

A sheet of devices says nothing about a site apart from its name. Suppose that the column ``Site`` is edited::

    Name  Site              Rack
    sw1   York -> York DC   R1
    sw2   York -> York DC   R2
    sw3   York -> Selby     R1

York is dropped, and York DC and Selby are new. York DC *succeeds* York, because all of the following are true:

* More than half of the objects that leave York move to York DC. An object in a rack is also in the rack's site.
* Those objects are more than half of the existing objects that arrive in York DC. New objects do not count.
* At least two objects move. Otherwise, moving the only switch of a rack would look like renaming the rack.

Requiring that every object moves would be brittle: one typo, or one device that really moves, would hide the rename.

Once York is matched with York DC, its racks match by their keys, unless the name of a rack includes the name of the
site, as in ``York/R2``. A rack in a renamed site therefore needs less evidence. It is recognised by the rest of its
name, even if it is empty, or else by a single object.

Only locations are recognised by their contents. Giving every device a new platform or role looks the same in a sheet,
but is not a rename.

A placeholder that is named after its site, such as the location ``Liege/unassigned-floor``, is not always renamed with
that site. Its racks then move to a new placeholder, and the empty one stays until it is pruned. The same applies to a
placeholder VLAN group whose mapping entry reads the VLANs instead of the sites.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from functools import cached_property
from typing import NamedTuple

from ledger.plan.describe import is_reference
from ledger.plan.split import find_reachable
from producers.planner.extract.records import NodeRecord, ObjectRef
from producers.planner.match.derived_names import list_words
from producers.planner.model import Matches, ObjectId, PlanningContext, Row

_LOCATION_PREFIX = "Location"
"""The start of the name of a kind of location, or of its generic."""

_MIN_MOVED_OBJECTS = 2


class Predecessor(NamedTuple):
    """A dropped location that a new location may succeed, with the evidence as a phrase for messages."""

    node: NodeRecord
    evidence: str


class _LocalName(NamedTuple):
    """The name of a location within its parent: the words of ``York/R2`` that are not words of ``York``."""

    kind: str
    parent_id: str
    words: tuple[str, ...]


class LocationMoves:
    """Compares the locations that objects have in Infrahub with the locations in their rows.

    Nothing is counted until a new location is asked about.
    """

    def __init__(self, context: PlanningContext, matches: Matches) -> None:
        self._context = context
        self._matches = matches

    def find_predecessors(self, row: Row) -> list[Predecessor]:
        """Return the dropped locations of a new row's kind that the row may succeed. Other kinds have none."""
        if row.kind not in self._location_kinds:
            return []
        renamed_parents = [ref for ref in self._list_row_locations(row) if self._is_renamed(ref)]
        predecessors = []
        for parent in renamed_parents:
            name = _build_local_name(row.ref, parent, self._matches.get_id(parent))
            for node in self._dropped_by_local_name.get(name, ()):
                predecessors.append(Predecessor(node, "is in a renamed location, and has the same name as"))
        if predecessors:
            return predecessors

        min_objects = 1 if renamed_parents else _MIN_MOVED_OBJECTS
        for old_id, count in self._majorities.get(self._matches.get_id(row.ref), {}).items():
            if count >= min_objects:
                predecessors.append(Predecessor(self._dropped[old_id], "contains mostly the same objects as"))
        return predecessors

    @cached_property
    def _location_kinds(self) -> set[str]:
        kinds = set()
        for kind in self._context.schema.kinds.values():
            if any(name.startswith(_LOCATION_PREFIX) for name in (kind.kind, *kind.inherit_from)):
                kinds.add(kind.kind)
        return kinds

    @cached_property
    def _dropped(self) -> Mapping[str, NodeRecord]:
        return {node.id: node for node in self._matches.unmatched if node.kind in self._location_kinds}

    def _is_renamed(self, ref: ObjectRef) -> bool:
        node = self._matches.nodes_by_ref.get(ref)
        return node is not None and node.ref != ref

    # The contents

    @cached_property
    def _majorities(self) -> Mapping[ObjectId, Mapping[str, int]]:
        """The number of objects that move, by new and old location, if they are the majority in both locations."""
        departures: Counter[str] = Counter()
        arrivals: Counter[ObjectId] = Counter()
        moves: Counter[tuple[str, ObjectId]] = Counter()
        for (old_ids, new_ids), count in self._count_objects().items():
            dropped = find_reachable(self._old_parents, old_ids) & self._dropped.keys()
            added = find_reachable(self._new_parents, new_ids) & self._added.keys()
            for new_id in added:
                arrivals[new_id] += count
            for old_id in dropped:
                departures[old_id] += count
                for new_id in added:
                    moves[old_id, new_id] += count

        majorities: dict[ObjectId, dict[str, int]] = defaultdict(dict)
        for (old_id, new_id), count in sorted(moves.items()):
            is_same_kind = self._dropped[old_id].kind == self._added[new_id].kind
            if is_same_kind and 2 * count > departures[old_id] and 2 * count > arrivals[new_id]:
                majorities[new_id][old_id] = count
        return majorities

    def _count_objects(self) -> Counter[tuple[frozenset[str], frozenset[ObjectId]]]:
        """Count the matched objects by the locations that they have linked to so far, and that their rows link to."""
        counts: Counter[tuple[frozenset[str], frozenset[ObjectId]]] = Counter()
        for node_id, row in self._matches.rows_by_node.items():
            new_ids = frozenset(self._matches.get_ids(self._list_row_locations(row)))
            if not new_ids:  # The row does not tell where the object is now.
                continue
            node = self._matches.destination.nodes[node_id]
            old_ids = frozenset(self._list_node_locations(node))
            if old_ids != new_ids:  # A manual move in Infrahub must not hide a rename.
                old_ids = frozenset(self._list_claimed_locations(node)) or old_ids
            counts[old_ids, new_ids] += 1
        return counts

    @cached_property
    def _added(self) -> Mapping[ObjectId, Row]:
        added = {}
        for row in self._matches.rows:
            if row.kind in self._location_kinds and self._matches.get_node(row) is None:
                added[self._matches.get_id(row.ref)] = row
        return added

    @cached_property
    def _old_parents(self) -> Mapping[str, list[str]]:
        parents = {}
        for node in self._matches.destination.nodes.values():
            if node.kind in self._location_kinds:
                parents[node.id] = self._list_node_locations(node)
        return parents

    @cached_property
    def _new_parents(self) -> Mapping[ObjectId, list[ObjectId]]:
        parents = dict(self._old_parents)  # A location without a row stays where it is.
        for row in self._matches.rows:
            if row.kind in self._location_kinds:
                parents[self._matches.get_id(row.ref)] = self._matches.get_ids(self._list_row_locations(row))
        return parents

    # The names

    @cached_property
    def _dropped_by_local_name(self) -> Mapping[_LocalName, list[NodeRecord]]:
        nodes = defaultdict(list)
        for node in self._dropped.values():
            for parent_id in self._list_node_locations(node):
                parent = self._matches.destination.get_ref(parent_id)
                if node.ref is not None and parent is not None:
                    nodes[_build_local_name(node.ref, parent, parent_id)].append(node)
        return nodes

    # The locations that an object links to. A list of locations does not say where an object is.

    def _list_row_locations(self, row: Row) -> list[ObjectRef]:
        relationships = self._context.schema.kinds[row.kind].relationships
        locations: list[ObjectRef] = []
        for name, peers in row.peers.items():
            if relationships[name].cardinality == "one":
                locations += [peer for peer in peers if peer.kind in self._location_kinds]
        return locations

    def _list_node_locations(self, node: NodeRecord) -> list[str]:
        return [peer.id for peer in node.one.values() if peer is not None and peer.kind in self._location_kinds]

    def _list_claimed_locations(self, node: NodeRecord) -> Iterable[str]:
        claim = self._context.claims.get_own_claim(node.id)
        return [] if claim is None else [peer_id for peer_id in claim.links.values() if peer_id in self._old_parents]


def _build_local_name(ref: ObjectRef, parent: ObjectRef, parent_id: str) -> _LocalName:
    words = _list_name_words(ref)
    for word in _list_name_words(parent):
        if word in words:
            words.remove(word)
    return _LocalName(ref.kind, parent_id, tuple(words))


def _list_name_words(ref: ObjectRef) -> list[str]:
    """Return the words in an object's own identifiers, without the names of the peers in its identity."""
    return list_words({name: part for name, part in sorted(ref.identity.items()) if not is_reference(part)})
