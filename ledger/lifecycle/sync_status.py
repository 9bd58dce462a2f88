"""Model the status of a sync, and what each execution of it (a *pass*) leaves behind."""

from datetime import datetime
from typing import Literal, NamedTuple, Self, get_args
from uuid import UUID

from pydantic import AwareDatetime, BaseModel, ConfigDict, Field

from ledger.core.errors import SafeText
from ledger.core.principal import Principal
from ledger.events.commit import RunId
from ledger.lifecycle.freezes import Freeze
from ledger.lifecycle.proposals import Proposal
from ledger.plan.grace import GraceSummary
from ledger.plan.report import Omissions, Problem, UnmappedValues

SyncState = Literal["paused", "failing", "syncing", "waiting", "proposed", "problems", "rejected", "pending", "in_sync"]
Concern = Literal["failing", "waiting", "proposed", "no_worker", "problems", "rejected", "paused"]
"""A reason why a sync needs a person's attention. The most urgent one comes first."""


class SyncTarget(NamedTuple):
    """A source and its destination, which is empty if the sync's configuration cannot be read."""

    source: str
    url: str = ""
    branch: str = ""


class OpenProblem(Problem):
    """A problem that the last pass of a sync found."""

    since: AwareDatetime = Field(
        description="When the problem was first found. The sync has found the problem every time since then."
    )

    def redact(self) -> OpenProblem:
        """Return only the code, the counts and the time. The texts may quote a server or a source."""
        return OpenProblem(
            key=self.code,
            code=self.code,
            message="A change from the source cannot be applied.",
            next_action="ask an operator for the details",
            count=self.count,
            held_back=self.held_back,
            since=self.since,
        )


class PassSummary(Omissions):
    """What the last pass of a sync has left undone, besides its problems.

    Attributes:
        needs_next_pass: Whether another pass is needed to apply the remaining changes, or to confirm that they were
            applied.
        plan: The pass's last plan, as ``<sync-name>/<run-id>``.
        held_run: The run that has its held changes.
        has_failed_write: Whether a failed write remains after the pass. None if unknown, for example before the pass's
            run has ended.
        pass_id: The same in all summaries that one pass records.
        is_outdated: Whether a later pass has recorded no summary of its own, but has waited for queued runs, or has
            left differences because of ``--only``. Also set if a freeze has since refused a pass or a commit.
        runs: The runs that the pass has committed or waited for.
        duration: The duration of the pass in seconds. Until the pass ends, this is the previous pass's duration.
        is_document: Whether its source is a document.
    """

    needs_next_pass: bool = False
    plan: SafeText | None = None
    held_run: str | None = None
    has_failed_write: bool | None = None
    pass_id: UUID | None = None
    is_outdated: bool = False
    runs: tuple[RunId, ...] = ()
    duration: float | None = Field(default=None, ge=0, allow_inf_nan=False)
    is_document: bool = False


class SyncFailure(NamedTuple):
    """A failure of a pass, or of the run ``run_id``. Its ``cause`` may quote a server or a source.

    ``position`` is where the log stood. It is None if the pass failed before it knew its destination.
    """

    at: datetime
    position: int | None
    cause: str
    run_id: str | None = None


class SyncStatus(BaseModel):
    """The state of one source at one destination."""

    model_config = ConfigDict(frozen=True)

    name: str = Field(description="The name of the `[[sync]]` entry, or the name of the source if there is no entry.")
    source: str
    url: str = ""
    branch: str = ""
    binding_id: int | None = None
    is_document: bool = Field(
        default=False,
        description="Whether the sync's latest input was a document. A document is a YAML or NDJSON file of "
        "Infrahub objects, which needs no mapping.",
    )
    state: SyncState = Field(
        default="pending",
        description="The state of the sync. If several states apply, the first in the list of allowed values is "
        "reported. `pending` means that the sync must run again to confirm that Infrahub is up to "
        "date.",
    )
    schedule: str | None = Field(
        default=None, description="The cron schedule. Null if no worker runs this sync on a schedule."
    )
    next_pass: datetime | None = None
    retry_at: datetime | None = Field(
        default=None,
        description="When a scheduled sync that could not reach a server is tried again, if that is before "
        "`next_pass`. The retry also waits for the end of a freeze, and while `unreachable_since` is set.",
    )
    served: bool = Field(
        default=False, description="Whether a worker process has checked this sync's schedule in the last minute."
    )
    triggered: bool = False
    triggered_by: tuple[Principal, ...] = Field(
        default=(), description="Who has triggered the sync. The runs of its next pass will name them."
    )
    trigger_reasons: tuple[SafeText, ...] = Field(
        default=(), description="The reasons that those people gave, each after the person's name."
    )
    running: bool = Field(default=False, description="Whether a scheduled sync is currently making a plan.")
    running_since: datetime | None = Field(default=None, description="When the sync that is `running` started.")
    applying: bool = Field(default=False, description="Whether a run is queued or in progress.")
    paused: bool = False
    paused_by: str | None = Field(
        default=None, description="The name of the person or program that paused the sync. See `pauser` for details."
    )
    pauser: Principal | None = None
    pause_reason: SafeText | None = None
    freeze: Freeze | None = Field(
        default=None,
        description="The change freeze on the sync's destination, if any. The sync does not start during a freeze.",
    )
    last_check: datetime | None = None
    last_success: datetime | None = Field(
        default=None,
        description="When the sync last succeeded. A sync whose plan waits for a decision counts as successful. A "
        "sync does not count as successful while a failed write is unresolved.",
    )
    last_duration: float | None = Field(
        default=None, description="The duration of the most recently completed sync, in seconds."
    )
    last_pass_runs: tuple[str, ...] = Field(
        default=(),
        description="The IDs of the runs that the most recently completed sync committed or waited for.",
    )
    last_change: datetime | None = None
    last_change_run: str | None = None
    last_run: str | None = None
    waiting_run: str | None = Field(default=None, description="The oldest run that is waiting for a decision.")
    waiting_runs: tuple[str, ...] = Field(default=(), description="The runs that wait for a decision, oldest first.")
    waiting_since: datetime | None = Field(
        default=None, description="When the oldest change in `waiting_runs` began to wait for a decision."
    )
    proposal: Proposal | None = Field(default=None, description="The open Proposed Change.")
    waiting_titles: dict[str, str] = Field(
        default={}, description="A short summary of the changes in each waiting run, by run ID."
    )
    rejected_runs: tuple[str, ...] = Field(
        default=(),
        description="The most recent runs that were rejected, but whose changes the source still asks for. A run "
        "is omitted if the rejection only prevented deletes (see `kept_by_run`).",
    )
    rejected_since: datetime | None = Field(
        default=None, description="The time of the oldest rejection in `rejected_runs`."
    )
    kept_edits: int = Field(
        default=0, description="The number of manual edits that are kept, because of `on_drift` or a person's decision."
    )
    oldest_kept_edit_at: datetime | None = Field(
        default=None,
        description="When the oldest of the `kept_edits` was kept. Null if a person has kept none of them.",
    )
    kept_objects: int = Field(
        default=0,
        description="The number of objects that have left the source, but that a person chose to keep. The "
        "number includes dependent objects, such as a switch's ports.",
    )
    kept_by_run: dict[str, int] = Field(
        default={},
        description="A breakdown of `kept_objects`. Each key is the ID of a run whose deletes were rejected.",
    )
    adopted_objects: int = Field(
        default=0,
        description="The number of objects that have left the source, but are not deleted because they are "
        "adopted (in Infrahub before a source first synced them), or stay with an adopted object.",
    )
    unpruned_objects: int = Field(
        default=0,
        description="The number of objects that have left the source, but are not deleted because the sync does not "
        "prune. The number includes dependent objects, such as a switch's ports.",
    )
    unpruned_examples: tuple[SafeText, ...] = Field(
        default=(),
        description="The names of up to 20 of the `unpruned_objects`, with switches before their ports. Always empty "
        "for the reader role.",
    )
    overwritten_edits: int = Field(
        default=0, description="The number of manual edits that `last_change_run` has overwritten."
    )
    unmatched_rows: int = Field(
        default=0,
        description="The number of source rows that match no object in Infrahub. The `update_only` setting "
        "prevents these rows from creating objects.",
    )
    unconfirmed_values: int = Field(
        default=0,
        description="The number of values that this source once supplied, and that no source supplies any more.",
    )
    grace: GraceSummary = Field(
        default=GraceSummary(),
        description="The objects that have left the source, but are not deleted until the `prune_after` period ends.",
    )
    unmapped: UnmappedValues | None = Field(
        default=None,
        description="New source data that is not mapped yet, and that `init --update` would map. Null until "
        "a sync has compared the mapping with the source. Always null for the reader role.",
    )
    last_plan: SafeText | None = Field(
        default=None,
        description="The plan from the last time that the sync ran, whether or not the plan was committed.",
    )
    failing_since: datetime | None = Field(
        default=None,
        description="When the current series of failures began. Starting a retry does not clear this time.",
    )
    unreachable_since: datetime | None = Field(
        default=None,
        description="Since when Infrahub cannot be reached, as a writer or any sync of the destination has found. The "
        "sync is failing meanwhile.",
    )
    error_code: SafeText | None = Field(
        default=None, description="The code of `error`, or the cause of a failed write, such as `permission_denied`."
    )
    error: SafeText | None = None
    problems: tuple[OpenProblem, ...] = Field(
        default=(),
        description="The changes that the sync could not apply when it last completed, grouped by root cause. "
        "Conflicts that have since ended are omitted. At most 100 problems are listed.",
    )
    warnings: tuple[SafeText, ...] = Field(
        default=(),
        description="Up to 20 warnings from the last time that the sync ran. Warnings from a failed sync are not "
        "included.",
    )

    @property
    def target(self) -> SyncTarget:
        """The sync's source and destination, which stay the same if its ``[[sync]]`` entry is renamed."""
        return SyncTarget(self.source, self.url, self.branch)

    @property
    def is_unattended(self) -> bool:
        """Whether the sync has an active schedule, but no worker is serving the schedule."""
        return bool(self.schedule) and not (self.paused or self.served or self.running)

    @property
    def concerns(self) -> list[Concern]:
        """The reasons why the sync needs attention, most urgent first, as shown by ``status`` and the dashboard.

        Warnings, and objects or values that are left alone, do not block any change, so they are only notes.
        """
        applies: dict[Concern, bool] = {
            "failing": bool(self.error),
            "waiting": bool(self.waiting_run),
            "proposed": self.proposal is not None,
            "no_worker": self.is_unattended,
            "problems": bool(self.problems),
            "rejected": bool(self.rejected_runs),
            "paused": self.paused,
        }
        return [concern for concern in get_args(Concern) if applies[concern]]

    def redact(self) -> Self:
        """Return a copy without the texts of its error, problems and warnings, which may quote a server or a source."""
        error = "Ask an operator for the details." if self.unreachable_since else "The last sync failed."
        texts = {
            "error": self.error and error,
            "problems": tuple(problem.redact() for problem in self.problems),
            "grace": self.grace.redact(),
            "unpruned_examples": (),
            "unmapped": None,
            "warnings": ("The last sync had warnings.",) if self.warnings else (),
        }
        return self.model_copy(update=texts)
