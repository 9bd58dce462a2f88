"""The writes that undo a run: a three-way merge of what it found, what it left and what the destination has now.

Suppose that a run changed the description of sw1 from "a" to "b", and moved it from the site lon to ams. If somebody
has since set the description to "c", the revert moves sw1 back to lon, and reports the description as a conflict.

A *claimant* is another source whose claim keeps the revert from changing a field. A link is *frozen* if the revert must
leave it as it is now, at both of its ends. It is *peerless* if its peer is gone, and is not created again. ``model``
defines the other terms for links.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence, Set
from dataclasses import dataclass, field

from ledger.infrahub.cascades import Link
from ledger.infrahub.nodes import PeerPointer, is_readable
from producers.planner.declared import DeclaredObject
from producers.revert.model import ChangedRelationship, Conflict, Note, RevertContext, build_conflict, list_ends


@dataclass(slots=True)
class Inverse:
    """The objects that a revert writes, and what it leaves out. An object that it creates again has its old id."""

    objects: dict[PeerPointer, DeclaredObject] = field(default_factory=dict)
    conflicts: list[Conflict] = field(default_factory=list)
    notes: list[Note] = field(default_factory=list)

    def declare(self, node: PeerPointer) -> DeclaredObject:
        """Return the fields to write on a node, which are empty at first."""
        return self.objects.setdefault(node, DeclaredObject(node.kind, node.id, f"revert of node {node.id}"))


def compute_inverse(context: RevertContext, undeletable: Iterable[PeerPointer]) -> Inverse:
    """Return the writes that undo a run. ``undeletable`` has the objects that it created and that must stay."""
    inverse = Inverse()
    _restore_deleted_objects(context, inverse)
    recreated = set(inverse.objects)
    _restore_values(context, inverse)
    _restore_links(context, inverse, recreated, undeletable)
    return inverse


# Attributes


def _restore_deleted_objects(context: RevertContext, inverse: Inverse) -> None:
    for node, item in context.changes.removed.items():
        kind = context.schema.node(node.kind)
        if kind is None:
            inverse.notes.append(Note(node, "its kind is no longer in the schema"))
        elif node.id not in context.nodes:  # Otherwise an earlier revert has created it again.
            inverse.declare(node).values = {name: item.values[name] for name in item.values if is_readable(kind, name)}
            inverse.notes += [Note(node, f"the password {name} was not stored") for name in item.secrets]
            unknown_fields = [name for name in (*item.values, *item.links) if not is_readable(kind, name)]
            inverse.notes += [Note(node, f"{name} is no longer in the schema") for name in unknown_fields]


def _restore_values(context: RevertContext, inverse: Inverse) -> None:
    changes = context.changes
    for node in changes.identities.keys() - changes.created - changes.removed.keys():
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
    context: RevertContext, inverse: Inverse, recreated: Set[PeerPointer], undeletable: Iterable[PeerPointer]
) -> None:
    relationships = _list_relationships(context, recreated)

    # First freeze the links that cannot be undone for a reason of their own.
    frozen = list_ends(context.schema, _list_references_of_undeletable(context, undeletable))
    for relationship in relationships:
        dropped = relationship.dropped
        peerless = {link for link in dropped if link.peer.id not in context.nodes and link.peer not in recreated}
        if peerless:
            text = f"a previous peer in {relationship.field} has been deleted since the run"
            inverse.notes.append(Note(relationship.holder, text))
        if relationship.is_single and context.get_peers(relationship) != relationship.previous_peers:
            links, conflict = _check_replacement(context, relationship, peerless)
        else:  # A list, or a single end that has its previous peer again.
            links, conflict = _check_each_link(context, relationship, peerless)
        frozen |= list_ends(context.schema, links)
        if conflict is not None:
            inverse.conflicts.append(conflict)

    # A single end cannot be undone in part: if an address must stay with port b, it cannot return to port a. That may
    # freeze a part of a's single end in turn, so repeat until none is left.
    while partly_frozen := _list_partly_frozen_singles(relationships, frozen):
        for relationship in partly_frozen:
            frozen |= list_ends(context.schema, relationship.links)
            inverse.conflicts.append(_build_link_conflict(context, relationship))

    # Undo the rest. Only references are written, because Infrahub changes the other end by itself.
    for relationship in relationships:
        if not any(link.is_dependency(context.schema) for link in relationship.links):
            continue
        peers = _undo(context, relationship, relationship.links - frozen)
        if peers != context.get_peers(relationship):
            inverse.declare(relationship.holder).peers[relationship.field] = tuple(sorted(peer.id for peer in peers))


def _list_relationships(context: RevertContext, recreated: Set[PeerPointer]) -> list[ChangedRelationship]:
    """Return the changed relationships of the objects that the revert creates again or may update."""
    relationships = []
    for node, own_relationships in context.links.relationships.items():
        is_updatable = node.id in context.nodes and node not in context.changes.created
        if node in recreated or is_updatable:
            relationships += own_relationships
    return relationships


def _list_references_of_undeletable(context: RevertContext, nodes: Iterable[PeerPointer]) -> set[Link]:
    """Return the references that the run wrote on some created objects. An object that must stay keeps them."""
    references: set[Link] = set()
    for node in nodes:
        for relationship in context.links.get_relationships(node):
            written = relationship.added & context.changes.added_as_written
            references.update(link for link in written if link.is_dependency(context.schema))
    return references


def _check_each_link(
    context: RevertContext, relationship: ChangedRelationship, peerless: set[Link]
) -> tuple[set[Link], Conflict | None]:
    """Return the links to freeze, and the conflict if one is claimed. Peers that others have added do not matter."""
    claimants = _find_link_claimants(context, relationship)
    if not claimants:
        return peerless, None
    return peerless | claimants.keys(), _build_link_conflict(context, relationship, min(claimants.values()))


def _check_replacement(
    context: RevertContext, relationship: ChangedRelationship, peerless: set[Link]
) -> tuple[set[Link], Conflict | None]:
    """Return all links of a single end or none to freeze, and its conflict. Its peer is like an attribute's value."""
    previous_id = min((peer.id for peer in relationship.previous_peers), default=None)
    link_claimant = min(_find_link_claimants(context, relationship).values(), default=None)
    claimant = link_claimant or context.history.find_claimant(relationship.holder, relationship.field, previous_id)
    left_by_run = {link.peer for link in relationship.added if link.peer.id in context.nodes}
    if claimant or context.get_peers(relationship) != left_by_run:
        return relationship.links, _build_link_conflict(context, relationship, claimant)
    if peerless:
        return relationship.links, None
    return set(), None


def _find_link_claimants(context: RevertContext, relationship: ChangedRelationship) -> dict[Link, str]:
    """Return a claimant for each link that the run added, that still exists, and that has one at either end."""
    current = context.get_peers(relationship)
    is_replacement = bool(relationship.dropped)
    claimants = {}
    for link in relationship.added:
        if link.peer not in current:
            continue
        sources: set[str] = set()
        for node, name, peer in link.list_ends(context.schema):
            owned = context.history.get(node)
            # Whether the peer of an owned field may be replaced depends on its owner, not on who else claims it. Such a
            # field is a single end, and ``_check_replacement`` asks for its owner when that end has its turn.
            if is_replacement and name in owned.owners:
                continue
            sources.update(owned.list_linking_sources(name, peer.id))
        sources.discard(context.history.source)
        if sources:
            claimants[link] = min(sources)
    return claimants


def _list_partly_frozen_singles(
    relationships: Sequence[ChangedRelationship], frozen: set[Link]
) -> list[ChangedRelationship]:
    return [item for item in relationships if item.is_single and item.links & frozen and item.links - frozen]


def _undo(context: RevertContext, relationship: ChangedRelationship, links: set[Link]) -> set[PeerPointer]:
    """Return the peers that a relationship has once the changes to some of its links are undone."""
    untouched = context.get_peers(relationship) - {link.peer for link in links}
    return untouched | {link.peer for link in links & relationship.dropped}


def _build_link_conflict(
    context: RevertContext, relationship: ChangedRelationship, claimant: str | None = None
) -> Conflict:
    holder, name = relationship.holder, relationship.field
    peers = relationship.previous_peers if relationship.is_single else _undo(context, relationship, relationship.links)
    wanted = context.describe_peers(holder, name, peers)
    current = context.describe_peers(holder, name, context.get_peers(relationship))
    return build_conflict(holder, name, wanted, current, claimant)
