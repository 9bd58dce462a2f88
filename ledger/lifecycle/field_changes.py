"""Find the existing objects on which a plan changes a field that has an approval rule.

An object is represented by its *mark*, which is a short hash of its node id. At the far end of a link, a plan has only
the object's name, so that is hashed instead. An object that is changed from both ends therefore has two marks.
"""

import hashlib
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence, Set
from typing import Any, NamedTuple

from ledger.events.bodies.policy import ApprovalPolicy, ApprovalRules, FieldRule, Reach
from ledger.infrahub.nodes import list_peers
from ledger.lifecycle.rule_names import get_reach
from ledger.plan.canonical import canonical_json_text
from ledger.plan.changes import Change
from ledger.plan.ids import TargetId
from ledger.plan.model import PlannedOperation
from ledger.plan.read import PlanArtifact

_MARK_LENGTH = 16

OldValues = Mapping[str, Mapping[str, Any]]
"""The values that a plan's updates replace, by node id and field."""


class ProtectedChange(NamedTuple):
    """A change of a protected field on one object.

    Attributes:
        target: The plan's change that makes it. At the far end of a link, that is a change to another object.
        effects: Hashes of what it does, by which a later plan that does the same is recognised.
    """

    mark: str
    target: TargetId
    effects: Set[str]


FieldChanges = Mapping[str, Sequence[ProtectedChange]]
"""The changes by rule. A rule without any is absent."""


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
    found_creates: Container[str] = (),
) -> FieldChanges:
    """Return what a plan changes under each rule on a field.

    Args:
        changes: The changes of the plan.
        old_values: None if the plan does not say. Its creates then count too, because a create overwrites an object
            that exists.
        required: The destination's ``require_approval``.
        reach: What the names in the rules stand for.
        found_creates: The ids of the creates whose objects exist already.
    """
    rules = get_field_rules(required)
    if not rules:
        return {}
    operations = [operation for change in changes for operation in change.operations if operation.action != "delete"]
    new_objects = set() if old_values is None else _collect_new_objects(operations, found_creates)

    changes_by_rule = {}
    for rule in rules:
        far_ends_by_kind = get_reach(reach, rule)
        _, _, field = rule.partition(".")
        near_ends = {f"{kind}.{field}" for kind in far_ends_by_kind}
        far_ends = {far_end for ends in far_ends_by_kind.values() for far_end in ends}

        field_changes = []
        for operation in operations:
            for key, effects in _iter_changed_objects(operation, old_values, near_ends, far_ends):
                if key not in new_objects:
                    field_changes.append(ProtectedChange(_hash(key), operation.target, effects))
        if field_changes:
            changes_by_rule[rule] = field_changes
    return changes_by_rule


def collect_effects(update: Change, fields: Iterable[str]) -> set[str]:
    """Return what an update does to some of its fields, in the form of ``ProtectedChange.effects``."""
    operation = update.merge_operations()
    effects: set[str] = set()
    for name in fields:
        effects |= _describe_write(operation, name, update.observed.get(name))
    return effects


def _collect_new_objects(operations: Iterable[PlannedOperation], found_creates: Container[str]) -> set[str]:
    """Return each object that some operations create, both by its target and by its name."""
    new_objects: set[str] = set()
    for operation in operations:
        if operation.action == "create" and operation.operation_id not in found_creates:
            new_objects.update((operation.target, _name_object(operation)))
    return new_objects


def _iter_changed_objects(
    operation: PlannedOperation, old_values: OldValues | None, near_ends: Set[str], far_ends: Set[str]
) -> Iterator[tuple[str, Set[str]]]:
    """Yield the id or name of each object whose protected field an operation changes, with the effects on it."""
    own_old_values = (old_values or {}).get(operation.target, {})
    is_partial_update = operation.action == "update" and old_values is not None
    for name, value in operation.field_values.items():
        if is_partial_update and name in operation.identity and name not in own_old_values:
            continue  # It only names the object, and the writer does not send it.
        end, old_value = f"{operation.kind}.{name}", own_old_values.get(name)
        if end in near_ends:
            yield operation.target, _describe_write(operation, name, old_value)
        if end not in far_ends:
            continue
        peers, old_peers = _name_peers(value), _name_peers(old_value)
        for peer in peers ^ old_peers:
            yield peer, {_describe_link(operation, peer, is_added=peer in peers)}
        if peers == old_peers:  # Without old values, nobody knows which peers an empty list removes.
            yield operation.target, set()


def _describe_write(operation: PlannedOperation, name: str, old_value: Any) -> set[str]:
    """Return the effects of writing a field: its new value, and each link that it adds or else removes."""
    value = operation.field_values.get(name)
    effects = {_hash(canonical_json_text([operation.target, name, value]))}
    if any(reference.field == name for reference in operation.relationships or ()):
        peers, old_peers = _name_peers(value), _name_peers(old_value)
        for peer in (peers - old_peers) or (old_peers - peers):
            effects.add(_describe_link(operation, peer, is_added=peer in peers))
    return effects


def _describe_link(operation: PlannedOperation, peer: str, *, is_added: bool) -> str:
    """Return the effect of adding or removing a link, which is the same from both of its ends."""
    ends = sorted([_name_object(operation), peer])
    return _hash(canonical_json_text([ends, is_added]))


def _name_object(operation: PlannedOperation) -> str:
    """Return the name by which other objects of the plan refer to the object of an operation."""
    return canonical_json_text({"identity": operation.identity, "peer_kind": operation.kind})


def _name_peers(value: Any) -> set[str]:
    return {canonical_json_text(peer) for peer in list_peers(value)}


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:_MARK_LENGTH]
