"""Builds run models for tests that need no ledger."""

from __future__ import annotations

from typing import Any

from ledger.app.queries.runs import Run, get_status
from ledger.events.commit import Policy

RUN_ID = "20261130T0252-0dfbc44f"
_TIME = "2026-11-30T03:00:00.000000+00:00"


def make_run(**changes: Any) -> Run:
    """Return a stopped run of three operations without a writer or open commands, with ``changes`` applied."""
    lists = ("timeline", "attempts", "open_commands", "findings", "unsettled")
    counts = ("skipped", "failed", "unknown", "skipped_delete_count", "overlaps_total", "unrecognised_events")
    fields: dict[str, Any] = {
        **dict.fromkeys(Run.model_fields),
        **{name: [] for name in (*lists, "applied_operations", "skipped_delete_operations")},
        **dict.fromkeys(counts, 0),
        **dict.fromkeys(("running", "served", "may_have_partially_written", "already_finished"), False),
        "run_id": RUN_ID,
        "run": RUN_ID,
        "binding_id": 1,
        "destination": "http://infrahub.example",
        "source": "tags",
        "state": "stopped",
        "command_state": "done",
        "planned": 3,
        "applied": 2,
        "not_attempted": 1,
        "committed_position": 1,
        "started_position": 3,
        "position": 9,
        "events": 9,
        "plan_checksum": "0" * 64,
        "plan_stored": True,
        "received_at": _TIME,
        "ended_at": _TIME,
        "commit": {
            "commit_id": "commit-1",
            "artifact": f"tags/{RUN_ID}",
            "artifact_digest": "0" * 64,
            "config_version": "1",
            "format_version": 3,
            "reason": "",
            "policy": Policy(),
            "traceparent": None,
        },
        **changes,
    }
    fields["status"] = get_status(fields["state"], running=fields["running"], has_writer=fields["writer"] is not None)
    return Run.model_validate(fields)
