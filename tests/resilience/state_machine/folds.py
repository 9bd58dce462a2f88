"""Simple reference implementations of the projections, computed from the model's log."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ledger.events.catalog import TERMINAL_KINDS, StoredEvent
from ledger.projections.binding_status import BINDING_FOLD, BindingStatus
from tests.resilience.state_machine.builders import OPERATIONS, RUNS
from tests.resilience.state_machine.model import SUCCESSES, BindingModel
from tests.support.ledgers.run_summary import fold_run


def check_projections(events: Sequence[StoredEvent], model: BindingModel) -> None:
    """Compare the projections of the stored events with the reference implementations."""
    for run_id in RUNS:
        summary = fold_run(events, run_id)
        actual = {
            **summary.get_summary_fields(),
            "state": summary.state,
            "running": summary.is_running,
            "not_attempted": summary.not_attempted,
            "unknown": summary.count("unknown"),
            "failed": summary.count("failed"),
        }
        assert actual == compute_summary(model, run_id), f"G9: the projection of {run_id}"
    status: BindingStatus | None = None
    for event in events:
        status = BINDING_FOLD.apply(status, event)
    assert _summarize_status(status) == compute_status(model), "G9: the projection of the binding"


def compute_summary(model: BindingModel, run_id: str) -> dict[str, Any]:
    """Compute the expected summary of a run."""
    log = [event for event, _ in model.log if event.run_id == run_id]
    attempts: dict[str, list[str]] = {}
    for event in log:
        if event.operation_id is not None:
            attempts.setdefault(event.operation_id, []).append(event.kind)
    applied = [e.operation_id for e in log if e.kind == "operation.applied"]
    skipped = [e.operation_id for e in log if e.kind == "operation.skipped"]
    unresolved = {name: kinds for name, kinds in attempts.items() if not SUCCESSES & set(kinds)}
    last = [e.operation_id for e in log if e.operation_id in unresolved]
    failed = last[-1] if last else None
    unwritten = failed is not None and set(unresolved[failed]) == {"operation.failed"}
    lifecycle = [event.kind for event in log if event.operation_id is None]
    ends = [kind for kind in lifecycle if kind in TERMINAL_KINDS]
    return {
        "applied_operations": applied,
        "skipped_delete_operations": skipped,
        "skipped_delete_count": len(skipped),
        "failed_operation": failed,
        "failed_operation_wrote": False if unwritten else None,
        "may_have_partially_written": failed is not None and not unwritten,
        "state": ends[-1].removeprefix("run.") if ends else "open",
        "running": any(kind in ("run.started", "run.resumed") for kind in lifecycle)
        and lifecycle[-1] not in TERMINAL_KINDS,
        "not_attempted": len(OPERATIONS) - len(attempts) if "plan.committed" in lifecycle else None,
        "unknown": sum("operation.unknown" in kinds for kinds in unresolved.values()),
        "failed": sum("operation.unknown" not in kinds for kinds in unresolved.values()),
    }


def compute_status(model: BindingModel) -> list[Any]:
    """Compute the expected status of a binding."""

    def last(*kinds: str) -> tuple[str | None, int] | None:
        matches = [(event.run_id, position) for position, (event, _) in enumerate(model.log, 1) if event.kind in kinds]
        return matches[-1] if matches else None

    return [
        len(model.log),
        model.epoch or None,
        last("plan.committed"),
        last("run.started", "run.resumed"),
        last(*TERMINAL_KINDS),
        last("run.applied"),
    ]


def _summarize_status(status: BindingStatus | None) -> list[Any]:
    if status is None:
        return [0, None, None, None, None, None]
    lifecycle = (status.last_commit, status.last_start, status.last_end, status.last_applied)
    return [
        status.position,
        status.writer.epoch if status.writer else None,
        *((event.run_id, event.position) if event else None for event in lifecycle),
    ]
