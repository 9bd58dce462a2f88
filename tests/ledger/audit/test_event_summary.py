"""The details column of the events table."""

from typing import Any

import pytest

from ledger.cli.replay import summarize_event


@pytest.mark.parametrize(
    ("kind", "body", "expected"),
    [
        (
            "writer.opened",
            {"epoch": 1, "process_id": "5f0c", "host": "vm", "role": "ledger_writer"},
            "host vm, process 5f0c, role ledger_writer",
        ),
        (
            "plan.committed",
            {"commit": {"source": "netbox", "actor": "ada", "reason": "CHG-1", "run_id": "r"}},
            "source netbox, actor ada (unverified user), reason CHG-1",
        ),
        (
            "run.started",
            {"source": "netbox", "actor": "eve", "reason": "renewed"},
            "source netbox, actor eve (unverified user), reason renewed",
        ),
        (
            "run.resumed",
            {"actor": "eve", "reason": "looked\nat it"},
            r"actor eve (unverified user), reason looked\u000aat it",
        ),
        (
            "plan.refused",
            {"findings": [{"code": "StaleError"}], "actor": "eve"},
            "StaleError; actor eve (unverified user)",
        ),
        ("operation.applied", {"node_id": "18000b68", "sent_ms": 1}, "node 18000b68"),
        ("operation.unknown", {"error": "ReadTimeout", "message": "long"}, "error ReadTimeout"),
        ("checkpoint.published", {"position": 9}, "events up to 9"),
        ("run.applied", {"applied": 3}, ""),
        ("plan.committed", {"commit": 7}, ""),
        ("plan.refused", {"findings": [1, {"code": 2}], "actor": None}, ""),
        ("operation.applied", None, ""),
        ("operation.applied", [1], ""),
    ],
)
def test_summarizes_valid_and_malformed_bodies(kind: str, body: Any, expected: str) -> None:
    assert summarize_event(kind, body) == expected
