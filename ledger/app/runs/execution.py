"""Read runs from the database, and wait for a run to end.

The waiting process either executes the run itself, or monitors the progress of another process.
"""

import asyncio
import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from consumers.writer.settings import WriterHooks
from ledger.app.context import Context
from ledger.app.destinations import Target, resolve_run_destination
from ledger.app.lookup import find_run_binding, find_run_directory, parse_run_id, parse_url_option
from ledger.app.runs.local_writer import RunWaiter, create_writer
from ledger.app.runs.submit import Receipt, build_receipt, select_run_binding
from ledger.app.settings import Settings
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError, NotFoundError
from ledger.database.log import BindingRow
from ledger.events.commit import Policy
from ledger.events.run_state import RunState
from ledger.lifecycle.run import Run
from ledger.store.runs import RunFilter


@dataclass(frozen=True, slots=True)
class WaitOptions:
    """When to give up waiting for a run.

    Prefer these to cancelling the task, which leaves the outcome of the operation in flight unknown.

    Attributes:
        timeout: Seconds after which the wait ends with ``UnavailableError``. The run stays open. This sets ``detach``.
        stop: Stops the run after the operation in flight if this process is the writer. Otherwise ends the wait.
        detach: Ends the wait after the operation in flight and leaves the run open.
        may_write: Whether this process may execute the run. If False, it only monitors the run.
    """

    timeout: float | None = None
    stop: asyncio.Event | None = None
    detach: asyncio.Event | None = None
    may_write: bool = True

    @property
    def is_interrupted(self) -> bool:
        """Whether ``stop`` or ``detach`` is set."""
        return any(event is not None and event.is_set() for event in (self.stop, self.detach))


async def find_waitable_run(context: Context, run: str, target: Target) -> Receipt | None:
    """Return a queued run's receipt, or None if this process could not write the run."""
    ledger = await context.get_ledger()
    run_id = parse_run_id(run)
    row = await select_run_binding(context, run_id, target)
    if not await _has_token_and_plan(context, row, run, target):
        return None
    return await build_receipt(ledger, row, run_id, None)


async def _has_token_and_plan(context: Context, row: BindingRow, run: str, target: Target) -> bool:
    """Return whether this process has what it needs to write a run: the destination's token and the plan's files."""
    ledger = await context.get_ledger()
    try:
        destination = resolve_run_destination(context, row.binding, run, target)
        destination.read_token(context.environ)  # Raises if there is none.
        commit = await ledger.inbox.get_run_commit(row.id, parse_run_id(run))
        if commit is not None and await ledger.uploads.has_files(commit):
            return True
        # The remainder of a partly rejected or withdrawn plan has no files. The writer reads it from the ledger.
        if not await ledger.approvals.is_remainder(row.id, parse_run_id(run)):
            find_run_directory(context.settings.cache_dir, run)  # Raises if the plan is on another host.
    except ConfigurationError, NotFoundError:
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
    return await load_run(context, await find_run_binding(ledger, run_id), run_id)


async def list_runs(context: Context, *, limit: int | None = None, omit_empty: bool = False) -> Sequence[Run]:
    """Return the runs of all destinations, newest first, without the IDs of their operations."""
    ledger = await context.get_existing_ledger()
    runs = await ledger.runs.list_all(RunFilter(omit_empty=omit_empty), limit=limit)
    return [add_review_url(context.settings, run) for run in runs]


def describe_missing_worker(binding: DestinationBinding) -> str:
    """Return the warning for a user with a token, who cannot start a worker."""
    return f"No worker serves {binding}, so the command waits. Ask the ledger's administrator to start a worker."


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
    """Return the shell command that applies a plan with a policy. An open run accepts only its original policy."""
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
    if run.policy.allow_destination_change:  # The commit may have named a destination other than ``target``.
        return None
    return format_apply_command(name, run.plan_checksum, run.policy, target)


async def write_or_follow(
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
    ledger = await context.get_ledger()
    with context.reporter.progress("operations") as report_progress:
        waiter = RunWaiter(ledger, context.reporter, row.id, run_id, report_progress)
        was_pending = await waiter.is_pending()
        if was_pending:
            await waiter.report_queue()
        writer = None
        if may_write:
            destination = resolve_run_destination(context, row.binding, run_id, target)
            dsns = await context.get_dsns()
            writer = create_writer(context, dsns.writer, destination, WriterHooks(on_progress=waiter.observe))
        await waiter.wait(writer, actor=context.principal.name, stop=stop, detach=detach)
    return was_pending


async def load_run(context: Context, row: BindingRow, run_id: str) -> Run:
    """Return a run of one destination with the IDs of its operations, or raise ``NotFoundError``."""
    ledger = await context.get_ledger()
    run = await ledger.runs.get(row.id, run_id, with_operation_ids=True)
    if run is None:
        raise NotFoundError(
            f"There is no run {run_id} on {row.binding}.", next_action="list the runs with `apply-ledger runs`"
        )
    return add_review_url(context.settings, run)


def add_review_url(settings: Settings, run: Run) -> Run:
    """Return a run with the address of its review, if its changes wait for a decision."""
    if run.state is not RunState.WAITING and not run.duplicate_of:
        return run
    url = settings.build_review_url(run.binding_id, run.successor or run.duplicate_of or run.run_id)
    return run.model_copy(update={"review_url": url})
