"""Count the protected changes of a start as the writers up to release 1.0.0rc5 did, which did not count by node id.

They marked the far end of a link by its name, and ignored the links that a delete removes.
"""

from collections.abc import Iterator, Sequence, Set
from dataclasses import replace

from ledger.events.bodies.policy import ApprovalPolicy, Reach
from ledger.lifecycle.field_changes import FieldChanges, OldValues, ProtectedChange, get_field_rules, list_sent_fields
from ledger.lifecycle.field_effects import compare_peer_names, mark_node, name_object
from ledger.lifecycle.rule_names import collect_far_ends, collect_near_ends
from ledger.plan.changes import Change
from ledger.plan.model import PlannedOperation


def omit_removed_links(changes: Sequence[Change]) -> list[Change]:
    """Return the changes with deletes that seem to remove no link."""
    result = []
    for change in changes:
        if change.operation is None or not change.cascade:
            result.append(change)
            continue
        cascade = [removed.model_copy(update={"links": {}}) for removed in change.cascade]
        result.append(replace(change, operation=change.operation.model_copy(update={"cascade": cascade})))
    return result


def find_field_changes_by_name(
    operations: Sequence[PlannedOperation], old_values: OldValues | None, required: ApprovalPolicy, reach: Reach
) -> FieldChanges:
    """Return what such a writer has counted under each rule on a field."""
    rules = get_field_rules(required)
    new_objects: set[str] = set()
    if rules and old_values is not None:
        for operation in operations:
            if operation.action == "create":
                new_objects.update((operation.target, name_object(operation)))

    changes_by_rule: dict[str, list[ProtectedChange]] = {}
    for rule in rules:
        near_ends, far_ends = collect_near_ends(reach, rule), collect_far_ends(reach, rule)
        for operation in operations:
            for key in _iter_changed_objects(operation, old_values, near_ends, far_ends):
                if key not in new_objects:
                    change = ProtectedChange(mark_node(key), operation.target, effects=frozenset())
                    changes_by_rule.setdefault(rule, []).append(change)
    return changes_by_rule


def _iter_changed_objects(
    operation: PlannedOperation, old_values: OldValues | None, near_ends: Set[str], far_ends: Set[str]
) -> Iterator[str]:
    """Yield the id or name of each object whose protected field an operation changes."""
    own_old_values = (old_values or {}).get(operation.target, {})
    for name in list_sent_fields(operation, old_values):
        end = f"{operation.kind}.{name}"
        if end in near_ends:
            yield operation.target
        if end in far_ends:
            peers = compare_peer_names(own_old_values.get(name), operation.field_values[name]).peer_ids
            yield from peers or [operation.target]
