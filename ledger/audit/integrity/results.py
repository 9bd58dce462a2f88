"""Define the checks of a verification, and the report that collects their results."""

from collections.abc import Mapping
from datetime import UTC, datetime
from enum import StrEnum

from pydantic import BaseModel, Field, PrivateAttr, computed_field

from ledger.audit.bounds import describe_clock_steps
from ledger.core.errors import SafeText
from ledger.core.text import format_count, shorten_text
from ledger.events.bodies.destination import LossAccepted

MAX_LISTED_PROBLEMS = 200


class Check(StrEnum):
    """What verification establishes."""

    CHAIN = "chain"
    """The events form an unbroken hash chain that ends at the head."""
    CHECKPOINTS = "checkpoints"
    """The log matches every checkpoint."""
    EVENTS = "events"
    """Each event is well formed, was written under the current lease, and is in a possible place in its run."""
    PLANS = "plans"
    """Each stored plan is the one that was committed."""
    OUTCOMES = "outcomes"
    """Outcomes follow the plan's operations in order, and an applied run has completed all of them. Each
    observation is about one unknown outcome."""
    APPROVALS = "approvals"
    """A held plan started only after it was approved, and not by its committer if an approval rule applied. No
    plan bypassed a required Proposed Change."""
    FREEZES = "freezes"
    """No run started during a freeze, and nothing was sent but the operation that was in flight when it began."""
    MERGES = "merges"
    """The log of each merged branch passes these checks, and has the events that the merge names."""
    TABLES = "tables"
    """The database's projections and views, or an export's Parquet tables, have the rows that follow from the log."""


class AuditProblem(BaseModel):
    """A failed check."""

    check: Check
    position: int | None = Field(
        description="The log position of the event that failed the check. Null if the problem is in a table or a file."
    )
    message: SafeText

    def __str__(self) -> str:
        return self.message if self.position is None else f"Event {self.position:,} ({self.check}): {self.message}"


class LogHead(BaseModel):
    """A destination and the last event in its log."""

    url: str
    branch: str
    head_position: int
    head_hash: str


class VerifyReport(LogHead):
    """The result of verifying one destination."""

    runs: int = Field(default=0, description="The number of runs checked.")
    head_recorded_at: datetime | None = Field(default=None, description="The time of the last event.")
    signed_position: int | None = Field(
        default=None,
        description="The position of the last event that is protected by a signed checkpoint. Only the "
        "checkpoints supplied for this verification count. A rewrite of later events cannot be "
        "detected.",
    )
    signed_at: str | None = Field(default=None, description="When the checkpoint at `signed_position` was signed.")
    signed_by: list[str] = Field(default=[], description="The trusted public keys that signed the checkpoint.")
    unsigned_events: int = Field(
        default=0,
        description="The number of events after `signed_position`. Events that only record a checkpoint or a new"
        " writer are not counted.",
    )
    unsigned_runs: int = Field(default=0, description="The number of runs that have events after `signed_position`.")
    tables_position: int | None = Field(
        default=None,
        description="The last event that the derived tables include."
        " Null if the tables were not compared with the log.",
    )
    losses: dict[int, LossAccepted] = Field(
        default={},
        description="The `loss.accepted` events, by event number. Each records that a person accepted the loss of some"
        " events from the log.",
    )
    clock_steps: list[int] = Field(
        default=[],
        description="The events that have an earlier time than the event before them, because the database's clock"
        " went backwards. They are no problems.",
    )
    problem_count: int = 0
    problems: list[AuditProblem] = Field(default=[], description=f"The first {MAX_LISTED_PROBLEMS} problems found.")

    _claims_newer_version: bool = PrivateAttr(default=False)
    _has_additions: bool = PrivateAttr(default=False)

    @classmethod
    def start(cls, head: LogHead, *, claims_newer_version: bool) -> VerifyReport:
        """Return an empty report. See :meth:`add_unknown` for ``claims_newer_version``."""
        report = cls(**head.model_dump(include=set(LogHead.model_fields)))
        report._claims_newer_version = claims_newer_version
        return report

    @computed_field  # type: ignore[prop-decorator]  # mypy does not support decorated properties.
    @property
    def is_intact(self) -> bool:
        """Whether every check passed."""
        return self.problem_count == 0 and not self._has_additions

    @property
    def needs_upgrade(self) -> bool:
        """Whether nothing mismatches, but the log has additions that only a newer version can check."""
        return self.problem_count == 0 and self._has_additions

    @property
    def tables_lag(self) -> int:
        """The number of events that the tables lack. It is 0 if they were not compared."""
        return 0 if self.tables_position is None else self.head_position - self.tables_position

    def add_problem(self, check: Check, position: int | None, message: str) -> None:
        """Record a failed check."""
        self.problem_count += 1
        if len(self.problems) < MAX_LISTED_PROBLEMS:
            self.problems.append(AuditProblem(check=check, position=position, message=message))

    def add_unknown(self, check: Check, position: int | None, message: str) -> None:
        """Record an unknown column, key, event kind or event version. The report is no longer intact.

        It is a failed check, unless the log claims to come from a newer version.
        """
        if self._claims_newer_version:
            self._has_additions = True
        else:
            self.add_problem(check, position, message)

    def describe_proof(self) -> list[str]:
        """Return sentences that say what an intact report has proven."""
        time = f", recorded at {self.head_recorded_at:%Y-%m-%d %H:%M:%S} UTC" if self.head_recorded_at else ""
        sentences = [f"The log is consistent with itself and its plans up to event {self.head_position:,}{time}."]
        if self.tables_position:
            sentences.append(f"The tables match the log up to event {self.tables_position:,}.")
        if self.signed_position is not None:
            sentences.append(
                f"Events 1 to {self.signed_position:,} are unchanged since {self._format_signed_at()}, "
                f"when they were signed by {' and '.join(self.signed_by)}."
            )
        return sentences

    def describe_limits(self) -> list[str]:
        """Return sentences that say what an intact report has not proven."""
        sentences = self.describe_losses() + describe_clock_steps(self.clock_steps)
        if self.tables_position is None:
            sentences.append("The tables were not compared with the log.")
        elif lag := self.tables_lag:
            sentences.append(f"The tables lack the last {format_count(lag, 'event')}, so reports will lack them too.")
        if self.signed_position is None:
            sentences.append("No checkpoint was checked, so a complete rewrite of the log would not be detected.")
        elif self.unsigned_events:
            sentences.append(self.describe_unsigned())
        return sentences

    def describe_losses(self) -> list[str]:
        """Return a sentence for each accepted loss."""
        return [
            f"In event {position:,}, {loss.principal} accepted the loss of events up to {loss.head_position:,}"
            f" with the hash {loss.head_hash[:12]} ({shorten_text(loss.reason)})."
            for position, loss in self.losses.items()
        ]

    def describe_unsigned(self) -> str:
        """Return a sentence about the events after the last signature."""
        runs = f" of {format_count(self.unsigned_runs, 'run')}" if self.unsigned_runs else ""
        return (
            f"The last signature, made at {self._format_signed_at()}, is followed by "
            f"{format_count(self.unsigned_events, 'unsigned event')}{runs}, which could have been rewritten."
        )

    def _format_signed_at(self) -> str:
        return f"{datetime.fromisoformat(str(self.signed_at)).astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"


def describe_row(table: str, key: Mapping[str, object]) -> str:
    """Return the subject of a sentence about a row, such as "The row of ledger.run with run_id a1"."""
    values = ", ".join(f"{column} {shorten_text(str(value), 130)}" for column, value in key.items())
    return f"The row of {table} with {values}"
