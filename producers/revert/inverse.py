"""Compute the writes that undo a run.

This is a three-way merge of the values before the run, the values after the run and the current values in Infrahub.
Suppose that a run changed the description of sw1 from "a" to "b", and moved sw1 from the site lon to ams. Later,
somebody set the description to "c". The revert moves sw1 back to lon, but keeps the description and reports it as a
conflict.

Another source that supplies a field can also prevent the revert from changing that field. The code calls such a source
a *claimant*. The module ``model`` defines the terms that describe links.
"""

from collections.abc import Iterable, Sequence, Set
from dataclasses import dataclass, field

from ledger.infrahub.cascades import Link
from ledger.infrahub.composition import Composition
from ledger.infrahub.nodes import PeerPointer, is_readable
from ledger.ownership.rules import find_source_blocking_unlink
from producers.planner.match.declared import DeclaredObject
from producers.revert.model import ChangedRelationship, Note, RevertConflict, RevertContext, build_conflict, list_ends


@dataclass(slots=True)
class Inverse:
    """The objects that a revert writes, and what it skips. An object that it creates again has its old id.

    ``left_alone`` has the cables and ports that stay connected as the run left them, and so keep the run's claims.
    """

    objects: dict[PeerPointer, DeclaredObject] = field(default_factory=dict)
    conflicts: list[RevertConflict] = field(default_factory=list)
    notes: list[Note] = field(default_factory=list)
    left_alone: set[PeerPointer] = field(default_factory=set)

    def declare(self, node: PeerPointer) -> DeclaredObject:
        """Return the fields to write on a node, which are empty at first."""
        return self.objects.setdefault(node, DeclaredObject(node.kind, node.id, f"revert of node {node.id}"))


def compute_inverse(context: RevertContext, undeletable: Set[PeerPointer]) -> Inverse:
    """Return the writes that undo a run. ``undeletable`` has the objects that it created and that must stay."""
    inverse = Inverse()
    recreated = _recreate_deleted_objects(context, inverse)
    # Restoring the former port of such a cable would give the cable three ends. Its former name would be wrong too.
    occupied_cables = _find_occupied_cables(context, undeletable)
    for cable in sorted(occupied_cables):
        inverse.left_alone.add(cable)
        inverse.notes.append(Note(cable, "it is connected to an object that cannot be deleted"))
    _restore_values(context, inverse)
    _restore_links(context, inverse, recreated, undeletable, occupied_cables)
    return inverse


# Attributes


def _recreate_deleted_objects(context: RevertContext, inverse: Inverse) -> set[PeerPointer]:
    recreated = set()
    for node, item in context.changes.removed.items():
        kind = context.schema.node(node.kind)
        if kind is None:
            inverse.notes.append(Note(node, "its kind is no longer in the schema"))
        elif node.id not in context.nodes:  # Otherwise an earlier revert has created it again.
            recreated.add(node)
            inverse.declare(node).values = {name: item.values[name] for name in item.values if is_readable(kind, name)}
            inverse.notes += [Note(node, f"the password {name} was not stored") for name in item.secrets]
            unknown_fields = [name for name in (*item.values, *item.links) if not is_readable(kind, name)]
            inverse.notes += [Note(node, f"{name} is no longer in the schema") for name in unknown_fields]
    return recreated


def _restore_values(context: RevertContext, inverse: Inverse) -> None:
    changes = context.changes
    for node in changes.identities.keys() - changes.created - changes.removed.keys() - inverse.left_alone:
        if node.id not in context.nodes:
            inverse.notes.append(Note(node, "it has been deleted since the run"))
            continue
        for name, change in sorted(changes.get_values(node).items()):
            if context.has_value(node, name, change.previous):
                continue
            claimant = context.history.find_claimant(node, name, change.previous)
            if claimant or context.is_edited(node, name):
                current = context.nodes[node.id].values[name]
                inverse.conflicts.append(build_conflict(node, name, change.previous, current, claimant))
            else:
                inverse.declare(node).values[name] = change.previous


# Links


def _restore_links(
    context: RevertContext,
    inverse: Inverse,
    recreated: Set[PeerPointer],
    undeletable: Set[PeerPointer],
    occupied_cables: Set[PeerPointer],
) -> None:
    relationships = _list_relationships(context, recreated)
    merge = _LinkMerge(context, inverse)
    for node in undeletable:
        merge.freeze_references_of(node)
    for relationship in relationships:
        merge.freeze_links_to_undeletable(relationship, undeletable)
        merge.freeze_ends_of(relationship, occupied_cables)
        merge.freeze_links_to_deleted_peers(relationship, recreated)
        if _needs_previous_peer(context, relationship):
            merge.freeze_edited_or_claimed_single(relationship)
        else:
            merge.freeze_claimed_links(relationship)
    merge.freeze_rest_of_singles(relationships)
    for relationship in relationships:
        merge.undo_unfrozen_links(relationship)


def _list_relationships(context: RevertContext, recreated: Set[PeerPointer]) -> list[ChangedRelationship]:
    """Return the changed relationships of the objects that the revert creates again or may update."""
    relationships = []
    for node, own_relationships in context.links.relationships.items():
        is_updatable = node.id in context.nodes and node not in context.changes.created
        if node in recreated or is_updatable:
            relationships += own_relationships
    return relationships


def _find_occupied_cables(context: RevertContext, undeletable: Set[PeerPointer]) -> set[PeerPointer]:
    """Return the older cables that the run has plugged into a port which must stay, and that are still there."""
    composition = Composition(context.schema)
    cables = set()
    for port in undeletable:
        for relationship in context.links.get_relationships(port):
            present = context.get_peers(relationship)
            standing = [link for link in relationship.added if link.peer in present]
            for link in list_ends(context.schema, standing) & context.changes.added_as_written:
                if link.peer == port and composition.is_cable_end(link):
                    cables.add(link.holder)
    return cables - context.changes.created


class _LinkMerge:
    """Undoes the changes to links, apart from the *frozen* ones. These stay as they are now, at both of their ends."""

    def __init__(self, context: RevertContext, inverse: Inverse) -> None:
        self._context = context
        self._inverse = inverse
        self._frozen: set[Link] = set()

    def freeze_references_of(self, node: PeerPointer) -> None:
        """Let a created object that must stay keep the references that the run wrote on it."""
        for relationship in self._context.links.get_relationships(node):
            written = relationship.added & self._context.changes.added_as_written
            self._freeze(link for link in written if link.is_dependency(self._context.schema))

    def freeze_links_to_undeletable(self, relationship: ChangedRelationship, undeletable: Set[PeerPointer]) -> None:
        """Keep the links from an undeletable new object to older objects, such as a cable's link to its far port."""
        returns_to_previous_peer = relationship.is_single and bool(relationship.dropped)
        if returns_to_previous_peer:  # That is a move, which does not depend on the delete.
            return
        for link in list_ends(self._context.schema, relationship.added):
            if link.holder in undeletable and link in self._context.changes.added_as_written:
                self._freeze([link])

    def freeze_ends_of(self, relationship: ChangedRelationship, cables: Set[PeerPointer]) -> None:
        """Leave a port's link to any of ``cables`` as it is now, whether connected or disconnected."""
        if any(link.peer in cables for link in relationship.links):
            self._freeze(relationship.links)
            self._inverse.left_alone.add(relationship.holder)

    def freeze_links_to_deleted_peers(self, relationship: ChangedRelationship, recreated: Set[PeerPointer]) -> None:
        """Give up the previous peers that are gone. A single end then keeps the peer that it has now."""
        nodes = self._context.nodes
        lost = [link for link in relationship.dropped if link.peer.id not in nodes and link.peer not in recreated]
        if lost:
            self._freeze(relationship.links if _needs_previous_peer(self._context, relationship) else lost)
            text = f"an object that was linked in {relationship.field} has been deleted since the run"
            self._inverse.notes.append(Note(relationship.holder, text))

    def freeze_edited_or_claimed_single(self, relationship: ChangedRelationship) -> None:
        """Treat the peer of a single end like the value of an attribute."""
        context = self._context
        previous_id = min((peer.id for peer in relationship.previous_peers), default=None)
        link_claimant = min(_find_link_claimants(context, relationship).values(), default=None)
        claimant = link_claimant or context.history.find_claimant(relationship.holder, relationship.field, previous_id)
        left_by_run = {link.peer for link in relationship.added if link.peer.id in context.nodes}
        if claimant or context.get_peers(relationship) != left_by_run:
            self._freeze_as_conflict(relationship, relationship.links, claimant)

    def freeze_claimed_links(self, relationship: ChangedRelationship) -> None:
        """Keep the added links that another source claims. Peers that others have added do not matter."""
        if claimants := _find_link_claimants(self._context, relationship):
            self._freeze_as_conflict(relationship, claimants.keys(), min(claimants.values()))

    def freeze_rest_of_singles(self, relationships: Sequence[ChangedRelationship]) -> None:
        """Freeze all links of a partly frozen single end.

        For example, if an address must stay on the port eth1, it cannot also return to eth0.
        """
        singles = [relationship for relationship in relationships if relationship.is_single]
        while True:  # Freezing one end may freeze a part of another, so repeat until none is left.
            partly_frozen = [relationship for relationship in singles if self._is_partly_frozen(relationship)]
            if not partly_frozen:
                return
            for relationship in partly_frozen:
                self._freeze_as_conflict(relationship, relationship.links, claimant=None)

    def undo_unfrozen_links(self, relationship: ChangedRelationship) -> None:
        """Write a relationship if it is a reference. Infrahub changes the other end by itself."""
        if not any(link.is_dependency(self._context.schema) for link in relationship.links):
            return
        peers = _undo(self._context, relationship, relationship.links - self._frozen)
        if peers != self._context.get_peers(relationship):
            peer_ids = tuple(sorted(peer.id for peer in peers))
            self._inverse.declare(relationship.holder).peers[relationship.field] = peer_ids

    def _freeze(self, links: Iterable[Link]) -> None:
        self._frozen |= list_ends(self._context.schema, links)

    def _freeze_as_conflict(self, relationship: ChangedRelationship, links: Set[Link], claimant: str | None) -> None:
        self._freeze(links)
        self._inverse.conflicts.append(_build_link_conflict(self._context, relationship, claimant))

    def _is_partly_frozen(self, relationship: ChangedRelationship) -> bool:
        links = relationship.links
        return 0 < len(links & self._frozen) < len(links)


def _needs_previous_peer(context: RevertContext, relationship: ChangedRelationship) -> bool:
    """Return whether a relationship is a single end whose current peer differs from its peer before the run."""
    return relationship.is_single and context.get_peers(relationship) != relationship.previous_peers


def _find_link_claimants(context: RevertContext, relationship: ChangedRelationship) -> dict[Link, str]:
    """Return a claimant for each link that the run added, if the link still exists and either end is claimed."""
    current = context.get_peers(relationship)
    claimants = {}
    for link in relationship.added:
        if link.peer not in current:
            continue
        sources: set[str] = set()
        for node, name, peer in link.list_ends(context.schema):
            owned = context.history.get(node)
            # Only a single end has an owner. If the link has replaced another link, only that owner can prevent the
            # revert. ``freeze_edited_or_claimed_single`` checks the owner.
            if relationship.dropped and name in owned.owners:
                continue
            sources.update(owned.list_linking_sources(name, peer.id, include_unstated=False))
        # An unstated link on a single end may be replaced, which the same method decides.
        ends = [(context.history.get(node), name, peer.id) for node, name, peer in link.list_ends(context.schema)]
        has_single_end = any(name in owned.get_baseline().links for owned, name, _ in ends)
        blocking_source = find_source_blocking_unlink(context.history.source, ends)
        if blocking_source is not None and not has_single_end:
            sources.add(blocking_source)
        sources.discard(context.history.source)
        if sources:
            claimants[link] = min(sources)
    return claimants


def _undo(context: RevertContext, relationship: ChangedRelationship, links: set[Link]) -> set[PeerPointer]:
    """Return the peers that a relationship has once the changes to some of its links are undone."""
    untouched = context.get_peers(relationship) - {link.peer for link in links}
    return untouched | {link.peer for link in links & relationship.dropped}


def _build_link_conflict(
    context: RevertContext, relationship: ChangedRelationship, claimant: str | None
) -> RevertConflict:
    holder, name = relationship.holder, relationship.field
    peers = relationship.previous_peers if relationship.is_single else _undo(context, relationship, relationship.links)
    wanted = context.describe_peers(holder, name, peers)
    current = context.describe_peers(holder, name, context.get_peers(relationship))
    return build_conflict(holder, name, wanted, current, claimant)
