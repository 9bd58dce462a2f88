"""Each request asks one question, and its answer is remembered.

Suppose that a person has edited the MTU of a port, and that another switch has left the source. These are two
questions, so they must wait in two requests, which can be answered in either order. Once she has kept the MTU, no sync
may ask about it again, even if the port or its switch is renamed.

Whether two changes are *connected* is judged by the links and the names of their objects, and not by the dependencies
that the plan records. The two sources share no object, so only the source that has asked could ask again.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set
from typing import Any, NamedTuple

from ledger.plan.split import find_reachable
from tests.simulations.fuzz.inventory import ADDRESS, KINDS, PORT
from tests.simulations.fuzz.manual_work import FieldId
from tests.simulations.fuzz.nodes import Nodes, Rows, list_changed_fields
from tests.simulations.fuzz.reviews import Key, Review, Subject, apply_shown_values, build_key

_CONTESTED_KINDS = (PORT, ADDRESS)
"""A port has one cable, and an address is the primary one of one switch. One change may free it for another."""


# Requests are independent


def iter_foreign_changes(approved: Review, other: Review, before: Nodes, after: Nodes) -> Iterator[str]:
    """Yield each node in which an approval has made or spoilt a change that only another request lists."""
    for node_id in other.deletes.keys() - approved.deletes.keys():
        if node_id in before and node_id not in after:
            yield node_id
    for node_id in other.updates.keys() & before.keys():
        only_in_other = other.updates[node_id].keys() - approved.updates.get(node_id, {}).keys()
        if node_id not in after or only_in_other.intersection(list_changed_fields(before[node_id], after[node_id])):
            yield node_id
    for node_id in after.keys() - before.keys():
        if build_key(after[node_id], after) in other.creates.keys() - approved.creates.keys():
            yield node_id


def count_deletes(reviews: Sequence[Review]) -> int:
    """Return the number that ``max_deletes`` limits. A switch with its ports is one delete."""
    return sum(len(review.deletes.keys() - review.cascaded) for review in reviews)


# A request about manual edits asks nothing else


def list_unconnected_changes(review: Review, nodes: Nodes) -> list[Subject]:
    """Return the changes that share a request with the overwrite of a manual edit, but are connected to none."""
    overwrites = review.select("manual_edit")
    if not overwrites:
        return []
    connected = find_reachable(_connect_changes(review, nodes), overwrites)
    return [subject for subject in _list_subjects(review, nodes) if subject not in connected]


def list_plain_edits_beside_deletes(review: Review, nodes: Nodes) -> list[Subject]:
    """Return the overwrites that share a request with a delete, although nothing but their edit is in question."""
    if not review.deletes:
        return []
    doubted = [subject for subject, causes in review.causes.items() if not causes <= {"manual_edit", "approval_rule"}]
    connected = find_reachable(_connect_changes(review, nodes), [*review.deletes, *doubted])
    return [subject for subject in review.select("manual_edit") if subject not in connected]


def _list_subjects(review: Review, nodes: Nodes) -> list[Subject]:
    existing = [node_id for node_id in [*review.updates, *review.deletes] if node_id in nodes]
    return [*existing, *review.creates]


def _connect_changes(review: Review, nodes: Nodes) -> Mapping[Any, set[Any]]:
    """Return a graph of the changes, in which keys join those that concern the same object or the same name."""
    renamed = apply_shown_values(review, nodes)
    own_keys: dict[Subject, set[Key]] = {}
    changed_keys: set[Key] = set()  # They appear or vanish. A switch's new serial means nothing to its ports.
    for subject in _list_subjects(review, nodes):
        own_keys[subject] = {_resolve(subject, nodes), _resolve(subject, renamed)}
        is_renamed = len(own_keys[subject]) > 1
        if is_renamed or subject not in review.updates:
            changed_keys |= own_keys[subject]

    graph: dict[Any, set[Any]] = defaultdict(set)
    for subject, keys in own_keys.items():
        peers = {_resolve(peer, nodes) for peer in _list_peers(subject, review, nodes)}
        contested = {peer for peer in peers if peer.kind in _CONTESTED_KINDS}
        referred_to = {key for peer in peers for key in _iter_with_parents(peer)}
        for key in keys | contested | (referred_to & changed_keys):
            graph[subject].add(key)
            graph[key].add(subject)

    with_doubted_ids = review.select("reassigned_ids")  # The ids are either right or wrong, so that is one question.
    for subject in with_doubted_ids:
        graph[subject].update(with_doubted_ids)
    return graph


def _list_peers(subject: Subject, review: Review, nodes: Nodes) -> list[Subject]:
    """Return what an object links to, before and after its change."""
    if isinstance(subject, Key):
        kind, versions = subject.kind, [review.creates[subject]]
    else:
        kind, versions = nodes[subject].kind, [nodes[subject].links, review.updates.get(subject, {})]
    peers: list[Subject] = []
    for fields in versions:
        for name in KINDS[kind].links:
            peers += fields.get(name, ())
    return peers


def _resolve(subject: Subject, nodes: Nodes) -> Key:
    """Return a key without node ids."""
    if not isinstance(subject, Key):
        return build_key(nodes[subject], nodes)
    values = []
    for value in subject.values:
        is_link = isinstance(value, frozenset)
        values.append(frozenset(_resolve(parent, nodes) for parent in value) if is_link else value)
    return Key(subject.kind, tuple(values))


def _iter_with_parents(key: Key) -> Iterator[Key]:
    yield key
    for value in key.values:
        if isinstance(value, frozenset):
            for parent in value:
                yield from _iter_with_parents(parent)


# A kept edit is not asked about again


class _Sides(NamedTuple):
    """What Infrahub and the row have in one field. A link is the row ids of its peers, so no rename changes it."""

    edited: Any
    wanted: Any


class KeptEdits:
    """The edits that a person has kept, for as long as neither side changes."""

    def __init__(self) -> None:
        self._seen: dict[FieldId, _Sides] = {}  # Each edit, as the last pass of its source has found it.
        self._kept: dict[FieldId, _Sides] = {}
        self._names: dict[FieldId, set[Key]] = {}  # The keys of its object and its peers at the time of the keep.

    def note_pass(self, source: str, edited: Mapping[FieldId, Any], rows: Rows, nodes: Nodes) -> None:
        """Record the edits that a pass has found. ``edited`` has the value of each field after its last manual edit."""
        for (node_id, name), value in edited.items():
            node = nodes.get(node_id)
            if node is None or node.row_id not in rows or node.fields[name] != value:
                self._seen.pop((node_id, name), None)
            elif rows[node.row_id].source == source:
                self._seen[node_id, name] = _read_sides((node_id, name), rows, nodes)
        self._kept = {edit: sides for edit, sides in self._kept.items() if self._seen.get(edit) == sides}

    def note_keep(self, review: Review, node_ids: Set[str], nodes: Nodes) -> None:
        """Record that a person has rejected the updates of some nodes."""
        for node_id in node_ids & review.select("manual_edit") & review.updates.keys():
            for name in review.updates[node_id]:
                if (node_id, name) in self._seen:
                    self._kept[node_id, name] = self._seen[node_id, name]
                    self._names[node_id, name] = self._list_names((node_id, name), nodes)

    def note_lifted_rejections(self) -> None:
        self._kept.clear()

    def list_asked_again(self, review: Review) -> list[FieldId]:
        return [(node_id, name) for node_id, name in self._kept if name in review.updates.get(node_id, {})]

    def list_situations(self, nodes: Nodes) -> list[str]:
        """Return a text for each kept edit, with which a history counts its situations."""
        situations = []
        for edit in self._kept:
            is_renamed = self._list_names(edit, nodes) != self._names[edit]
            situations.append("kept edit after a rename" if is_renamed else "kept edit")
        return situations

    def _list_names(self, edit: FieldId, nodes: Nodes) -> set[Key]:
        node_id, name = edit
        row_ids = {nodes[node_id].row_id}
        if name in nodes[node_id].links:
            row_ids.update(*self._kept[edit])
        return {build_key(node, nodes) for node in nodes.values() if node.row_id in row_ids}


def _read_sides(edit: FieldId, rows: Rows, nodes: Nodes) -> _Sides:
    node_id, name = edit
    node = nodes[node_id]
    wanted = rows[node.row_id].fields[name]
    if name not in node.links:
        return _Sides(node.values[name], wanted)
    return _Sides({nodes[peer_id].row_id for peer_id in node.links[name]}, set(wanted))
