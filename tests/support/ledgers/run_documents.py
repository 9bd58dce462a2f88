"""Builds runs for tests that need no ledger."""

import json
from collections.abc import Iterable
from typing import Any

from ledger.events.envelope import StoredEvent
from ledger.events.loaded import LoadedEvent, parse_body
from ledger.lifecycle.run import Run
from ledger.lifecycle.run_fold import apply_event

RUN_ID = "20261130T0252-0dfbc44f"


def make_run(**changes: Any) -> Run:
    """Return a stopped run of three operations without a writer or open commands, with ``changes`` applied."""
    fields = {
        "run_id": RUN_ID,
        "source": "tags",
        "state": "stopped",
        "planned": 3,
        "applied": 2,
        "created": 2,
        "committed_position": 1,
        "started_position": 3,
        "position": 9,
        "events": 9,
        "plan_checksum": "0" * 64,
    }
    return Run.model_validate(fields | changes)


def fold_run(events: Iterable[StoredEvent], run_id: str) -> Run:
    """Return the run that a log describes."""
    run = Run(run_id=run_id)
    for event in events:
        if event.run_id == run_id:
            run = apply_event(run, LoadedEvent(event, parse_body(event)))
    return run


def read_body(event: StoredEvent) -> dict[str, Any]:
    """Return the body of an event as JSON, with the texts that are kept beside it."""
    body = parse_body(event) if event.detail else None
    return body.model_dump(mode="json", exclude={"detail"}) if body else dict(json.loads(event.body))
