"""The state that undoes a run: a three-way merge of what it found, what it left and what the destination has now.

The holder of a *link* is the object that has the field. The holder of a *claim* is a source, here always another than
the run's. A link is *frozen* if the revert must leave it as it is now.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ledger.core.schema import POOL_SUFFIX, PROFILES_FIELD, TEMPLATE_FIELD, TEMPLATE_PREFIX, DestinationSchema
from ledger.infrahub.cascades import Link, iter_links
from ledger.infrahub.nodes import PeerPointer, is_readable
from ledger.plan.canonical import same_bytes
from ledger.plan.coverage import FieldConflict
from ledger.plan.model import NODE_ID, RemovedObject
from ledger.plan.values import normal_form
from producers.planner.declared import DeclaredObject
from producers.planner.extract.mapping import NAMESPACE_FIELD
from producers.planner.extract.records import Node
from producers.revert.changes import ChangedLinks, RunChanges
from producers.revert.ownership import OwnershipHistory


class Inverse:
    """Builds the objects that a revert writes, and the conflicts that it leaves out.

    Call :meth:`restore_values` and then :meth:`restore_links`. Both add what cannot be restored to ``changes.notes``.

    Attributes:
        nodes: What the destination has now, by node id. A node that is missing has been deleted.
        templates: The object templates that the run used, with their components.
        objects: The result: the values and peers to write.
        conflicts: The result: the fields that have changed since the run, or that another source holds.
    """

    def __init__(
        self,
        changes: RunChanges,
        links: ChangedLinks,
        history: OwnershipHistory,
        schema: DestinationSchema,
        nodes: Mapping[str, Node],
        templates: Sequence[RemovedObject],
    ) -> None:
        self.changes = changes
        self.links = links
        self.history = history
        self.nodes = nodes
        self.templates = templates
        self.objects: dict[PeerPointer, DeclaredObject] = {}
        self.conflicts: dict[PeerPointer, list[FieldConflict]] = defaultdict(list)
        self._schema = schema

    def get_identity(self, node: PeerPointer) -> dict[str, Any]:
        """Return the key that a node has or had, or else its id."""
        identity = self.nodes[node.id].identity if node.id in self.nodes else self.changes.names.get(node)
        return identity or {NODE_ID: node.id}

    # Objects that the run created

    def find_edits(self, item: RemovedObject) -> list[str]:
        """Return the fields of an object that differ from how the run created it, and record them as conflicts."""
        node = PeerPointer(item.kind, item.id)
        edits = {name: item.values[name] for name in self._list_added_values(item)}
        for name, written in self.changes.written[node].items():
            if not self._has(node, name, written):
                edits[name] = self.nodes[item.id].values[name]
        edits |= dict.fromkeys(item.secrets, "set")  # No run writes a password.

        current = set(iter_links(item))
        for link in [*self._list_gained_links(node, current), *self._list_lost_links(node, current)]:
            if self.links.is_reference(link):
                peers = [other.peer for other in current if other.field == link.field]
                edits[link.field] = self._describe_peers(link, peers)

        for name in sorted(edits):
            self._add_conflict(node, name, None, edits[name])
        return sorted(edits)

    def is_copy(self, node_id: str, created: Mapping[str, RemovedObject]) -> bool:
        """Return whether Infrahub made one of the ``created`` objects from a template, and it is unchanged."""
        item = created[node_id]
        templates = self._list_templates(item.kind)
        if not templates or node_id in self.history.now.objects or self._list_added_values(item):
            return False
        copied_ids: set[str] = set()
        for template in templates:
            for link in iter_links(template):
                copied_ids.update((link.holder.id, link.peer.id))
        # Apart from what the run linked, an unchanged copy refers only to new objects and to its template's peers.
        references = filter(self.links.is_reference, set(iter_links(item)) - self.links.added)
        return all(link.peer.id in created or link.peer.id in copied_ids for link in references)

    def _list_templates(self, kind: str) -> list[RemovedObject]:
        return [template for template in self.templates if template.kind == TEMPLATE_PREFIX + kind]

    def _list_added_values(self, item: RemovedObject) -> list[str]:
        """Return the attributes of a new object that neither the run wrote nor Infrahub filled in."""
        kind = self._schema.kinds[item.kind]
        unwritten = item.values.keys() - self.changes.written[PeerPointer(item.kind, item.id)].keys()
        # Infrahub copies the defaults of a template as if they were values.
        defaults = {name: attribute.default for name, attribute in kind.attributes.items()}
        filled = defaults | kind.derive_values(item.values)
        added = [name for name in unwritten if item.values[name] != filled[name]]
        # A component does not record its template, so take the one that explains most.
        candidates = [added]
        for template in self._list_templates(item.kind):
            differing = [name for name in added if item.values[name] != template.values.get(name)]
            candidates.append([name for name in differing if name + POOL_SUFFIX not in template.links])
        return min(candidates, key=len)

    def _list_gained_links(self, node: PeerPointer, current: set[Link]) -> list[Link]:
        """Return the links of a new object that came neither from the run nor from Infrahub itself."""
        suppliers = self.links.by_holder[node].keys() & {TEMPLATE_FIELD, PROFILES_FIELD}
        supplied = {*self._schema.find_suppliable_fields(node.kind, suppliers), NAMESPACE_FIELD}
        return [link for link in current - self.links.added if link.field not in supplied]

    def _list_lost_links(self, node: PeerPointer, current: set[Link]) -> list[Link]:
        """Return the links that the run gave to a new object, and that someone has removed although the peer exists."""
        lost = []
        for ends in self.links.by_holder[node].values():
            for link in ends - current:
                # An earlier revert that stopped before its deletes has cleared the peer's reference. That is no edit.
                other_ends = self.links.list_ends([link]) - {link}
                if link.peer.id in self.nodes and not any(self.links.is_reference(end) for end in other_ends):
                    lost.append(link)
        return lost

    # Values

    def restore_values(self) -> None:
        """Declare the deleted objects, and the previous values of updated ones."""
        changes = self.changes
        for node, item in changes.removed.items():
            self._restore_object(node, item)
        for node in changes.names.keys() - changes.created - changes.removed.keys():
            if node.id not in self.nodes:
                changes.notes[node].append("it has been deleted since the run")
                continue
            for name, written in sorted(changes.written[node].items()):
                self._restore_value(node, name, written)

    def _restore_object(self, node: PeerPointer, item: RemovedObject) -> None:
        self.changes.names[node] = item.identity
        notes, kind = self.changes.notes[node], self._schema.node(node.kind)
        if kind is None:
            notes.append("its kind is no longer in the schema")
        elif node.id not in self.nodes:  # Otherwise an earlier revert has created it again.
            self._declare(node).values = {name: item.values[name] for name in item.values if is_readable(kind, name)}
            notes += [f"the password {name} was not stored" for name in item.secrets]
            gone = [name for name in (*item.values, *item.links) if not is_readable(kind, name)]
            notes += [f"{name} is no longer in the schema" for name in gone]

    def _restore_value(self, node: PeerPointer, name: str, written: list[Any]) -> None:
        previous = self.changes.previous[node, name]
        if self._has(node, name, [previous]):
            return
        holder = self.history.find_holder(node, name, previous)
        if holder or not self._has(node, name, written):
            self._add_conflict(node, name, previous, self.nodes[node.id].values[name], holder)
        else:
            self._declare(node).values[name] = previous

    def _has(self, node: PeerPointer, name: str, values: list[Any]) -> bool:
        """Return whether an attribute has one of some values. A default or a profile's value satisfies None."""
        record = self.nodes[node.id]
        if None in values and name in record.inherited:
            return True
        attribute = self._schema.kinds[node.kind].attributes[name]
        return any(same_bytes(normal_form(attribute, value, kind=node.kind), record.values[name]) for value in values)

    # Links. A "relationship" is the set of changed ends that one holder has in one field, so any of them, such as the
    # smallest, tells the holder and the field.

    def restore_links(self, kept: Iterable[PeerPointer]) -> None:
        """Declare the previous peers. Call it after :meth:`restore_values`, which tells which objects will exist.

        ``kept`` has the objects that the run created and that cannot be deleted. They keep their own references.
        """
        relationships = self._list_relationships()
        frozen = self.links.list_ends(self._list_own_references(kept))
        for relationship in relationships:
            frozen |= self.links.list_ends(self._find_frozen_links(relationship))
        self._spread_frozen_links(relationships, frozen)

        for relationship in relationships:
            end = min(relationship)
            peers = self._undo(end, relationship - frozen)
            # Only references are written. Infrahub changes the other end by itself.
            if peers != self._get_peers(end) and any(self.links.is_reference(link) for link in relationship):
                self._declare(end.holder).peers[end.field] = tuple(sorted(peer.id for peer in peers))

    def _list_relationships(self) -> list[set[Link]]:
        """Return the changed relationships of the objects that the revert creates again or may update."""
        relationships = []
        for node, fields in sorted(self.links.by_holder.items()):
            existed_before = node.id in self.nodes and node not in self.changes.created
            if node in self.objects or existed_before:
                relationships += [fields[name] for name in sorted(fields)]
        return relationships

    def _list_own_references(self, nodes: Iterable[PeerPointer]) -> list[Link]:
        """Return the references that the run wrote on these nodes themselves."""
        references: list[Link] = []
        for node in nodes:
            for relationship in self.links.by_holder[node].values():
                references += filter(self.links.is_reference, relationship & self.changes.added)
        return references

    def _find_frozen_links(self, relationship: set[Link]) -> set[Link]:
        """Return the links of one relationship that must stay as they are, and record why."""
        end = min(relationship)
        added, dropped = relationship & self.links.added, relationship & self.links.dropped
        current, previous = self._get_peers(end), {link.peer for link in dropped}

        # A link cannot come back if its peer is gone and the revert does not create it again.
        frozen = {link for link in dropped if link.peer.id not in self.nodes and link.peer not in self.objects}
        if frozen:
            self.changes.notes[end.holder].append(f"a previous peer in {end.field} has been deleted since the run")

        still_linked = [link for link in added if link.peer in current]
        claimed = self._find_claimed_links(still_linked, is_replacement=bool(previous))
        claimant = min(claimed.values(), default=None)
        is_edited = False
        if self.links.is_single(end) and current != previous:
            # A single peer is replaced as a whole, like the value of an attribute.
            previous_id = min(previous).id if previous else None
            claimant = claimant or self.history.find_holder(end.holder, end.field, previous_id)
            is_edited = current != {link.peer for link in added if link.peer.id in self.nodes}
            if frozen or claimant or is_edited:
                frozen = relationship
        if claimant or is_edited:
            self._add_link_conflict(relationship, claimant)
        return frozen | claimed.keys()

    def _find_claimed_links(self, links: Sequence[Link], is_replacement: bool) -> dict[Link, str]:
        """Return, for each link that another source claims at either end, one such source."""
        claimed = {}
        for link in links:
            sources: set[str] = set()
            for node, name, peer in self.links.list_ends([link]):
                owned = self.history.get(node)
                # Whether the peer of an owned field may be replaced depends on its owner, not on who else claims it.
                if is_replacement and name in owned.owners:
                    continue
                sources.update(owned.list_linking_sources(name, peer.id))
            sources.discard(self.history.source)
            if sources:
                claimed[link] = min(sources)
        return claimed

    def _spread_frozen_links(self, relationships: Sequence[set[Link]], frozen: set[Link]) -> None:
        """Add to ``frozen`` all that follows from it.

        A relationship of cardinality one cannot be undone in part. Freezing the rest of it affects the other ends of
        those links, so repeat until nothing is left.
        """
        singles = [relationship for relationship in relationships if self.links.is_single(min(relationship))]
        while True:
            partly_frozen = [links for links in singles if links & frozen and links - frozen]
            if not partly_frozen:
                return
            for relationship in partly_frozen:
                self._add_link_conflict(relationship)
                frozen.update(self.links.list_ends(relationship))

    def _undo(self, end: Link, links: set[Link]) -> set[PeerPointer]:
        """Return the peers that a relationship has once the changes to ``links`` are undone."""
        untouched = self._get_peers(end) - {link.peer for link in links}
        return untouched | {link.peer for link in links & self.links.dropped}

    def _get_peers(self, end: Link) -> set[PeerPointer]:
        holder = self.nodes.get(end.holder.id)
        return set() if holder is None else set(holder.get_pointers(end.field))

    # Results

    def _declare(self, node: PeerPointer) -> DeclaredObject:
        return self.objects.setdefault(node, DeclaredObject(node.kind, node.id, f"revert of node {node.id}"))

    def _add_conflict(self, node: PeerPointer, name: str, value: Any, current: Any, holder: str | None = None) -> None:
        self.conflicts[node].append(
            FieldConflict(field=name, value=value, owner=holder or "", owner_value=current, status="changed")
        )

    def _add_link_conflict(self, relationship: set[Link], holder: str | None = None) -> None:
        end = min(relationship)
        if self.links.is_single(end):
            previous = {link.peer for link in relationship & self.links.dropped}
        else:
            previous = self._undo(end, relationship)
        wanted, current = self._describe_peers(end, previous), self._describe_peers(end, self._get_peers(end))
        self._add_conflict(end.holder, end.field, wanted, current, holder)

    def _describe_peers(self, end: Link, peers: Iterable[PeerPointer]) -> Any:
        """Return peers as the value of a relationship in the coverage report."""
        references = [{"peer_kind": peer.kind, "identity": self.get_identity(peer)} for peer in sorted(peers)]
        return next(iter(references), None) if self.links.is_single(end) else references
