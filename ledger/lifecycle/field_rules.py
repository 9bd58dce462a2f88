"""Apply the approval rules on fields, such as ``fields."DcimInterface.enabled" = { more_than = 5 }`` (ADR 0032).

That rule lets five existing ports change that field without an approver in any hour, whichever runs and sources change
them. This number is the rule's *allowance*. Objects are counted, and not writes, so a port that flaps or is put back
counts once.

A run that starts without an approver lists its objects in its start event, under ``unapproved``. The planner, the
writer and ``verify`` all add the lists of the last hour to the plan's own objects.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field
from datetime import timedelta

from ledger.core.text import format_count
from ledger.events.bodies.policy import ApprovalPolicy
from ledger.lifecycle.field_changes import FieldChanges, ProtectedChange, get_field_rules
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId

WINDOW = timedelta(hours=1)

Marks = Mapping[str, Collection[str]]
"""The marks of some objects, by rule."""

_Matches = dict[Hold, set[TargetId]]


@dataclass(frozen=True, slots=True)
class Usage:
    """What limits the allowances of a destination at present.

    Attributes:
        counted: The marks that the runs of the last hour have listed, by rule.
        rejected: The effects of the updates that an approver has rejected, for any source.
    """

    counted: Mapping[str, Sequence[str]] = field(default_factory=dict)
    rejected: frozenset[str] = frozenset()


def match_field_rules(
    changed: FieldChanges, required: ApprovalPolicy, usage: Usage | None, waiting: FieldChanges | None = None
) -> _Matches:
    """Return a hold for each rule that a plan exceeds, with the targets of the changes that it covers.

    Args:
        changed: What the plan changes.
        required: The destination's ``require_approval``.
        usage: None for a plan without old values. Nobody can tell what it changes, so it gets no allowance.
        waiting: The changes that wait for an approver beside the plan. They count too, or a runaway script would get a
            new allowance in each hour until somebody decides.
    """
    matches: _Matches = {}
    for rule, changes in changed.items():
        allowance = get_field_rules(required)[rule].more_than
        if allowance == 0:
            matches |= _hold(rule, changes, ", which always needs an approver")
        elif usage is None:
            matches |= _hold(rule, changes, ". A plan that does not record the old values gets no allowance")
        else:
            matches |= _match_rejected(rule, changes, usage.rejected)
            counted = set(usage.counted.get(rule, ()))
            matches |= _match_allowance(rule, changes, allowance, counted, (waiting or {}).get(rule, ()))
    return matches


def _match_rejected(rule: str, changes: Sequence[ProtectedChange], rejected: Set[str]) -> _Matches:
    repeats = [change for change in changes if not rejected.isdisjoint(change.effects)]
    if not repeats:
        return {}
    return _hold(rule, repeats, ", although an approver has rejected that")


def _match_allowance(
    rule: str, changes: Sequence[ProtectedChange], allowance: int, counted: Set[str], waiting: Sequence[ProtectedChange]
) -> _Matches:
    # Changing a counted object again costs nothing, so the damage of a script can be repaired at once.
    uncounted = [change for change in changes if change.mark not in counted]
    own_marks = _collect_marks(uncounted)
    waiting_marks = _collect_marks(waiting) - counted - own_marks
    if not own_marks or len(own_marks) + len(counted) + len(waiting_marks) <= allowance:
        return {}

    usage = []
    if counted:
        usage.append(f"{format_count(len(counted), 'other')} changed in the last hour")
    if waiting_marks:
        usage.append(f"an earlier request has {len(waiting_marks):,} more")
    if not usage:
        return _hold(rule, uncounted, f", and your limit is {allowance:,} in an hour")
    return _hold(rule, uncounted, f". Besides, {' and '.join(usage)}, and your limit is {allowance:,}")


def _hold(rule: str, changes: Sequence[ProtectedChange], ending: str) -> _Matches:
    objects = format_count(len(_collect_marks(changes)), "object")
    hold = Hold(cause="approval_rule", reason=f"it changes {rule} on {objects}{ending}", rule=rule)
    return {hold: {change.target for change in changes}}


def _collect_marks(changes: Iterable[ProtectedChange]) -> set[str]:
    return {change.mark for change in changes}


def list_marks(changed: FieldChanges) -> dict[str, list[str]]:
    """Return the sorted marks of the changed objects by rule, as a start event records them."""
    return {rule: sorted(_collect_marks(changes)) for rule, changes in changed.items()}


def merge_marks(lists: Iterable[Marks]) -> dict[str, list[str]]:
    """Return the distinct marks of each rule, sorted."""
    merged: dict[str, set[str]] = defaultdict(set)
    for marks_by_rule in lists:
        for rule, marks in marks_by_rule.items():
            merged[rule].update(marks)
    return {rule: sorted(marks) for rule, marks in merged.items()}


def collect_targets(changed: FieldChanges) -> set[TargetId]:
    """Return the targets of the plan's changes that touch a protected field."""
    return {change.target for changes in changed.values() for change in changes}
