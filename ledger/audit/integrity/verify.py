"""Verify that a destination's event log has not been tampered with (G8).

The same code verifies a log in the database and a log in an export. It reads the events once, and checks each event
against the hash chain and the signed checkpoints. It then checks each run with the functions in ``runs``.

The log of each merged branch is verified too, up to the last event that was merged.

:mod:`ledger.audit.integrity.additions` explains how a log from a newer version is checked.
"""

import asyncio
import hashlib
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from functools import partial

from ledger.audit.integrity import Progress
from ledger.audit.integrity.additions import drop_additions, is_unreadable_version
from ledger.audit.integrity.allowances import RecentStarts
from ledger.audit.integrity.checkpoint import find_claimed_signers, find_signers
from ledger.audit.integrity.keys import PublicKey
from ledger.audit.integrity.records import is_canonical
from ledger.audit.integrity.results import Check, LogHead, VerifyReport
from ledger.audit.integrity.runs import (
    PlanFiles,
    RunEvents,
    check_approvals,
    check_direct_writes,
    check_observations,
    check_order,
    check_outcomes,
    check_plan,
    parse_valid_body,
)
from ledger.core.binding import DestinationBinding
from ledger.core.errors import NotFoundError, TamperingError
from ledger.database.errors import UnreadableValueError
from ledger.database.log import UNREGISTERED_ID
from ledger.events.bodies.base import Body
from ledger.events.bodies.branches import BranchClosed, BranchOpened
from ledger.events.bodies.destination import Checkpoint, DestinationFrozen, LossAccepted
from ledger.events.bodies.policy import PolicyChanged, Precedence
from ledger.events.bodies.runs import PlanCommitted, StartBody
from ledger.events.catalog import OUTCOME_KINDS, START_KINDS, EventKind, parse_kind
from ledger.events.chain import ChainVerifier
from ledger.events.commit import PlanCommit
from ledger.events.details import attach_texts, find_detail_digest
from ledger.events.envelope import SCHEMA_VERSION, StoredEvent
from ledger.lifecycle.approvals import APPROVAL_KINDS
from ledger.lifecycle.proposals import get_branch_name
from ledger.store.ledger import Ledger

_PROGRESS_INTERVAL = 1000
_HASH_BYTES = 32
_KINDS_WITHOUT_EFFECT = (EventKind.CHECKPOINT_PUBLISHED, EventKind.WRITER_OPENED)
"""The events that need no signature, because they say nothing about what was written or allowed."""
_UNKNOWN_POLICY = PolicyChanged(precedence=Precedence(), max_deletes=sys.maxsize)
"""Stands in for a policy that cannot be read. It has no rules, so that no run is accused of breaking one."""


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
        self._open_runs: dict[str, RunEvents] = {}
        self._recent_starts = RecentStarts()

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
            self._recent_starts = RecentStarts()  # The writer may have counted fewer than their times suggest.
        self._recent_starts.advance(event.recorded_at)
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
        run = self._open_runs.setdefault(run_id, RunEvents(run_id))
        run.events.append(event)
        if isinstance(body, PlanCommitted):
            run.commit = body.commit
        elif event.kind in START_KINDS:
            run.policies[event.position] = self._policy
            if isinstance(body, StartBody) and body.counts_by_id:
                run.counted_by_id.add(event.position)
            if isinstance(body, StartBody) and body.unapproved:
                run.counts[event.position] = self._recent_starts.add(event.recorded_at, body.unapproved)
            if event.kind == EventKind.DELIVERY_STARTED and run.commit is not None:
                self._deliveries.add((run_id, run.commit.plan_checksum))
        elif event.kind == EventKind.RUN_APPLIED:
            # Only an applied run cannot be resumed. Checking it now keeps its events out of memory.
            await self._check_run(self._open_runs.pop(run_id))

    async def _check_run(self, run: RunEvents) -> None:
        report = self.report
        report.runs += 1
        check_order(run, report)
        if run.commit is None:
            return  # Reported as an event that is invalid or out of order.
        files = await self._load_plan(run.commit.run_id)
        # Parsing a large plan takes seconds, and a server may share this event loop with its writers.
        plan = await asyncio.to_thread(check_plan, run, run.commit, files, report)
        if plan is None:
            return
        check_outcomes(run, plan.operations, report)
        check_observations(run, plan.operations, report)
        if any(event.kind in APPROVAL_KINDS and is_unreadable_version(event) for event in run.events):
            return  # The event has been reported, and the state of the approval is unknown.
        if not await self._was_admitted_elsewhere(run.commit):
            await asyncio.to_thread(check_approvals, run, run.commit, plan, report)
        check_direct_writes(run, plan, report)

    async def _was_admitted_elsewhere(self, commit: PlanCommit) -> bool:
        """Return whether this is the branch of a delivered run. The default branch's log then has its approval."""
        if self.report.branch != get_branch_name(commit.run_id):
            return False
        return self._is_delivered is None or await self._is_delivered(commit)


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
