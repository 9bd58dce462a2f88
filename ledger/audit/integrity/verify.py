"""Verify that a destination's event log has not been tampered with (G8).

The same code verifies a log in the database and a log in an export. It reads the events once, and checks each event
against the hash chain and the signed checkpoints. It then checks each run against the run's plan and the approval
policy.

Checking the runs matters even if the hash chain is intact. An attacker who removes an event can recompute the hashes,
but the remaining events of that run will usually be inconsistent.

The log of each merged branch is verified too, up to the last event that was merged.

:mod:`ledger.audit.integrity.additions` explains how a log from a newer version is checked.
"""

import asyncio
import hashlib
import json
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import StrEnum
from functools import partial
from typing import NamedTuple

from pydantic import BaseModel, Field, PrivateAttr, ValidationError, computed_field

from ledger.audit.bounds import describe_clock_steps
from ledger.audit.integrity import Progress
from ledger.audit.integrity.additions import drop_additions, is_unreadable_version, parse_known_keys
from ledger.audit.integrity.checkpoint import find_claimed_signers, find_signers
from ledger.audit.integrity.keys import PublicKey
from ledger.audit.integrity.records import is_canonical
from ledger.core.binding import DestinationBinding
from ledger.core.errors import NotFoundError, SafeText, TamperingError
from ledger.core.text import format_count, sanitize_message, shorten_text
from ledger.database.errors import UnreadableValueError
from ledger.database.log import UNREGISTERED_ID
from ledger.events.bodies.base import Body
from ledger.events.bodies.branches import BranchClosed, BranchOpened
from ledger.events.bodies.destination import Checkpoint, DestinationFrozen, LossAccepted
from ledger.events.bodies.operations import LinkedWrite, WriteObserved
from ledger.events.bodies.policy import PolicyChanged, Precedence
from ledger.events.bodies.runs import PlanCommitted
from ledger.events.catalog import EVENT_KINDS, OUTCOME_KINDS, START_KINDS, TERMINAL_KINDS, EventKind, parse_kind
from ledger.events.chain import ChainVerifier
from ledger.events.commit import PlanCommit
from ledger.events.details import attach_texts, find_detail_digest
from ledger.events.envelope import SCHEMA_VERSION, StoredEvent
from ledger.lifecycle.approval_rules import match_approval_rules
from ledger.lifecycle.approvals import APPROVAL_KINDS, Approval, fold_approval
from ledger.lifecycle.proposals import get_branch_name, must_be_proposed
from ledger.plan.changes import join_records
from ledger.plan.claims import ClaimChange
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.holds import Hold
from ledger.plan.ids import OperationId
from ledger.plan.manifest import PlanManifest, artifact_digest
from ledger.plan.model import PlannedOperation, get_node_id
from ledger.plan.verify import check_stored_plan
from ledger.store.ledger import Ledger

MAX_LISTED_PROBLEMS = 200
_PROGRESS_INTERVAL = 1000
_HASH_BYTES = 32
_KINDS_WITHOUT_EFFECT = (EventKind.CHECKPOINT_PUBLISHED, EventKind.WRITER_OPENED)
"""The events that need no signature, because they say nothing about what was written or allowed."""
_WITHOUT_VALUES: Mapping[str, object] = {"identity": {}, "payload": None, "relationships": None}
"""The parts of an operation that are dropped once its peers are checked. They take most of a plan's memory."""
_UNKNOWN_POLICY = PolicyChanged(precedence=Precedence(), max_deletes=sys.maxsize)
"""Stands in for a policy that cannot be read. It has no rules, so that no run is accused of breaking one."""


class _RunState(StrEnum):
    """Where a run is in its life. Each value completes the sentence "The run is ..."."""

    NOT_COMMITTED = "not committed"
    NOT_STARTED = "not started"
    RUNNING = "running"
    ENDED = "ended"
    BEING_DELIVERED = "being delivered"
    PROPOSED = "proposed"
    MERGED_OR_CLOSED = "merged or closed"


_ONCE_COMMITTED = set(_RunState) - {_RunState.NOT_COMMITTED}
_REQUIRED_RUN_STATES: dict[str, set[_RunState]] = {
    EventKind.PLAN_COMMITTED: {_RunState.NOT_COMMITTED},
    EventKind.RUN_STARTED: {_RunState.NOT_STARTED},
    EventKind.RUN_RESUMED: {_RunState.ENDED},
    EventKind.OPERATION_APPLIED: {_RunState.RUNNING},
    EventKind.OPERATION_SKIPPED: {_RunState.RUNNING},
    EventKind.OPERATION_FAILED: {_RunState.RUNNING},
    EventKind.OPERATION_UNKNOWN: {_RunState.RUNNING},
    EventKind.WRITE_OBSERVED: {_RunState.RUNNING, _RunState.ENDED},
    EventKind.RUN_APPLIED: {_RunState.RUNNING},
    EventKind.RUN_FAILED: {_RunState.RUNNING},
    EventKind.RUN_INTERRUPTED: {_RunState.RUNNING},
    EventKind.RUN_STOPPED: {_RunState.RUNNING, _RunState.BEING_DELIVERED},
    EventKind.DELIVERY_STARTED: {_RunState.NOT_STARTED},
    EventKind.DELIVERY_FAILED: {_RunState.BEING_DELIVERED},
    EventKind.RUN_PROPOSED: {_RunState.BEING_DELIVERED},
    EventKind.PROPOSAL_WITHDRAWN: {_RunState.PROPOSED},
    # The branch of a closed proposal can still be merged.
    EventKind.PROPOSAL_ENDED: {_RunState.PROPOSED, _RunState.MERGED_OR_CLOSED},
    EventKind.BRANCH_REMOVED: {_RunState.NOT_STARTED, _RunState.MERGED_OR_CLOSED},
    EventKind.PLAN_REFUSED: _ONCE_COMMITTED,
    EventKind.APPROVAL_REQUESTED: _ONCE_COMMITTED,
    EventKind.PLAN_APPROVED: _ONCE_COMMITTED,
    EventKind.PLAN_REJECTED: _ONCE_COMMITTED,
    EventKind.PLAN_NARROWED: _ONCE_COMMITTED,
    EventKind.PLAN_SUPERSEDED: _ONCE_COMMITTED,
    EventKind.REJECTION_LIFTED: _ONCE_COMMITTED,
    EventKind.REJECTION_WITHDRAWN: _ONCE_COMMITTED,
}
"""The state that a run must be in for an event. This is not derived from the catalog, so that it checks the writer."""
_RUN_STATES_AFTER: dict[str, _RunState] = {
    EventKind.PLAN_COMMITTED: _RunState.NOT_STARTED,
    EventKind.RUN_STARTED: _RunState.RUNNING,
    EventKind.RUN_RESUMED: _RunState.RUNNING,
    EventKind.DELIVERY_STARTED: _RunState.BEING_DELIVERED,
    EventKind.RUN_PROPOSED: _RunState.PROPOSED,
    EventKind.PROPOSAL_ENDED: _RunState.MERGED_OR_CLOSED,
}
_RUN_STATES_AFTER_ENDING = {_RunState.RUNNING: _RunState.ENDED, _RunState.BEING_DELIVERED: _RunState.NOT_STARTED}
"""The state after any other terminal event. A delivery writes nothing to this branch, so it can start again."""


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


class PlanFiles(NamedTuple):
    """The stored bytes of a run's plan. Lines include their newline."""

    manifest: bytes
    operations: list[bytes]
    coverage: list[bytes]
    claims: list[bytes]


PlanLoader = Callable[[str], Awaitable[PlanFiles | None]]
"""Returns the plan of a run id, or None if it is not stored."""
LogReader = Callable[[LogHead], Awaitable[tuple[AsyncIterator[StoredEvent], PlanLoader]]]
"""Returns the events up to a head, and their plans. The iterator raises ``TamperingError`` for an unreadable event."""

DeliveryCheck = Callable[[PlanCommit], Awaitable[bool]]
"""Returns whether the default branch's log records the delivery of a commit's plan to the commit's branch."""


async def verify_binding(
    ledger: Ledger,
    binding: DestinationBinding,
    *,
    checkpoints: Sequence[Checkpoint] = (),
    keys: Sequence[PublicKey] = (),
    progress: Progress | None = None,
) -> VerifyReport:
    """Verify a binding in the database, up to its current head. Writers can continue meanwhile.

    See :func:`verify_log` for the arguments.

    Raises:
        NotFoundError: The ledger has no such binding.
    """
    row = await ledger.bindings.get(binding)
    if row is None:
        raise NotFoundError(
            f"The ledger has no destination {binding}.", next_action="list the destinations with `apply-ledger runs`"
        )

    async def is_delivered(commit: PlanCommit) -> bool:
        return await ledger.proposals.find_delivery(commit) is not None

    report = await verify_log(
        LogHead(url=row.url, branch=row.branch, head_position=row.head_position, head_hash=row.head_hash.hex()),
        partial(read_stored_log, ledger),
        is_delivered=is_delivered,
        checkpoints=checkpoints,
        keys=keys,
        progress=progress,
    )
    # Reading page by page up to the head would miss a row after it, or a duplicate at the end of a page.
    if await ledger.events.count_surplus(row.id) > 0:
        report.add_problem(
            Check.CHAIN, row.head_position, "The event table has rows that are not in the log's hash chain."
        )
    # History and blame take a run's actor and plan from the inbox.
    for position in await ledger.events.find_altered_commits(row.id):
        report.add_problem(Check.PLANS, position, "The copy of this commit in the inbox table is missing or different.")
    return report


async def read_stored_log(ledger: Ledger, head: LogHead) -> tuple[AsyncIterator[StoredEvent], PlanLoader]:
    """Return the events up to a head and the plans from the database. A log that is missing has no events."""
    row = await ledger.bindings.get(DestinationBinding(url=head.url, branch=head.branch))
    binding_id = row.id if row else UNREGISTERED_ID
    return _iter_stored_events(ledger, binding_id, head.head_position), partial(load_plan_files, ledger, binding_id)


def find_merged_heads(url: str, merges: Iterable[BranchClosed]) -> list[LogHead]:
    """Return the last merged event in the log of each branch name. ``merges`` are in the order of their records."""
    latest = {merge.branch: merge for merge in merges}
    return [
        LogHead(url=url, branch=merge.branch, head_position=merge.head_position, head_hash=merge.head_hash)
        for merge in latest.values()
    ]


async def _iter_stored_events(ledger: Ledger, binding_id: int, until: int) -> AsyncIterator[StoredEvent]:
    try:
        async for event in ledger.events.iter_all(binding_id, until=until):
            yield event
    except (UnreadableValueError, OverflowError, ValueError) as exc:
        raise TamperingError(
            "This event or a later one has a value that cannot be read.", next_action="compare the log with a backup"
        ) from exc


async def load_plan_files(ledger: Ledger, binding_id: int, run_id: str) -> PlanFiles | None:
    """Return a run's plan from the database, or None if it is not stored."""
    artifact = await ledger.plans.get_artifact(binding_id, run_id)
    if artifact is None or await ledger.plans.get_body(artifact.checksum) is None:
        return None
    return PlanFiles(
        manifest=artifact.manifest,
        operations=[line async for line in ledger.plans.iter_plan_lines(artifact.checksum)],
        coverage=[line async for line in ledger.plans.iter_coverage_lines(artifact.checksum)],
        claims=[line async for line in ledger.plans.iter_claim_lines(artifact.checksum)],
    )


async def verify_log(
    head: LogHead,
    read_log: LogReader,
    *,
    is_delivered: DeliveryCheck | None = None,
    claims_newer_version: bool = False,
    checkpoints: Sequence[Checkpoint] = (),
    keys: Sequence[PublicKey] = (),
    progress: Progress | None = None,
) -> VerifyReport:
    """Run every :class:`Check` on a log. Tampering is reported in the result, not raised.

    Args:
        head: Where the log claims to end.
        read_log: Reads that log, and those of the branches that were merged into it.
        is_delivered: Looks at the default branch's log. Without it, the name of a run's own branch has to be trusted.
        claims_newer_version: Whether additions call for an upgrade, instead of counting as problems.
        checkpoints: Checkpoints that were kept outside the log. Each must be signed by one of ``keys``.
        keys: The trusted public keys.
        progress: Called periodically.
    """
    events, load_plan = await read_log(head)
    report = VerifyReport.start(head, claims_newer_version=claims_newer_version)
    verifier = _LogVerifier(report, load_plan, is_delivered, keys)
    await verifier.check_log(events, progress)
    for checkpoint in checkpoints:
        verifier.check_external_checkpoint(checkpoint)
    verifier.count_unsigned()
    for branch_head in find_merged_heads(head.url, verifier.merges.values()):
        events, load_plan = await read_log(branch_head)
        branch_report = VerifyReport.start(branch_head, claims_newer_version=claims_newer_version)
        branch = _LogVerifier(branch_report, load_plan, verifier.has_delivered, keys)
        await branch.check_log(events, progress)
        verifier.check_merges(branch)
    report.problems.sort(key=lambda problem: problem.position or 0)
    return report


@dataclass(slots=True)
class _RunEvents:
    """The events of a run. ``policies`` has the recorded policy at each start or resumption, by position."""

    id: str
    commit: PlanCommit | None = None
    events: list[StoredEvent] = field(default_factory=list)
    policies: dict[int, PolicyChanged] = field(default_factory=dict)


class _CheckedPlan(NamedTuple):
    """What the checks of a run need from its plan: the operations without their values, and the claims that force."""

    operations: list[PlannedOperation]
    claims: list[ClaimChange]
    holds: Sequence[Hold]


class _LogVerifier:
    """Checks events in order, and each run once it can have no more events."""

    def __init__(
        self, report: VerifyReport, load_plan: PlanLoader, is_delivered: DeliveryCheck | None, keys: Sequence[PublicKey]
    ) -> None:
        self.report = report
        self.merges: dict[int, BranchClosed] = {}  # By position.
        self._chain = ChainVerifier(report.url, report.branch)
        self._opened_branches: dict[int, str] = {}  # The id in each branch.opened, by position.
        self._deliveries: set[tuple[str, str]] = set()  # The id and the plan checksum of each delivered run.
        self._load_plan = load_plan
        self._is_delivered = is_delivered
        self._keys = keys
        self._hashes = bytearray()  # The stored hashes in order. A dict would take five times the memory.
        self._positions_without_effect: list[int] = []
        self._last_positions: dict[str, int] = {}  # By run id.
        self._epoch = 0
        self._freeze: DestinationFrozen | None = None
        self._policy = PolicyChanged(precedence=Precedence())
        self._open_runs: dict[str, _RunEvents] = {}

    async def check_log(self, events: AsyncIterator[StoredEvent], progress: Progress | None) -> None:
        try:
            async for event in events:
                await self._check_event(event)
                if progress and event.position % _PROGRESS_INTERVAL == 0:
                    progress(event.position, self.report.head_position)
        except TamperingError as exc:
            self.report.add_problem(Check.CHAIN, self._chain.position + 1, exc.message)
        await self._finish()

    async def has_delivered(self, commit: PlanCommit) -> bool:
        """Return whether this log, which has been checked, records the delivery of a commit's plan."""
        return (commit.run_id, commit.plan_checksum) in self._deliveries

    def check_merges(self, branch: _LogVerifier) -> None:
        """Compare the merges of one branch name with its checked log. Report that log's problems at the first merge."""
        name = branch.report.branch
        merges = {position: merge for position, merge in self.merges.items() if merge.branch == name}
        for position, merge in merges.items():
            head_hash = branch._get_hash(merge.head_position).hex()
            if (branch._opened_branches.get(merge.opened_position), head_hash) != (merge.branch_id, merge.head_hash):
                message = f"This merge refers to events that are missing or different in the log of branch '{name}'."
                self.report.add_problem(Check.MERGES, position, message)
        for problem in branch.report.problems:
            message = f"Event {problem.position:,} of branch '{name}': {problem.message}"
            self.report.add_problem(Check.MERGES, min(merges), message)
        self.report.problem_count += branch.report.problem_count - len(branch.report.problems)  # Those not listed.
        if branch.report.needs_upgrade:
            self.report.add_unknown(Check.MERGES, min(merges), f"The log of branch '{name}' has unknown content.")
        self.report.runs += branch.report.runs

    async def _check_event(self, event: StoredEvent) -> None:
        for chain_break in self._chain.feed(event):
            self.report.add_problem(Check.CHAIN, event.position, chain_break.value)
        self._note_time(event)
        self._index_event(event)
        self._check_epoch(event)

        body = parse_valid_body(event)
        if body is None:
            event = self._report_invalid_event(event)
            body = parse_valid_body(event)
        if parse_kind(event.kind) is None:
            return  # Nothing is known about its place in a run.

        self._check_freeze(event, body)
        self._check_body(event, body)
        if event.run_id is not None:
            await self._add_to_run(event.run_id, event, body)

    def _check_body(self, event: StoredEvent, body: Body | None) -> None:
        """Check what an event says, and keep what later checks need. ``body`` is None if it cannot be read."""
        if event.detail is not None:
            self._check_detail(event, body)
        elif body is None and event.kind == EventKind.POLICY_CHANGED:
            self._policy = _UNKNOWN_POLICY
        elif isinstance(body, PolicyChanged):
            self._policy = body
        elif isinstance(body, Checkpoint):
            self._check_recorded_checkpoint(event, body)
        elif isinstance(body, LossAccepted):
            self.report.losses[event.position] = body
        elif isinstance(body, BranchOpened):
            self._opened_branches[event.position] = body.branch_id
        elif isinstance(body, BranchClosed) and body.merged:
            self.merges[event.position] = body

    def _report_invalid_event(self, event: StoredEvent) -> StoredEvent:
        """Report an event that this version would not have recorded, and return it for the remaining checks."""
        message = f"This is not a valid {event.kind} event of a known version."
        known_part = drop_additions(event)
        is_new_type = parse_kind(event.kind) is None or event.schema_version > SCHEMA_VERSION
        if is_canonical(event.body) and (is_new_type or known_part is not None):
            self.report.add_unknown(Check.EVENTS, event.position, message)
            return known_part or event
        self.report.add_problem(Check.EVENTS, event.position, message)
        return event

    def _note_time(self, event: StoredEvent) -> None:
        previous_time = self.report.head_recorded_at
        if previous_time is not None and event.recorded_at < previous_time:
            self.report.clock_steps.append(event.position)
        self.report.head_recorded_at = event.recorded_at

    def _index_event(self, event: StoredEvent) -> None:
        """Keep what the comparison with checkpoints needs."""
        self._hashes += event.hash[:_HASH_BYTES].ljust(_HASH_BYTES)
        if event.run_id is not None:
            self._last_positions[event.run_id] = event.position
        elif event.kind in _KINDS_WITHOUT_EFFECT:
            self._positions_without_effect.append(event.position)

    async def _finish(self) -> None:
        report = self.report
        if (self._chain.position, self._chain.head.hex()) != (report.head_position, report.head_hash):
            message = (
                f"The log's last event does not match the recorded end of the log at position {report.head_position:,}."
            )
            report.add_problem(Check.CHAIN, self._chain.position, message)
        for run in self._open_runs.values():
            await self._check_run(run)

    def check_external_checkpoint(self, checkpoint: Checkpoint) -> None:
        report = self.report
        if not find_signers(checkpoint, self._keys):
            report.add_problem(Check.CHECKPOINTS, checkpoint.position, "No trusted key signed this event's checkpoint.")
        elif not self._matches(checkpoint):
            message = f"The log up to here is not the one that was signed at {checkpoint.signed_at}."
            report.add_problem(Check.CHECKPOINTS, checkpoint.position, message)
        elif (checkpoint.position, checkpoint.signed_at) > (report.signed_position or 0, report.signed_at or ""):
            report.signed_position, report.signed_at = checkpoint.position, checkpoint.signed_at
            report.signed_by = [str(key) for key in find_signers(checkpoint, self._keys)]

    def count_unsigned(self) -> None:
        signed = self.report.signed_position or 0
        without_effect = sum(position > signed for position in self._positions_without_effect)
        self.report.unsigned_events = self._chain.position - signed - without_effect
        self.report.unsigned_runs = sum(position > signed for position in self._last_positions.values())

    def _get_hash(self, position: int) -> bytes:
        return bytes(self._hashes[(position - 1) * _HASH_BYTES : position * _HASH_BYTES]) if position > 0 else b""

    def _check_detail(self, event: StoredEvent, body: Body | None) -> None:
        if not _matches_detail(event, body):
            self.report.add_problem(
                Check.EVENTS, event.position, "The error messages stored with this event were changed."
            )

    def _check_recorded_checkpoint(self, event: StoredEvent, checkpoint: Checkpoint) -> None:
        """Check a checkpoint in the log. It can reveal a rewrite, but not rule one out: a forger would omit it."""
        claimed_signers = find_claimed_signers(checkpoint, self._keys)
        if find_signers(checkpoint, claimed_signers) != claimed_signers:
            self.report.add_problem(
                Check.CHECKPOINTS, event.position, "The checkpoint in this event has a forged signature."
            )
        elif not self._matches(checkpoint):
            message = f"The checkpoint in this event does not match the log up to event {checkpoint.position:,}."
            self.report.add_problem(Check.CHECKPOINTS, event.position, message)

    def _matches(self, checkpoint: Checkpoint) -> bool:
        # Each hash covers the binding, so a checkpoint of another binding never matches.
        return self._get_hash(checkpoint.position) == bytes.fromhex(checkpoint.head_hash)

    def _check_epoch(self, event: StoredEvent) -> None:
        """Check that each lease claim raises the epoch by one, and that only its holder appends (G2)."""
        if event.writer_epoch is None:
            return
        is_claim = event.kind == EventKind.WRITER_OPENED
        expected = self._epoch + 1 if is_claim else self._epoch
        if event.writer_epoch != expected:
            message = (
                f"The event has writer epoch {event.writer_epoch} instead of {expected}."
                " The epoch increases by one with each new writer."
            )
            self.report.add_problem(Check.EVENTS, event.position, message)
        if is_claim:
            self._epoch = event.writer_epoch

    def _check_freeze(self, event: StoredEvent, body: Body | None) -> None:
        if event.kind == EventKind.DESTINATION_UNFROZEN:
            self._freeze = None
        elif isinstance(body, DestinationFrozen):
            self._freeze = self._freeze or body  # A repeat cannot let a further operation through.
        elif self._freeze is not None and _breaks_freeze(event, self._freeze):
            message = f"Run {event.run_id} recorded {event.kind} during a freeze by {self._freeze.principal}."
            self.report.add_problem(Check.FREEZES, event.position, message)

    async def _add_to_run(self, run_id: str, event: StoredEvent, body: Body | None) -> None:
        run = self._open_runs.setdefault(run_id, _RunEvents(run_id))
        run.events.append(event)
        if isinstance(body, PlanCommitted):
            run.commit = body.commit
        elif event.kind in START_KINDS:
            run.policies[event.position] = self._policy
            if event.kind == EventKind.DELIVERY_STARTED and run.commit is not None:
                self._deliveries.add((run_id, run.commit.plan_checksum))
        elif event.kind == EventKind.RUN_APPLIED:
            # Only an applied run cannot be resumed. Checking it now keeps its events out of memory.
            await self._check_run(self._open_runs.pop(run_id))

    async def _check_run(self, run: _RunEvents) -> None:
        report = self.report
        report.runs += 1
        _check_order(run, report)
        if run.commit is None:
            return  # Reported as an event that is invalid or out of order.
        files = await self._load_plan(run.commit.run_id)
        # Parsing a large plan takes seconds, and a server may share this event loop with its writers.
        plan = await asyncio.to_thread(_check_plan, run, run.commit, files, report)
        if plan is None:
            return
        _check_outcomes(run, plan.operations, report)
        _check_observations(run, plan.operations, report)
        if any(event.kind in APPROVAL_KINDS and is_unreadable_version(event) for event in run.events):
            return  # The event has been reported, and the state of the approval is unknown.
        if not await self._was_admitted_elsewhere(run.commit):
            await asyncio.to_thread(_check_approvals, run, run.commit, plan, report)
        _check_direct_writes(run, plan, report)

    async def _was_admitted_elsewhere(self, commit: PlanCommit) -> bool:
        """Return whether this is the branch of a delivered run. The default branch's log then has its approval."""
        if self.report.branch != get_branch_name(commit.run_id):
            return False
        return self._is_delivered is None or await self._is_delivered(commit)


def parse_valid_body(event: StoredEvent) -> Body | None:
    """Return the body of an event, or None unless it is valid, canonical and of a known kind and version."""
    kind = parse_kind(event.kind)
    if kind is None or event.schema_version > SCHEMA_VERSION or not is_canonical(event.body):
        return None
    try:
        return EVENT_KINDS[kind].body.model_validate_json(event.body)
    except ValidationError:
        return None


def _matches_detail(event: StoredEvent, body: Body | None) -> bool:
    if body is None:
        return hashlib.sha256(event.detail or b"").hexdigest() == find_detail_digest(event)
    try:
        attach_texts(body, event.detail)
    except ValueError:
        return False
    return True


def _breaks_freeze(event: StoredEvent, freeze: DestinationFrozen) -> bool:
    if event.kind in START_KINDS:
        return True
    if event.kind not in OUTCOME_KINDS or event.kind == EventKind.OPERATION_SKIPPED:
        return False
    marker = freeze.in_flight
    if marker is None:
        return True
    return (event.run_id, event.ordinal, event.attempt) != (marker.run_id, marker.ordinal, marker.attempt)


def _check_order(run: _RunEvents, report: VerifyReport) -> None:
    """Report the first event that cannot follow the earlier events of its run."""
    state = _RunState.NOT_COMMITTED
    for event in run.events:
        if state not in _REQUIRED_RUN_STATES.get(event.kind, _ONCE_COMMITTED):
            # The verifier forgets a run once it is applied.
            found = "not committed, or already applied" if state == _RunState.NOT_COMMITTED else state
            report.add_problem(Check.EVENTS, event.position, f"The event is {event.kind}, but run {run.id} is {found}.")
            return
        if event.kind in _RUN_STATES_AFTER:
            state = _RUN_STATES_AFTER[event.kind]
        elif event.kind in TERMINAL_KINDS:
            state = _RUN_STATES_AFTER_ENDING.get(state, state)


def _check_plan(
    run: _RunEvents, commit: PlanCommit, files: PlanFiles | None, report: VerifyReport
) -> _CheckedPlan | None:
    """Return the plan of a run, if it is stored and is the one that was committed (G1).

    The peer ids in the run's events are checked here too, because the result no longer has the operations' peers.
    """
    position = run.events[0].position
    if files is None:
        # A plan is stored when it passes admission, so a refused or queued run has none.
        if any(
            event.kind in (EventKind.RUN_STARTED, EventKind.DELIVERY_STARTED, EventKind.APPROVAL_REQUESTED)
            for event in run.events
        ):
            report.add_problem(Check.PLANS, position, f"The plan of run {run.id} is missing.")
        return None

    findings = check_stored_plan(
        files.manifest, files.operations, files.coverage, files.claims, ignore_unknown_keys=True
    )
    for finding in findings:
        report.add_problem(Check.PLANS, position, f"The plan of run {run.id} was changed. {finding.message}")
    if findings:
        return None

    checksum = json.loads(files.manifest)["plan_checksum"]
    digest = artifact_digest(files.manifest, b"".join(files.operations))
    if (checksum, digest) != (commit.plan_checksum, commit.artifact_digest):
        report.add_problem(Check.PLANS, position, f"The plan of run {run.id} is not the one that was committed.")
        return None

    try:
        return _parse_plan(run, files, report)
    except ValidationError, UnserializablePayloadValueError:
        report.add_problem(Check.PLANS, position, f"The plan of run {run.id} has a line that no writer would accept.")
        return None


def _parse_plan(run: _RunEvents, files: PlanFiles, report: VerifyReport) -> _CheckedPlan:
    """Parse a plan one line at a time, and keep only what later checks need."""
    manifest, has_unknown_keys = parse_known_keys(PlanManifest, files.manifest)
    plan = _CheckedPlan(operations=[], claims=[], holds=manifest.holds or ())
    linked_events = _group_linked_events(run)
    for line in files.operations:
        operation, is_extended = parse_known_keys(PlannedOperation, line)
        has_unknown_keys |= is_extended
        _check_peer_ids(run, operation, linked_events.get(operation.operation_id, ()), report)
        plan.operations.append(operation.model_copy(update=_WITHOUT_VALUES))
    for line in files.claims:
        claim, is_extended = parse_known_keys(ClaimChange, line)
        has_unknown_keys |= is_extended
        if claim.forced:  # No other claim can match an approval rule.
            plan.claims.append(claim)
    if has_unknown_keys:
        report.add_unknown(Check.PLANS, run.events[0].position, f"The plan of run {run.id} has an unknown key.")
    return plan


def _check_outcomes(run: _RunEvents, operations: Sequence[PlannedOperation], report: VerifyReport) -> None:
    """Report the first outcome that is not the next attempt at the plan's first unfinished operation (G3)."""
    ordinal, attempt = 0, 1
    for event in run.events:
        if event.kind not in OUTCOME_KINDS:
            continue
        if ordinal == len(operations):
            report.add_problem(
                Check.OUTCOMES,
                event.position,
                f"Run {run.id} records an outcome after all of its operations had finished.",
            )
            return
        operation = operations[ordinal]
        if (event.operation_id, event.ordinal, event.attempt) != (operation.operation_id, ordinal, attempt):
            message = (
                f"The next outcome of run {run.id} should be for attempt {attempt} of operation"
                f" {operation.operation_id}."
            )
            report.add_problem(Check.OUTCOMES, event.position, message)
            return
        is_skipped = event.kind == EventKind.OPERATION_SKIPPED
        if is_skipped != operation.is_recorded_delete:
            required = "skipped" if operation.is_recorded_delete else "executed"
            message = (
                f"The event is {event.kind}, but the plan of run {run.id} requires this operation to be {required}."
            )
            report.add_problem(Check.OUTCOMES, event.position, message)
            return
        if is_skipped or event.kind == EventKind.OPERATION_APPLIED:
            ordinal, attempt = ordinal + 1, 1
        else:
            attempt += 1

    last_event = run.events[-1]
    if last_event.kind == EventKind.RUN_APPLIED and ordinal < len(operations):
        message = f"Run {run.id} ends as applied after only {ordinal:,} of {len(operations):,} operations."
        report.add_problem(Check.OUTCOMES, last_event.position, message)


def _check_observations(run: _RunEvents, operations: Sequence[PlannedOperation], report: VerifyReport) -> None:
    """Report each observation that has no unchecked unknown outcome, or whose node does not match the plan."""
    planned_ids = {operation.operation_id: operation.destination_id for operation in operations}
    unchecked: dict[int, tuple[str | None, int | None, int | None]] = {}  # By position.
    for event in run.events:
        attempt = (event.operation_id, event.ordinal, event.attempt)
        if event.kind == EventKind.OPERATION_UNKNOWN:
            unchecked[event.position] = attempt
        elif event.kind == EventKind.OPERATION_APPLIED:
            unchecked.clear()
        elif event.kind == EventKind.WRITE_OBSERVED and isinstance(body := parse_valid_body(event), WriteObserved):
            if unchecked.pop(body.outcome_position, None) != attempt:
                message = (
                    "The event reports whether an unconfirmed write took effect,"
                    f" but no matching write in run {run.id} was waiting for that check."
                )
                report.add_problem(Check.OUTCOMES, event.position, message)
            elif body.node_id and planned_ids.get(OperationId(str(event.operation_id))) not in (None, body.node_id):
                message = f"The object in this event does not match the plan of run {run.id}."
                report.add_problem(Check.OUTCOMES, event.position, message)


def _group_linked_events(run: _RunEvents) -> dict[str | None, list[StoredEvent]]:
    """Return the events that record peer ids, by operation id. The others need no parsing."""
    grouped: dict[str | None, list[StoredEvent]] = {}
    for event in run.events:
        if b'"peer_ids"' in event.body:
            grouped.setdefault(event.operation_id, []).append(event)
    return grouped


def _check_peer_ids(
    run: _RunEvents, operation: PlannedOperation, events: Iterable[StoredEvent], report: VerifyReport
) -> None:
    """Report each outcome or observation whose peer ids do not match the peers in its operation."""
    for event in events:
        body = parse_valid_body(event)
        if isinstance(body, LinkedWrite) and not _are_planned_peers(operation, body.peer_ids):
            message = f"The linked objects in this event do not match the plan of run {run.id}."
            report.add_problem(Check.OUTCOMES, event.position, message)


def _are_planned_peers(operation: PlannedOperation, peer_ids: Mapping[str, list[str]]) -> bool:
    if operation.select_peer_ids(peer_ids) != peer_ids:
        return False
    for reference in operation.relationships or ():
        for identity, recorded_id in zip(reference.peers, peer_ids.get(reference.field, ()), strict=False):
            planned_id = get_node_id(identity)  # Only a peer without a key has one.
            if planned_id is not None and sanitize_message(planned_id) != recorded_id:
                return False
    return True


def _check_approvals(run: _RunEvents, commit: PlanCommit, plan: _CheckedPlan, report: VerifyReport) -> None:
    """Report each start or resumption that lacks an approval which it needed."""
    changes = join_records(plan.operations, claims=plan.claims).changes
    approval_events = [event for event in run.events if event.kind in APPROVAL_KINDS]
    for position, policy in run.policies.items():
        approval = fold_approval([event for event in approval_events if event.position < position])
        # The destination's schema is not in the log, so a rule on a generic kind cannot be evaluated here.
        matched = match_approval_rules(changes, None, policy.get_approval_policy(commit.source), policy.max_deletes)
        rule_reasons = [hold.reason for hold in [*matched, *plan.holds] if hold.cause == "approval_rule"]
        if approval is None:
            # Any hold needs a decision, but only a rule needs an approver.
            reasons = rule_reasons or [hold.reason for hold in plan.holds]
            problem = f"none was requested, although {' and '.join(reasons)}" if reasons else None
        else:
            problem = _find_approval_problem(approval, commit, needs_approver=bool(rule_reasons))
        if problem is None:
            continue
        report.add_problem(Check.APPROVALS, position, f"Run {run.id} started without a valid approval: {problem}.")


def _check_direct_writes(run: _RunEvents, plan: _CheckedPlan, report: VerifyReport) -> None:
    """Report each start or resumption that bypassed a required Proposed Change."""
    for index, event in enumerate(run.events):
        if (
            event.kind not in (EventKind.RUN_STARTED, EventKind.RUN_RESUMED)
            or run.policies[event.position].deliver == "direct"
        ):
            continue
        approval = fold_approval(earlier for earlier in run.events[:index] if earlier.kind in APPROVAL_KINDS)
        if must_be_proposed(plan.operations, approval.request if approval else None):
            message = f"Run {run.id} wrote directly, although the destination requires Proposed Changes."
            report.add_problem(Check.APPROVALS, event.position, message)


def _find_approval_problem(approval: Approval, commit: PlanCommit, *, needs_approver: bool) -> str | None:
    grant = approval.grant
    if grant is None:
        return f"its request was {approval.state}"
    if grant.plan_checksum != commit.plan_checksum:
        return "the approval is for another plan"
    if not (needs_approver or approval.request.needs_approver):
        return None
    if grant.token_id is None:
        return "an approval rule applied, but no approver decided"
    if any(grant.principal.is_same_person(chooser) for chooser in approval.request.choosers):
        return "the approver also resolved a conflict in favour of a value in the plan"
    return "its committer approved it" if grant.principal.is_same_person(commit.principal) else None
