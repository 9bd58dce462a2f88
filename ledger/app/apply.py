"""Commit a saved plan and wait for its run to end.

These functions work both with a direct database connection and through the HTTP API.
"""

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress

from ledger.app.context import Context
from ledger.app.destinations import Target
from ledger.app.lookup import find_run_directory, parse_run_id
from ledger.app.planning.selection import choose_delivery
from ledger.app.producer_backend import get_backend
from ledger.app.runs.execution import WaitOptions, format_continue_command
from ledger.app.runs.local_writer import update_run_directory
from ledger.app.runs.submit import DryRunResult, Receipt, prepare_commit, validate_reason
from ledger.app.settings import DestinationSettings
from ledger.core import telemetry
from ledger.core.errors import ApplyLedgerError, NotFoundError, RefusalError, UnavailableError
from ledger.core.principal import Principal, list_distinct
from ledger.core.trigger_reasons import RunReason, inherit_reasons
from ledger.events.commit import PlanCommit, Policy
from ledger.events.run_state import RunState
from ledger.lifecycle.run import Run, RunSummary
from ledger.plan.errors import InvalidPlanError
from producers.errors import RunDirectoryError
from producers.run_directory import read_run_record, update_run_record

_INTAKE_NOTICE_DELAY = 3.0
"""Seconds after which the user is told that a commit is still on Kafka."""


async def commit_plan(
    context: Context,
    run: str,
    *,
    expected_checksum: str | None,
    reason: str = "",
    policy: Policy = Policy(),
    target: Target = Target(),
    triggered_by: Sequence[Principal] = (),
) -> Receipt:
    """Queue a saved plan for the writer of its destination.

    Args:
        context: The installation and the caller.
        run: ``<sync-name>/<run-id>``, or just the run ID.
        expected_checksum: The checksum of the reviewed plan (G1). None accepts the plan as it is.
        reason: Why the plan is applied.
        policy: How the writer handles deletes, unknown outcomes, crashes and a stale plan. Unless it sets
            ``deliver``, the delivery comes from the plan's first commit, or else from the source's ``[[sync]]`` entry.
        target: Where to write. The address defaults to ``INFRAHUB_ADDRESS``, then to the plan's.
        triggered_by: Who has asked the scheduler for the pass that made the plan.

    Raises:
        DestinationFrozenError: The destination is frozen. Nothing was committed.
        RefusalError: The plan is altered, is not the reviewed one, or is for another destination. Or the commit
            repeats a run with another delivery, or an unfinished run on another branch.
        ApplyLedgerError: The plan is missing, its destination is not declared, or the commit could not be sent.
    """
    validate_reason(context, reason)
    with telemetry.span("commit", parent=context.traceparent) as span:
        try:
            commit, destination = await _prepare(context, run, expected_checksum, reason, policy, target)
        except InvalidPlanError:
            _record_damage(context, run)
            raise
        span.set_attribute("apply_ledger.run_id", commit.run_id)
        commit = _inherit(commit, triggered_by, await _read_predecessors(context, run))
        commit = commit.model_copy(update={"traceparent": span.traceparent or context.traceparent})
        return await get_backend(context).submit(commit, destination)


async def _prepare(
    context: Context, run: str, expected_checksum: str | None, reason: str, policy: Policy, target: Target
) -> tuple[PlanCommit, DestinationSettings]:
    commit, destination = await asyncio.to_thread(
        prepare_commit, context, run, expected_checksum=expected_checksum, reason=reason, policy=policy, target=target
    )
    earlier_runs = await get_backend(context).list_earlier_runs(commit.binding, commit.run_id, commit.plan_checksum)
    repeated = next((item for item in earlier_runs if item.branch == commit.binding.branch), None)
    if repeated is None:
        _refuse_other_branch(commit, earlier_runs)
    if "deliver" not in policy.model_fields_set:
        deliver = choose_delivery(context, commit) if repeated is None else repeated.policy.deliver
        policy = policy.model_copy(update={"deliver": deliver})
    elif repeated is not None:
        _refuse_other_delivery(policy, repeated)
    return commit.model_copy(update={"policy": policy}), destination


def _inherit(commit: PlanCommit, triggered_by: Sequence[Principal], predecessors: Sequence[Run]) -> PlanCommit:
    """Return a commit with the triggers of its pass, and the reasons and triggers of the requests that it replaces."""
    reasons, people = [], list(triggered_by)
    for earlier in predecessors:
        reasons.append(RunReason(earlier.run_id, earlier.committer, earlier.reason))
        # No checksum covers the list of predecessors. Anybody may type a reason, but must not credit others at will.
        is_own_request = earlier.approval is not None and earlier.source == commit.source
        if is_own_request:
            people += earlier.triggered_by
    reason = inherit_reasons(commit.reason, reasons)
    return commit.model_copy(update={"reason": reason, "triggered_by": list_distinct(people)})


async def _read_predecessors(context: Context, run: str) -> list[Run]:
    """Return the requests whose changes a saved plan takes over."""
    run_dir = find_run_directory(context.settings.cache_dir, run)
    try:
        run_ids = read_run_record(run_dir).predecessors
    except RunDirectoryError:  # A plan can be applied without its ``run.json``.
        return []
    predecessors = []
    for run_id in run_ids:
        with suppress(NotFoundError):  # The plan is for another ledger, which the writer will say.
            predecessors.append(await get_backend(context).get_run(run_id))
    return predecessors


def _refuse_other_branch(commit: PlanCommit, earlier_runs: Sequence[Run]) -> None:
    """Refuse what looks like a retry, but would leave the run half done and start the plan again on another branch."""
    branch = commit.binding.branch
    for run in earlier_runs:
        if run.state in (RunState.FAILED, RunState.INTERRUPTED, RunState.STOPPED):
            raise RefusalError(
                f"Run {run.run_id} is unfinished on branch {run.branch!r}, so it cannot be repeated on {branch!r}.",
                checked=f"the branch of run {run.run_id}",
                expected=run.branch,
                found=branch,
                next_action=f"finish it with `apply-ledger resume {run.run_id}`, or make a new plan for {branch!r}",
            )


def _refuse_other_delivery(policy: Policy, repeated: Run) -> None:
    if policy.deliver != repeated.policy.deliver:
        how = "to write directly" if repeated.policy.deliver == "direct" else "as a Proposed Change"
        raise RefusalError(
            f"Run {repeated.run_id} was committed {how}, so it can only be repeated in the same way.",
            checked=f"the delivery of run {repeated.run_id}",
            expected=repeated.policy.deliver,
            found=policy.deliver,
            next_action="leave out --propose and --no-propose to repeat the run unchanged, or make a new plan",
        )


def _record_damage(context: Context, run: str) -> None:
    """Note in ``run.json`` that a plan was refused before its commit, as the writer's refusal would."""
    with suppress(ApplyLedgerError, OSError):  # Do not hide the refusal.
        run_dir = find_run_directory(context.settings.cache_dir, run)
        if read_run_record(run_dir).status == "planned":  # Any other status is the result of an earlier commit.
            summary = RunSummary(
                applied_operations=[],
                skipped_delete_operations=[],
                skipped_delete_count=0,
                failed_operation=None,
                failed_operation_wrote=None,
                may_have_partially_written=False,
            )
            finished_at = context.clock().isoformat()
            update_run_record(run_dir, status=RunState.REFUSED, summary=summary.model_dump(), finished_at=finished_at)


async def retry_if_repeated(context: Context, receipt: Receipt, reason: str) -> Receipt:
    """Resume a failed or interrupted run whose plan was committed again, if the run can still be retried.

    Returns:
        The receipt of the resume command, or else ``receipt``.

    Raises:
        ApplyLedgerError: See ``resume_run``.
    """
    backend = get_backend(context)
    is_repeat = receipt.first is False  # It is None for a commit that was published to Kafka.
    if not is_repeat or not await backend.check_retry(receipt.binding, receipt.run_id):
        return receipt
    resumed = await backend.resume(receipt.binding, receipt.run_id, reason)
    context.reporter.info(f"Resuming run {receipt.run_id}, which had ended early.")
    return resumed


async def dry_run(
    context: Context,
    run: str,
    *,
    policy: Policy,
    expected_checksum: str | None = None,
    target: Target = Target(),
) -> DryRunResult:
    """Check a saved plan as the writer would, without committing it. See ``commit_plan`` for the arguments."""
    commit, destination = await _prepare(context, run, expected_checksum, "", policy, target)
    return await get_backend(context).check(commit, destination)


async def apply_plan(
    context: Context,
    run: str,
    *,
    expected_checksum: str | None,
    reason: str = "",
    policy: Policy = Policy(),
    target: Target = Target(),
    wait: WaitOptions = WaitOptions(),
) -> Run:
    """Commit a saved plan, or retry its run, and wait for the result. See ``commit_plan`` and :func:`wait_for_run`."""
    receipt = await commit_plan(
        context, run, expected_checksum=expected_checksum, reason=reason, policy=policy, target=target
    )
    receipt = await retry_if_repeated(context, receipt, reason)
    return await wait_for_run(context, receipt, wait, target)


async def wait_for_run(
    context: Context, run: Receipt | str, wait: WaitOptions = WaitOptions(), target: Target = Target()
) -> Run:
    """Wait for a run to end and return it. A failed or refused run raises no error: check its ``state``.

    ``run`` is the receipt of a commit or resume command, or the name of a run that is already in the ledger. If no
    other process serves the destination, this process executes the run, after any runs queued before it.

    Raises:
        UnavailableError: The run is still open after the timeout, or no intake has consumed its commit.
        RefusalError: The intake refused the commit.
        DestinationFrozenError: A freeze has begun since the commit. The run continues after the freeze.
    """
    stop, detach = wait.stop or asyncio.Event(), wait.detach or asyncio.Event()
    loop = asyncio.get_running_loop()
    timer = None if wait.timeout is None else loop.call_later(wait.timeout, detach.set)
    try:
        if isinstance(run, str):
            run_id, binding = parse_run_id(run), None
        else:
            run_id, binding = run.run_id, run.binding
            await _wait_for_intake(context, run, stop, detach)
        result = await get_backend(context).wait_for_run(
            run_id, binding, target, stop, detach, may_write=wait.may_write
        )
    finally:
        if timer is not None:
            timer.cancel()
    await _update_files(context, result)
    if result.is_pending and timer is not None and loop.time() >= timer.when():
        advice = "leave it to a worker"
        if command := format_continue_command(result, run_id, target):
            advice = f"continue it with `{command}`, or {advice}"
        raise UnavailableError(f"Run {run_id} did not end within {wait.timeout:g} s.", next_action=advice)
    # A worker may finish a new command before the wait begins, so the backend alone cannot tell. ``first`` is
    # None if it is unknown whether the command is a duplicate, as with Kafka, and such a command counts as new.
    is_new_command = isinstance(run, Receipt) and run.first is not False
    already_finished = not is_new_command and result.already_finished
    return result.model_copy(update={"already_finished": already_finished})


async def _wait_for_intake(context: Context, receipt: Receipt, *cancel: asyncio.Event) -> None:
    if receipt.message is None:  # It went straight to the inbox.
        return
    backend = get_backend(context)
    subject = f"the commit of run {receipt.run_id} (message {receipt.message})"
    timeout = 4 * context.settings.kafka.timeout
    started_at, notified = time.monotonic(), False
    while not await backend.is_consumed(receipt.binding, receipt.run_id, receipt.message, receipt.message_body):
        elapsed = time.monotonic() - started_at
        if elapsed > timeout or any(event.is_set() for event in cancel):
            raise UnavailableError(
                f"No worker consumed {subject} within {elapsed:.0f} s.",
                next_action="make sure that a worker is reading from these Kafka brokers; it is safe to commit again",
            )
        if elapsed > _INTAKE_NOTICE_DELAY and not notified:
            notified = True
            context.reporter.info(f"Waiting for a worker to consume {subject}.")
        await asyncio.sleep(0.1)


async def _update_files(context: Context, run: Run) -> None:
    """Write the result into the run's directory, if this host has it. The result is in the ledger regardless."""
    if run.commit is None:
        return
    try:
        with suppress(NotFoundError):
            update_run_directory(find_run_directory(context.settings.cache_dir, run.commit.artifact), run)
    except (ApplyLedgerError, OSError) as error:
        context.reporter.warning(f"The files of run {run.run_id} could not be updated: {error}")
