"""Decide from its last pass and its runs whether a sync is in sync, and what it is waiting for."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ledger.events.run_state import RunState
from ledger.lifecycle.proposals import Proposal
from ledger.lifecycle.run import Run
from ledger.lifecycle.sync_status import PassSummary, SyncState, SyncStatus


@dataclass(slots=True)
class NotableRuns:
    """The runs of one source that determine its status. Each is the newest of its kind, or None if there is none.

    Attributes:
        latest: A run that was not superseded.
        latest_whole: Such a run that was also not narrowed with ``--only``.
        change: A run that has applied an operation, or whose proposal was merged.
        overtaken: The run that has last written or completed, if another run was applied, or a pass had nothing to do,
            between its planning and its last write. It may have written values that the source no longer has.
        held: The run with the held changes of the last pass.
        waiting: The runs that wait for a decision.
        rejected: The latest rejected runs, newest first.
        proposal: The open proposal.
        has_unexplained_skips: Whether ``latest_whole`` skips objects or leaves some to a second plan, and no pass has
            said why, as after ``apply``. Objects that are left alone need no explanation.
        overwritten_edits: The number of manual edits that ``change`` has overwritten.
        written_positions: By run ID, where the log has the last write or the merge of ``change`` and ``overtaken``.
    """

    latest: Run | None = None
    latest_whole: Run | None = None
    change: Run | None = None
    overtaken: Run | None = None
    held: Run | None = None
    waiting: list[Run] = field(default_factory=list)
    rejected: list[Run] = field(default_factory=list)
    proposal: Proposal | None = None
    has_unexplained_skips: bool = False
    overwritten_edits: int = 0
    written_positions: dict[str, int] = field(default_factory=dict)


class SyncPositions(NamedTuple):
    """Where the log stood at the last pass, the last idle pass and the last success of a sync, if it has had one.

    An event with a higher position is later. Times are never compared, because a clock can be wrong.
    """

    last_check: int | None
    idle: int | None
    last_success: int | None


def assess_health(status: SyncStatus, runs: NotableRuns, summary: PassSummary, positions: SyncPositions) -> SyncStatus:
    """Complete the status of a schedule and its last pass with what the log says about the source's runs."""
    facts: dict[str, Any] = {"last_run": runs.latest and runs.latest.run_id, "proposal": runs.proposal}
    if runs.change is not None:
        changed_at = runs.change.proposal.ended_at if runs.change.proposal else runs.change.last_outcome_at
        facts.update(last_change=changed_at, last_change_run=runs.change.run_id)
        facts["overwritten_edits"] = runs.overwritten_edits
    requests = sorted((run.approval for run in runs.waiting if run.approval), key=lambda request: request.seniority)
    if requests:
        facts.update(waiting_run=requests[0].run_id, waiting_runs=[request.run_id for request in requests])
        facts["waiting_titles"] = {run.run_id: run.request_labels.title for run in runs.waiting}
        facts["waiting_since"] = requests[0].waiting_since
    rejected = [run for run in runs.rejected if _keeps_changes_out(run, summary)]
    facts["rejected_runs"] = [run.run_id for run in rejected]
    facts["rejected_since"] = min((run.ended_at for run in rejected if run.ended_at), default=None)
    kept_by_run = _count_kept_objects(runs.rejected, summary)
    facts.update(kept_objects=sum(kept_by_run.values()), kept_by_run=kept_by_run)

    status = SyncStatus(**(dict(status) | facts))
    return _add_state(status, has_arrived=_has_everything_arrived(runs, summary, positions))


def _count_kept_objects(rejected: Sequence[Run], summary: PassSummary) -> dict[str, int]:
    """Return the counts of the last pass by run id, corrected for the decisions that people have made since."""
    counts = dict(summary.kept_by_run)
    for run in rejected:
        is_new = run.run_id not in summary.rejections
        if run.approval is None or run.approval.state != "rejected":
            counts.pop(run.run_id, None)
        elif is_new and run.keeps_objects and _is_settled(run) and run.planned_changes is not None:
            counts[run.run_id] = run.planned_changes.delete
    return dict(sorted(counts.items()))


def _keeps_changes_out(run: Run, summary: PassSummary) -> bool:
    if run.approval is None or run.approval.state != "rejected":
        return False
    if run.run_id in summary.rejections:
        return summary.rejections[run.run_id] > 0
    # No pass has run since the rejection. Only a pass can tell whether the changes that were rejected by name are just
    # kept edits.
    is_partial = run.approval.rejection is not None and bool(run.approval.rejection.targets)
    only_keeps = run.keeps_objects and not run.approval.doubts_source
    if run.keeps_edits or only_keeps or (is_partial and "manual_edit" in run.approval.causes):
        return False
    return run.reverts is None  # A revert's changes do not come from the source.


def _is_settled(run: Run) -> bool:
    """Return whether a run was applied, or would only have removed edits or objects that a person has kept."""
    approval, changes = run.approval, run.planned_changes
    if approval is None or approval.rejection is None or changes is None:
        return run.state is RunState.APPLIED
    is_kept = changes.only_undoes_edits or run.keeps_objects
    return approval.state == "rejected" and is_kept and not approval.rejection.targets


def _has_everything_arrived(runs: NotableRuns, summary: PassSummary, positions: SyncPositions) -> bool:
    """Return whether there is evidence that Infrahub has all valid changes that the source last asked for."""
    if positions.last_success is None or summary.skipped_writes or summary.needs_next_pass:
        return False
    if runs.has_unexplained_skips or _has_departed_since(runs, positions.last_success):
        return False
    # A team that only uses `plan` and `apply` has no pass that would replace the summary.
    latest, last_check = runs.latest_whole, positions.last_check
    has_later_commit = latest is not None and last_check is not None and latest.committed_position > last_check
    if summary.is_outdated and not has_later_commit:
        return False
    if runs.held is not None and not _is_settled(runs.held):
        return False
    decisive = [run for run in (latest, runs.held) if run is not None and _is_decisive(run, positions.idle)]
    return all(_is_settled(run) and run.reverts is None for run in decisive)


def _has_departed_since(runs: NotableRuns, position: int) -> bool:
    """Return whether an outdated write, a revert or a reopening follows a position."""
    # The decisive runs leave out a revert of only a part of a run.
    revert = runs.change if runs.change and runs.change.reverts else None
    for run in (runs.overtaken, revert):
        if run is not None and runs.written_positions.get(run.run_id, 0) > position:
            return True
    reopenings = [reopening for run in runs.rejected if run.approval for reopening in run.approval.reopenings]
    return any(reopening.position > position for reopening in reopenings)


def _is_decisive(run: Run, idle_position: int | None) -> bool:
    """Return whether a run has a result that still matters. A later pass with nothing to do makes it irrelevant."""
    last_position = run.timeline[-1].position if run.timeline else run.committed_position
    is_outdated = idle_position is not None and last_position <= idle_position
    return not is_outdated and not run.running


def _add_state(status: SyncStatus, *, has_arrived: bool) -> SyncStatus:
    state: SyncState
    if status.paused:
        state = "paused"
    elif status.error:
        state = "failing"
    elif status.applying:
        state = "syncing"
    elif status.waiting_run:
        state = "waiting"
    elif status.proposal:
        state = "proposed"
    elif status.problems:
        state = "problems"
    elif status.rejected_runs:
        state = "rejected"
    elif not has_arrived:
        state = "pending"
    else:
        state = "in_sync"
    return status.model_copy(update={"state": state})
