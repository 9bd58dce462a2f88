"""Find the changes in a plan that require approval (ADR 0032).

For example, with ``require_approval = {deletes = true}``, a plan that deletes the device sw1 requires approval. The
reported reason is "it deletes 1 object". The rules examine the plan's actual writes and ownership changes, and never
rely on the plan's summary.

With ``deletes = {except = ["DcimCable"]}``, deleting a cable is *exempt* from the rule for deletes. A delete can
cascade, which means that Infrahub also removes dependent objects. A delete is exempt only if every removed object is of
an exempt kind. The plan lists the removed objects, and the writer checks that list against Infrahub.

The limit ``max_deletes`` applies even with ``require_approval = "never"``. With ``max_deletes = 100``, a plan may
delete 100 switches without approval. A second limit, 50 times higher, also counts dependent objects such as the ports
of those switches. In this example, the plan may remove 5,000 objects in total.

The rules on fields count more than one plan, and are in ``field_rules``.

This module also finds writes to branch-agnostic data, which Infrahub shares between all branches. Such a write cannot
be reviewed in a Proposed Change. If Proposed Changes are required, a person must approve the write instead.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence, Set

from ledger.core.errors import RefusalError
from ledger.core.schema import DestinationSchema
from ledger.core.text import format_count
from ledger.events.bodies.policy import ApprovalPolicy, ApprovalRules, DeleteExemption, Reach
from ledger.lifecycle.field_changes import list_unlinks
from ledger.lifecycle.rule_names import get_reach
from ledger.plan.changes import Change
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId

CASCADE_FACTOR = 50
"""The ratio of removable objects, cascades included, to ``max_deletes``. It allows for a switch with its ports."""


def match_approval_rules(
    changes: Sequence[Change],
    reach: Reach,
    required: ApprovalPolicy,
    max_deletes: int | None,
    *,
    postponed: Sequence[Change] = (),
    requested: Sequence[Change] = (),
) -> dict[Hold, set[TargetId]]:
    """Return a hold for each rule that a verified plan matches, with the targets of the changes that it covers.

    Each hold's reason is a clause such as "it deletes 2 objects". The result is empty if the plan needs no approval.

    Args:
        changes: All changes of the plan.
        reach: What the names under ``kinds`` stand for.
        required: The destination's ``require_approval``.
        max_deletes: The destination's limit on deletes, or None if the limit is not known.
        postponed: The changes that the planner leaves to a later plan. They count towards ``more_than``, so that no
            part of a bulk change is applied only because the rest has to wait.
        requested: The changes that already wait in a request. Like the postponed ones, they count towards
            ``max_deletes``, so that requesting a few deletes does not bring the others within the limit.
    """
    matches = {}
    if required == "always" and writes_or_forces(changes):
        matches["every change requires approval"] = {change.target for change in changes}
    if isinstance(required, ApprovalRules):
        matches.update(_match_rules(changes, reach, required, postponed))
    holds = {Hold(cause="approval_rule", reason=reason): targets for reason, targets in matches.items()}

    deletes = {change.target for change in changes if change.cascade}
    if deletes and max_deletes is not None:
        excess = _describe_excess_deletes([*changes, *postponed, *requested], max_deletes)
        if excess is not None:
            holds[Hold(cause="approval_rule", reason=excess, limit=max_deletes)] = deletes
    return holds


def _describe_excess_deletes(changes: Sequence[Change], max_deletes: int) -> str | None:
    deletes = [change for change in changes if change.cascade]
    if len(deletes) > max_deletes:
        return f"the number of deletes ({len(deletes):,}) exceeds max_deletes ({max_deletes:,})"
    removed = {item.id for change in deletes for item in change.cascade}
    max_removed = max_deletes * CASCADE_FACTOR
    if len(removed) > max_removed:
        return f"the cascades have {len(removed):,} objects, and max_deletes allows {max_removed:,}"
    return None


def build_deletes_forbidden_error() -> RefusalError:
    """Return the error for a plan with deletes under ``max_deletes = 0``, which no approval overrides."""
    return RefusalError(
        "The plan has deletes, but max_deletes = 0 forbids them all.",
        checked="the plan's deletes",
        expected="none (max_deletes = 0)",
        found="at least one",
        next_action="plan without deletes, or raise max_deletes under [[destination]] in the writer's "
        "apply-ledger.toml and restart any worker",
    )


def get_exempt_kinds(required: ApprovalPolicy) -> frozenset[str]:
    """Return the kinds that ``deletes`` exempts. They match by exact name, so a generic exempts nothing."""
    if isinstance(required, ApprovalRules) and isinstance(required.deletes, DeleteExemption):
        return frozenset(required.deletes.kinds)
    return frozenset()


def is_exempt_delete(change: Change, exempt_kinds: Set[str]) -> bool:
    """Return whether a change is a delete that removes only objects of the exempt kinds."""
    return bool(change.cascade) and all(item.kind in exempt_kinds for item in change.cascade)


def _match_rules(
    changes: Sequence[Change], reach: Reach, rules: ApprovalRules, postponed: Sequence[Change]
) -> Iterator[tuple[str, set[TargetId]]]:
    exempt_kinds = get_exempt_kinds(rules)
    deletes = [change for change in changes if change.cascade and not is_exempt_delete(change, exempt_kinds)]
    if rules.deletes and deletes:
        removed = {item.id for change in deletes for item in change.cascade}
        note = " that your rules protect" if exempt_kinds else ""
        yield f"it deletes {format_count(len(removed), 'object')}{note}", {change.target for change in deletes}

    forced = list_forced_fields(changes)
    if rules.forced_conflicts and forced:
        forcing = {change.target for change in changes if change.forced}
        yield f"it forces {format_count(len(forced), 'conflict')}", forcing

    if rules.more_than is not None and any(change.operation for change in changes):
        total = _count_objects([*changes, *postponed])
        if total > rules.more_than:
            all_targets = {change.target for change in changes}
            yield f"it changes {format_count(total, 'object')}, more than {rules.more_than:,}", all_targets

    if rules.kinds:
        yield from _match_kinds(changes, reach, rules.kinds)


def _match_kinds(changes: Sequence[Change], reach: Reach, names: Sequence[str]) -> Iterator[tuple[str, set[TargetId]]]:
    guarded: dict[str, list[str]] = {}  # The far ends of each kind.
    for name in names:
        guarded |= get_reach(reach, name)
    changed, targets = set(), set()
    for change in changes:
        kinds = set(_iter_changed_kinds(change, guarded))
        if kinds:
            changed.update(kinds)
            targets.add(change.target)
    for unlink in list_unlinks(changes, guarded):
        changed.add(unlink.peer_kind)
        targets.add(unlink.target)
    if changed:
        yield f"it changes {', '.join(sorted(changed))}", targets


def _count_objects(changes: Sequence[Change]) -> int:
    written = {change.target for change in changes if change.action in ("create", "update")}
    removed = {item.id for change in changes for item in change.cascade}
    return len(written | removed)


def _iter_changed_kinds(change: Change, guarded: Mapping[str, Sequence[str]]) -> Iterator[str]:
    """Yield the guarded kinds that change. Writing the devices of a rack changes the rack of each device."""
    for operation in change.operations:
        yield from guarded.keys() & operation.affected_kinds
        for reference in operation.relationships or ():
            if operation.action == "create" and not reference.peers:
                continue
            written_end = f"{operation.kind}.{reference.field}"
            yield from (kind for kind, far_ends in guarded.items() if written_end in far_ends)


def writes_or_forces(changes: Sequence[Change]) -> bool:
    """Return whether a plan writes to the destination or forces a conflict."""
    return any(change.operation or change.forced for change in changes)


def list_forced_fields(changes: Sequence[Change]) -> list[str]:
    """Return the fields that a plan takes from their owners, as ``node.field``.

    Admission refuses a plan that takes a field without listing it.
    """
    return sorted(f"{change.target}.{name}" for change in changes for name in change.forced)


# Branch-agnostic writes take effect on every branch at once, so they cannot be proposed and need a decision instead.

AGNOSTIC_HOLD = Hold(
    cause="branch_agnostic",
    reason="it writes branch-agnostic data, and so goes to the default branch without a Proposed Change",
)


def find_agnostic_targets(changes: Iterable[Change], schema: DestinationSchema) -> set[TargetId]:
    """Return the targets of the changes that write an object of a branch-agnostic kind, or update such a field."""
    return {change.target for change in changes if _is_branch_agnostic(change, schema)}


def _is_branch_agnostic(change: Change, schema: DestinationSchema) -> bool:
    for operation in change.operations:
        if any(schema.kinds[kind].is_branch_agnostic for kind in operation.affected_kinds):
            return True
        if operation.action == "update" and operation.created_by is None:
            kind = schema.kinds[operation.kind]
            # An update also lists the fields that only identify its object. Only changed fields have an observed value.
            names = change.observed or operation.field_values
            fields = (kind.attributes.get(name) or kind.relationships.get(name) for name in names)
            if any(field is not None and field.is_branch_agnostic for field in fields):
                return True
    return False
