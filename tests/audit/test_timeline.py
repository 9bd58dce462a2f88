"""Timeline entries for a run's lifecycle events."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import Any

import pytest

from ledger.audit.history.timeline import build_timeline, format_policy
from ledger.store.pages import LifecycleEvent

AT = datetime(2026, 11, 30, 12, 0, tzinfo=UTC)


def _make_event(kind: str, body: Any) -> LifecycleEvent:
    return LifecycleEvent(position=7, kind=kind, recorded_at=AT, body=json.dumps(body).encode())


@pytest.mark.parametrize(
    ("kind", "body", "label", "by", "reason", "detail"),
    [
        ("plan.committed", {"commit": {"actor": "jo", "reason": "CHG-1"}}, "committed", "jo", "CHG-1", ""),
        ("run.started", {"actor": None, "reason": None}, "started", "", "", ""),
        ("run.started", {"actor": "ana", "reason": "new token"}, "started", "ana", "new token", ""),
        ("run.resumed", {"actor": "ana", "from_ordinal": 7073}, "resumed", "ana", "", "from operation 7,073 on"),
        ("run.stopped", {"actor": "ana", "last_ordinal": 4}, "stopped", "ana", "", "after operation 4"),
        ("run.stopped", {"actor": "ana", "last_ordinal": None}, "stopped", "ana", "", ""),
        ("run.failed", {"failed_operation": "op_1", "last_ordinal": 4}, "failed", "", "", "at operation 4 (op_1)"),
        ("run.applied", {"failed_operation": None, "last_ordinal": 4}, "applied", "", "", ""),
        ("plan.refused", {"findings": [{"code": "A"}, {"code": "B"}, {"code": "A"}]}, "refused", "", "", "A, B"),
        ("plan.refused", {"findings": [{"code": 1}, "x"], "actor": 3}, "refused", "", "", ""),
        ("run.paused", ["of", "a", "newer", "program"], "run.paused", "", "", ""),
    ],
)
def test_entry_reflects_event_body(kind: str, body: Any, label: str, by: str, reason: str, detail: str) -> None:
    (entry,) = build_timeline([_make_event(kind, body)])
    assert (entry.position, entry.at) == (7, AT)
    assert (entry.label, entry.by, entry.reason, entry.detail) == (label, by, reason, detail)


def test_policy_is_formatted_on_one_line() -> None:
    assert format_policy({"on_unknown": "stop", "allow_stale": True, "allow_other": False}) == (
        "on unknown stop, allow stale"
    )
    assert format_policy("stop") == ""
