"""One pass of a sync, for the ``sync`` command and the scheduler alike.

Suppose that a source has a new site, and has dropped a device whose delete needs approval. The pass then:

1. plans, which saves a *safe* plan that creates the site and a *held* plan that deletes the device;
2. applies the safe plan, and returns to step 1 if a new plan can get further, such as past a rejected write;
3. requests a decision on the held plan, unless an earlier pass has already requested the same;
4. records the status of the sync, and returns a :class:`SyncResult`.

If nothing has changed since a pass that had nothing to commit, it repeats that pass's report instead
(:mod:`ledger.app.shortcut`).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Literal

from pydantic import BaseModel, ConfigDict

from consumers.writer.history import read_history
from ledger.app.context import Context, ledger_exists
from ledger.app.decisions import approve_plan
from ledger.app.destinations import Target
from ledger.app.inputs import ResolvedSource, Source, check_source, report_warnings, resolve_source
from ledger.app.plans import Review, review_plan
from ledger.app.policy import has_unrecorded_policy
from ledger.app.retention import mark_disposable, remove_old_branches, remove_old_runs
from ledger.app.runs import WaitOptions, get_run, wait_for_run
from ledger.app.schedules import describe_error, get_sync, record_commit, record_failure, record_pass
from ledger.app.shortcut import PendingShortcut, Shortcut
from ledger.app.submit import commit_plan, resume_run, validate_reason
from ledger.core.errors import ApplyLedgerError, UsageError
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.held_changes import fingerprint_plan
from ledger.infrahub.errors import UnknownBranchError
from ledger.infrahub.revisions import Watch
from ledger.plan import SavedPlan
from ledger.plan.read import load_plan_artifact
from ledger.projections.run import Run
from ledger.retries import RetryPolicy
from ledger.store.errors import StoreError
from producers.errors import SyncBusyError
from producers.planner.request import PlanOptions
from producers.planner.result import Plan

MAX_REPLANS = 10
SCHEDULER_ACTOR = "scheduler"

Outcome = Literal["unchanged", "declined", "duplicate", "committed"]


class SyncResult(BaseModel):
    """The result of one pass, as ``sync --output json`` prints it.

    Attributes:
        outcome: ``unchanged`` if there was nothing new to write or record, ``declined`` if a plan was not confirmed,
            ``duplicate`` if the only changes already wait for a decision or a merge, and otherwise ``committed``.
        shortcut: Whether nothing has changed since an earlier pass, so that no rows were read. ``plan`` is its plan.
        plan: The last plan of the pass. Its ``findings`` are the open problems.
        run: The run of the safe changes, or else of the held ones, or else the last of ``earlier_runs``, or else that
            of the open proposal.
        held_run: The run of the held changes, which may be from an earlier pass.
        earlier_runs: The runs after which the pass planned again.
        exit_code: The exit status of ``sync``. Check it, because a failed run raises no error.
    """

    model_config = ConfigDict(frozen=True)

    outcome: Outcome
    shortcut: bool = False
    plan: Plan
    run: Run | None = None
    held_run: Run | None = None
    earlier_runs: tuple[Run, ...] = ()
    exit_code: ExitCode = ExitCode.DONE


@dataclass(frozen=True, slots=True)
class Prompts:
    """How a pass involves a person. By default it is unattended.

    Attributes:
        preview: Receives each plan before it is committed.
        confirm: Decides whether a safe plan is applied. Without it, the plan is applied.
        release: Decides whether to approve held changes that need no approver. Without it, they wait.
    """

    preview: Callable[[Review], None] | None = None
    confirm: Callable[[Review], bool] | None = None
    release: Callable[[Review], bool] | None = None


async def run_sync(
    context: Context,
    source: Source,
    options: PlanOptions = PlanOptions(),
    *,
    prompts: Prompts = Prompts(),
    reason: str = "",
    policy: Policy = Policy(),
    wait: WaitOptions = WaitOptions(),
) -> SyncResult:
    """Apply the safe changes and commit the held ones. A pass with nothing new sends no mutation and appends no event.

    Args:
        context: The installation and the caller.
        source: The configuration or document.
        options: How to plan. Deletes are held without ``prune``, and ``continue_on_error`` also covers rejected writes.
        prompts: Whom to show the plans and ask.
        reason: Why the plans are applied.
        policy: How the writer delivers the plans, and handles unknown outcomes and crashes. ``allow_deletes`` follows
            from ``options``.
        wait: When to give up waiting for a run.

    Raises:
        ApplyLedgerError: See ``create_plan``, ``commit_plan`` and ``wait_for_run``.
    """
    validate_reason(context, reason)  # Planning can take minutes, so report a missing reason first.
    resolved = resolve_source(context.settings, source)
    return await Pass(context, resolved, options, reason, policy, wait, prompts).run()


@dataclass(frozen=True, slots=True)
class _PartResult:
    """What has become of the safe changes of a plan, or of its held changes.

    Attributes:
        outcome: As in :class:`SyncResult`, for these changes alone.
        run: The run that has them, if the outcome is ``committed`` or ``duplicate``.
    """

    outcome: Outcome
    run: Run | None = None

    @property
    def has_succeeded(self) -> bool:
        """Whether there was nothing to do, or the changes are now in Infrahub."""
        if self.run is None:
            return self.outcome == "unchanged"
        return self.run.state in ("applied", "proposed")


_UNCHANGED = _PartResult("unchanged")
_DECLINED = _PartResult("declined")


@dataclass(frozen=True, slots=True)
class Pass:
    """One pass. :func:`run_sync` describes the other attributes.

    Attributes:
        schedule: The name of the ``[[sync]]`` entry, if the scheduler runs the pass.
    """

    context: Context
    source: ResolvedSource
    options: PlanOptions
    reason: str
    policy: Policy
    wait: WaitOptions
    prompts: Prompts = Prompts()
    schedule: str | None = None

    async def run(self) -> SyncResult:
        """Run the pass and record it as the status of the sync."""
        may_release = self.prompts.release is not None
        retry_policy = self._choose_retry_policy(earlier_runs=())
        shortcut = Shortcut(self.context, self.source, self.options, self.policy, retry_policy, may_release)
        async with self._recording_failure():
            check_source(self.context, self.source, self.options)
            found = await shortcut.check()
        if isinstance(found, Plan):
            result = await self._repeat_report(found)
        else:
            result = await self._plan_and_apply(found)
        if result.outcome in ("unchanged", "duplicate"):
            await remove_old_branches(self.context, self.source.destination)
        await self._report_other_requests(result.held_run)
        return result

    async def _repeat_report(self, plan: Plan) -> SyncResult:
        """Report and record the plan of an earlier pass again."""
        self.context.reporter.info(f"Nothing has changed since plan {plan.run_id}, so no rows were read.")
        report_warnings(self.context, self.source, plan.warnings)
        await record_pass(self.context, self.source.sync_target, plan, is_idle=True)
        held = _UNCHANGED
        if plan.held_part is not None and plan.held_part.duplicate_of is not None:
            held = _PartResult("duplicate", await get_run(self.context, plan.held_part.duplicate_of))
        result = await self._build_result(plan, _UNCHANGED, held, earlier_runs=())
        return result.model_copy(update={"shortcut": True})

    async def _plan_and_apply(self, shortcut: PendingShortcut | None) -> SyncResult:
        """Take the four steps of a pass. If it turns out to have nothing to commit, save ``shortcut``."""
        earlier_runs: list[Run] = []
        plan = await self._plan(earlier_runs, watch=None if shortcut is None else shortcut.watch)
        safe = await self._apply_safe_changes(plan)
        while safe.run is not None and self._should_plan_again(plan, safe.run, earlier_runs):
            self.context.reporter.info(f"Run {safe.run.run_id} ended as {safe.run.state}, and the pass plans again.")
            if plan.held_part is not None:
                mark_disposable(plan.held_part)
            earlier_runs.append(safe.run)
            plan = await self._plan(earlier_runs)
            safe = await self._apply_safe_changes(plan)

        held = _UNCHANGED
        if plan.held_part is not None:
            if safe.has_succeeded:  # The held changes may need the safe ones.
                held = await self._request_decision(plan.held_part)
            if held.outcome != "committed":
                mark_disposable(plan.held_part)

        result = await self._build_result(plan, safe, held, earlier_runs)
        if result.outcome != "declined":
            await self._record(plan, is_idle="committed" not in (safe.outcome, held.outcome))
        if shortcut is not None and result.outcome in ("unchanged", "duplicate"):
            shortcut.save(plan)
        return result

    # Step 1: planning

    async def _plan(self, earlier_runs: Sequence[Run], watch: Watch | None = None) -> Plan:
        from ledger.app.planning import plan_source  # The planner is slow to import, and the shortcut does without it.

        async with self._recording_failure():
            return await plan_source(
                self.context,
                self.source,
                self.options,
                apply_here=True,
                retry_policy=self._choose_retry_policy(earlier_runs),
                watch=watch,
                deliver=self.policy.deliver,
            )

    def _choose_retry_policy(self, earlier_runs: Sequence[Run]) -> RetryPolicy:
        """Return which of the writes that have failed before the next plan leaves out."""
        if not self.options.continue_on_error:
            return RetryPolicy()
        backs_off = self._is_unattended  # Somebody at a terminal has probably just corrected the cause.
        if not earlier_runs:
            return RetryPolicy(backs_off=backs_off)
        if len(earlier_runs) == MAX_REPLANS:  # The last plan risks no retry, so that the pass can end well.
            return RetryPolicy(skip_after=0)
        pass_start = earlier_runs[0].committed_position  # What has failed in this pass is not tried again.
        return RetryPolicy(skip_after=pass_start, backs_off=backs_off)

    # Step 2: the safe changes

    async def _apply_safe_changes(self, plan: Plan) -> _PartResult:
        """Apply the safe plan, if there is one. Then propose the approved run whose turn has come, if there is one.

        A source has one open proposal at a time, so a run that is approved meanwhile is left to a later pass.
        """
        safe = _UNCHANGED if plan.holds else await self._apply_safe_plan(plan)
        due_run = plan.backlog.approved_run if plan.backlog.proposal is None else None
        may_propose = safe.outcome == "unchanged" or (safe.run is not None and safe.run.state == "applied")
        if due_run is not None and may_propose and await self._may_commit():
            return _PartResult("committed", await self._resume(due_run))
        return safe

    async def _apply_safe_plan(self, plan: Plan) -> _PartResult:
        review = await review_plan(self.context, plan.run)
        if not await _needs_commit(self.context, self.source, plan, review.plan):
            mark_disposable(plan)
            return _UNCHANGED
        self._preview(review)
        if await self._may_commit() and self._confirm(review):
            return _PartResult("committed", await self._commit(plan))
        if self._is_unattended:  # A person may still want to look at a plan that they have declined.
            mark_disposable(plan)
        return _DECLINED

    def _should_plan_again(self, plan: Plan, run: Run, earlier_runs: Sequence[Run]) -> bool:
        if run.is_pending or not plan.is_repeatable or len(earlier_runs) == MAX_REPLANS:
            return False
        if any(earlier.plan_checksum == run.plan_checksum for earlier in earlier_runs):
            return False  # Planning again has already led back to the same plan.
        if run.state == "applied":
            return plan.needs_second_pass
        if run.state == "refused":
            return self._is_unattended and run.exit_code is ExitCode.STALE
        has_failed_write = (
            run.state in ("failed", "interrupted") and run.failure is not None and run.failure.is_about_write
        )
        return has_failed_write and self.options.continue_on_error

    # Step 3: the held changes

    async def _request_decision(self, held_plan: Plan) -> _PartResult:
        """Commit a held plan unless its changes already wait, and let the person at the terminal release them."""
        review = await review_plan(self.context, held_plan.run)
        if held_plan.duplicate_of is None:
            if not await self._may_commit():
                return _DECLINED
            self._preview(review)
            run = await self._commit(held_plan)
            return _PartResult("committed", await self._offer_release(run, held_plan, review))

        run = await get_run(self.context, held_plan.duplicate_of)
        if run.is_pending:  # It has been approved, and may need this process as its writer.
            run = await wait_for_run(self.context, run.run_id, self.wait)
        return _PartResult("duplicate", await self._offer_release(run, held_plan, review))

    async def _offer_release(self, run: Run, held_plan: Plan, review: Review) -> Run:
        """Ask whether to apply a run that waits with the changes of a held plan. Return the run as it is afterwards."""
        if self.prompts.release is None or not await _can_release(run, held_plan):
            return run
        if held_plan.duplicate_of is not None:  # The request of an earlier pass is shown again only with a question.
            self._preview(review)
        if not self.prompts.release(review):
            return run
        reason = self.reason or "Confirmed during sync"
        await approve_plan(self._committer, run.run_id, reason=reason, expected_checksum=run.plan_checksum)
        return await wait_for_run(self.context, run.run_id, self.wait)

    # Step 4: the result and the status

    async def _build_result(
        self, plan: Plan, safe: _PartResult, held: _PartResult, earlier_runs: Sequence[Run]
    ) -> SyncResult:
        outcomes = (safe.outcome, held.outcome)
        if "declined" in outcomes and safe.run is None:
            return SyncResult(
                outcome="declined", plan=plan, earlier_runs=tuple(earlier_runs), exit_code=ExitCode.REFUSED
            )
        run = safe.run or held.run
        if run is None and earlier_runs:
            run = earlier_runs[-1]
        if run is None and plan.backlog.proposal is not None:
            run = await get_run(self.context, plan.backlog.proposal.run_id)

        outcome: Outcome = "unchanged"
        if "committed" in outcomes or earlier_runs:
            outcome = "committed"
        elif run is not None:
            outcome = "duplicate"
        return SyncResult(
            outcome=outcome,
            plan=plan,
            run=run,
            held_run=held.run,
            earlier_runs=tuple(earlier_runs),
            exit_code=_choose_exit_code(plan, safe, held),
        )

    async def _record(self, plan: Plan, *, is_idle: bool) -> None:
        if not self.options.only:  # A partial pass says nothing about the state of the whole sync.
            await record_pass(self.context, self.source.sync_target, plan, is_idle=is_idle)
        await remove_old_runs(self.context, self.source.name)

    @asynccontextmanager
    async def _recording_failure(self) -> AsyncIterator[None]:
        """Record an error in the block as the status of the sync, and raise it again."""
        try:
            yield
        except (UsageError, SyncBusyError, StoreError):
            raise  # These say nothing about the health of the sync.
        except ApplyLedgerError as error:
            is_mistyped_branch = isinstance(error, UnknownBranchError) and self.schedule is None
            if ledger_exists(self.context.settings) and not self.options.only and not is_mistyped_branch:
                await record_failure(self.context, self.source.sync_target, describe_error(error))
            raise

    async def _report_other_requests(self, held_run: Run | None) -> None:
        """Mention the waiting changes that this pass did not ask for, such as the deletes of an earlier prune."""
        ledger = await self.context.get_ledger()
        row = await ledger.get_binding(self.source.destination.binding)
        if row is None:
            return
        held_run_id = None if held_run is None else held_run.run_id
        for approval in await ledger.list_pending_approvals(row.id, self.source.name):
            if approval.state == "waiting" and approval.run_id != held_run_id:
                self.context.reporter.info(
                    f"Changes of an earlier pass still wait for a decision. See `apply-ledger show {approval.run_id}`."
                )

    # Asking and committing

    @property
    def _is_unattended(self) -> bool:
        return self.prompts.confirm is None

    def _preview(self, review: Review) -> None:
        if self.prompts.preview is not None:
            self.prompts.preview(review)

    def _confirm(self, review: Review) -> bool:
        return self.prompts.confirm is None or self.prompts.confirm(review)

    async def _may_commit(self) -> bool:
        """Return False if the pass has been interrupted, or its schedule has been paused or has a run in the queue."""
        if any(event is not None and event.is_set() for event in (self.wait.stop, self.wait.detach)):
            return False
        if self.schedule is None:
            return True
        # A revert pauses the sync before its first write. One that starts after this check makes the plan stale.
        status = await get_sync(self.context, self.schedule)
        return not (status.paused or status.applying)

    @property
    def _committer(self) -> Context:
        if self.schedule is None:
            return self.context
        return self.context.on_behalf_of(SCHEDULER_ACTOR, authenticated=True)

    @property
    def _target(self) -> Target:
        binding = self.source.destination.binding
        return Target(binding.url, binding.branch)

    async def _commit(self, plan: Plan) -> Run:
        """Commit a plan and wait until its run has ended or waits for a decision."""
        # The planner holds the deletes that nobody has asked for. This makes the writer check that as well.
        allow_deletes = bool(self.options.prune_mode or plan.holds)
        async with self._recording_failure():
            receipt = await commit_plan(
                self._committer,
                plan.run,
                expected_checksum=plan.plan_checksum,
                reason=self.reason,
                policy=self.policy.model_copy(update={"allow_deletes": allow_deletes}),
                target=self._target,
            )
        if not self.options.only:
            await record_commit(self.context, self.source.sync_target, plan)
        return await wait_for_run(self.context, receipt, self.wait)

    async def _resume(self, run_id: str) -> Run:
        """Resume an approved run and wait until it has ended."""
        reason = self.reason or "The earlier proposal has ended"
        async with self._recording_failure():
            receipt = await resume_run(self._committer, run_id, reason=reason, target=self._target)
        return await wait_for_run(self.context, receipt, self.wait)


async def _needs_commit(context: Context, source: ResolvedSource, plan: Plan, saved: SavedPlan) -> bool:
    """Return whether a safe plan has anything to write, or to add to the last applied run of its source."""
    if plan.needs_apply or saved.manifest.withdraws or await has_unrecorded_policy(context, source.destination):
        return True
    # Fingerprints and recorded deletes are left to the next full pass, or to the first after the merge.
    if saved.manifest.only or plan.backlog.proposal is not None:
        return False
    ledger = await context.get_ledger()
    row = await ledger.get_binding(source.destination.binding)
    previous = await ledger.get_baseline_manifest(row.id, source.name) if row else None
    if row is None or previous is None:
        return bool(saved.operations)
    if saved.manifest.source_fingerprints != previous.source_fingerprints:  # The pass has confirmed new ones.
        return True
    if not saved.operations:
        return False
    # Recorded deletes are not executed, so every later plan repeats them under the same operation ids.
    outcomes = await read_history(previous.run_id, ledger.iter_events(row.id, run_id=previous.run_id))
    return not all(outcomes.has_success(operation.operation_id) for operation in saved.operations)


async def _can_release(run: Run, shown: Plan) -> bool:
    """Return whether a run waits, needs no approver, and has exactly the changes that its committer was shown."""
    if run.state != "waiting" or run.approval is None or run.approval.request.needs_approver:
        return False
    # The request of an earlier pass can have more changes, such as the deletes of a prune.
    return run.run_id == shown.run_id or run.approval.covers(await _compute_fingerprint(shown))


async def _compute_fingerprint(plan: Plan) -> str:
    return await asyncio.to_thread(lambda: fingerprint_plan(load_plan_artifact(plan.run_dir)))


def _choose_exit_code(plan: Plan, safe: _PartResult, held: _PartResult) -> ExitCode:
    if held.run is not None:  # The safe changes have succeeded.
        return held.run.exit_code
    if safe.run is not None and safe.run.exit_code is not ExitCode.DONE:
        return safe.run.exit_code
    if held.outcome == "declined":  # The pass was cut short between its two plans.
        return ExitCode.INTERRUPTED
    # An object that --only names can be held by the request of an earlier pass.
    is_selection_held = any(item.outcome == "held" for item in plan.selected)
    return ExitCode.APPROVAL_MISSING if is_selection_held else ExitCode.DONE
