"""One pass of a sync, for the ``sync`` command and the scheduler alike.

A pass plans, applies the safe plan, and commits the held plan, whose changes wait for a decision. If no change is safe,
the plan itself has ``holds``. Otherwise the held plan, if any, is its ``held``. The pass plans again if that can get it
past a failure. It does not plan at all if it can take the shortcut (:mod:`ledger.app.shortcut`).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import KW_ONLY, dataclass, field
from typing import Literal

from pydantic import BaseModel, ConfigDict

from consumers.writer.history import read_history
from ledger.app.context import Context, ledger_exists
from ledger.app.decisions import approve_plan
from ledger.app.destinations import Target, has_unrecorded_policy
from ledger.app.inputs import ResolvedSource, Source, check_source, report_warnings, resolve_source
from ledger.app.passes import (
    describe_error,
    get_sync_target,
    mark_disposable,
    record_commit,
    record_failure,
    record_pass,
    remove_old_branches,
    remove_old_runs,
)
from ledger.app.plans import Review, review_plan
from ledger.app.runs import WaitOptions, get_run, wait_for_run
from ledger.app.shortcut import Shortcut
from ledger.app.submit import commit_plan, resume_run, validate_reason
from ledger.approvals import fingerprint_plan
from ledger.core.errors import ApplyLedgerError, UsageError
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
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
    sync = Pass(context, resolved, options, committer=context, prompts=prompts, reason=reason, policy=policy, wait=wait)
    return await sync.run()


@dataclass
class Pass:
    """One pass. :func:`run_sync` describes most attributes.

    Attributes:
        committer: The context in whose name plans are committed.
        may_commit: Is asked just before each commit. If it says no, the pass ends as ``declined``. Only the scheduler
            sets it, so it also marks a pass as scheduled.
    """

    context: Context
    source: ResolvedSource
    options: PlanOptions
    _: KW_ONLY
    committer: Context
    reason: str
    policy: Policy
    wait: WaitOptions
    prompts: Prompts = Prompts()
    may_commit: Callable[[], Awaitable[bool]] | None = None
    _earlier_runs: list[Run] = field(default_factory=list, init=False)

    async def run(self) -> SyncResult:
        """Run the pass and record it as the status of the sync."""
        may_release = self.prompts.release is not None
        shortcut = Shortcut(self.context, self.source, self.options, self.policy, self._get_retry_policy(), may_release)
        async with self._recording_failure():
            check_source(self.context, self.source, self.options)
            last_plan = await shortcut.check()
        result = None if last_plan is None else await self._repeat(last_plan)
        if result is None:
            result = await self._plan_and_apply(shortcut.watch)
            if result.outcome in ("unchanged", "duplicate"):
                shortcut.save(result.plan)
        if result.outcome in ("unchanged", "duplicate"):
            await remove_old_branches(self.context, self.source.destination)
        await self._report_other_requests(result.held_run)
        return result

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

    async def _repeat(self, plan: Plan) -> SyncResult | None:
        """Report and record the plan of an earlier pass again. Return None if its held changes no longer wait."""
        held_run_id = plan.parts[-1].duplicate_of
        held_run = None if held_run_id is None else await get_run(self.context, held_run_id)
        if held_run is not None and (held_run.state != "waiting" or held_run.is_pending):
            return None
        self.context.reporter.info(f"Nothing has changed since plan {plan.run_id}, so no rows were read.")
        report_warnings(self.context, self.source, plan.warnings)
        await record_pass(self.context, get_sync_target(self.source), plan, succeeded=True, has_planned=False)
        run = held_run or await self._find_proposed_run(plan)
        return SyncResult(
            outcome="unchanged" if run is None else "duplicate",
            shortcut=True,
            plan=plan,
            run=run,
            held_run=held_run,
            exit_code=ExitCode.DONE if held_run is None else held_run.exit_code,
        )

    async def _plan_and_apply(self, watch: Watch | None) -> SyncResult:
        """Plan and apply the safe changes, as often as that makes progress, and then deal with the held ones."""
        while True:
            # Only the first plan can be saved for the shortcut, because any later one follows a commit.
            plan = await self._plan(None if self._earlier_runs else watch)
            run = None
            if not plan.holds:
                review = await review_plan(self.context, plan.run)
                if not await _needs_commit(self.context, self.source, plan, review.plan):
                    mark_disposable(plan)
                elif await self._is_confirmed(review):
                    run = await self._commit(plan)
                else:
                    return self._decline(plan)
            if run is None or run.state == "applied":  # Nothing has failed, so the pass may go on.
                run = await self._resume_approved(plan) or run
            if run is None or not self._should_plan_again(plan, run):
                return await self._finish(plan, run)
            self._earlier_runs.append(run)
            if plan.held is not None:
                mark_disposable(plan.held)
            self.context.reporter.info(f"Run {run.run_id} ended as {run.state}, and the pass plans again.")

    @property
    def _is_unattended(self) -> bool:
        return self.prompts.confirm is None

    async def _plan(self, watch: Watch | None) -> Plan:
        from ledger.app.planning import plan_source  # The planner is slow to import, and the shortcut does without it.

        retry_policy = self._get_retry_policy()
        async with self._recording_failure():
            return await plan_source(
                self.context,
                self.source,
                self.options,
                apply_here=True,
                retry_policy=retry_policy,
                watch=watch,
                deliver=self.policy.deliver,
            )

    def _get_retry_policy(self) -> RetryPolicy:
        """Return which of the writes that have failed before the next plan leaves out."""
        if not self.options.continue_on_error:
            return RetryPolicy()
        backs_off = self._is_unattended  # Somebody at a terminal has probably just corrected the cause.
        if not self._earlier_runs:
            return RetryPolicy(backs_off=backs_off)
        if len(self._earlier_runs) == MAX_REPLANS:  # The last plan risks no retry, so that the pass can end well.
            return RetryPolicy(skip_after=0)
        pass_start = self._earlier_runs[0].committed_position  # What has failed in this pass is not tried again.
        return RetryPolicy(skip_after=pass_start, backs_off=backs_off)

    def _should_plan_again(self, plan: Plan, run: Run) -> bool:
        if run.is_pending or not plan.is_repeatable or len(self._earlier_runs) == MAX_REPLANS:
            return False
        if any(earlier.plan_checksum == run.plan_checksum for earlier in self._earlier_runs):
            return False  # Planning again has already led back to the same plan.
        if run.state == "applied":
            return plan.needs_second_pass
        if run.state == "refused":
            return self._is_unattended and run.exit_code is ExitCode.STALE
        has_failed_write = (
            run.state in ("failed", "interrupted") and run.failure is not None and run.failure.is_about_write
        )
        return has_failed_write and self.options.continue_on_error

    def _preview(self, review: Review) -> None:
        if self.prompts.preview is not None:
            self.prompts.preview(review)

    async def _is_confirmed(self, review: Review) -> bool:
        self._preview(review)
        is_interrupted = any(event is not None and event.is_set() for event in (self.wait.stop, self.wait.detach))
        if is_interrupted:
            return False
        if self.prompts.confirm is not None and not self.prompts.confirm(review):
            return False
        return await self._may_commit()

    async def _may_commit(self) -> bool:
        return self.may_commit is None or await self.may_commit()

    def _decline(self, plan: Plan) -> SyncResult:
        if self._is_unattended:  # A person may still want to look at a plan that they have declined.
            mark_disposable(plan)
        if plan.held is not None:
            mark_disposable(plan.held)
        earlier_runs = tuple(self._earlier_runs)
        return SyncResult(outcome="declined", plan=plan, earlier_runs=earlier_runs, exit_code=ExitCode.REFUSED)

    async def _commit(self, plan: Plan) -> Run:
        """Commit a plan and wait until its run has ended or waits for a decision."""
        target = get_sync_target(self.source)
        # The planner holds the deletes that nobody has asked for. This makes the writer check that as well.
        allow_deletes = bool(self.options.prune_mode or plan.holds)
        async with self._recording_failure():
            receipt = await commit_plan(
                self.committer,
                plan.run,
                expected_checksum=plan.plan_checksum,
                reason=self.reason,
                policy=self.policy.model_copy(update={"allow_deletes": allow_deletes}),
                target=Target(target.url, target.branch),
            )
        if not self.options.only:
            await record_commit(self.context, target, plan)
        return await wait_for_run(self.context, receipt, self.wait)

    async def _finish(self, plan: Plan, safe_run: Run | None) -> SyncResult:
        """Deal with the held changes of the last plan, and record the pass."""
        held = plan if plan.holds else plan.held
        if held is None:
            return await self._record(plan, safe_run)
        if safe_run is not None and safe_run.state not in ("applied", "proposed"):
            mark_disposable(held)  # Its changes may need the safe ones.
            return await self._record(plan, safe_run)
        is_new = held.duplicate_of is None
        if is_new and not await self._may_commit():
            if safe_run is None:
                return self._decline(plan)
            mark_disposable(held)
            return await self._record(plan, safe_run)
        held_run = await self._request_decision(held)
        return await self._record(plan, safe_run, held_run, is_new_request=is_new)

    async def _resume_approved(self, plan: Plan) -> Run | None:
        """Propose a run that was approved while another proposal was open, if that one has ended."""
        backlog = plan.backlog
        if backlog.approved_run is None or backlog.proposal is not None or not await self._may_commit():
            return None
        binding = self.source.destination.binding
        target = Target(binding.url, binding.branch)
        reason = self.reason or "The earlier proposal has ended"
        async with self._recording_failure():
            receipt = await resume_run(self.committer, backlog.approved_run, reason=reason, target=target)
        return await wait_for_run(self.context, receipt, self.wait)

    async def _find_proposed_run(self, plan: Plan) -> Run | None:
        proposal = plan.backlog.proposal
        return None if proposal is None else await get_run(self.context, proposal.run_id)

    async def _record(
        self, plan: Plan, safe_run: Run | None, held_run: Run | None = None, *, is_new_request: bool = False
    ) -> SyncResult:
        """Record the pass and return its result. ``is_new_request`` says that this pass has committed ``held_run``."""
        has_committed = safe_run is not None or is_new_request
        if self.options.only:  # A partial pass says nothing about the state of the whole sync.
            await remove_old_runs(self.context, self.source.name)
        else:
            # After a commit, the state of the sync follows from that run instead of from ``succeeded``.
            await record_pass(self.context, get_sync_target(self.source), plan, succeeded=not has_committed)

        run = safe_run or held_run or next(reversed(self._earlier_runs), None) or await self._find_proposed_run(plan)
        outcome: Outcome = "unchanged"
        if has_committed or self._earlier_runs:
            outcome = "committed"
        elif run is not None:
            outcome = "duplicate"
        last_run = held_run or safe_run
        exit_code = ExitCode.DONE if last_run is None else last_run.exit_code
        # An object that --only names can be held by the request of an earlier pass.
        is_selection_held = any(item.outcome == "held" for item in plan.selected)
        if exit_code is ExitCode.DONE and held_run is None and is_selection_held:
            exit_code = ExitCode.APPROVAL_MISSING
        return SyncResult(
            outcome=outcome,
            plan=plan,
            run=run,
            held_run=held_run,
            earlier_runs=tuple(self._earlier_runs),
            exit_code=exit_code,
        )

    async def _request_decision(self, held: Plan) -> Run:
        """Commit a held plan unless its changes already wait, and return the run that has them."""
        review = await review_plan(self.context, held.run)
        if held.duplicate_of is None:
            self._preview(review)
            run = await self._commit(held)
        else:
            mark_disposable(held)
            run = await get_run(self.context, held.duplicate_of)
            if run.is_pending:  # It has been approved, and may need this process as its writer.
                run = await wait_for_run(self.context, run.run_id, self.wait)

        if self.prompts.release is None or not await _can_release(run, held):
            return run
        if held.duplicate_of is not None:  # A request that has waited for days is shown again only with a question.
            self._preview(review)
        if not self.prompts.release(review):
            return run
        reason = self.reason or "Confirmed during sync"
        await approve_plan(self.committer, run.run_id, reason=reason, expected_checksum=run.plan_checksum)
        return await wait_for_run(self.context, run.run_id, self.wait)

    @asynccontextmanager
    async def _recording_failure(self) -> AsyncIterator[None]:
        try:
            yield
        except (UsageError, SyncBusyError, StoreError):
            raise  # These say nothing about the health of the sync.
        except ApplyLedgerError as error:
            is_scheduled = self.may_commit is not None
            is_mistyped_branch = isinstance(error, UnknownBranchError) and not is_scheduled
            if ledger_exists(self.context.settings) and not self.options.only and not is_mistyped_branch:
                await record_failure(self.context, get_sync_target(self.source), describe_error(error))
            raise


async def _can_release(run: Run, shown: Plan) -> bool:
    """Return whether a run waits, needs no approver, and has exactly the changes that its committer was shown."""
    if run.state != "waiting" or run.approval is None or run.approval.request.needs_approver:
        return False
    # The request of an earlier pass can have more changes, such as the deletes of a prune.
    return run.run_id == shown.run_id or run.approval.covers(await _compute_fingerprint(shown))


async def _compute_fingerprint(plan: Plan) -> str:
    return await asyncio.to_thread(lambda: fingerprint_plan(load_plan_artifact(plan.run_dir)))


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
