"""The state that undoes a run: a three-way merge of what it found, what it left and what the destination has now."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from functools import partial
from typing import Any

from ledger.core.schema import PROFILES_FIELD, TEMPLATE_FIELD, DestinationSchema
from ledger.infrahub.cascades import Link, is_reference, iter_links
from ledger.infrahub.nodes import is_readable
from ledger.infrahub.objects import PeerPointer
from ledger.plan.canonical import same_bytes
from ledger.plan.coverage import FieldConflict
from ledger.plan.model import NODE_ID, RemovedObject
from ledger.plan.validation.normal_form import normal_form
from producers.planner.declared import DeclaredObject
from producers.planner.extract.mapping import NAMESPACE_FIELD
from producers.planner.extract.records import Node
from producers.revert.changes import RunChanges
from producers.revert.ownership import OwnershipHistory


class Inverse:
    """Builds the ``objects`` to write and the ``conflicts``. Set ``nodes`` to the observed :meth:`list_fields` first.

    Attributes:
        added, dropped: Both ends of the links that the run changed.
        templates: The object templates that the run used, with their components.
    """

    def __init__(self, changes: RunChanges, history: OwnershipHistory, schema: DestinationSchema) -> None:
        self.nodes: Mapping[str, Node] = {}
        self.templates: list[RemovedObject] = []
        self.objects: dict[PeerPointer, DeclaredObject] = {}
        self.conflicts: dict[PeerPointer, list[FieldConflict]] = defaultdict(list)
        self._changes = changes
        self._history = history
        self._schema = schema
        self._is_reference = partial(is_reference, schema)
        self.added, self.dropped = self._list_ends(changes.added), self._list_ends(changes.dropped)
        self._moves: dict[PeerPointer, dict[str, set[Link]]] = defaultdict(lambda: defaultdict(set))
        for link in self.added | self.dropped:
            if self._is_reference(link) or self._is_single(link):
                self._moves[link.holder][link.field].add(link)

    def list_fields(self) -> dict[str, set[str]]:
        """Return the fields to read, by kind."""
        changes, fields = self._changes, defaultdict[str, set[str]](set)
        for node in {*changes.names, *changes.removed, *self._moves, *self._history.list_changed()}:
            if kind := self._schema.node(node.kind):
                values = changes.removed[node].values if node in changes.removed else changes.written.get(node, ())
                fields[node.kind].update(name for name in (*values, *self._moves[node]) if is_readable(kind, name))
        return fields

    def find_edits(self, item: RemovedObject) -> list[str]:
        """Return the fields of an object that differ from how the run created it, and record them as conflicts."""
        node = PeerPointer(item.kind, item.id)
        written, links, moves = self._changes.written[node], set(iter_links(item)), self._moves[node]
        linked = self._schema.find_suppliable_fields(item.kind, moves.keys() & {TEMPLATE_FIELD, PROFILES_FIELD})
        edits = {name: item.values[name] for name in self._list_uncopied(item)}
        edits |= {
            name: self.nodes[item.id].values[name] for name in written if not self._has(node, name, written[name])
        }
        edits |= dict.fromkeys(item.secrets, "set")
        gained = [link for link in links - self.added if link.field not in {*linked, NAMESPACE_FIELD}]
        # An end that is a reference of the peer too is cleared by a revert that stops before its deletes.
        lost = [
            link
            for ends in moves.values()
            for link in ends - links
            if link.peer.id in self.nodes and not any(map(self._is_reference, self._list_ends([link]) - {link}))
        ]
        for link in filter(self._is_reference, gained + lost):
            edits[link.field] = self.describe(link, [other.peer for other in links if other.field == link.field])
        for name in sorted(edits):
            self._add_conflict(node, name, None, edits[name])
        return sorted(edits)

    def is_copy(self, node_id: str, created: Mapping[str, RemovedObject]) -> bool:
        """Return whether the server made one of the ``created`` objects from a template, and it is unchanged."""
        item = created[node_id]
        templates = [template for template in self.templates if template.kind == f"Template{item.kind}"]
        if not templates or node_id in self._history.now.objects or self._list_uncopied(item):
            return False
        copied = {end.id for template in templates for link in iter_links(template) for end in (link.holder, link.peer)}
        references = filter(self._is_reference, set(iter_links(item)) - self.added)
        return all(link.peer.id in created or link.peer.id in copied for link in references)

    def _list_uncopied(self, item: RemovedObject) -> list[str]:
        """Return the attributes of a new object that have neither been written by the run nor come from a template."""
        names = item.values.keys() - self._changes.written[PeerPointer(item.kind, item.id)].keys()
        # Infrahub copies the defaults of a template as if they were values.
        names = {name for name in names if item.values[name] != self._schema.kinds[item.kind].attributes[name].default}
        sources = [{}, *(template.values for template in self.templates if template.kind == f"Template{item.kind}")]
        return min(([name for name in names if item.values[name] != values.get(name)] for values in sources), key=len)

    def restore_values(self) -> None:
        """State the deleted objects, and the previous values of updated ones."""
        changes = self._changes
        for node, item in changes.removed.items():
            changes.names[node] = item.identity
            if (kind := self._schema.node(node.kind)) is None:
                changes.notes[node].append("its kind is no longer in the schema")
            elif node.id not in self.nodes:
                self._state(node).values = {name: item.values[name] for name in item.values if is_readable(kind, name)}
                changes.notes[node] += [f"the password {name} was not stored" for name in item.secrets]
                changes.notes[node] += [
                    f"{name} is no longer in the schema"
                    for name in (*item.values, *item.links)
                    if not is_readable(kind, name)
                ]
        for node in changes.names.keys() - changes.created - changes.removed.keys():
            if node.id not in self.nodes:
                changes.notes[node].append("it has been deleted since the run")
                continue
            for name, written in sorted(changes.written[node].items()):
                if self._has(node, name, [value := changes.previous[node, name]]):
                    continue
                holder = self._history.find_holder(node, name, value)
                if holder or not self._has(node, name, written):
                    self._add_conflict(node, name, value, self.nodes[node.id].values[name], holder)
                else:
                    self._state(node).values[name] = value

    def restore_links(self, kept: Iterable[PeerPointer]) -> None:
        """State the previous peers. The ``kept`` objects of the run keep their own references."""
        moves = [
            links
            for node, fields in sorted(self._moves.items())
            if node in self.objects or (node.id in self.nodes and node not in self._changes.created)
            for _, links in sorted(fields.items())
        ]
        own = (link for node in kept for links in self._moves[node].values() for link in links & self._changes.added)
        fixed = self._list_ends(
            [*filter(self._is_reference, own), *(link for links in moves for link in self._check(links))]
        )
        while stuck := [links for links in moves if links & fixed and links - fixed and self._is_single(min(links))]:
            for links in stuck:
                self._add_link_conflict(links)
                fixed |= self._list_ends(links)
        for links in moves:
            end = min(links)
            peers = self._undo(end, links - fixed)
            if peers != self._get_peers(end) and any(map(self._is_reference, links)):
                self._state(end.holder).peers[end.field] = tuple(sorted(peer.id for peer in peers))

    def describe(self, end: Link, peers: Iterable[PeerPointer]) -> Any:
        """Return peers as the value of a relationship in the coverage report."""
        named = [{"peer_kind": peer.kind, "identity": self.get_identity(peer)} for peer in sorted(peers)]
        return next(iter(named), None) if self._is_single(end) else named

    def get_identity(self, node: PeerPointer) -> dict[str, Any]:
        """Return the key that a node has or had, or else its id."""
        identity = self.nodes[node.id].identity if node.id in self.nodes else self._changes.names.get(node)
        return identity or {NODE_ID: node.id}

    def _check(self, links: set[Link]) -> set[Link]:
        """Return those changed links of one relationship that cannot be undone, and record why."""
        end, history = min(links), self._history
        current, previous = self._get_peers(end), {link.peer for link in links & self.dropped}
        fixed = {
            link for link in links & self.dropped if link.peer.id not in self.nodes and link.peer not in self.objects
        }
        if fixed:
            self._changes.notes[end.holder].append(f"a previous peer in {end.field} has been deleted since the run")
        holders = {
            link: source
            for link in links & self.added
            if link.peer in current
            for node, name, peer in sorted(self._list_ends([link]))
            if not (previous and name in history.get(node).owners)
            for source in history.get(node).list_linking_sources(name, peer.id)
            if source != history.source
        }
        holder, is_changed = min(holders.values(), default=None), False
        if self._is_single(end) and current != previous:
            holder = holder or history.find_holder(end.holder, end.field, min(previous).id if previous else None)
            is_changed = current != {link.peer for link in links & self.added if link.peer.id in self.nodes}
            fixed = links if fixed or holder or is_changed else fixed
        if holder or is_changed:
            self._add_link_conflict(links, holder)
        return fixed | holders.keys()

    def _undo(self, end: Link, links: set[Link]) -> set[PeerPointer]:
        return self._get_peers(end) - {link.peer for link in links} | {link.peer for link in links & self.dropped}

    def _get_peers(self, end: Link) -> set[PeerPointer]:
        return set(self.nodes[end.holder.id].get_pointers(end.field)) if end.holder.id in self.nodes else set()

    def _has(self, node: PeerPointer, name: str, values: list[Any]) -> bool:
        """Return whether an attribute has one of some values. A default or a profile's value satisfies None."""
        record, attribute = self.nodes[node.id], self._schema.kinds[node.kind].attributes[name]
        forms = (normal_form(attribute, value, kind=node.kind) for value in values)
        return (None in values and name in record.inherited) or any(
            same_bytes(form, record.values[name]) for form in forms
        )

    def _state(self, node: PeerPointer) -> DeclaredObject:
        return self.objects.setdefault(node, DeclaredObject(node.kind, node.id, f"revert of node {node.id}"))

    def _add_conflict(self, node: PeerPointer, name: str, value: Any, current: Any, holder: str | None = None) -> None:
        self.conflicts[node].append(
            FieldConflict(field=name, value=value, owner=holder or "", owner_value=current, status="changed")
        )

    def _add_link_conflict(self, links: set[Link], holder: str | None = None) -> None:
        end = min(links)
        previous = {link.peer for link in links & self.dropped} if self._is_single(end) else self._undo(end, links)
        self._add_conflict(
            end.holder, end.field, self.describe(end, previous), self.describe(end, self._get_peers(end)), holder
        )

    def _list_ends(self, links: Iterable[Link]) -> set[Link]:
        """Return both ends of the links that the schema still has."""
        ends: set[Link] = set()
        for link in links:
            if (kind := self._schema.node(link.holder.kind)) and link.field in kind.relationships:
                ends.update(link.list_ends(self._schema))
        return ends

    def _is_single(self, link: Link) -> bool:
        return self._schema.kinds[link.holder.kind].relationships[link.field].cardinality == "one"
