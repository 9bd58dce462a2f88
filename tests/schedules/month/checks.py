"""The invariants. They compare Infrahub with the model, and ask the product only how it explains a difference."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from itertools import product
from typing import Any

from ledger.lifecycle.held_changes import HeldChange
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import format_object
from tests.schedules.month.delivery import PassReport
from tests.schedules.month.model import Identity, Item, Model
from tests.schedules.month.person import describe_change
from tests.schedules.month.servers import ATTRIBUTES, PARENT_FIELDS, Node, Nodes

_WAITING_REASONS = ("the next proposal", "the open proposal", "must be merged first", "is approved in run")
"""How a plan says that a change waits for a proposal. That counts only while one is open."""


@dataclass(frozen=True)
class Edit:
    """A value that somebody has set in Infrahub."""

    node_id: str
    field: str
    value: str
    previous: str


@dataclass(frozen=True)
class Writes:
    """What one source did to Infrahub, in a pass, after a review or by a merge.

    Attributes:
        held: The source's changes that were waiting or rejected beforehand.
        approved: Those that the person has approved.
        is_complete: False if the source's claims may wait for a merge. It then knows only the nodes that it wrote.
    """

    source: str
    before: Nodes
    after: Nodes
    held: Sequence[HeldChange]
    approved: Sequence[HeldChange]
    is_complete: bool = True

    def is_approved(self, target: str) -> bool:
        return any(target in _list_targets(change) for change in self.approved)


@dataclass(frozen=True)
class Difference:
    """A row without a node, a node without a row, or a field in which the two differ."""

    item: Item | None
    node: Node | None
    field: str | None = None

    def __str__(self) -> str:
        if self.item is None:
            return f"{self.node} has no row"
        if self.node is None:
            return f"{self.item} has no node"
        return f"{self.item} differs from {self.node} in {self.field}"


class Checks:
    """Each ``check`` method raises ``AssertionError``.

    Attributes:
        edits: Everything that has been set by hand.
    """

    def __init__(self, model: Model) -> None:
        self._model = model
        self.edits: list[Edit] = []
        # By node id: the sources that have had a row for it, and the names that it has had.
        self._sources_by_node: dict[str, set[str]] = defaultdict(set)
        self._names: dict[str, set[str]] = defaultdict(set)
        # By object: the ids of its nodes, each with the source that last synced it there.
        self._known_nodes: dict[Item, dict[str | None, str | None]] = defaultdict(dict)
        # Each object that has had the key of another object's node while that had no row, with the node id.
        self._successors: set[tuple[Identity, str]] = set()

    def check_writes(self, writes: Writes) -> None:
        """Check that writes have harmed no object, and that none of them lacked a decision."""
        self._forget_former_sources()
        self._note_sources(writes.source, writes.before)
        self._note_sources(writes.source, writes.after)
        for node in writes.before.values():
            self._names[node.id].add(node.name)
            if node.id in writes.after:
                self._check_identity(writes, node, writes.after[node.id])
            else:
                self._check_delete(writes, node)
        self._check_edits(writes)
        synced = {item.identity for item, nodes in self._known_nodes.items() if nodes}
        for change in writes.held:
            # A change without a hold waits only for another one, and is free once that is withdrawn.
            if change.hold is not None and not writes.is_approved(change.target):
                assert not _has_run(change, writes, synced), f"{describe_change(change)} ran without approval."
        written = {node.id: node for node in writes.after.values() if writes.before.get(node.id) != node}
        self._note_known_nodes(writes.source, writes.after if writes.is_complete else written)

    def check_pass(self, source: str, nodes: Nodes, report: PassReport, held: Sequence[HeldChange]) -> None:
        """Check that each remaining difference is held, proposed, waiting, a listed problem, or skipped on purpose."""
        assert report.status.error is None, f"The pass of {source} failed: {report.status.error}"
        explanations = _Explanations(report, held, self._model.export(source))
        for difference in self._iter_differences(source, nodes):
            is_explained = explanations.covers(difference) or self._is_kept_edit(source, difference)
            assert is_explained, f"{difference}, but {source} does not say why. {explanations.describe(difference)}"

    def compare_with_model(self, nodes: Nodes) -> list[str]:
        """Return each object that is only in the model or only in Infrahub, in the state that it has there."""
        wanted: Counter[str] = Counter()
        for item in self._model.items:
            wanted[f"{item.kind} {item.values} in {item.parent and item.parent.serial}"] += 1
        found: Counter[str] = Counter()
        for node in nodes.values():
            parent = nodes[node.parent_id].identity.serial if node.parent_id else None
            found[f"{node.kind} {node.values} in {parent}"] += 1
        return [f"missing: {text}" for text in wanted - found] + [f"surplus: {text}" for text in found - wanted]

    # Writes

    def _check_identity(self, writes: Writes, old: Node, new: Node) -> None:
        """Allow a node to pass to another object only if that has replaced the old one under the same key."""
        if old.identity == new.identity:
            return
        takeover = f"{old} became {new}"
        # Row ids mean nothing to another source. Until that has seen an object in its node, it has only the key.
        owners = [item for item in self._model.export(writes.source) if item.identity == old.identity]
        is_known = any(self._known_nodes[item].get(old.id) == writes.source for item in owners)
        assert not is_known, f"{takeover}, although its own row is there."
        if (new.identity, old.id) in self._successors:  # It has taken the key earlier, but a conflict kept it waiting.
            return
        names = {old.name, *(edit.previous for edit in self.edits if (edit.node_id, edit.field) == (old.id, "name"))}
        assert new.name in names, f"{takeover}, although it had another name."
        assert new.parent_id == old.parent_id, f"{takeover}, although it had another parent."

    def _check_delete(self, writes: Writes, node: Node) -> None:
        if self._model.sources[writes.source].approve_deletes:
            assert writes.is_approved(node.id), f"{node} was deleted without the approval that the schedule requires."
        item = self._model.find(node.identity)
        if item is not None and self._sources_by_node[node.id] == {item.source}:
            has_node = any(other.identity == node.identity for other in writes.after.values())
            assert has_node, f"{node} was deleted, although the object exists."

    def _check_edits(self, writes: Writes) -> None:
        if self._model.sources[writes.source].on_drift == "overwrite":
            return
        for edit in self.edits:
            old, new = writes.before.get(edit.node_id), writes.after.get(edit.node_id)
            if old is None or new is None or self._sources_by_node[edit.node_id] != {writes.source}:
                continue
            if old.values[edit.field] == edit.value != new.values[edit.field]:
                assert writes.is_approved(old.id), f"The edited {edit.field} of {old} was overwritten without approval."

    def _note_sources(self, source: str, nodes: Nodes) -> None:
        items = self._model.export(source)
        identities = {item.identity for item in items}
        for item, node in product(items, nodes.values()):
            has_key = _has_key(node, item, nodes)
            if has_key or node.identity == item.identity:
                self._sources_by_node[node.id].add(source)
            if has_key and node.identity not in identities:
                self._successors.add((item.identity, node.id))

    def _forget_former_sources(self) -> None:
        """Note that an object which has left a source will have a new row id if it returns, and so only its key."""
        for item, sources in self._known_nodes.items():
            for node_id, source in sources.items():
                if source != item.source:
                    sources[node_id] = None

    def _note_known_nodes(self, source: str, nodes: Nodes) -> None:
        for item in self._model.export(source):
            for node in nodes.values():
                has_known_parent = item.parent is None or self._known_nodes[item.parent].get(node.parent_id) == source
                if (node.identity, node.name) == (item.identity, item.name) and has_known_parent and not item.typos:
                    self._known_nodes[item][node.id] = source

    # Differences

    def _iter_differences(self, source: str, nodes: Nodes) -> Iterator[Difference]:
        """Compare Infrahub with what a source serves, be that right or wrong."""
        items = self._model.export(source)
        for item in items:
            node = self._find_node(item, nodes)
            if node is None:
                yield Difference(item, None)
                continue
            for field, value in item.exported_values.items():
                if node.values.get(field) != value and not self._has_renamed_peer(node, item, field, nodes):
                    yield Difference(item, node, field)
            if not _has_parent(node, item, nodes):
                yield Difference(item, node, PARENT_FIELDS[item.kind])

        # Which of two sources must remove a node is not the model's business. The end of the month shows that one does.
        identities = {item.identity for item in items}
        for node in nodes.values():
            if node.identity not in identities and self._sources_by_node[node.id] == {source}:
                yield Difference(None, node)

    def _find_node(self, item: Item, nodes: Nodes) -> Node | None:
        """Return the node of an object. One that its previous source has left under an old key does not count."""
        candidates = [node for node in nodes.values() if node.identity == item.identity]
        for node in candidates:
            if _has_key(node, item, nodes):
                return node
        for node in reversed(candidates):
            if self._known_nodes[item].get(node.id, item.source) == item.source:
                return node
        return None

    def _has_renamed_peer(self, node: Node, item: Item, field: str, nodes: Nodes) -> bool:
        """Return whether a node's peer has had the name in its row. Such a name counts until another node has it."""
        name = item.exported_values[field]
        is_taken = any(other.name == name for other in nodes.values())
        return field in node.peer_ids and name in self._names[node.peer_ids[field]] and not is_taken

    def _is_kept_edit(self, source: str, difference: Difference) -> bool:
        node, field = difference.node, difference.field
        if self._model.sources[source].on_drift != "keep" or node is None or field is None:
            return False
        current = (node.id, field, node.values.get(field))
        return any((edit.node_id, edit.field, edit.value) == current for edit in self.edits)


class _Explanations:
    """What the product says after a pass: its held and proposed changes, its problems and its skipped objects."""

    def __init__(self, report: PassReport, held: Sequence[HeldChange], rows: Sequence[Item]) -> None:
        self._coverage = report.coverage
        self._problems = report.status.problems
        self._held = held
        self._proposed = report.proposed
        self._has_nameless_row = any(item.exported_values["name"] is None for item in rows)

    def covers(self, difference: Difference) -> bool:
        if any(_resolves(change, difference) for change in [*self._held, *self._proposed]):
            return True
        if any(map(self._is_skipped_for_listed_reason, self._find_lines(difference))):
            return True
        item, node = difference.item, difference.node
        if node is None:
            return False
        if item is None:
            return self._may_have_bad_row(node) or self._waits_with_parent(node)
        is_about_parent = difference.field == PARENT_FIELDS.get(item.kind)
        return is_about_parent and self._has_contested_parent(item, node)

    def _has_contested_parent(self, item: Item, node: Node) -> bool:
        """Return whether a node is under the node that its parent's row describes, in a listed conflict."""
        lines = self._find_lines(Difference(item.parent, None))
        contested = [line for line in lines if line.conflicts and line.destination_id == node.parent_id]
        return any(map(self._is_skipped_for_listed_reason, contested))

    def _waits_with_parent(self, node: Node) -> bool:
        """Return whether a node's parent waits for a proposal. A delete has one line for its whole cascade."""
        if not self._proposed or node.parent_id is None or self._find_lines(Difference(None, node)):
            return False
        reasons = [line.reason or "" for line in self._coverage if line.destination_id == node.parent_id]
        return any(words in reason for reason, words in product(reasons, _WAITING_REASONS))

    def _may_have_bad_row(self, node: Node) -> bool:
        """Return whether a row with a listed problem has the name of a node, or has none. The node then stays."""
        lines = [line for line in self._coverage if line.kind == node.kind and line.problem is not None]
        names = {line.identity.get("name") for line in lines if self._is_skipped_for_listed_reason(line)}
        return node.name in names or (self._has_nameless_row and bool(self._problems))

    def describe(self, difference: Difference) -> str:
        lines = [f"{line.action}: {line.reason}" for line in self._find_lines(difference)]
        return f"Its lines in the plan: {lines}"

    def _find_lines(self, difference: Difference) -> list[CoverageLine]:
        lines = []
        for line in self._coverage:
            is_about_node = difference.node is not None and line.destination_id == difference.node.id
            if is_about_node or (difference.item is not None and _is_line_of(line, difference.item)):
                lines.append(line)
        return lines

    def _is_skipped_for_listed_reason(self, line: CoverageLine) -> bool:
        if line.reason is None:
            return False
        if line.problem is not None:
            return any(problem.key == line.problem for problem in self._problems)
        if self._proposed and any(words in line.reason for words in _WAITING_REASONS):
            return True
        name = format_object(line.kind, line.identity)
        for problem in self._problems:
            has_unnamed_objects = problem.count > len(problem.examples) or problem.held_back or problem.unlinked
            if name in problem.examples or has_unnamed_objects:
                return True
        rejections = [change.approval.run_id for change in self._held if change.approval.rejection is not None]
        return any(run_id in line.reason for run_id in rejections)


def _list_targets(change: HeldChange) -> set[str]:
    return {change.target, *(member.id for member in change.operation.cascade or ())}


def _has_run(change: HeldChange, writes: Writes, synced: Set[Identity]) -> bool:
    """Return whether writes include a change. ``synced`` has the objects that have had a node before."""
    operation = change.operation
    if operation.action == "create":
        identity = Identity(operation.kind, operation.field_values["serial"])
        created = [node for node in writes.after.values() if node.id not in writes.before and node.identity == identity]
        # Under another key, an object that is really new is another change. One that comes back is the same.
        return any(identity in synced or _has_planned_key(node, operation.identity, writes.after) for node in created)
    old, new = writes.before.get(change.target), writes.after.get(change.target)
    if operation.action == "delete":
        return old is not None and new is None
    if old is None or new is None:
        return False
    fields = set(ATTRIBUTES).intersection(change.change.observed)
    if change.is_doubted_rename and change.approval.rejection is not None:
        fields &= {"name", "serial"}  # The node's own row is matched by key now, and may have the same other values.
    return any(old.values[name] != new.values[name] == operation.field_values[name] for name in fields)


def _resolves(change: HeldChange, difference: Difference) -> bool:
    """Return whether a held or proposed change would remove a difference."""
    operation, item, node, field = change.operation, difference.item, difference.node, difference.field
    written = operation.field_values
    # With reassigned ids, the change that has a row's values is one to another node.
    is_from_row = item is not None and (operation.kind, written.get("serial")) == item.identity
    if node is None:
        return is_from_row
    if not is_from_row and node.id not in _list_targets(change):
        return False
    if item is None or field is None:
        return operation.action == "delete" or "serial" in change.change.observed
    if field in ATTRIBUTES:
        return field in written and bool(written[field] == item.exported_values[field])
    return field in written


def _has_planned_key(node: Node, identity: Mapping[str, Any], nodes: Nodes) -> bool:
    has_parent = node.parent_id is None or repr(nodes[node.parent_id].name) in repr(identity)
    return identity["name"] == node.name and has_parent


def _has_key(node: Node, item: Item, nodes: Nodes) -> bool:
    return (node.kind, node.name) == (item.kind, item.name) and _has_parent(node, item, nodes)


def _has_parent(node: Node, item: Item, nodes: Nodes) -> bool:
    """Return whether a node has an object's parent. It is the parent's own difference if that is out of date."""
    if item.parent is None or node.parent_id is None:
        return True
    parent = nodes[node.parent_id]
    return parent.identity == item.parent.identity or parent.name == item.parent.name


def _is_line_of(line: CoverageLine, item: Item) -> bool:
    """Return whether a line of a plan is about the row of an object."""
    if line.kind != item.kind:
        return False
    if "_source_id" in line.identity:  # The row has no valid key.
        return bool(line.identity["_source_id"] == str(item.row_id))
    if any(conflict.value == item.serial for conflict in line.conflicts):  # Another source may own its name.
        return True
    has_parent = item.parent is None or repr(item.parent.name) in repr(line.identity)
    return line.identity.get("name") == item.name and has_parent
