"""The run model of the Python API, the command line, the HTTP API and the dashboard.

Each level extends the previous one. ``RunView`` is an entry in a list, ``RunDetail`` adds everything whose size is
independent of the plan, and ``Run`` adds the operation IDs.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Annotated, Any, Literal

from pydantic import Field, PlainSerializer

from consumers.writer.errors import get_refusal_exit_code
from ledger.app.queries.models import InFlightView, Position, Sha256, View
from ledger.approvals.model import Approval
from ledger.core.errors import Finding
from ledger.core.exit_codes import ExitCode
from ledger.core.text import shorten_text
from ledger.events.catalog import Freshness
from ledger.events.commit import Policy, format_utc
from ledger.projections.runs import Attempt

RunStateName = Literal[
    "open", "applied", "stopped", "failed", "interrupted", "refused", "waiting", "rejected", "superseded"
]
RunStatus = Literal[RunStateName, "running", "stalled"]
Timestamp = Annotated[
    datetime, PlainSerializer(lambda value: format_utc(value.astimezone(UTC)), return_type=str, when_used="json")
]

_NEW_PLAN = re.compile(r"\b(?:(?:new|fresh) plan|plan again)\b")
_EXIT_CODES = {
    "applied": ExitCode.DONE,
    "failed": ExitCode.STOPPED_UNWRITTEN,
    "interrupted": ExitCode.STOPPED_MAYBE_WRITTEN,
    "stopped": ExitCode.INTERRUPTED,
    "open": ExitCode.INTERRUPTED,
    "waiting": ExitCode.APPROVAL_MISSING,
    "rejected": ExitCode.REFUSED,
    "superseded": ExitCode.STALE,
}


class OpenCommand(View):
    """A command that is queued or being executed."""

    kind: Literal["commit", "resume", "stop"]
    by: str | None
    reason: str | None
    received_at: Timestamp

    def describe(self) -> str:
        """Return the time, actor and reason of the command on one line."""
        reason = f": {self.reason}" if self.reason else ""
        return shorten_text(f"{self.received_at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ} by {self.by}{reason}")


class ActiveWriter(View):
    """The process that holds the lease of a run's destination."""

    host: str | None
    since: Timestamp | None
    epoch: int


class RunView(View):
    """A run in a list. The five outcome counts add up to `planned`."""

    run_id: str
    run: str = Field(description="The name to pass to a command. Equal to `run_id`.")
    binding_id: int
    destination: str
    source: str
    actor: str | None = Field(description="The actor named in the commit.")
    reason: str | None = Field(description="The reason given in the commit. Lists truncate it to 300 characters.")
    state: RunStateName = Field(description="The last recorded result, or `open` if there is none yet.")
    running: bool = Field(description="Whether the run has started or resumed and not ended since.")
    status: RunStatus = Field(
        description="The status to display: `running`, `stalled` if the run has lost its writer, or else `state`."
    )
    command_state: Literal["open", "done", "refused"] = Field(description="The state of the commit command.")
    open_commands: list[OpenCommand]
    writer: ActiveWriter | None
    plan_checksum: Sha256 | None
    planned: int | None
    applied: int
    skipped: int
    failed: int
    unknown: int
    not_attempted: int | None
    failed_operation: str | None = Field(description="The operation that stopped the run, unless applied since.")
    failed_operation_wrote: Literal[False] | None = Field(
        description="false if it is proven to have written nothing; null if that is unknown or nothing failed."
    )
    may_have_partially_written: bool
    committed_at: str | None = Field(description="According to the committer's clock.")
    received_at: Timestamp
    committed_position: Position | None
    started_at: str | None
    started_position: Position | None
    ended_at: str | None
    ended_position: Position | None
    position: Position = Field(description="The position of the run's latest event.")
    review_url: str | None = Field(default=None, description="The review that the run waits for. Null over HTTP.")

    @property
    def queued_commands(self) -> list[OpenCommand]:
        """The open commands that no writer has started."""
        return [command for command in self.open_commands if command.kind == "stop" or not self.running]

    @property
    def is_pending(self) -> bool:
        """Whether a writer will start or continue the run without a further command."""
        has_work = any(command.kind != "stop" for command in self.open_commands)
        return self.running or (has_work and self.state not in ("applied", "superseded"))

    @property
    def is_resumable(self) -> bool:
        """Whether the run has ended early. Resuming a refused run checks its plan again."""
        return self.state in ("stopped", "failed", "interrupted", "refused")


class CommitView(View):
    """The commit of a run, as received."""

    commit_id: str
    artifact: str
    artifact_digest: Sha256
    config_version: str
    format_version: int
    reason: str
    policy: Policy
    authenticated: bool = Field(default=False, description="Whether the API or the scheduler vouches for the actor.")
    traceparent: str | None


class EndView(View):
    """The latest terminal event of a run."""

    position: Position
    kind: str
    recorded_at: datetime
    body: dict[str, Any]


class UnsettledView(View):
    """An operation that was attempted but has not succeeded."""

    ordinal: int
    operation_id: str
    outcome: Literal["failed", "unknown"]
    error: str
    position: Position


class Failure(View):
    """The error that stopped a run. A token with the reader role receives only `error`."""

    error: str
    message: str | None = None
    next_action: str | None = None
    http_status: int | None = None
    code: str | None = Field(default=None, description="The destination's own error code.")
    sent: bool | None = Field(default=None, description="Whether the request was sent.")


class RunStep(View):
    """A lifecycle event of a run, such as its commit, start or end."""

    position: Position
    what: str
    at: Timestamp
    by: str | None = None
    reason: str | None = None
    policy: str | None = None
    detail: str | None = None
    writer_epoch: int | None = None


class OperationAttempts(View):
    """All attempts at one operation."""

    operation_id: str
    ordinal: int
    attempts: list[Attempt]


class Progress(View):
    """The rate since the last start and an estimate of the remaining time."""

    operations_per_second: float
    seconds_to_go: int


class RunDetail(RunView):
    """A run with its commit, timeline and errors."""

    commit: CommitView
    ending: EndView | None
    findings: list[Finding] = Field(description="The reasons why the plan was refused.")
    freshness: Freshness | None = Field(default=None, description="The mode and result of the latest freshness check.")
    approval: Approval | None = None
    duplicate_of: str | None = Field(default=None, description="The run that had already requested the same changes.")
    failure: Failure | None
    happened: list[RunStep] = Field(description="The timeline, oldest first.")
    attempts: list[OperationAttempts] = Field(description="The operations whose first attempt did not succeed.")
    unsettled: list[UnsettledView] = Field(description="The last entry is the operation that stopped the run.")
    events: int = Field(description="The number of events that belong to the run.")
    unrecognised_events: int
    plan_stored: bool = Field(description="Whether a writer has verified and stored the plan.")
    served: bool = Field(description="Whether a worker serves the destination.")
    in_flight: InFlightView | None
    progress: Progress | None = Field(description="Set while a writer is applying the run.")
    operations_per_second: float | None = Field(description="The rate between the last start and the end.")

    @property
    def was_refused_midway(self) -> bool:
        """Whether the last attempt had started when the rest of the plan was refused."""
        return [step.what for step in self.happened[-2:]] in (["started", "refused"], ["resumed", "refused"])

    @property
    def new_plan_advice(self) -> list[str]:
        """The recorded next actions that recommend creating a new plan."""
        actions = [finding.next_action for finding in self.findings]
        if self.failure and self.failure.next_action:
            actions.append(self.failure.next_action)
        return [action for action in actions if _NEW_PLAN.search(action)]

    @property
    def exit_code(self) -> ExitCode:
        """The exit status of ``apply`` for this run."""
        if self.is_pending:
            return ExitCode.INTERRUPTED
        if self.duplicate_of:
            return ExitCode.APPROVAL_MISSING
        return get_refusal_exit_code(self.findings) if self.state == "refused" else _EXIT_CODES[self.state]


class SummaryView(View):
    """The summary of a run, as stored in its `run.json`."""

    applied_operations: list[str] = Field(description="Operation IDs, in the order in which they were applied.")
    skipped_delete_operations: list[str]
    skipped_delete_count: int
    failed_operation: str | None
    failed_operation_wrote: Literal[False] | None
    may_have_partially_written: bool


class Run(SummaryView, RunDetail):
    """A committed plan and the result of applying it."""

    already_finished: bool = Field(default=False, exclude=True)
    """Whether the run had ended before the call that waited for it."""


class PlanRefusalView(View):
    """A ``plan.refused`` event and the current state of its run.

    ``run`` is None if the commit is missing from the inbox, which ``verify`` reports.
    """

    binding_id: int
    run_id: str
    position: Position
    recorded_at: datetime
    body: dict[str, Any]
    run: RunView | None
