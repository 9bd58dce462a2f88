"""The status of a destination."""

from __future__ import annotations

from ledger.app.queries.models import BindingView


def get_destination_status(binding: BindingView) -> str:
    """Return the key in ``STATES`` for a destination. Unfinished work takes precedence over the last result."""
    if is_running(binding):
        return "running" if binding.writer.live else "stalled"
    if binding.open_commands:
        return "queued" if binding.writer.live else "no_writer"
    if binding.last_end is None:
        return "new"
    end = binding.last_end.kind.removeprefix("run.").removeprefix("plan.")
    return {"applied": "settled", "approval.requested": "waiting"}.get(end, end)


def is_running(binding: BindingView) -> bool:
    """Return whether a run has started and not ended."""
    start, end = binding.last_start, binding.last_end
    return start is not None and (end is None or end.position < start.position)
