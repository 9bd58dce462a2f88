"""Define the four *dispositions*, which say why a change is not applied (ADR 0035).

* ``held``: The change waits for a person's decision, or for another change.
* ``rejected``: A person has rejected the change.
* ``problem``: The change cannot be applied until somebody fixes something.
* ``left_alone``: A setting, a rule or a person says not to touch the object or value.

The plan format uses the action ``skip`` in all four cases. To distinguish them, the planner records a disposition
whenever it skips a change.
"""

from collections.abc import Collection, Mapping
from typing import Literal, get_args

from ledger.core.text import format_count

Disposition = Literal["problem", "rejected", "held", "left_alone"]
DISPOSITIONS: tuple[Disposition, ...] = get_args(Disposition)
"""Ordered by how much attention each needs."""


def select_most_urgent(dispositions: Collection[Disposition]) -> Disposition | None:
    """Return the disposition that needs the most attention, or None if there are no dispositions."""
    return min(dispositions, key=DISPOSITIONS.index, default=None)


def label_disposition(disposition: Disposition | None) -> str:
    """Return the label of a disposition. Plans of release 0.5.0 and earlier record no dispositions."""
    if disposition is None:
        return "not applied"
    return "waiting" if disposition == "held" else disposition.replace("_", " ")


def format_unapplied(skipped: Mapping[Disposition, int], *, in_grace: int, without_row: int) -> list[str]:
    """Return totals such as ``["1 rejected", "3 left alone (2 not in the source)"]``.

    Args:
        skipped: The number of skipped objects for each disposition.
        in_grace: The number of objects that are left alone because they are in a grace period.
        without_row: The number of recorded deletes, whose objects are left alone too.
    """
    totals = []
    # These changes are not part of this plan. "Other" distinguishes them from the plan's own, which may wait too.
    waiting = skipped.get("held", 0)
    if waiting:
        totals.append(f"{format_count(waiting, 'other change')} waiting")
    labels: dict[Disposition, str] = {"rejected": "rejected", "problem": "with a problem"}
    for disposition, label in labels.items():
        if skipped.get(disposition):
            totals.append(f"{skipped[disposition]:,} {label}")

    left_alone = skipped.get("left_alone", 0) + without_row
    if not left_alone:
        return totals
    reasons = []
    for reason, count in {"in a grace period": in_grace, "not in the source": without_row}.items():
        if count == left_alone:
            reasons.append(reason)
        elif count:
            reasons.append(f"{count:,} {reason}")
    explanation = ", ".join(reasons) or "not synced"
    return [*totals, f"{left_alone:,} left alone ({explanation})"]
