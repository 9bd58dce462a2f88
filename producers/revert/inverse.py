"""The writes that undo a run: a three-way merge of what it found, what it left and what the destination has now.

Suppose that a run changed the description of sw1 from "a" to "b", and moved it from the site lon to ams. If somebody
has since set the description to "c", the revert moves sw1 back to lon, and reports the description as a conflict.

A *claimant* is another source whose claim keeps the revert from changing a field. A link is *frozen* if the revert must
leave it as it is now, at both of its ends. ``model`` defines the other terms for links.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence, Set
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ledger.infrahub.cascades import Link
from ledger.infrahub.nodes import PeerPointer, is_readable
from producers.planner.declared import DeclaredObject
from producers.revert.model import ChangedRelationship, Conflict, Note, RevertContext, build_conflict, list_ends


class Inverse(NamedTuple):
    """The objects that a revert writes, and what it leaves out. An object that it creates again has its old id."""

    objects: list[DeclaredObject]
    conflicts: list[Conflict]
    notes: list[Note]


@dataclass(slots=True)
class _Restored:
    """The result of one step: the fields to write, by node and name, and what is left out."""

    fields: dict[PeerPointer, dict[str, Any]] = field(default_factory=dict)
    conflicts: list[Conflict] = field(default_factory=list)
    notes: list[Note] = field(default_factory=list)


def compute_inverse(context: RevertContext, kept: Iterable[PeerPointer]) -> Inverse:
    """Return the writes that undo a run. ``kept`` has the objects that it created and that cannot be deleted."""
    recreated = _restore_deleted_objects(context)
    updated = _restore_values(context)
    linked = _restore_links(context, recreated.fields.keys(), kept)

    values = recreated.fields | updated.fields
    objects = []
    for node in sorted({*values, *linked.fields}):
        origin = f"revert of node {node.id}"
        objects.append(DeclaredObject(node.kind, node.id, origin, values.get(node, {}), linked.fields.get(node, {})))
    return Inverse(objects, updated.conflicts + linked.conflicts, recreated.notes + updated.notes + linked.notes)


# Attributes


def _restore_deleted_objects(context: RevertContext) -> _Restored:
    """Return the attributes of each deleted object that can be created again."""
    restored = _Restored()
    for node, item in context.changes.removed.items():
        kind = context.schema.node(node.kind)
        if kind is None:
            restored.notes.append(Note(node, "its kind is no longer in the schema"))
        elif node.id not in context.nodes:  # Otherwise an earlier revert has created it again.
            restored.fields[node] = {name: value for name, value in item.values.items() if is_readable(kind, name)}
            restored.notes += [Note(node, f"the password {name} was not stored") for name in item.secrets]
            unknown_fields = [name for name in (*item.values, *item.links) if not is_readable(kind, name)]
            restored.notes += [Note(node, f"{name} is no longer in the schema") for name in unknown_fields]
    return restored


def _restore_values(context: RevertContext) -> _Restored:
    """Return the previous attributes of the updated objects."""
    changes = context.changes
    restored = _Restored()
    for node in changes.identities.keys() - changes.created - changes.removed.keys():
        if node.id not in context.nodes:
            restored.notes.append(Note(node, "it has been deleted since the run"))
            continue
        for name, change in sorted(changes.get_values(node).items()):
            if context.has_value(node, name, change.previous):
                continue
            claimant = context.history.find_claimant(node, name, change.previous)
            if claimant or context.is_edited(node, name):
                current = context.nodes[node.id].values[name]
                restored.conflicts.append(build_conflict(node, name, change.previous, current, claimant))
            else:
                restored.fields.setdefault(node, {})[name] = change.previous
    return restored


# Links


def _restore_links(context: RevertContext, recreated: Set[PeerPointer], kept: Iterable[PeerPointer]) -> _Restored:
    """Return the previous peer ids of the objects that are ``recreated``, or that existed before the run."""
    restored = _Restored()
    relationships = _list_relationships(context, recreated)

    # First find the links that cannot be undone for a reason of their own.
    obstructed = _list_own_references(context, kept)
    for relationship in relationships:
        peerless = _list_peerless_links(context, relationship, recreated)
        if peerless:
            text = f"a previous peer in {relationship.field} has been deleted since the run"
            restored.notes.append(Note(relationship.holder, text))
        obstacle = _find_obstacle(context, relationship, peerless)
        obstructed |= obstacle.links
        if obstacle.claimant or obstacle.is_edited:
            restored.conflicts.append(_build_link_conflict(context, relationship, obstacle.claimant))

    # Then find those that depend on them.
    frozen, dependants = _freeze(context, relationships, obstructed)
    restored.conflicts += [_build_link_conflict(context, relationship) for relationship in dependants]

    # Undo the rest. Only references are written, because Infrahub changes the other end by itself.
    for relationship in relationships:
        peers = _undo(context, relationship, relationship.links - frozen)
        is_reference = any(link.is_dependency(context.schema) for link in relationship.links)
        if is_reference and peers != context.get_peers(relationship):
            fields = restored.fields.setdefault(relationship.holder, {})
            fields[relationship.field] = tuple(sorted(peer.id for peer in peers))
    return restored


def _list_relationships(context: RevertContext, recreated: Set[PeerPointer]) -> list[ChangedRelationship]:
    """Return the changed relationships of the objects that the revert creates again or may update."""
    relationships = []
    for node, own_relationships in context.links.relationships.items():
        is_updatable = node.id in context.nodes and node not in context.changes.created
        if node in recreated or is_updatable:
            relationships += own_relationships
    return relationships


def _list_own_references(context: RevertContext, nodes: Iterable[PeerPointer]) -> set[Link]:
    """Return the references that the run wrote on these nodes themselves. A created object that stays keeps them."""
    references: set[Link] = set()
    for node in nodes:
        for relationship in context.links.get_relationships(node):
            written = relationship.added & context.changes.added_as_written
            references.update(link for link in written if link.is_dependency(context.schema))
    return references


def _list_peerless_links(
    context: RevertContext, relationship: ChangedRelationship, recreated: Set[PeerPointer]
) -> set[Link]:
    """Return the dropped links whose peer is gone, and is not created again."""
    return {link for link in relationship.dropped if link.peer.id not in context.nodes and link.peer not in recreated}


class _Obstacle(NamedTuple):
    """The links of one relationship that cannot be undone, and whether a claimant or an edit is the reason."""

    links: set[Link]
    claimant: str | None
    is_edited: bool


def _find_obstacle(context: RevertContext, relationship: ChangedRelationship, peerless: set[Link]) -> _Obstacle:
    claimants = _find_link_claimants(context, relationship)
    link_claimant = min(claimants.values(), default=None)
    current, previous = context.get_peers(relationship), relationship.previous_peers
    if not relationship.is_single or current == previous:
        # Each link stands for itself, and peers that somebody has added to a list are no obstacle.
        return _Obstacle(peerless | claimants.keys(), link_claimant, is_edited=False)

    # A single peer is replaced as a whole, like the value of an attribute.
    previous_id = min(previous).id if previous else None
    claimant = link_claimant or context.history.find_claimant(relationship.holder, relationship.field, previous_id)
    left_by_run = {link.peer for link in relationship.added if link.peer.id in context.nodes}
    is_edited = current != left_by_run
    if peerless or claimant or is_edited:
        return _Obstacle(relationship.links, claimant, is_edited)
    return _Obstacle(set(), claimant=None, is_edited=False)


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
            # Whether the peer of an owned field may be replaced depends on its owner, not on who else claims it.
            if is_replacement and name in owned.owners:
                continue
            sources.update(owned.list_linking_sources(name, peer.id))
        sources.discard(context.history.source)
        if sources:
            claimants[link] = min(sources)
    return claimants


def _freeze(
    context: RevertContext, relationships: Sequence[ChangedRelationship], obstructed: set[Link]
) -> tuple[set[Link], list[ChangedRelationship]]:
    """Return both ends of all frozen links, and the relationships that are frozen only as a consequence.

    A single end cannot be undone in part: if an address must stay with port b, it cannot return to port a. That may
    freeze a part of a's single end in turn, so repeat until nothing is added.
    """
    frozen = list_ends(context.schema, obstructed)
    singles = [relationship for relationship in relationships if relationship.is_single]
    dependants: list[ChangedRelationship] = []
    while True:
        partly_frozen = [single for single in singles if single.links & frozen and single.links - frozen]
        if not partly_frozen:
            return frozen, dependants
        dependants += partly_frozen
        for relationship in partly_frozen:
            frozen |= list_ends(context.schema, relationship.links)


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
