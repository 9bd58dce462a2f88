"""Find the existing objects on which a plan changes a field that has an approval rule.

Objects are counted by node id. For the far end of a link, a plan states the ids in ``peer_ids`` and ``new_peer_ids``.
They may be false, because the writer sends no write that would change an object which was not counted (see
``consumers/writer/guard``).
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ledger.core.schema import DestinationSchema
from ledger.events.bodies.policy import ApprovalPolicy, ApprovalRules, FieldRule, Reach
from ledger.lifecycle.field_effects import (
    LinkChange,
    compare_peer_names,
    describe_spellings,
    describe_value,
    get_stated_link_change,
    mark_node,
    name_object,
)
from ledger.lifecycle.rule_names import collect_far_ends, collect_near_ends, get_reach
from ledger.plan.changes import Change
from ledger.plan.ids import TargetId
from ledger.plan.model import PlannedOperation
from ledger.plan.read import PlanArtifact

OldValues = Mapping[str, Mapping[str, Any]]
"""The values that a plan's updates replace, by node id and field."""


class ProtectedChange(NamedTuple):
    """A change of a protected field on one object. Several can have the same mark, so count distinct marks.

    Attributes:
        target: The plan's change that makes it. At the far end of a link, that is a change to another object.
        effects: Hashes of what it does, by which a later plan that does the same is recognised.
    """

    mark: str
    target: TargetId
    effects: Set[str]


FieldChanges = Mapping[str, Sequence[ProtectedChange]]
"""The changes by rule. A rule without any is absent."""


@dataclass(frozen=True, slots=True)
class FoundNodes:
    """The ids that the writer has looked up, because a plan does not state them.

    Attributes:
        creates: The node on which a create lands, by operation id.
        peers: The peers at far ends, by name.
        copied: The far end and the peer of each link that a create copies from its template, by operation id.
    """

    creates: Mapping[str, str] = field(default_factory=dict)
    peers: Mapping[str, str] = field(default_factory=dict)
    copied: Mapping[str, Sequence[tuple[str, str]]] = field(default_factory=dict)


def get_field_rules(required: ApprovalPolicy | None) -> Mapping[str, FieldRule]:
    """Return the rules on fields, by ``Kind.field``."""
    return required.fields if isinstance(required, ApprovalRules) else {}


def get_old_values(plan: PlanArtifact) -> OldValues | None:
    """Return the values that a plan's updates replace, or None if the plan does not say."""
    has_updates = any(operation.action == "update" for operation in plan.operations)
    return plan.observed if has_updates else {}


def collect_old_values(changes: Iterable[Change]) -> OldValues:
    """Return the values that some changes of the planner replace."""
    return {change.target: change.observed for change in changes if change.action == "update"}


def find_field_changes(
    changes: Sequence[Change],
    old_values: OldValues | None,
    required: ApprovalPolicy,
    reach: Reach,
    found: FoundNodes | None = None,
    schema: DestinationSchema | None = None,
) -> FieldChanges:
    """Return what a plan changes under each rule on a field.

    Args:
        changes: The changes of the plan.
        old_values: None if the plan does not say. Its creates then count too, because a create overwrites an object
            that exists.
        required: The destination's ``require_approval``.
        reach: What the names in the rules stand for.
        found: What the writer has looked up. Without it, only the ids in the plan count.
        schema: With it, the effects include the other spellings of a value.
    """
    changes_by_rule = {}
    for rule in get_field_rules(required):
        counter = _RuleCounter(reach, rule, old_values, found, schema)
        field_changes: list[ProtectedChange] = []
        for change in changes:
            field_changes += counter.iter_changes(change)
        for unlink in list_unlinks(changes, get_reach(reach, rule)):
            effect = LinkChange(removed={unlink.peer_id}).describe_peer(unlink.removed_id, unlink.peer_id)
            field_changes.append(ProtectedChange(mark_node(unlink.peer_id), unlink.target, {effect}))
        if field_changes:
            changes_by_rule[rule] = field_changes
    return changes_by_rule


def list_sent_fields(operation: PlannedOperation, old_values: OldValues | None) -> list[str]:
    """Return the fields that an operation writes. A partial update does not send those that only name its object."""
    names = list(operation.field_values)
    if operation.action != "update" or old_values is None:
        return names
    changed = old_values.get(operation.target, {})
    return [name for name in names if name in changed or name not in operation.identity]


class _RuleCounter:
    """Finds what creates and updates change under one rule."""

    def __init__(
        self,
        reach: Reach,
        rule: str,
        old_values: OldValues | None,
        found: FoundNodes | None,
        schema: DestinationSchema | None,
    ) -> None:
        self._near_ends = collect_near_ends(reach, rule)
        self._far_ends = collect_far_ends(reach, rule)
        self._old_values = old_values
        self._found = found
        self._schema = schema

    def iter_changes(self, change: Change) -> Iterator[ProtectedChange]:
        """Yield each existing object whose protected field a change writes, from either end."""
        node_id = self._get_existing_node(change)
        written_far_ends = set()
        for operation in change.operations:
            for name in list_sent_fields(operation, self._old_values):
                end = f"{operation.kind}.{name}"
                if end in self._near_ends and node_id is not None:
                    effects = self._describe_write(change, operation, node_id, name)
                    yield ProtectedChange(mark_node(node_id), change.target, effects)
                if end in self._far_ends:
                    written_far_ends.add(name)
        for name in sorted(written_far_ends):
            yield from self._iter_changed_peers(change, node_id, name)
        for end, peer_id in self._found.copied.get(change.target, ()) if self._found else ():
            if end in self._far_ends:
                yield ProtectedChange(mark_node(peer_id), change.target, frozenset())

    def _get_existing_node(self, change: Change) -> str | None:
        if change.action != "create" or self._old_values is None:
            return change.target
        return self._found.creates.get(change.target) if self._found else None

    def _describe_write(self, change: Change, operation: PlannedOperation, node_id: str, name: str) -> set[str]:
        value = operation.field_values[name]
        effects = {describe_value(node_id, name, value)}
        if self._schema is not None and operation.kind in self._schema.kinds:
            effects |= describe_spellings(node_id, self._schema.kinds[operation.kind], name, value)
        if not any(reference.field == name for reference in operation.relationships or ()):
            return effects
        by_name = self._compare_names(operation, name)
        effects |= by_name.describe(name_object(operation))
        by_id = get_stated_link_change(change, name)
        if by_id is not None and (by_id.added or not by_name.added):  # Otherwise it gains only new objects.
            effects |= by_id.describe(node_id)
        return effects

    def _iter_changed_peers(self, change: Change, node_id: str | None, name: str) -> Iterator[ProtectedChange]:
        if self._old_values is None:  # Nobody knows which peers the write removes.
            yield ProtectedChange(mark_node(change.target), change.target, frozenset())
            return
        operation = change.merge_operations()
        by_name = self._compare_names(operation, name)
        holder = name_object(operation)
        effects_by_name = {by_name.describe_peer(holder, peer) for peer in by_name.peer_ids}
        by_id = self._compare_ids(change, name)
        for peer_id in sorted(by_id.peer_ids):
            mark = mark_node(peer_id)
            yield ProtectedChange(mark, change.target, {by_id.describe_peer(node_id or holder, peer_id)})
            # Any of the names could be this peer's. All peers share one set, because copies would need quadratic space.
            yield ProtectedChange(mark, change.target, effects_by_name)

    def _compare_names(self, operation: PlannedOperation, name: str) -> LinkChange:
        old_value = (self._old_values or {}).get(operation.target, {}).get(name)
        return compare_peer_names(old_value, operation.field_values[name])

    def _compare_ids(self, change: Change, name: str) -> LinkChange:
        """Return the stated change of a relationship, with the peers that the writer has found."""
        stated = get_stated_link_change(change, name)
        if self._found is None:
            return stated or LinkChange()
        before = set(change.line.peer_ids.get(name, ())) if change.line else set()
        peer_names = compare_peer_names(None, change.merge_operations().field_values[name]).added
        found_ids = {self._found.peers[peer] for peer in peer_names if peer in self._found.peers}
        if stated is None:
            return LinkChange.between(before, found_ids)
        return LinkChange(stated.added | (found_ids - before), stated.removed)


class Unlink(NamedTuple):
    """A link that the object ``peer_id`` loses, because the delete ``target`` removes the object ``removed_id``."""

    target: TargetId
    removed_id: str
    peer_kind: str
    peer_id: str


def list_unlinks(changes: Sequence[Change], far_ends_by_kind: Mapping[str, Sequence[str]]) -> list[Unlink]:
    """Return the protected links that some deletes take from objects which outlive them.

    An object that only a later delete removes counts too, because the run can end before that.
    """
    deletes = [change.operation for change in changes if change.operation and change.cascade]
    removed_ids: set[str] = set()
    unlinks = []
    for delete in sorted(deletes, key=lambda operation: operation.order):
        removed_ids.update(removed.id for removed in delete.cascade or ())
        for removed in delete.cascade or ():
            for name, peer_kinds in removed.links.items():
                for peer_id, peer_kind in peer_kinds.items():
                    is_protected = f"{removed.kind}.{name}" in far_ends_by_kind.get(peer_kind, ())
                    if is_protected and peer_id not in removed_ids:
                        unlinks.append(Unlink(delete.target, removed.id, peer_kind, peer_id))
    return unlinks
