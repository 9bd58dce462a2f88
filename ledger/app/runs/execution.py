"""Applying plans, waiting for their runs, and reading runs."""

from __future__ import annotations

import asyncio
import shlex
import time
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from consumers.writer.settings import WriterHooks
from ledger.app.context import Context
from ledger.app.destinations import Target, resolve_run_destination
from ledger.app.lookup import find_run_binding, find_run_directory, parse_run_id, parse_url_option
from ledger.app.runs.submit import Receipt, build_receipt, commit_plan, select_run_binding
from ledger.core.errors import ApplyLedgerError, ConfigurationError, NotFoundError, RefusalError, UnavailableError
from ledger.database.log import BindingRow
from ledger.events.commit import Policy
from ledger.events.run_state import RunState
from ledger.lifecycle.run import Run
from ledger.store.inbox import MessageLocation

_INTAKE_NOTICE_DELAY = 3.0
"""Seconds after which the user is told that a commit is still on Kafka."""


@dataclass(frozen=True, slots=True)
class WaitOptions:
    """When to give up waiting for a run.

    Prefer these to cancelling the task, which leaves the outcome of the operation in flight unknown.

    Attributes:
        timeout: Seconds after which the wait ends with ``UnavailableError``. The run stays open. This sets ``detach``.
        stop: Stops the run after the operation in flight if this process is the writer. Otherwise ends the wait.
        detach: Ends the wait after the operation in flight and leaves the run open.
        may_write: False only follows the run, even if no other process writes it.
    """

    timeout: float | None = None
    stop: asyncio.Event | None = None
    detach: asyncio.Event | None = None
    may_write: bool = True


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
    """Commit a saved plan and wait for the result. See ``commit_plan`` and :func:`wait_for_run`."""
    receipt = await commit_plan(
        context, run, expected_checksum=expected_checksum, reason=reason, policy=policy, target=target
    )
    return await wait_for_run(context, receipt, wait, target)


async def wait_for_run(
    context: Context, run: Receipt | str, wait: WaitOptions = WaitOptions(), target: Target = Target()
) -> Run:
    """Wait for a run to end and return it. A failed or refused run raises no error: check its ``state``.

    ``run`` is the receipt of a commit or resume command, or the name of a run that is already in the ledger. If no
    other process serves the destination, this one writes the run, and first any runs queued before it.

    Raises:
        UnavailableError: The run is still open after the timeout, or no intake has consumed its commit.
        RefusalError: The intake refused the commit.
    """
    stop, detach = wait.stop or asyncio.Event(), wait.detach or asyncio.Event()
    loop = asyncio.get_running_loop()
    timer = None if wait.timeout is None else loop.call_later(wait.timeout, detach.set)
    try:
        if isinstance(run, str):
            run_id = parse_run_id(run)
            row = await select_run_binding(context, run_id, target)
        else:
            run_id = run.run_id
            row = await _wait_for_intake(context, run, stop, detach)
        was_pending = await _write_or_follow(context, row, run_id, target, stop, detach, may_write=wait.may_write)
    finally:
        if timer is not None:
            timer.cancel()
    result = await _load_run(context, row, run_id)
    await _update_files(context, result)
    if result.is_pending and timer is not None and loop.time() >= timer.when():
        advice = "leave it to `apply-ledger work`"
        if command := format_continue_command(result, run_id, target):
            advice = f"continue it with `{command}`, or {advice}"
        raise UnavailableError(f"Run {run_id} did not end within {wait.timeout:g} s.", next_action=advice)
    # A worker may finish a new command before the wait begins, so ``was_pending`` alone does not tell. ``first`` is
    # None if it is unknown whether the command is a duplicate, as with Kafka, and such a command counts as new.
    is_new_command = isinstance(run, Receipt) and run.first is not False
    already_finished = not is_new_command and not was_pending
    return result.model_copy(update={"already_finished": already_finished})


async def find_waitable_run(context: Context, run: str, target: Target) -> Receipt | None:
    """Return a queued run's receipt, or None if this process could neither write the run nor follow a worker."""
    ledger = await context.get_ledger()
    run_id = parse_run_id(run)
    row = await select_run_binding(context, run_id, target)
    receipt = await build_receipt(ledger, row, run_id, None)
    if ledger.is_committer:  # This login cannot be a writer, so it can only follow a worker.
        return receipt if receipt.served else None
    return receipt if await _has_token_and_plan(context, row, run, target) else None


async def _has_token_and_plan(context: Context, row: BindingRow, run: str, target: Target) -> bool:
    """Return whether this process has what it needs to write a run: the destination's token and the plan's files."""
    ledger = await context.get_ledger()
    try:
        destination = resolve_run_destination(context, row.binding, run, target)
        destination.read_token(context.environ)  # Raises if there is none.
        are_plans_local = isinstance(context.settings.artifact_root, Path)
        # The remainder of a partly rejected or withdrawn plan has no files. The writer reads it from the ledger.
        if are_plans_local and not await ledger.is_remainder(row.id, parse_run_id(run)):
            find_run_directory(context.settings.cache_dir, run)  # Raises if the plan is on another host.
    except (ConfigurationError, NotFoundError):
        return False
    return True


async def get_run(context: Context, run: str) -> Run:
    """Return a committed run. For a plan that went to several destinations, return the latest run.

    Raises:
        ConfigurationError: There is no ledger.
        NotFoundError: The run has not been committed.
    """
    ledger = await context.get_existing_ledger()
    run_id = parse_run_id(run)
    return await _load_run(context, await find_run_binding(ledger, run_id), run_id)


async def list_runs(context: Context, *, limit: int | None = None) -> Sequence[Run]:
    """Return the runs of all destinations, newest first, without the IDs of their operations."""
    ledger = await context.get_existing_ledger()
    return [_add_review_url(context, run) for run in await ledger.list_runs(limit=limit)]


def format_run_arguments(name: str, target: Target) -> str:
    """Return the shell arguments that name a run and its target. The URL loses any credentials (G12)."""
    arguments = [name]
    if target.url:
        arguments += ["--url", parse_url_option(target.url)]
    if target.branch:
        arguments += ["--branch", target.branch]
    if target.config_file:
        arguments += ["--config-file", str(target.config_file)]
    return shlex.join(arguments)


def format_apply_command(name: str, checksum: str | None, policy: Policy, target: Target = Target()) -> str:
    """Return the shell command that applies a plan with a policy. An open run accepts only that of its commit."""
    command = f"apply-ledger apply {format_run_arguments(name, target)} --expected-checksum {checksum}"
    for field, value in policy.model_dump(exclude_defaults=True).items():
        option = "--" + field.replace("_", "-")
        if field == "deliver":
            command += " --propose"
        elif value is True:
            command += f" {option}"
        else:
            command += f" {option} {value}"
    return command


def format_continue_command(run: Run, name: str, target: Target) -> str | None:
    """Return the shell command that continues an open run, or None if it might write to another destination."""
    if run.policy.allow_destination_change:  # The commit may have named one that ``target`` does not.
        return None
    return format_apply_command(name, run.plan_checksum, run.policy, target)


async def _wait_for_intake(context: Context, receipt: Receipt, *cancel: asyncio.Event) -> BindingRow:
    """Return the run's binding as soon as its commit is in the inbox."""
    ledger = await context.get_ledger()
    subject = f"the commit of run {receipt.run_id} (message {receipt.message})"
    timeout = 4 * context.settings.kafka.timeout
    started_at, notified = time.monotonic(), False
    while True:
        row = await ledger.get_binding(receipt.binding)
        if row is not None and await ledger.get_run_commit(row.id, receipt.run_id) is not None:
            return row
        if receipt.message:  # The commit went to Kafka, where the intake may have refused it.
            topic, partition, offset = receipt.message.split("/")
            location = MessageLocation(topic, int(partition), int(offset))
            if reason := await ledger.get_message_refusal(location, receipt.message_body):
                raise RefusalError(
                    f"The intake refused {subject}.",
                    checked=subject,
                    expected="a valid commit",
                    found=reason,
                    next_action="fix the cause and commit again; nothing was written",
                )
        elapsed = time.monotonic() - started_at
        if elapsed > timeout or any(event.is_set() for event in cancel):
            raise UnavailableError(
                f"No intake consumed {subject} within {elapsed:.0f} s.",
                next_action="start `apply-ledger work` with these brokers; it is safe to commit again",
            )
        if elapsed > _INTAKE_NOTICE_DELAY and not notified:
            notified = True
            context.reporter.info(f"Waiting for `apply-ledger work` to consume {subject}.")
        await asyncio.sleep(0.1)


async def _write_or_follow(
    context: Context,
    row: BindingRow,
    run_id: str,
    target: Target,
    stop: asyncio.Event,
    detach: asyncio.Event,
    *,
    may_write: bool,
) -> bool:
    """Drive a run to its end, and return whether it had anything left to do."""
    from ledger.app.runs.local_writer import RunWaiter, create_writer  # Reading runs does not need the writer.

    ledger = await context.get_ledger()
    with context.reporter.progress("operations") as report_progress:
        waiter = RunWaiter(ledger, context.reporter, row.id, run_id, report_progress)
        was_pending = await waiter.is_pending()
        if was_pending:
            await waiter.report_queue()
        writer = None
        if may_write and not ledger.is_committer:
            destination = resolve_run_destination(context, row.binding, run_id, target)
            dsns = await context.get_dsns()
            writer = create_writer(context, dsns.writer, destination, WriterHooks(on_progress=waiter.observe))
        elif may_write and was_pending and not await ledger.is_served(row):
            context.reporter.warning(f"This login cannot write. Waiting for `apply-ledger work` on {row.binding}.")
        await waiter.wait(writer, actor=context.principal.name, stop=stop, detach=detach)
    return was_pending


async def _update_files(context: Context, run: Run) -> None:
    """Write the result into the run's directory, if this host has it. The result is in the ledger regardless."""
    from ledger.app.runs.local_writer import update_run_directory

    if run.commit is None:
        return
    try:
        with suppress(NotFoundError):
            update_run_directory(find_run_directory(context.settings.cache_dir, run.commit.artifact), run)
    except (ApplyLedgerError, OSError) as error:
        context.reporter.warning(f"The files of run {run.run_id} could not be updated: {error}")


async def _load_run(context: Context, row: BindingRow, run_id: str) -> Run:
    ledger = await context.get_ledger()
    run = await ledger.get_run(row.id, run_id, with_operation_ids=True)
    if run is None:
        raise NotFoundError(
            f"There is no run {run_id} on {row.binding}.", next_action="list the runs with `apply-ledger runs`"
        )
    return _add_review_url(context, run)


def _add_review_url(context: Context, run: Run) -> Run:
    if run.state is not RunState.WAITING and not run.duplicate_of:
        return run
    url = context.settings.build_review_url(run.binding_id, run.duplicate_of or run.run_id)
    return run.model_copy(update={"review_url": url})
