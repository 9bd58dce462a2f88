"""Which changes of a plan need a decision: those that an approval rule covers, and branch-agnostic writes (ADR 0032).

With ``require_approval = {deletes = true}``, a plan that deletes device sw1 needs an approver, because "it deletes 1
object". A plan is judged by its operations and claims, never by its summary.

A *target* is the key of a change to one object: its node id or, if it has none yet, the id of its main operation.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from ledger.core.errors import ConfigurationError
from ledger.core.schema import DestinationSchema
from ledger.core.text import format_count, with_close_match
from ledger.events.catalog import ApprovalPolicy, ApprovalRules
from ledger.plan.coverage import CoverageLine
from ledger.plan.holds import Hold
from ledger.plan.model import PlannedOperation, collect_removed, list_deletes
from ledger.plan.read import PlanArtifact
from ledger.plan.split import PlanContent


def match_approval_rules(
    plan: PlanArtifact | PlanContent,
    schema: DestinationSchema | None,
    required: ApprovalPolicy,
) -> dict[str, set[str]]:
    """Return each reason why a verified plan needs an approval, with the targets of the changes that it covers.

    A reason is a clause such as "it deletes 2 objects". There are none if the plan needs no approval.

    Args:
        plan: The plan.
        schema: The destination's schema. Without it, ``kinds`` matches neither generics nor the far ends of links.
        required: The destination's setting.
    """
    matches = {}
    if required == "always" and has_changes(plan):
        matches["the destination requires it for every change"] = collect_targets(plan)
    if isinstance(required, ApprovalRules):
        matches.update(_match_rules(plan, schema, required))
    return matches


def collect_targets(plan: PlanArtifact | PlanContent) -> set[str]:
    """Return the targets of all changes of a plan."""
    return PlanContent(plan.operations, claims=plan.claims).targets


def _match_rules(
    plan: PlanArtifact | PlanContent, schema: DestinationSchema | None, rules: ApprovalRules
) -> Iterator[tuple[str, set[str]]]:
    removed = collect_removed(plan.operations)
    if rules.deletes and removed:
        deletes = {operation.target for operation in list_deletes(plan.operations)}
        yield f"it deletes {format_count(len(removed), 'object')}", deletes

    forced = list_forced_fields(plan)
    if rules.forced_conflicts and forced:
        forcing = {change.node for change in plan.claims or () if change.forced}
        yield f"it forces {format_count(len(forced), 'conflict')}", forcing

    if rules.more_than is not None:
        written = {operation.target for operation in plan.operations if operation.action != "delete"}
        total = len(written.union(removed))
        if total > rules.more_than:
            yield f"it changes {format_count(total, 'object')}, more than {rules.more_than:,}", collect_targets(plan)

    if rules.kinds:
        guarded: set[str] = set()
        for name in rules.kinds:
            guarded.update(schema.concrete_kinds(name) if schema else [name])
        changed, targets = set(), set()
        for operation in plan.operations:
            kinds = guarded & _collect_changed_kinds(operation, schema)
            if kinds:
                changed.update(kinds)
                targets.add(operation.target)
        if changed:
            yield f"it changes {', '.join(sorted(changed))}", targets


def _collect_changed_kinds(operation: PlannedOperation, schema: DestinationSchema | None) -> set[str]:
    if operation.is_recorded_delete:
        return set()
    kinds = set(operation.affected_kinds)
    if schema is not None:
        kinds.update(_iter_relinked_kinds(operation, schema))
    return kinds


def _iter_relinked_kinds(operation: PlannedOperation, schema: DestinationSchema) -> Iterator[str]:
    """Yield the kinds that change at the far end: writing the devices of a rack changes the rack of each device."""
    for reference in operation.relationships or ():
        if operation.action == "create" and not reference.peers:
            continue
        relationship = schema.kinds[operation.kind].relationships[reference.field]
        for kind in schema.concrete_kinds(relationship.peer):
            reverse = schema.find_reverse(relationship, kind)
            if reverse is not None and reverse.cardinality == "one":
                yield kind


def validate_approval_kinds(required: ApprovalPolicy | None, schema: DestinationSchema) -> None:
    """Raise ``ConfigurationError`` if a rule names a kind that the schema lacks, and so could never match."""
    kinds = required.kinds if isinstance(required, ApprovalRules) else ()
    unknown = [with_close_match(kind, schema.kinds) for kind in kinds if kind not in schema.kinds]
    if unknown:
        raise ConfigurationError(
            f"The destination's require_approval names a kind that its schema lacks: {', '.join(unknown)}.",
            next_action="correct or remove the entry in apply-ledger.toml, and restart the worker",
        )


def has_changes(plan: PlanArtifact | PlanContent) -> bool:
    """Return whether a plan writes to the destination or forces a conflict."""
    writes = any(not operation.is_recorded_delete for operation in plan.operations)
    return writes or bool(list_forced_fields(plan))


def list_forced_fields(plan: PlanArtifact | PlanContent) -> list[str]:
    """Return the fields that a plan takes from their owners, as ``node.field``. Admission refuses unlisted ones."""
    return sorted(f"{change.node}.{name}" for change in plan.claims or () for name in change.forced)


# Branch-agnostic writes take effect on every branch at once, so they cannot be proposed and need a decision instead.

AGNOSTIC_HOLD = Hold(
    cause="branch_agnostic",
    reason="it writes branch-agnostic data, and so goes to the default branch without a Proposed Change",
)


def find_agnostic_targets(
    operations: Iterable[PlannedOperation], coverage: Iterable[CoverageLine], schema: DestinationSchema
) -> set[str]:
    """Return the targets of the changes that write an object of a branch-agnostic kind, or update such a field."""
    # An update also lists the fields that only name its object. Its coverage line has just those that change.
    changed = {line.target: line.differences for line in coverage if line.action == "update"}
    targets = set()
    for operation in operations:
        if operation.is_recorded_delete:
            continue
        if any(schema.kinds[kind].is_branch_agnostic for kind in operation.affected_kinds):
            targets.add(operation.target)
        elif operation.action == "update" and operation.created_by is None:
            kind = schema.kinds[operation.kind]
            names = changed.get(operation.target, operation.field_values)
            fields = (kind.attributes.get(name) or kind.relationships.get(name) for name in names)
            if any(field is not None and field.is_branch_agnostic for field in fields):
                targets.add(operation.target)
    return targets
