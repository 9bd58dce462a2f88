"""Holds: the reasons for which a change waits for a person's decision."""

from __future__ import annotations

from typing import Literal

from ledger.core.errors import SafeText
from ledger.plan.model import StrictModel

HoldCause = Literal[
    "approval_rule",
    "unconfirmed_delete",
    "source_changed",
    "incomplete_source",
    "mass_delete",
    "reassigned_ids",
    "similar_key",
    "manual_edit",
    "ledger_behind",
    "branch_agnostic",
]
"""An approval rule, or one of the planner's guards. ``docs/concepts/held-changes.md`` explains each."""


class Hold(StrictModel):
    """One reason why changes wait. Changes that wait for the same reason have equal holds.

    Attributes:
        cause: The rule or guard. Behaviour depends only on this.
        reason: A clause that completes "The plan is held, because ...".
    """

    cause: HoldCause
    reason: SafeText
