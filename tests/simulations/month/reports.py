"""What the product shows an operator, translated into the terms of the invariants."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.lifecycle.held_changes import HeldChange, HeldClaim
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import format_object
from ledger.plan.report import Problem
from producers.errors import PlanningError
from producers.planner.problems import RootCause, get_blocked_delete_cause
from tests.simulations.month.delivery import PassReport
from tests.simulations.month.history import Difference, History, Request, Writes
from tests.simulations.month.model import (
    ALL_ATTRIBUTES,
    ATTRIBUTES,
    CABINET,
    PARENT_FIELDS,
    RACK,
    SENSOR,
    SITE,
    TAGS,
    Identity,
    Item,
)
from tests.simulations.month.nodes import Node, Nodes
from tests.simulations.month.person import Held, describe_change, group_by_request
from tests.support.entered_values import Entry

_WAITING_REASONS = (
    "the next Proposed Change",
    "the open Proposed Change",
    "must be merged first",
    "will be applied by run",
)
"""How a plan says that a change waits for a proposal. That counts only while one is open."""
_ACCIDENTS = ("mass_delete", "incomplete_source", "source_changed", "destination_changed")
_LINKED_KINDS = {SENSOR: (RACK, CABINET, SITE)}
"""The kinds of the same source whose skipped rows can cost an object an optional link."""


def build_writes(source: str, before: Nodes, after: Nodes, held: Sequence[Held], approved: Sequence[Held]) -> Writes:
    """Return what a source has written, given its changes that were held or rejected, and those approved since."""
    targets = {target for change in approved if isinstance(change, HeldChange) for target in _list_targets(change)}
    # A change without a hold waits only for another one, and is free once that is withdrawn.
    with_hold = [change for change in held if isinstance(change, HeldChange) and change.hold is not None]
    unapproved = [_Unapproved(change) for change in with_hold if change.target not in targets]
    return Writes(source, before, after, unapproved, targets)


def describe_decisions(held: Sequence[Held]) -> set[str]:
    """Return a text for each waiting or rejected change. One that was approved, but has not run, has none."""
    unapproved = [change for change in held if change.approval.state in ("waiting", "rejected")]
    return {f"{change.approval.state} {describe_change(change)}" for change in unapproved}


def find_leaving(changes: Sequence[Held]) -> set[str]:
    """Return the ids of the nodes that some changes rename or delete. To reject a doubted rename is to deny it."""
    leaving: set[str] = set()
    for held in changes:
        if held.is_doubted_rename and held.approval.rejection is not None:
            continue
        is_unwritten_rename = isinstance(held, HeldClaim) and held.is_doubted_rename
        if is_unwritten_rename or held.change.action == "delete" or "name" in held.change.observed:
            leaving.add(held.target)
    return leaving


def find_spared(held: Sequence[Held], report: PassReport) -> set[str]:
    """Return the ids of the nodes whose deletes wait for a person or a grace period, are rejected or are blocked."""
    spared: set[str] = {member.id for item in held for member in item.change.cascade}
    spared.update(
        line.destination_id for line in report.coverage if line.destination_id and (line.due_at or line.blocker)
    )
    return spared


def find_unwritten_renames(changes: Sequence[Held]) -> dict[str, str]:
    """Return the new name of each node whose rename is only claimed, by node id."""
    names = {}
    for held in changes:
        claim = held.change.claim.claim if held.change.claim else None
        if isinstance(held, HeldClaim) and held.is_doubted_rename and claim and claim.identity:
            names[str(held.target)] = str(claim.identity["name"])
    return names


def list_requests(held: Sequence[Held]) -> list[Request]:
    """Return the requests of some changes that nobody has decided on, oldest first."""
    undecided = [item for item in held if item.approval.state == "waiting"]
    undecided.sort(key=lambda item: item.approval.seniority)
    requests = []
    for run_id, items in group_by_request(undecided).items():
        changes = {item.change.fingerprint if item.change.operation else repr(item.change.claim) for item in items}
        causes = {hold.cause for hold in items[0].approval.request.holds}
        requests.append(Request(run_id, changes, causes, _collect_peers(items)))
    return requests


def _collect_peers(items: Sequence[Held]) -> set[str]:
    peers: set[str] = set()
    for item in items:
        if item.change.claim and item.change.claim.claim:
            peers.update(item.change.claim.claim.list_peers())
    return peers


def list_held_for_edits(held: Sequence[Held], *, prunes: bool) -> list[set[str]]:
    """Return the nodes of each update that is said to undo a manual edit, and of each delete said to take an entry.

    A sync that ``prunes`` has no other reason to call a delete unconfirmed.
    """
    concerned = []
    for item in held:
        if not isinstance(item, HeldChange):
            continue
        is_waiting_delete = item.change.action == "delete" and not item.is_rejected
        takes_entry = prunes and is_waiting_delete and "unconfirmed_delete" in _list_causes(item)
        if takes_entry or (item.change.action == "update" and "manual_edit" in _list_causes(item)):
            concerned.append(_list_targets(item))
    return concerned


def shows_loss(held: Held, entry: Entry) -> bool:
    """Return whether whoever approves a change has been told that an entered value or link would go."""
    if not isinstance(held, HeldChange):
        return False
    for member in held.change.cascade:
        if member.id != entry.node_id:
            continue
        if entry.field in TAGS:
            return {"name": entry.field} in member.peer_identities.values()
        return entry.value == member.values.get(entry.field) or entry.value in member.links.get(entry.field, {})
    field = "tags" if entry.field in TAGS else entry.field
    return held.target == entry.node_id and field in held.change.observed and "manual_edit" in _list_causes(held)


def _list_causes(held: HeldChange) -> set[str | None]:
    return {held.change.hold_cause, *held.change.hidden_causes}


@dataclass(frozen=True)
class _Unapproved:
    change: HeldChange

    def __str__(self) -> str:
        return describe_change(self.change)

    def has_run(self, writes: Writes, history: History) -> bool:
        lacks_only_prune = self.change.change.hold_cause == "unconfirmed_delete" and not self.change.is_rejected
        if lacks_only_prune and history.model.sources[writes.source].prune:  # To turn it on is the confirmation.
            return False
        if self._waits_only_for_columns(history.find_returned_columns(writes.source)):
            return False  # To repair the export withdraws the request.
        return _has_run(self.change, writes, history)

    def _waits_only_for_columns(self, columns: set[str]) -> bool:
        """Return whether an update, such as a rename, waits only for the loss of columns that it does not write."""
        change = self.change.change
        if self.change.is_rejected or change.action != "update":
            return False
        holds = self.change.approval.request.holds
        unwritten = columns - change.observed.keys()
        return bool(holds) and all(hold.cause == "mass_delete" and hold.field in unwritten for hold in holds)


class Explanations:
    """What the product says after a pass: its held and proposed changes, its problems and its skipped objects.

    ``open_runs`` are the runs of all sources whose Proposed Changes are open in Infrahub.
    """

    def __init__(
        self,
        source: str,
        report: PassReport,
        held: Sequence[Held],
        history: History,
        nodes: Nodes,
        open_runs: Sequence[str],
    ) -> None:
        self._open_runs = open_runs
        self._source = source
        self._history = history
        self._nodes = nodes
        self._coverage = report.coverage
        self._problems = report.status.problems
        self._held = held
        self._proposed = report.proposed
        self._has_nameless_row = any(item.exported_values["name"] is None for item in history.model.export(source))

    def keeps(self, difference: Difference) -> bool:
        if difference.dropped_id is not None and self._keeps_node(difference.dropped_id):
            return True
        field = "tags" if difference.field in TAGS else difference.field
        for change in self._held:
            if not isinstance(change, HeldChange) or not change.keeps_edit:
                continue
            if change.change.action == "create":
                if self._follows_deletion(difference, change):
                    return True
            elif field in change.kept_fields and _resolves(change, difference, self._nodes):
                return True
        return False

    def _keeps_node(self, node_id: str) -> bool:
        """Return whether a person has rejected a delete that listed a node, and the sync may be ``in_sync`` again.

        Every rejection keeps its objects. But if a whole request was rejected as a likely accident, they should return.
        """
        for item in self._held:
            approval = item.approval
            if approval.state != "rejected" or approval.rejection is None:
                continue
            needs_attention = not approval.rejection.named and not approval.causes.isdisjoint(_ACCIDENTS)
            if not needs_attention and any(member.id == node_id for member in item.change.cascade):
                return True
        return False

    def keeps_value(self, node: Node, field: str) -> bool:
        for change in self._held:
            is_kept = isinstance(change, HeldChange) and change.target == node.id and field in change.kept_fields
            if is_kept and change.change.observed[field] == node.values[field]:
                return True
        return False

    def _follows_deletion(self, difference: Difference, create: HeldChange) -> bool:
        """Return whether a difference is an object that stays deleted, something below it, or a link to it."""
        if difference.field in ATTRIBUTES and not self._is_left_alone_for(difference, create):
            return False
        item = difference.item
        while item is not None:
            if _resolves(create, Difference(item, None), self._nodes):
                return True
            item = item.parent
        return self._is_left_alone_for(difference, create)

    def _is_left_alone_for(self, difference: Difference, create: HeldChange) -> bool:
        name = format_object(create.operation.kind, create.operation.identity)
        lines = self._find_lines(difference)
        return any(line.disposition == "left_alone" and name in (line.reason or "") for line in lines)

    def explains(self, difference: Difference) -> bool:
        if self.keeps(difference):
            return True
        if any(_resolves(change, difference, self._nodes) for change in [*self._held, *self._proposed]):
            return True
        if any(map(self._is_skipped_for_listed_reason, self._find_lines(difference))):
            return True
        item, node = difference.item, difference.node
        if node is None:
            return False
        if item is None:
            is_postponed = any(line.due_at for line in self._find_lines(difference))
            return is_postponed or self._may_have_bad_row(node) or self._waits_with_parent(node)
        if difference.dropped_id is not None:  # The link shares the fate of that node.
            return self.explains(Difference(None, self._nodes[difference.dropped_id]))
        if self._waits_for_rename(node, difference.field or ""):
            return True
        is_about_parent = difference.field == PARENT_FIELDS.get(item.kind)
        return is_about_parent and self._has_contested_parent(item, node)

    def _waits_for_rename(self, node: Node, field: str) -> bool:
        """Return whether a field has a manual edit that will be asked about after a doubted rename is decided."""
        waiting = [change for change in self._held if change.approval.rejection is None]
        doubted = {change.target for change in [*waiting, *self._proposed] if change.is_doubted_rename}
        return self._history.is_edited(node, field) and not doubted.isdisjoint([node.id, node.parent_id])

    def explains_value(self, node: Node, field: str, value: Any) -> bool:
        for change in [*self._held, *self._proposed]:
            is_write = isinstance(change, HeldChange) and change.target == node.id and field in change.change.observed
            if is_write and change.change.merge_operations().field_values.get(field) == value:
                return True
        return any(map(self._is_skipped_for_listed_reason, self._find_lines(Difference(None, node))))

    def _has_contested_parent(self, item: Item, node: Node) -> bool:
        """Return whether a node is under the node that its parent's row describes, in a listed conflict."""
        lines = self._find_lines(Difference(item.parent, None))
        contested = [line for line in lines if line.conflicts and line.destination_id == node.parent_id]
        return any(map(self._is_skipped_for_listed_reason, contested))

    def _waits_with_parent(self, node: Node) -> bool:
        """Return whether the delete of a node's parent is skipped. A delete has one line for its whole cascade."""
        if node.parent_id is None or self._find_lines(Difference(None, node)):
            return False
        lines = [line for line in self._coverage if line.destination_id == node.parent_id]
        return any(self._is_skipped_for_listed_reason(line) for line in lines if line.orphan_of or line.blocker)

    def _may_have_bad_row(self, node: Node) -> bool:
        """Return whether a row with a listed problem has the name of a node, or has none. The node then stays."""
        lines = [line for line in self._coverage if line.kind == node.kind and line.problem is not None]
        names = {line.identity.get("name") for line in lines if self._is_skipped_for_listed_reason(line)}
        has_name = not names.isdisjoint(self._history.list_names(self._source, node))
        return has_name or (self._has_nameless_row and bool(self._problems))

    def quote(self, difference: Difference) -> str:
        lines = [f"{line.action}: {line.reason}" for line in self._find_lines(difference)]
        return f"Its lines in the plan: {lines}"

    def _find_lines(self, difference: Difference) -> list[CoverageLine]:
        item = difference.item
        parent_names = self._list_names(item.parent) if item and item.parent else []
        lines = []
        for line in self._coverage:
            is_about_node = difference.node is not None and line.destination_id == difference.node.id
            if is_about_node or (item is not None and _is_line_of(line, item, parent_names)):
                lines.append(line)
        return lines

    def _list_names(self, item: Item) -> list[str]:
        """Return the name of an object, and the one that a person has given to its node. A plan may keep that."""
        nodes = [node for node in self._nodes.values() if node.identity == item.identity]
        return [item.name, *(node.name for node in nodes if self._history.is_edited(node, "name"))]

    def _is_skipped_for_listed_reason(self, line: CoverageLine) -> bool:
        if line.reason is None:
            return False
        if line.action == "skip" and line.disposition is None:
            return False
        if line.problem is not None:
            return line.disposition == "problem" and any(problem.key == line.problem for problem in self._problems)
        if self._proposed and any(words in line.reason for words in _WAITING_REASONS):
            return True
        if any(f"the object in the open Proposed Change of run {run_id}" in line.reason for run_id in self._open_runs):
            return True
        name = format_object(line.kind, line.identity)
        if any(name in problem.examples or _counts_without_naming(problem, line) for problem in self._problems):
            return True
        pending = {change.approval.run_id for change in self._held if change.approval.is_pending}
        if any(f"until run {run_id} is approved or rejected" in line.reason for run_id in pending):
            return True
        rejections = [change.approval.run_id for change in self._held if change.approval.rejection is not None]
        return any(run_id in line.reason for run_id in rejections)


def _counts_without_naming(problem: Problem, line: CoverageLine) -> bool:
    """Return whether a problem has unnamed objects, and is about the very reason for which a line is skipped."""
    reason = line.reason or ""
    if problem.count > len(problem.examples) and problem.key in _list_own_causes(line):
        return True
    is_blocked = problem.held_back and "is blocked by a problem" in reason
    if is_blocked and any(f" until {name} is " in reason for name in problem.examples):
        return True
    if problem.unlinked and "a link is not set" in reason:
        return any(f":{kind}:" in problem.key for kind in (line.kind, *_LINKED_KINDS.get(line.kind, ())))
    return False


def _list_own_causes(line: CoverageLine) -> list[str]:
    """Return the keys of the problems that a line's open conflicts and its blocked delete belong to."""
    subjects = [f"{item.field} owned by {item.owner}" for item in line.conflicts if item.status == "open"]
    causes = [RootCause(PlanningError.code, line.kind, subject) for subject in subjects]
    if line.blocker:
        causes.append(get_blocked_delete_cause(line.kind))
    return [cause.key for cause in causes]


def _list_targets(change: HeldChange) -> set[str]:
    return {change.target, *(member.id for member in change.operation.cascade or ())}


def _has_run(change: HeldChange, writes: Writes, history: History) -> bool:
    """Return whether writes include a change."""
    operation = change.operation
    if operation.action == "create":
        identity = Identity(operation.kind, operation.field_values["serial"])
        created = [node for node in writes.after.values() if node.id not in writes.before and node.identity == identity]
        # Under another key, an object that is really new is another change. One that comes back is the same.
        return any(
            history.had_node(identity) or _has_planned_key(node, operation.identity, writes.after) for node in created
        )
    old, new = writes.before.get(change.target), writes.after.get(change.target)
    if operation.action == "delete":
        return old is not None and new is None
    if old is None or new is None:
        return False
    fields = set(ALL_ATTRIBUTES).intersection(change.change.observed)
    if change.keeps_edit:  # The other fields were not rejected, nor was the repair of a later edit.
        kept = fields.intersection(change.kept_fields)
        fields = {name for name in kept if old.values[name] == change.change.observed[name]}
    if change.is_doubted_rename and change.approval.rejection is not None:
        fields &= {"name", "serial"}  # The node's own row is matched by key now, and may have the same other values.
        if history.has_approved_name(new):
            fields.discard("name")
    return any(old.values[name] != new.values[name] == operation.field_values[name] for name in fields)


def _resolves(change: Held, difference: Difference, nodes: Nodes) -> bool:
    """Return whether a held or proposed change would remove a difference."""
    if isinstance(change, HeldClaim):
        if change.is_doubted_rename and difference.item is not None:
            is_waiting = change.approval.rejection is None
            return is_waiting and str(difference.item.row_id) in change.change.row_ids.values()
        return difference.item is None and difference.node is not None and difference.node.id == change.target
    operation, item, node, field = change.operation, difference.item, difference.node, difference.field
    written = operation.field_values
    if item is not None and _completes_other_node(change, difference, item, nodes):
        return True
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
    return ("tags" if field in TAGS else field) in written


def _completes_other_node(change: HeldChange, difference: Difference, item: Item, nodes: Nodes) -> bool:
    """Return whether an update leaves a row with another node than the present one, which lacks the difference.

    An update omits the values that its node has already, so it is judged by its result.
    """
    target = nodes.get(change.target)
    if change.operation.action != "update" or target is None or target == difference.node:
        return False
    result = {**target.values, **change.operation.field_values}
    if (target.kind, result["serial"]) != item.identity or result["name"] != item.name:
        return False
    field = difference.field
    return field is None or (field in item.exported_values and result.get(field) == item.exported_values[field])


def _has_planned_key(node: Node, identity: Mapping[str, Any], nodes: Nodes) -> bool:
    has_parent = node.parent_id is None or repr(nodes[node.parent_id].name) in repr(identity)
    return identity["name"] == node.name and has_parent


def _is_line_of(line: CoverageLine, item: Item, parent_names: Sequence[str]) -> bool:
    """Return whether a line of a plan is about the row of an object."""
    if line.kind != item.kind:
        return False
    if "_source_id" in line.identity:  # The row has no valid key.
        return bool(line.identity["_source_id"] == str(item.row_id))
    if any(conflict.value == item.serial for conflict in line.conflicts):  # Another source may own its name.
        return True
    has_parent = item.parent is None or any(repr(name) in repr(line.identity) for name in parent_names)
    return line.identity.get("name") == item.name and has_parent
