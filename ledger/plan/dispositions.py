"""The four words for a change that is not applied (ADR 0035).

==============  ======================================================
``held``        It waits for a person, or behind another change.
``rejected``    A person said no.
``problem``     It cannot be applied until somebody fixes something.
``left_alone``  A setting, a rule or a person says not to touch it.
==============  ======================================================

The plan format has the single action ``skip`` for all four, so the stage that skips a change also records its word.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Literal, get_args

Disposition = Literal["problem", "rejected", "held", "left_alone"]
DISPOSITIONS: tuple[Disposition, ...] = get_args(Disposition)
"""Ordered by how much attention each needs."""


def select_most_urgent(dispositions: Collection[Disposition]) -> Disposition | None:
    """Return the word for an object whose fields differ for several reasons, or None if there is no reason."""
    return min(dispositions, key=DISPOSITIONS.index, default=None)


def label_disposition(disposition: Disposition | None) -> str:
    """Return the word that people are shown. The plans of release 0.5.0 and earlier record none."""
    if disposition is None:
        return "not applied"
    return disposition.replace("_", " ")


def format_unapplied(skipped: Mapping[Disposition, int], *, in_grace: int, without_row: int) -> list[str]:
    """Return totals such as ``["1 rejected", "3 left alone (2 not in the source)"]``.

    Args:
        skipped: The number of skipped objects for each word.
        in_grace: How many of those that are left alone are in a grace period.
        without_row: The number of recorded deletes, whose objects are left alone too.
    """
    totals = []
    labels: dict[Disposition, str] = {"held": "held", "rejected": "rejected", "problem": "with a problem"}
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
    total = f"{left_alone:,} left alone"
    if reasons:
        total += f" ({', '.join(reasons)})"
    return [*totals, total]
