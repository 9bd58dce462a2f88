"""Presentation helpers for the run and operation pages."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

from ledger.app.queries.run_models import RunDetail, RunView
from ledger.app.queries.runs import parse_findings
from ledger.core.errors import Finding, format_sentence

MAX_FINDINGS = 100
"""Maximum number of findings on the run page."""

_ALTERNATIVE = re.compile(r"\b(?:resume|or (?:make|create|plan))\b")


class Segment(NamedTuple):
    """One outcome in the progress bar. ``start`` and ``width`` are in thousandths of the plan."""

    name: str
    operations: int | None
    start: float
    width: float


def build_progress_bar(run: RunView) -> list[Segment]:
    """Return one segment for each of the five outcome counts."""
    segments, start = [], 0.0
    for name in ("applied", "skipped", "failed", "unknown", "not_attempted"):
        count = getattr(run, name)
        width = 1000 * (count or 0) / run.planned if run.planned else 0.0
        if count and name in ("failed", "unknown"):
            width = max(width, 4.0)  # Keep a single failure in a large plan visible.
        segments.append(Segment(name, count, round(start, 2), round(width, 2)))
        start += width
    return segments


def needs_new_plan(run: RunDetail) -> bool:
    """Return whether a recorded error recommends a new plan and offers no alternative."""
    return not run.is_pending and any(_ALTERNATIVE.search(advice) is None for advice in run.new_plan_advice)


def strip_next_action(message: str, next_action: str | None) -> str:
    """Remove the next action from a recorded message, because pages show it separately."""
    if not next_action:
        return message
    # Version 0.1.0 recorded the first form.
    return message.replace(f" Next: {next_action}", "", 1).replace(f" {format_sentence(next_action)}", "", 1)


@dataclass(frozen=True, slots=True)
class Refusal:
    """The findings of a ``plan.refused`` event.

    Attributes:
        findings: The findings in the event.
        omitted: The number of findings that did not fit.
        detail_digest: The SHA-256 under which the full list is stored, if it was truncated.
    """

    findings: list[Finding]
    omitted: int
    detail_digest: str | None


def parse_refusal(body: Mapping[str, Any]) -> Refusal:
    """Parse the body of a ``plan.refused`` event, tolerating malformed content."""
    findings, truncation = parse_findings(body), body.get("truncation")
    total, digest = (truncation.get("total"), truncation.get("sha256")) if isinstance(truncation, dict) else (0, None)
    omitted = total - len(findings) if isinstance(total, int) else 0
    return Refusal(findings, max(0, omitted), digest if isinstance(digest, str) else None)


class Change(NamedTuple):
    """One field of an operation. ``before`` is meaningful if ``known``, and ``value`` if ``asserted``."""

    field: str
    known: bool
    before: Any
    asserted: bool
    value: Any

    @property
    def differs(self) -> bool:
        """Whether the operation is known to change this field."""
        return self.known and self.asserted and self.before != self.value


def list_changes(asserted: Mapping[str, Any], observed: Mapping[str, Any]) -> list[Change]:
    """Return the old and new value of every field, changed fields first."""
    changes = [
        Change(field, field in observed, observed.get(field), field in asserted, asserted.get(field))
        for field in sorted({*asserted, *observed})
    ]
    return sorted(changes, key=lambda change: not change.differs)
