"""The facts by which the invariants judge: what the sources have said, what people did, and what was written.

All of it is observed from outside. This imports nothing from the product.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from itertools import product
from typing import Any, NamedTuple, Protocol

from tests.simulations.month.grace import GraceHistory
from tests.simulations.month.model import ASSETS, PARENT_FIELDS, SOURCES, TAGS, Identity, Item, Model
from tests.simulations.month.nodes import Node, Nodes, list_entries
from tests.simulations.month.sheet import SheetHistory
from tests.simulations.month.supplies import OPTIONAL_FIELDS, Cells, SupplyHistory
from tests.support.entered_values import EnteredValues, Entry

MIN_MASS_LOSS = 5


class Edit(NamedTuple):
    """A value that somebody has set in Infrahub, and the sources that had synced the node by then."""

    value: Any
    sources: Set[str]
    is_given_up: bool = False


@dataclass(frozen=True)
class Difference:
    """A row without a node, a node without a row, or a field in which the two differ."""

    item: Item | None
    node: Node | None
    field: str | None = None

    @property
    def dropped_id(self) -> str | None:
        """The id of the node that the source no longer has or, if a sensor has lost its place, that of the place."""
        if self.node is None:
            return None
        if self.item is None:
            return self.node.id
        return self.node.peer_ids.get("place") if self.field == "place" and self.item.place is None else None

    def __str__(self) -> str:
        if self.item is None:
            return f"{self.node} has no row"
        if self.node is None:
            return f"{self.item} has no node"
        return f"{self.item} differs from {self.node} in {self.field}"


class Undecided(Protocol):
    """A change that the product has shown as held or rejected."""

    def has_run(self, writes: Writes, history: History) -> bool:
        """Return whether some writes include it."""


class Report(Protocol):
    """What the product tells an operator after a pass."""

    def explains(self, difference: Difference) -> bool:
        """Return whether it shows a difference as held, rejected, proposed or a problem."""

    def keeps(self, difference: Difference) -> bool:
        """Return whether a difference is a manual edit whose repair the person has rejected."""

    def keeps_value(self, node: Node, field: str) -> bool:
        """Return whether the person has kept the present value of an attribute."""

    def explains_value(self, node: Node, field: str, value: Any) -> bool:
        """Return what ``explains`` does, for a value of the sheet that its node lacks."""

    def quote(self, difference: Difference) -> str:
        """Return what it says about a difference."""


@dataclass(frozen=True)
class Writes:
    """What one source did to Infrahub, in a pass, after a review or by a merge.

    Attributes:
        unapproved: The source's changes that were held or rejected beforehand, and have not been approved.
        approved: The ids of the nodes whose changes the person has approved.
        is_complete: False if the source's claims may wait for a merge or a repair. It knows only what it wrote.
        had_fault: Whether Infrahub has failed one of these writes.
        is_merge: Whether these are the writes of a proposal, which were planned when it was opened.
        unseen: What people have entered since the last pass before a merge. Only the reviewer can have seen that.
        spared: The ids of the nodes whose deletes by this source still wait afterwards, or are rejected.
    """

    source: str
    before: Nodes
    after: Nodes
    unapproved: Sequence[Undecided] = ()
    approved: Set[str] = frozenset()
    is_complete: bool = True
    had_fault: bool = False
    is_merge: bool = False
    unseen: Set[Entry] = frozenset()
    spared: Set[str] = frozenset()

    @property
    def created(self) -> list[Node]:
        return [node for node in self.after.values() if node.id not in self.before]

    @property
    def deleted(self) -> list[Node]:
        return [node for node in self.before.values() if node.id not in self.after]

    @property
    def written(self) -> list[Node]:
        return [node for node in self.after.values() if not node.is_same(self.before.get(node.id))]

    @property
    def updated(self) -> list[tuple[Node, Node]]:
        return [(self.before[node.id], node) for node in self.written if node.id in self.before]

    def list_values(self) -> list[tuple[Node, str, Any]]:
        """Return each field that was changed, with its node and its new value."""
        values = []
        for node in self.written:
            old = self.before[node.id].stored if node.id in self.before else {}
            values += [(node, name, node.values[name]) for name in node.values if node.stored[name] != old.get(name)]
        return values

    def list_placed(self) -> list[Node]:
        """Return the nodes that have a new parent."""
        parents = {node.id: node.parent_id for node in self.before.values()}
        return [node for node in self.written if node.parent_id != parents.get(node.id)]


@dataclass(frozen=True)
class Reversal:
    """What a run did, and what its revert did. ``is_immediate`` says that nothing has happened between the two."""

    run: Writes
    revert: Writes
    is_immediate: bool

    def list_recreated(self) -> list[tuple[Node | None, Node]]:
        """Return each node that the revert has created, after the node of the same object that the run has deleted."""
        deleted = {node.identity: node for node in self.run.deleted}
        return [(deleted.get(node.identity), node) for node in self.revert.created]


@dataclass(frozen=True)
class Handover:
    """An attempt to transfer a source to a new name.

    Attributes:
        is_open: Whether a request of the source was waiting, or its proposal was open.
        before, after: A text for each of its waiting and rejected changes, under the name that it had at the time.
    """

    source: str
    is_open: bool
    refusal: str | None
    before: Set[str]
    after: Set[str]


@dataclass(frozen=True)
class Outcome:
    """The end of a pass. ``had_fault`` says that Infrahub has failed a write of this very pass, or denied one before.

    The requests are those that wait for a decision before and after it, oldest first.
    """

    source: str
    nodes: Nodes
    state: str
    error: str | None
    had_fault: bool
    has_problems: bool
    unmatched_rows: int
    held_for_edits: Sequence[Set[str]]  # The nodes that each such change writes or removes.
    postponed: Set[str]  # The nodes whose deletes are said to wait for a grace period.
    already_deleted: Set[str]  # The nodes that an earlier pass has seen, and that were gone before this one.
    report: Report
    earlier_requests: Sequence[Request]
    requests: Sequence[Request]


@dataclass(frozen=True)
class Request:
    """A run that waits. ``changes`` has a text for each of its changes, which is the same only for the same change.

    ``peers`` has the ids of the nodes and creates that their objects refer to.
    """

    run_id: str
    changes: Set[str]
    causes: Set[str]
    peers: Set[str]


class History:
    """Call :meth:`note_rows` before a pass, and :meth:`note_writes` and :meth:`note_outcome` after their checks."""

    def __init__(self, model: Model) -> None:
        self.model = model
        self.sheet = SheetHistory(model)
        self.grace = GraceHistory(model)
        self.supplies = SupplyHistory()
        self.entered = EnteredValues()
        self.hand_made: set[str] = set()  # The ids of the nodes that people have created.
        self.lost_values: Counter[str] = Counter()  # By kind: those that a source owned in the column that it lacks.
        # By source, object and field: all values that its rows have had.
        self._said: dict[tuple[str, Identity, str], set[Any]] = defaultdict(set)
        # By node id: the sources that have had a row for it, those that ever synced it, and its names and objects.
        self._interested: dict[str, set[str]] = defaultdict(set)
        self._ever_synced: dict[str, set[str]] = defaultdict(set)
        self._names: dict[str, set[str]] = defaultdict(set)
        self._predecessors: dict[str, set[Identity]] = defaultdict(set)
        self._successors: dict[str, set[Identity]] = defaultdict(set)
        # By source and object: the nodes in which the source has seen the object since it got its present row.
        self._synced: dict[tuple[str, Identity], set[str]] = defaultdict(set)
        self._created: dict[tuple[str, Identity], set[str]] = defaultdict(set)  # Those that it has created.
        # By source: the nodes that its last pass has left to other sources.
        self._left: dict[str, set[str]] = defaultdict(set)
        self._had_node: set[Identity] = set()
        # By source: the objects of its last pass, and those that are missing since a mass loss.
        self._exported: dict[str, set[Identity]] = defaultdict(set)
        self._mass_lost: dict[str, set[Identity]] = defaultdict(set)
        # By source: the parent of each object in its last pass, and of each that has left together with its parent.
        self._parents: dict[str, dict[Identity, Identity]] = defaultdict(dict)
        self._left_with_parent: dict[str, dict[Identity, Identity]] = defaultdict(dict)
        # By source: the columns that one of its exports has lacked.
        self._missed_columns: dict[str, set[str]] = defaultdict(set)
        # By node id and field. An owner is listed only for as long as it is beyond doubt.
        self._owners: dict[tuple[str, str], str] = {}
        self._edits: dict[tuple[str, str], Edit] = {}
        self._undone_edits: dict[tuple[str, str], Edit] = {}  # A revert can bring them back.
        self._overruled: dict[tuple[str, str], dict[str, Any]] = {}  # The values that a person has refused, by source.
        self._chosen: dict[tuple[str, str], Any] = {}
        self._edited_nodes: set[str] = set()
        self._approved_names: dict[str, str] = {}  # By node id, for the renames that could not be written at once.

    # Taking notes

    def note_edit(self, node: Node, field: str, value: Any) -> None:
        self._edits[node.id, field] = Edit(value, set(self.list_sources_that_have(node)))
        self._edited_nodes.add(node.id)
        self.supplies.note_edit(node, field)
        edited = replace(node, values={**node.values, field: value})
        self.entered.note_edit(list_entries([node]), list_entries([edited]))
        self._names[node.id].add(node.name)

    def note_hand_made(self, node: Node) -> None:
        """Note that a person has created a node."""
        self.entered.note_edit(set(), list_entries([node]))
        self.hand_made.add(node.id)
        self._edited_nodes.add(node.id)
        for field, value in node.values.items():
            if value is not None:
                self._edits[node.id, field] = Edit(value, set())

    def note_departure(self, item: Item, source: str) -> None:
        """Note that an object leaves a source. It will have a new row id if it returns, and so only its key."""
        self._synced.pop((source, item.identity), None)
        self._created.pop((source, item.identity), None)

    def note_rebuild(self, source: str, nodes: Nodes) -> None:
        """Note that a source's ids are reassigned. Nothing leads to the node of a row whose key has changed as well."""
        names = {(node.identity, node.name) for node in nodes.values()}
        for item in self.model.export(source):
            if (item.identity, item.name) not in names:
                self._created.pop((source, item.identity), None)

    def note_repair(self, source: str) -> None:
        """Note the approval of a repair. It gives up the edits to its source's fields, even in rows that it skips."""
        for (node_id, field), edit in self._edits.items():
            owner = self._owners.get((node_id, field))
            if owner == source or (owner is None and source in edit.sources):
                self._edits[node_id, field] = edit._replace(is_given_up=True)

    def note_choice(self, node: Node, field: str, chosen: Any, loser: str, overruled: Any) -> None:
        """Note that a person has preferred a value to that of ``loser``. The field may change its owner."""
        self._owners.pop((node.id, field), None)
        self._chosen[node.id, field] = chosen
        self._overruled[node.id, field] = {loser: overruled}
        for row, matched in self.sheet.matches.certain.items():  # A choice also settles the conflict with the sheet.
            if matched.id == node.id and row.values.get(field) is not None:
                self._overruled[node.id, field][ASSETS] = row.values[field]

    def note_approved_name(self, node_id: str, name: str) -> None:
        """Note the approval of a rename that a later pass will write."""
        self._approved_names[node_id] = name

    def note_rows(self, source: str, nodes: Nodes) -> None:
        """Note what a source serves to a pass."""
        self.supplies.note_nodes(nodes)
        if column := self.model.sources[source].missing_column:
            self._missed_columns[source].add(column)
        if source == ASSETS:
            self._note_sheet_rows(nodes)
        else:
            self._note_ordinary_rows(source, nodes)
        for node, cells in self._iter_possible_rows(source, nodes):
            self.supplies.note_row(source, node, cells)
            agreed = [name for name, value in cells.items() if value == node.values[name]]
            self.entered.note_source_values(entry for entry in list_entries([node]) if entry.field in agreed)
        self.supplies.note_gaps(source, {node.id: cells for node, cells in self._iter_certain_rows(source, nodes)})

    def find_returned_columns(self, source: str) -> set[str]:
        """Return the columns that an export of a source has lacked, and that it has again."""
        return self._missed_columns[source] - {self.model.sources[source].missing_column}

    def _note_sheet_rows(self, nodes: Nodes) -> None:
        self.sheet.note_rows(nodes)
        self._count_lost_values(ASSETS, nodes)
        served = {(node.id, field) for row, node in self.sheet.matches.certain.items() for field in row.values}
        self._forget_sheet_owner([key for key in self._owners if key not in served])

    def _note_ordinary_rows(self, source: str, nodes: Nodes) -> None:
        self._count_lost_values(source, nodes)
        if self.model.sources[source].has_grace_period:
            self.grace.note_rows(source, nodes)
        rows = {item.identity: item for item in self.model.export(source)}
        for identity, item in rows.items():
            for field, value in item.exported_values.items():
                self._said[source, identity, field].add(value)
            if item.parent is not None:
                self._said[source, identity, "parent"].add(item.parent.identity)
        self._note_keys(source, nodes)
        self._note_mass_losses(source, rows.keys(), nodes)
        self._note_parents(source, rows)
        for (node_id, field), owner in list(self._owners.items()):
            if owner != source or node_id not in nodes or nodes[node_id].identity in self._mass_lost[source]:
                continue
            row = rows.get(nodes[node_id].identity)
            if row is None or row.exported_values.get(field) is None:
                del self._owners[node_id, field]

    def _note_parents(self, source: str, rows: Mapping[Identity, Item]) -> None:
        known = self._left_with_parent[source] | self._parents[source]
        self._left_with_parent[source] = {}
        for child, parent in known.items():
            if child not in rows and parent not in rows:
                self._left_with_parent[source][child] = parent
        self._parents[source] = {identity: item.parent.identity for identity, item in rows.items() if item.parent}

    def _count_lost_values(self, source: str, nodes: Nodes) -> None:
        column = self.model.sources[source].missing_column
        self.lost_values.clear()
        for node, _ in self._iter_certain_rows(source, nodes):
            if column is not None and self.get_owner(node, column) == source:
                self.lost_values[node.kind] += 1

    def note_writes(self, writes: Writes) -> None:
        source = writes.source
        self.entered.note_contents(list_entries(writes.after.values()))
        self._note_written_supplies(writes)
        self._note_keys(source, writes.after)
        for node, field, value in writes.list_values():
            if edit := self._edits.pop((node.id, field), None):
                self._undone_edits[node.id, field] = edit
            is_first = self._interested[node.id] == {source} and node.identity in self._exported[source]
            self._forget_sheet_owner([(node.id, field)])
            if source == ASSETS:
                self.sheet.note_write(node, field, value)
                is_first = any(node.id == other.id for other in self.sheet.matches.certain.values())
            if is_first and value is not None and field not in TAGS:
                self._owners[node.id, field] = source
        for node in writes.written:
            if node.id not in writes.before and source in self.model.list_sources(node.identity):
                self._created[source, node.identity].add(node.id)
                self._synced[source, node.identity] -= writes.before.keys()  # Its row has left any earlier node.
        for old, new in writes.updated:
            if old.identity != new.identity:
                self._predecessors[old.id].add(old.identity)
        seen = writes.after.values() if writes.is_complete else writes.written
        for item, node in product(self.model.export(source), seen):
            if (node.identity, node.name) != (item.identity, item.name) or item.typos:
                continue
            if item.parent is None or node.parent_id in self._synced[source, item.parent.identity]:
                self._synced[source, item.identity].add(node.id)
                self._ever_synced[node.id].add(source)
                self._had_node.add(item.identity)

    def _note_written_supplies(self, writes: Writes) -> None:
        self.supplies.note_nodes(writes.after)
        written = defaultdict(list)
        for node, field, _ in writes.list_values():
            written[node.id].append(field)
        for node, cells in self._iter_certain_rows(writes.source, writes.after):
            self.supplies.note_values(writes.source, node, cells, written[node.id])

    def note_revert(self, reversal: Reversal) -> None:
        """Note a revert. It brings back manual edits, and gives up what its run has claimed."""
        self.note_writes(replace(reversal.revert, is_complete=False))
        self.supplies.note_revert(reversal.run.source)
        for node, field, _ in [*reversal.run.list_values(), *reversal.revert.list_values()]:
            self._owners.pop((node.id, field), None)
        for node, field, value in reversal.revert.list_values():
            edit = self._undone_edits.get((node.id, field))
            if edit is not None and edit.value == value:
                self._edits[node.id, field] = edit
                self.entered.note_return(Entry(node.id, field, value))
        if reversal.run.source == ASSETS:
            self.sheet.note_revert()
        else:
            for node, _, _ in reversal.run.list_values():
                self.grace.note_revert(node.id)
        for old, new in reversal.list_recreated():
            assert old is not None
            self.sheet.note_recreation(old, new)
            self._predecessors[new.id] |= self._predecessors[old.id]
            for field in new.values:
                if self.is_edited(old, field):
                    self._edits[new.id, field] = self._edits[old.id, field]
                    self._edited_nodes.add(new.id)
                    self.entered.note_return(Entry(new.id, field, new.stored[field]))

    def note_outcome(self, outcome: Outcome) -> None:
        """Note the values that a pass has found, and the nodes that a pruning source has left to others.

        It has left those for which it has no row, no open decision and no explanation.
        """
        if outcome.state == "in_sync":
            for node, cells in self._iter_certain_rows(outcome.source, outcome.nodes):
                unedited = [field for field in cells if not self.is_edited(node, field)]
                self.supplies.note_values(outcome.source, node, cells, unedited)
        if outcome.source == ASSETS:
            self._note_sheet_outcome(outcome)
            return
        if self.model.sources[outcome.source].has_grace_period:
            self.grace.note_outcome(outcome.state, outcome.postponed)
        left = self._left[outcome.source] = set()
        if self.model.sources[outcome.source].prune and outcome.state in ("in_sync", "problems"):
            for node in outcome.nodes.values():
                has_row = not self._list_objects(node).isdisjoint(self._exported[outcome.source])
                if not has_row and not outcome.report.explains(Difference(None, node)):
                    left.add(node.id)

    def _note_sheet_outcome(self, outcome: Outcome) -> None:
        for row, node in self.sheet.matches.certain.items():
            self._forget_sheet_owner([(node.id, field) for field, value in row.values.items() if value is None])
        if outcome.state in ("in_sync", "problems"):
            self.sheet.note_arrival(outcome.nodes)

    def _forget_sheet_owner(self, keys: Sequence[tuple[str, str]]) -> None:
        for key in keys:
            if self._owners.get(key) == ASSETS:
                del self._owners[key]

    def _note_keys(self, source: str, nodes: Nodes) -> None:
        items = self.model.export(source)
        for node in nodes.values():
            self._names[node.id].add(node.name)
        for item, node in product(items, nodes.values()):  # Parents come first.
            if item.kind != node.kind:
                continue
            if node.identity == item.identity:
                self._interested[node.id].add(source)
            elif self._has_key(node, item, nodes):
                self._interested[node.id].add(source)
                if not self.list_sources_that_need(node):
                    self._successors[node.id].add(item.identity)

    def _note_mass_losses(self, source: str, exported: Set[Identity], nodes: Nodes) -> None:
        synced = {node.identity for node in nodes.values() if source in self.list_sources_that_have(node)}
        lost = (synced & self._exported[source]) - exported
        totals = Counter(node.kind for node in nodes.values() if source in self._interested[node.id])
        for kind, count in Counter(identity.kind for identity in lost).items():
            if count >= MIN_MASS_LOSS and 2 * count > totals[kind]:
                self._mass_lost[source].update(identity for identity in lost if identity.kind == kind)
        self._mass_lost[source] = (self._mass_lost[source] & synced) - exported
        self._exported[source] = set(exported)

    # Objects and their nodes

    def had_node(self, identity: Identity) -> bool:
        return identity in self._had_node

    def has_approved_name(self, node: Node) -> bool:
        return self._approved_names.get(node.id) == node.name

    def has_created(self, source: str, node: Node) -> bool:
        """Return whether a source has created a node for the row that its object still has."""
        return node.id in self._created[source, node.identity]

    def list_sources_that_have(self, node: Node) -> list[str]:
        """Return the sources that have synced a node and still have its object, even if an accident hides it."""
        return [source for source in self.model.list_sources(node.identity) if self._has_synced(source, node)]

    def list_sources_that_need(self, node: Node) -> list[str]:
        """Return those of them that also serve its row."""
        sources = self.list_sources_that_have(node)
        return [name for name in sources if any(row.identity == node.identity for row in self.model.export(name))]

    def find_described(self, source: str, nodes: Nodes) -> set[str]:
        """Return the ids of the nodes that a source has synced, and that its rows describe beyond doubt."""
        return {node.id for node, _ in self._iter_certain_rows(source, nodes) if self._has_synced(source, node)}

    def find_departed(self, source: str, nodes: Nodes) -> set[str]:
        """Return the ids of the nodes that only this source has synced, and that none of its rows can describe."""
        possible = {node.id for node, _ in self._iter_possible_rows(source, nodes)}
        synced = {node_id for node_id in nodes if source in self._ever_synced[node_id]}
        return synced - possible - self.find_shared(source)

    def find_shared(self, source: str) -> set[str]:
        """Return the ids of the nodes that another source has had a row for."""
        return {node_id for node_id, sources in self._interested.items() if sources - {source}}

    def find_in_grace(self, nodes: Nodes) -> set[str]:
        """Return the ids of the nodes for which a grace period may hold up the other sources too."""
        [source] = [name for name, settings in self.model.sources.items() if settings.has_grace_period]
        once_mapped = {node_id for node_id in nodes if source in self._interested[node_id]}
        return self.grace.find_waiting(once_mapped, nodes)

    def has_left_with_parent(self, source: str, node: Node, parent: Node) -> bool:
        """Return whether a source lost the rows of an object and its parent in one pass, and still lacks both."""
        return self._left_with_parent[source].get(node.identity) == parent.identity

    def has_succeeded(self, identity: Identity, node: Node) -> bool:
        """Return whether an object has had the key of a node at a time when no source needed that node."""
        return identity in self._successors[node.id]

    def _has_synced(self, source: str, node: Node) -> bool:
        return node.id in self._synced[source, node.identity]

    def _list_objects(self, node: Node) -> set[Identity]:
        return {node.identity, *self._successors[node.id]}

    def _has_key(self, node: Node, item: Item, nodes: Nodes) -> bool:
        """Return whether a node has the key of a row, or would have it if nobody had renamed it by hand."""
        return item.name in self.list_names(item.source, node) and self._has_parent(node, item, nodes)

    def list_names(self, source: str, node: Node) -> set[str]:
        """Return the name of a node and, if somebody has set that by hand, those by which a source knows it."""
        if self.is_edited(node, "name"):
            return {node.name, *self._said[source, node.identity, "name"]}
        return {node.name}

    def _has_parent(self, node: Node, item: Item, nodes: Nodes) -> bool:
        """Return whether a node has an object's parent. It is the parent's own difference if that is out of date."""
        return item.parent is None or item.parent.identity in self._list_objects(nodes[node.parent_id or ""])

    def _iter_certain_rows(self, source: str, nodes: Nodes) -> Iterator[tuple[Node, Cells]]:
        """Yield the nodes that a source's rows describe beyond doubt, each with the cells of its row."""
        if source == ASSETS:
            for row, node in self.sheet.matches.certain.items():
                if node.id in nodes:
                    yield nodes[node.id], row.values
            return
        for item in self.model.export(source):
            own_nodes = [node for node in nodes.values() if node.identity == item.identity]
            if len(own_nodes) == 1 and own_nodes[0].name == item.name and not item.typos:
                yield own_nodes[0], item.exported_values

    def _iter_possible_rows(self, source: str, nodes: Nodes) -> Iterator[tuple[Node, Cells]]:
        """Yield each node that one of a source's rows may describe, with the cells of that row."""
        if source == ASSETS:
            for row, node_ids in self.sheet.matches.possible.items():
                yield from ((nodes[node_id], row.values) for node_id in node_ids)
            return
        for item, node in product(self.model.export(source), nodes.values()):
            if item.identity in self._list_objects(node) or (
                item.kind == node.kind and self._has_key(node, item, nodes)
            ):
                yield node, item.exported_values

    # Values

    def has_said(self, source: str, node: Node, field: str, value: Any) -> bool:
        """Return whether a source has ever given a value to a node's object. A peer counts under all its names."""
        if source == ASSETS:
            return value is not None and self.sheet.has_said(node, field, value)
        return self._has_said_of(source, self._list_objects(node), node, field, value)

    def _has_said_of(self, source: str, objects: Set[Identity], node: Node, field: str, value: Any) -> bool:
        values = self._names[node.peer_ids[field]] | {value} if field in node.peer_ids else {value}
        return any(values & self._said[source, identity, field] for identity in objects)

    def _may_have_supplied(self, source: str, node: Node, field: str) -> bool:
        """Return whether a source has given a field's value to the node's object, or to one that it has replaced."""
        value = node.values[field]
        is_inherited = self._has_said_of(source, self._predecessors[node.id], node, field, value)
        return is_inherited or self.has_said(source, node, field, value)

    def may_take_back(self, source: str, node: Node, field: str) -> bool:
        """Return whether a field's value may be the last thing that a source has said about it."""
        return self._may_have_supplied(source, node, field) and not self.supplies.has_taken_back(source, node, field)

    def list_leftovers(self, nodes: Nodes) -> list[tuple[Node, str]]:
        """Return the fields that should be empty, but have a value which may be from a source that no longer has a row.

        No other source may erase such a value, so only a person can.
        """
        described = {(ASSETS, node.id) for node in self.sheet.match(nodes).certain.values()}
        for node in nodes.values():
            described.update((source, node.id) for source in self.model.list_sources(node.identity))
        leftovers = []
        for node in nodes.values():
            item = self.model.find(node.identity)
            wanted = self.model.merge_values(item) if item else {}
            for field in OPTIONAL_FIELDS:
                if field not in wanted or wanted[field] is not None or node.values[field] is None:
                    continue
                silent = [source for source in SOURCES if (source, node.id) not in described]
                if any(self._may_have_supplied(source, node, field) for source in silent):
                    leftovers.append((node, field))
        return leftovers

    def _list_suppliers(self, node: Node, field: str) -> set[str]:
        """Return the sources that may have had a value for a field."""
        return self._interested[node.id] | ({ASSETS} if self.sheet.has_filled_in(node, field) else set())

    def has_said_parent(self, source: str, node: Node, parent: Node) -> bool:
        return any(self.has_said(source, node, "parent", identity) for identity in self._list_objects(parent))

    def get_owner(self, node: Node, field: str) -> str | None:
        """Return the source that gave a field its first value, if it has not given up the field since."""
        return self._owners.get((node.id, field))

    def is_overruled(self, source: str, node: Node, field: str, value: Any) -> bool:
        return (source, value) in self._overruled.get((node.id, field), {}).items()

    def has_chosen_value(self, node: Node, field: str) -> bool:
        return (node.id, field) in self._chosen and self._chosen[node.id, field] == node.values[field]

    def is_edited(self, node: Node, field: str) -> bool:
        """Return whether a field has a value that somebody has set by hand."""
        edit = self._edits.get((node.id, field))
        return edit is not None and edit.value == node.values[field]

    def is_entered(self, node: Node, field: str) -> bool:
        """Return whether somebody has entered a field's value, and no source has had the same."""
        entry = Entry(node.id, field, node.stored[field])
        return entry in self.entered.present and not self.entered.may_be_from_source(entry)

    def is_given_up(self, node: Node, field: str) -> bool:
        """Return whether a repair was approved after the edit of a field."""
        return self._edits[node.id, field].is_given_up

    def was_ever_edited(self, node_id: str) -> bool:
        return node_id in self._edited_nodes

    def list_policies(self, node: Node, field: str) -> set[str]:
        """Return the ``on_drift`` that governs an edited field or, if its owner is in doubt, all that may."""
        owner = self.get_owner(node, field)
        policies: set[str] = set()
        for source in [owner] if owner else self._list_suppliers(node, field):
            policies |= self.model.sources[source].policies
        edit = self._edits[node.id, field]
        was_agreed = any(self.has_said(source, node, field, edit.value) for source in SOURCES)
        if edit.is_given_up or (was_agreed and field != "description"):
            policies.add("overwrite")
        return policies

    def may_overwrite(self, writer: str, node: Node, field: str) -> bool:
        """Return whether ``on_drift: overwrite`` or an approved repair lets a source take an entered value."""
        is_repaired = self.is_edited(node, field) and self.is_given_up(node, field)
        return is_repaired or self.model.sources[writer].on_drift == "overwrite"

    def may_keep_edit(self, source: str, node: Node, field: str) -> bool:
        """Return whether a field has a manual edit that a source's setting, or that of its owner, leaves alone."""
        own_policy = self.model.sources[source].on_drift
        return self.is_edited(node, field) and "keep" in {own_policy, *self.list_policies(node, field)}

    def may_spare_from_blank(self, source: str, node: Node, field: str) -> bool:
        """Return whether a field has a manual edit that a blank leaves alone, as it does except in a strict mirror."""
        own_policy = self.model.sources[source].on_drift
        return self.is_edited(node, field) and {own_policy, *self.list_policies(node, field)} != {"overwrite"}

    # Differences

    def list_differences(self, source: str, nodes: Nodes) -> list[Difference]:
        """Compare Infrahub with what a source serves, be that right or wrong. Omit what a setting leaves alone."""
        differences = self._iter_differences(source, nodes)
        return [difference for difference in differences if not self._is_left_alone(source, difference)]

    def _iter_differences(self, source: str, nodes: Nodes) -> Iterator[Difference]:
        items = self.model.export(source)
        for item in items:
            node = self._find_node(item, nodes)
            if node is None:
                yield Difference(item, None)
                continue
            for field, value in item.exported_values.items():
                if node.values[field] != value and not self._has_renamed_peer(node, item, field, nodes):
                    yield Difference(item, node, field)
            if not self._has_parent(node, item, nodes):
                yield Difference(item, node, PARENT_FIELDS[item.kind])
        identities = {item.identity for item in items}
        for node in nodes.values():
            if node.identity not in identities and self._must_remove(source, node, nodes):
                yield Difference(None, node)

    def _must_remove(self, source: str, node: Node, nodes: Nodes) -> bool:
        """Return whether a source must prune a node without a row.

        A device that it has dropped but spares keeps its ports. A device with ports is left to the source of those.
        """
        parent = nodes.get(node.parent_id or "")
        if parent and parent.identity not in self._exported[source] and not self._is_last_source(source, parent):
            return False
        for child in nodes.values():
            if child.parent_id == node.id and self._interested[child.id] and source not in self._interested[child.id]:
                return False
        return self._is_last_source(source, node)

    def _is_last_source(self, source: str, node: Node) -> bool:
        """Return whether a source is the last one that has had a row for a node, which no person has made."""
        if node.id in self.hand_made:
            return False
        others = self._interested[node.id] - {source}
        return source in self._interested[node.id] and all(node.id in self._left[other] for other in others)

    def _is_left_alone(self, source: str, difference: Difference) -> bool:
        """Return whether a difference is an unpruned node, a kept edit, or a null against another source's value.

        That source need not have a row any more. A value that a person has overruled is left alone too.
        """
        item, node, field = difference.item, difference.node, difference.field
        if item is None:
            return not self.model.sources[source].prune
        if node is None or field is None or field not in node.values:
            return False
        if self.may_keep_edit(source, node, field):
            return True
        if self.is_overruled(source, node, field, item.exported_values[field]):
            return True
        others = self._list_suppliers(node, field) - {source}
        is_null = item.exported_values[field] is None and field != "name"
        if is_null and self.may_spare_from_blank(source, node, field):
            return True
        if is_null and self.is_edited(node, field):
            return bool(others) and self.get_owner(node, field) != source
        return is_null and any(self._may_have_supplied(other, node, field) for other in SOURCES if other != source)

    def _find_node(self, item: Item, nodes: Nodes) -> Node | None:
        """Return the node of an object. One that its previous source has left under an old key does not count."""
        candidates = [node for node in nodes.values() if node.identity == item.identity]
        if parent := item.parent:  # Its parent may have two nodes as well.
            under_name = [node for node in candidates if nodes[node.parent_id or ""].name == parent.name]
            candidates = [node for node in under_name if self._has_parent(node, item, nodes)] or candidates
        for node in candidates:
            if node.name == item.name and self._has_parent(node, item, nodes):
                return node
        for node in reversed(candidates):
            has_taken_over = self.has_succeeded(item.identity, node) and self._has_key(node, item, nodes)
            if has_taken_over or self._has_synced(item.source, node) or not self._ever_synced[node.id]:
                return node
        return None

    def _has_renamed_peer(self, node: Node, item: Item, field: str, nodes: Nodes) -> bool:
        """Return whether a node has the right peer under another name. An old name counts until another node has it."""
        if field not in node.peer_ids:
            return False
        name = item.exported_values[field]
        is_taken = any(other.name == name for other in nodes.values())
        return name in self._names[node.peer_ids[field]] and not is_taken
