"""The lifecycle events of a run, formatted for the dashboard and the CLI."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, NamedTuple

from ledger.audit.records import try_parse_object
from ledger.store.pages import LifecycleEvent


class TimelineEntry(NamedTuple):
    """One lifecycle event of a run. Text fields are empty if the event does not have them.

    Attributes:
        label: What happened, such as ``started``.
        at: When the event was recorded.
        by: The actor who requested it, or the writer.
        reason: The reason that the actor gave.
        policy: The policy in effect, on one line.
        detail: The operation that the run had reached, or the errors that refused it.
    """

    position: int
    label: str
    at: datetime
    by: str
    reason: str
    policy: str
    detail: str


_LABELS: Mapping[str, str] = {
    "plan.committed": "committed",
    "plan.refused": "refused",
    "run.started": "started",
    "run.resumed": "resumed",
    "run.stopped": "stopped",
    "run.applied": "applied",
    "run.failed": "failed",
    "run.interrupted": "interrupted",
    "approval.requested": "waiting",
    "plan.approved": "approved",
    "plan.rejected": "rejected",
    "plan.reopened": "reopened",
    "plan.superseded": "superseded",
}


def build_timeline(events: Sequence[LifecycleEvent]) -> list[TimelineEntry]:
    """Convert lifecycle events to timeline entries, tolerating bodies written by a newer version."""
    entries = []
    for event in events:
        body = try_parse_object(event.body) or {}
        commit = body.get("commit")
        values = commit if isinstance(commit, dict) else body
        entries.append(
            TimelineEntry(
                event.position,
                _LABELS.get(event.kind, event.kind),
                event.recorded_at,
                _to_text(values.get("actor")),
                _to_text(values.get("reason")),
                format_policy(values.get("policy")),
                _format_detail(body),
            )
        )
    return entries


def format_policy(policy: object) -> str:
    """Format a policy on one line. Return an empty string for any other value."""
    if not isinstance(policy, dict):
        return ""
    parts = [f"{name.replace('_', ' ')} {value}" for name, value in policy.items() if isinstance(value, str)]
    return ", ".join([*parts, *(name.replace("_", " ") for name, value in policy.items() if value is True)])


def _format_detail(body: Mapping[str, Any]) -> str:
    """Describe the operation that the run had reached, or why it did not start."""
    if isinstance(reasons := body.get("reasons"), list):
        return f"for approval, because {' and '.join(map(_to_text, reasons))}"
    if successor := _to_text(body.get("superseded_by")):
        return f"by run {successor}" + (", which has the same changes" if body.get("duplicate") else "")
    findings = body.get("findings")
    if isinstance(findings, list):
        names = (_to_text(finding.get("code")) for finding in findings if isinstance(finding, dict))
        return ", ".join(dict.fromkeys(name for name in names if name))
    first, last, failed = body.get("from_ordinal"), body.get("last_ordinal"), _to_text(body.get("failed_operation"))
    if type(first) is int:
        return f"from operation {first:,} on"
    if failed and type(last) is int:
        return f"at operation {last:,} ({failed})"
    if type(last) is int and "actor" in body:
        return f"after operation {last:,}"
    return ""


def _to_text(value: Any) -> str:
    return value if isinstance(value, str) else ""
