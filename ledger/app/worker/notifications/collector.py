"""Find the incidents that have not yet been reported to a receiver, and queue notifications about them.

Failed runs, approval requests and conflicts are detected from new events in a destination's log. All other incidents
are detected from the current status of each sync.

A pass replaces a stale plan by itself, so the event of that refusal does not tell whether anything has failed. Such a
run is reported only if the status of its sync shows that the pass has given up.

A success that was stamped while the database's clock was ahead stays the ``last_success`` until the next one. The
recovery from a failure between the two may be reported only once that time has passed.
"""

import json
from collections.abc import Collection, Container
from dataclasses import dataclass
from datetime import timedelta
from typing import Literal, assert_never

from ledger.app.settings import Subject
from ledger.app.worker.notifications import messages
from ledger.app.worker.notifications.outbox import (
    NEVER,
    Notification,
    Outage,
    Outbox,
    RunFailure,
    RunKey,
    SyncRecord,
    hash_conflict,
)
from ledger.core.errors import ApplyLedgerError
from ledger.core.principal import SCHEDULER
from ledger.database.log import BindingRow
from ledger.events.catalog import EVENT_KINDS, EventKind
from ledger.events.envelope import StoredEvent
from ledger.events.run_state import RunState
from ledger.lifecycle.run import Run
from ledger.lifecycle.sync_status import SyncStatus, SyncTarget
from ledger.plan.errors import STALE_CODES, OwnershipConflictError
from ledger.projections.claims import OWNERSHIP_KINDS
from ledger.store.ledger import Ledger

_SETTLED_STATES = ("in_sync", "problems", "rejected")
"""The states of a sync whose last pass has succeeded, and has left nothing to be written later."""

_WORKING_STATES = (*_SETTLED_STATES, "waiting", "proposed")


def _classify_state(state: RunState | None) -> Literal["failure", "success"] | None:
    """Classify a run's state as a failure to report, a success that can end earlier failures, or neither."""
    match state:
        case RunState.FAILED | RunState.INTERRUPTED | RunState.REFUSED:
            return "failure"
        case RunState.APPLIED | RunState.PROPOSED | RunState.WAITING:
            return "success"
        case RunState.OPEN | RunState.STOPPED | RunState.REJECTED | RunState.SUPERSEDED | None:
            return None
        case _:
            assert_never(state)


_RUN_KINDS = {kind for kind, definition in EVENT_KINDS.items() if _classify_state(definition.state)}
_KINDS = _RUN_KINDS | OWNERSHIP_KINDS | {EventKind.POLICY_CHANGED}
"""The events that can start or end a failure, a request for approval or a conflict."""


async def collect_notifications(ledger: Ledger, outbox: Outbox, subjects: Collection[Subject]) -> None:
    """Queue new notifications about these subjects, and about any recovery. The caller saves the outbox."""
    await _drop_obsolete_requests(ledger, outbox)
    rows = await ledger.bindings.list_without_proposals()
    syncs = await _read_syncs(ledger)  # This comes second, so that it reflects the events up to each row's head.
    collector = _Collector(ledger, outbox, subjects, syncs)
    for row in rows:
        await collector.check_destination(row)
        if "run_failed" in subjects:
            await collector.check_stale_plans(row)
    for sync in syncs.values():
        collector.check_sync(sync)


async def _drop_obsolete_requests(ledger: Ledger, outbox: Outbox) -> None:
    if not outbox.unsent_requests:
        return
    waiting = set()
    for row in await ledger.bindings.list_active():
        for approval in await ledger.approvals.list_pending(row.id):
            if approval.state == "waiting":
                waiting.add(RunKey(row.id, approval.run_id))
    obsolete = outbox.unsent_requests - waiting
    outbox.pending = [message for message in outbox.pending if message.request not in obsolete]
    for request in obsolete:  # Its successor has to be reported instead.
        outbox.get_destination(request.binding_id).field_requests.pop(request.run_id, None)


async def _read_syncs(ledger: Ledger) -> dict[SyncTarget, SyncStatus]:
    syncs: dict[SyncTarget, SyncStatus] = {}
    for sync in await ledger.syncs.list_all():
        # A renamed [[sync]] entry is also listed under its former name, which no worker serves.
        if sync.served or sync.target not in syncs:
            syncs[sync.target] = sync
    return syncs


@dataclass(frozen=True, slots=True)
class _Collector:
    """One scan of the ledger. Each check updates a record in the outbox, and reports anything new to that record."""

    ledger: Ledger
    outbox: Outbox
    subjects: Collection[Subject]
    syncs: dict[SyncTarget, SyncStatus]

    def _report(self, message: Notification) -> None:
        if message.subject in self.subjects or message.is_recovery:
            self.outbox.pending.append(message)

    # The events of a destination

    async def check_destination(self, row: BindingRow) -> None:
        record = self.outbox.get_destination(row.id)
        start = record.position
        while events := await self.ledger.events.list_of_kinds(row.id, record.position, row.head_position, _KINDS):
            if "run_failed" in self.subjects:
                for event in events:
                    await self._check_run(row, event)
            record.position = events[-1].position
        if record.position == start:
            return
        await self._check_requests(row, start)
        await self._check_conflicts(row)

    async def _check_requests(self, row: BindingRow, start: int) -> None:
        """Report the requests that were made after the position ``start``, and still wait.

        While a script shuts one port after another, each pass replaces a request with a larger one. Only the first is
        reported, and its review links to the latest.
        """
        record = self.outbox.get_destination(row.id)
        pending = await self.ledger.approvals.list_pending(row.id)
        waiting = [approval for approval in pending if approval.state == "waiting"]
        new = [approval for approval in waiting if start < approval.requested_position <= record.position]
        if not new:
            return

        reported = await self._follow_field_requests(row, {approval.run_id for approval in waiting})
        for approval in new:
            rules = approval.field_rules if approval.causes == {"approval_rule"} else []
            if rules:
                record.field_requests[approval.run_id] = rules
            if not rules or not set(rules).issubset(reported.get(approval.run_id, ())):
                run = await self.ledger.runs.get(row.id, approval.run_id)
                self._report(messages.describe_request(row, approval, run))

    async def _follow_field_requests(self, row: BindingRow, waiting: Container[str]) -> dict[str, list[str]]:
        """Forget the reported requests that no longer wait, and return their rules by the runs that replace them."""
        record = self.outbox.get_destination(row.id)
        rules_by_successor = {}
        for run_id in [run_id for run_id in record.field_requests if run_id not in waiting]:
            rules = record.field_requests.pop(run_id)
            successor = await self.ledger.runs.find_successor(row.id, run_id)
            has_arrived = RunKey(row.id, run_id) not in self.outbox.unsent_requests
            if successor is not None and has_arrived:
                rules_by_successor[successor] = rules
        return rules_by_successor

    async def _check_run(self, row: BindingRow, event: StoredEvent) -> None:
        state = EVENT_KINDS[EventKind(event.kind)].state
        if state is None or event.run_id is None or event.recorded_at < self.outbox.since:
            return
        commit = await self.ledger.inbox.get_run_commit(row.id, event.run_id)
        if commit is None:
            return
        target = SyncTarget(commit.source, row.url, row.branch)
        record = self.outbox.get_sync(target)
        result = _classify_state(state)
        if result == "success" and self._has_succeeded(target, record):
            record.run_failures.clear()
        if result != "failure":
            return

        run = await self.ledger.runs.get(row.id, event.run_id)
        if run is None or (run.approval and run.approval.is_deferred):  # It only waits for an earlier proposal to end.
            return
        if run.is_stale and self._may_be_replanned(run, target):
            return
        self._report_failure(row, target, run, state, _identify_failure(event, run))

    def _may_be_replanned(self, run: Run, target: SyncTarget) -> bool:
        """Return whether a pass has committed a run, or has followed it, as ``ledger.assess_sync`` does."""
        if (run.committer.name, run.committer.proof) == (SCHEDULER.name, SCHEDULER.proof):
            return True
        sync = self.syncs.get(target)
        return sync is not None and sync.last_check is not None and sync.last_check > run.committed_at

    async def check_stale_plans(self, row: BindingRow) -> None:
        """Report each stale plan that has left its sync failing."""
        for sync in self.syncs.values():
            if sync.binding_id != row.id or sync.error_code not in STALE_CODES or sync.last_run is None:
                continue
            run = await self.ledger.runs.get(row.id, sync.last_run)
            if run is None or not run.is_stale or (run.ended_at or NEVER) < self.outbox.since:
                continue
            failure = RunFailure(codes=tuple(sorted({finding.code for finding in run.findings})))
            self._report_failure(row, sync.target, run, run.state, failure)

    def _report_failure(
        self, row: BindingRow, target: SyncTarget, run: Run, state: RunState, failure: RunFailure
    ) -> None:
        """Report a failed run, unless its source has already failed in the same way since its last success."""
        record = self.outbox.get_sync(target)
        if failure in record.run_failures:
            return
        record.run_failures.add(failure)
        # A success is dated by its commit, and this same run can succeed when it is resumed.
        record.recovers_after = run.committed_at - timedelta.resolution
        self._report(messages.describe_failed_run(row, target.source, run, state, failure))

    def _has_succeeded(self, target: SyncTarget, record: SyncRecord) -> bool:
        """Return whether a sync has succeeded since its reported failure. Skipping a failed write is not a success."""
        sync = self.syncs.get(target)
        if sync is None or record.recovers_after is None:
            return True
        return (sync.last_success or NEVER) > record.recovers_after

    async def _check_conflicts(self, row: BindingRow) -> None:
        await self.ledger.ownership.wait_until_current(row.id)
        conflicts = {}
        for item in await self.ledger.ownership.list_conflicts(row.id):
            if item.status == "open":
                conflicts[hash_conflict(item)] = item
        record = self.outbox.get_destination(row.id)
        new = [item for key, item in conflicts.items() if key not in record.conflicts]
        record.conflicts = set(conflicts)
        if new:
            self._report(messages.describe_conflicts(row, new, open_count=len(conflicts)))

    # The status of a sync

    def check_sync(self, sync: SyncStatus) -> None:
        record = self.outbox.get_sync(sync.target)
        # A new receiver is not told about a sync that nobody runs any more.
        is_active = sync.served or (sync.last_check is not None and sync.last_check >= self.outbox.since)
        if is_active:
            self._check_outage(sync, record)
            self._check_problems(sync, record)
            self._check_unmapped(sync, record)
            self._check_rejections(sync, record)
        self._check_proposal(sync, record)
        self._check_recovery(sync, record)

    def _check_outage(self, sync: SyncStatus, record: SyncRecord) -> None:
        """Report each cause of an outage once, even if the causes alternate."""
        if sync.state != "failing":
            return
        # The base class names no cause. Its code is also used for errors that were stored without a code.
        cause = None if sync.error_code == ApplyLedgerError.code else sync.error_code
        known_causes: set[str] = set()
        is_new = True
        if record.outage is not None and record.outage.includes(sync):
            known_causes = record.outage.error_codes
            is_new = cause is not None and bool(known_causes) and cause not in known_causes

        causes = known_causes if cause is None else known_causes | {cause}
        record.outage = Outage(failing_since=sync.failing_since, last_success=sync.last_success, error_codes=causes)
        if not is_new:
            return
        if "sync_failing" in self.subjects and record.recovers_after is None:
            record.recovers_after = sync.last_success or NEVER
        self._report(messages.describe_outage(sync, cause))

    def _check_problems(self, sync: SyncStatus, record: SyncRecord) -> None:
        # Conflicts have a subject of their own.
        problems = [problem for problem in sync.problems if problem.code != OwnershipConflictError.code]
        new = [problem for problem in problems if problem.key not in record.problems]
        record.problems = {problem.key for problem in problems}
        if new:
            self._report(messages.describe_problems(sync, new))

    def _check_unmapped(self, sync: SyncStatus, record: SyncRecord) -> None:
        if sync.unmapped is None:
            return
        columns = sync.unmapped.columns
        known = set(columns) if record.unmapped is None else record.unmapped
        new = [column for column in columns if column not in known]
        record.unmapped = set(columns)
        if new:
            self._report(messages.describe_unmapped(sync, new, sync.unmapped.config_file))

    def _check_rejections(self, sync: SyncStatus, record: SyncRecord) -> None:
        # Kept objects are reported too, because an export that has lost a few rows looks like ordinary deletes.
        run_ids = {*sync.rejected_runs, *sync.kept_by_run}
        new = run_ids - record.rejected_runs
        record.rejected_runs = run_ids
        for run_id in sorted(new):
            self._report(messages.describe_rejection(sync, run_id))

    def _check_proposal(self, sync: SyncStatus, record: SyncRecord) -> None:
        if sync.proposal is not None and sync.proposal.run_id != record.proposed_run:
            record.proposed_run = sync.proposal.run_id
            self._report(messages.describe_proposal(sync, sync.proposal))

    def _check_recovery(self, sync: SyncStatus, record: SyncRecord) -> None:
        """Report the first success of a sync after the receiver was told that it, or one of its runs, has failed."""
        has_failed_write = any(problem.is_failed_write for problem in sync.problems)
        if sync.state not in _WORKING_STATES or has_failed_write:
            return
        if sync.state in _SETTLED_STATES:  # A source can recover without a run.
            record.run_failures.clear()

        # While its configuration could not be read, the sync had only a name.
        unconfigured = self.outbox.syncs.get(SyncTarget(sync.name), record)
        has_recovered = False
        for failed in (record, unconfigured):
            if failed.recovers_after is not None and (sync.last_success or NEVER) > failed.recovers_after:
                failed.recovers_after = None
                failed.run_failures.clear()
                has_recovered = True
        if has_recovered:
            self._report(messages.describe_recovery(sync))


def _identify_failure(event: StoredEvent, run: Run) -> RunFailure:
    body = json.loads(event.body)
    codes = {finding["code"] for finding in body.get("findings", ())}
    if codes:
        return RunFailure(codes=tuple(sorted(codes)))
    # A failed delivery does not name its operation.
    return RunFailure(operation_id=body.get("failed_operation") or run.failed_operation)
