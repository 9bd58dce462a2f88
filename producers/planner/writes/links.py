"""Describes the links that a plan adds and removes, and their effect on the linked objects.

A link has two *ends*. For a link between a port and an address, the ends are the port's ``addresses`` field and the
address's ``port`` field. A write sets the field on one object, which is the write's *own end*. Infrahub then updates
the field on the linked object, which is the *peer's end*.

Suppose that the source moves an address from port P to port Q. The move produces two :class:`LinkChange` objects: P
removes the address, and Q adds it. Both changes affect the address's ``port`` field, which can hold only one link. A
:class:`LimitedEnd` groups the changes that affect such a field.

This module only describes the changes. ``preconditions`` checks them against Infrahub's rules.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass

from ledger.core.schema import Relationship
from producers.planner.model import Draft, End, ObjectId, PlanningContext
from producers.planner.writes.diff import Diff


@dataclass(frozen=True, slots=True)
class LinkChange:
    """A peer that a draft adds to or removes from one of its relationships.

    Attributes:
        own_end: The relationship that the draft writes, such as the ``addresses`` of a port.
        peer_end: Its reverse, such as the ``port`` of the address ``peer_id``.
    """

    draft: Draft
    own_end: Relationship
    peer_id: ObjectId
    peer_end: Relationship
    is_added: bool

    @property
    def object_id(self) -> ObjectId:
        """The object that the draft writes."""
        return self.draft.desired.id

    @property
    def peer_end_id(self) -> End:
        """The peer and the name of its end."""
        return self.peer_id, self.peer_end.name


@dataclass(frozen=True, slots=True)
class LimitedEnd:
    """A peer's end that allows a limited number of links, and that is changed by writes to other objects.

    Attributes:
        peer_id, relationship: The end, such as an address and its ``port``.
        holders: The objects that are linked to the end now, such as port P.
        final_holders: The objects that are linked to the end after the plan, such as port Q.
        additions, removals: The changes that add or remove a link to the end, by the id of the written object.
        peer_maps_end: Whether the address's row gives a value for this end.
        peer_has_write: Whether that row also leads to a write, which replaces the old links with the new ones at once.
    """

    peer_id: ObjectId
    relationship: Relationship
    holders: Set[ObjectId]
    final_holders: Set[ObjectId]
    additions: Mapping[ObjectId, LinkChange]
    removals: Mapping[ObjectId, LinkChange]
    peer_maps_end: bool
    peer_has_write: bool

    @property
    def capacity(self) -> int:
        """The maximum number of links at this end."""
        return 1 if self.relationship.cardinality == "one" else self.relationship.max_count


def has_limit(end: Relationship) -> bool:
    """Return whether an end allows only a limited number of links."""
    return end.cardinality == "one" or end.max_count > 0


def is_required_by_peer(own_end: Relationship, peer_end: Relationship | None) -> bool:
    """Return whether only the peer requires a link, as an interface requires the device that lists it."""
    return own_end.optional and peer_end is not None and not peer_end.optional


def list_link_changes(context: PlanningContext, draft: Draft, name: str) -> list[LinkChange]:
    """Return the peers that a changed relationship gains or loses. Peers without an end of their own are omitted."""
    own_end = draft.desired.kind.relationships[name]
    current = draft.node.get_pointers(name) if draft.node else ()
    kinds_before = {pointer.id: pointer.kind for pointer in current if pointer.id in context.destination.nodes}
    kinds_after = {pointer.id: pointer.kind for pointer in draft.links[name]}
    changes = []
    for peer_id in sorted(kinds_before.keys() ^ kinds_after.keys()):
        is_added = peer_id in kinds_after
        peer_kind = kinds_after[peer_id] if is_added else kinds_before[peer_id]
        peer_end = context.mapping.get_reverse(draft.row.kind, name, peer_kind)
        if peer_end is not None:
            changes.append(LinkChange(draft, own_end, peer_id, peer_end, is_added))
    return changes


def collect_changed_fields(context: PlanningContext, drafts: Iterable[Draft]) -> set[End]:
    """Return the fields that some drafts write, and the peers' ends that gain or lose a link through those writes."""
    changed: set[End] = set()
    for draft in drafts:
        for name in draft.changed:
            changed.add((draft.desired.id, name))
            if name in draft.links:
                changed.update(change.peer_end_id for change in list_link_changes(context, draft, name))
    return changed


def find_wanted_links(diff: Diff, changes: Iterable[LinkChange]) -> dict[End, set[ObjectId]]:
    """Return the objects that the peers' own rows give for their ends. An end that no row maps is omitted."""
    peer_ends = {change.peer_end_id for change in changes}
    wanted = {}
    for peer_id, name in peer_ends:
        peer = diff.objects.get(peer_id)
        if peer is not None and name in peer.peers:
            wanted[peer_id, name] = set(diff.matches.get_ids(peer.peers[name]))
    return wanted


def iter_limited_ends(
    context: PlanningContext,
    diff: Diff,
    changes: Sequence[LinkChange],
    wanted_links: Mapping[End, Set[ObjectId]],
    deleted_ids: Set[str],
) -> Iterator[LimitedEnd]:
    """Group some changes by the peer's end, if that has a limit. ``wanted_links`` is from :func:`find_wanted_links`."""
    groups: dict[End, list[LinkChange]] = defaultdict(list)
    for change in changes:
        if has_limit(change.peer_end):
            groups[change.peer_end_id].append(change)
    if not groups:  # Avoid scanning the whole destination.
        return

    holders = _find_holders(context, groups)
    written_ids = {draft.desired.id for draft in diff.drafts}
    for end_id, group in groups.items():
        additions = {change.object_id: change for change in group if change.is_added}
        removals = {change.object_id: change for change in group if not change.is_added}
        staying = {holder for holder in holders[end_id] if holder not in removals and holder not in deleted_ids}
        peer_maps_end = end_id in wanted_links
        yield LimitedEnd(
            peer_id=group[0].peer_id,
            relationship=group[0].peer_end,
            holders=holders[end_id],
            final_holders=wanted_links[end_id] if peer_maps_end else staying.union(additions),
            additions=additions,
            removals=removals,
            peer_maps_end=peer_maps_end,
            peer_has_write=peer_maps_end and group[0].peer_id in written_ids,
        )


def _find_holders(context: PlanningContext, ends: Collection[End]) -> dict[End, set[ObjectId]]:
    """Return the current peers of each end, from whichever side of the link was read."""
    nodes = context.destination.nodes
    holders: dict[End, set[ObjectId]] = {end: set() for end in ends}
    for node in nodes.values():
        for name, pointer in node.iter_links():
            if (node.id, name) in holders and pointer.id in nodes:
                holders[node.id, name].add(pointer.id)
            reverse = context.mapping.get_reverse(node.kind, name, pointer.kind)
            if reverse is not None and (pointer.id, reverse.name) in holders:
                holders[pointer.id, reverse.name].add(node.id)
    return holders
