"""The ``revert`` command, which undoes a run, a part of a run, or a ticket in all of its runs."""

import asyncio
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Annotated

import typer

from ledger.app.apply import apply_plan
from ledger.app.context import Context
from ledger.app.destinations import Target
from ledger.app.lookup import get_replan_command
from ledger.app.operator_backend import get_operator_backend
from ledger.app.planning.review import review_plan
from ledger.app.runs.execution import WaitOptions, format_apply_command
from ledger.app.runs.revert_filter import RevertFilter
from ledger.app.runs.submit import validate_reason
from ledger.app.ticket_runs import TicketRun, list_ticket_runs
from ledger.cli.invocation import call_app
from ledger.cli.options import (
    OBJECT_FORMS,
    RUN_HELP,
    ActorOption,
    OutputOption,
    ReasonOption,
    VerboseOption,
    ask,
    build_unused_option_error,
    expand_run,
    require_terminal,
    with_option_groups,
)
from ledger.cli.output import (
    OutputFormat,
    format_time,
    get_stdout_console,
    print_error,
    print_next,
    stderr,
    write_rows,
)
from ledger.cli.plan import DetailedExitcodeOption, PlanView, get_detailed_exit_code, print_saved_plan
from ledger.cli.runs import print_advice, print_run, suggest_target
from ledger.cli.targets import DestinationAndFileOptions
from ledger.core.errors import ApplyLedgerError, NothingSelectedError, UsageError
from ledger.core.exit_codes import ExitCode
from ledger.core.text import escape_text, format_count
from ledger.events.commit import Policy
from ledger.events.run_state import RunState
from ledger.lifecycle.run import Run
from producers.planner.result import Plan


@with_option_groups
def revert(
    context: typer.Context,
    *,
    run: Annotated[str | None, typer.Argument(metavar="RUN", callback=expand_run, help=RUN_HELP)] = None,
    target: DestinationAndFileOptions,
    only: Annotated[
        list[str] | None,
        typer.Option(
            "--only",
            metavar="KIND|OBJECT",
            help="Undo only the changes to this kind, or to this object and its parts, such as a switch and its ports. "
            f"Identify an object by {OBJECT_FORMS}. Repeatable.",
        ),
    ] = None,
    only_reason: Annotated[
        str | None,
        typer.Option(
            metavar="TEXT",
            help="Undo only the changes that `history --reason` finds, such as a ticket's. Without RUN, undo them in "
            "every run.",
        ),
    ] = None,
    only_actor: Annotated[
        str | None, typer.Option(metavar="NAME", help="Undo only the changes that `history --actor` finds.")
    ] = None,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Apply each revert without asking.")] = False,
    reason: ReasonOption = "",
    actor: ActorOption = None,
    detailed_exitcode: DetailedExitcodeOption = False,
    output: OutputOption = OutputFormat.TABLE,
    verbose: VerboseOption = False,
) -> int:
    """Undo a run, some of its changes, or a ticket. Show the plan, ask for confirmation, and apply it.

    Anything that has changed again since the run stays as it is. The rest is undone, and the exit code is 1.

    `revert --only-reason TICKET` undoes each run of the ticket, newest first. It stops at a revert that waits or fails,
    and the same command continues from there. A script must pass --yes.

    Unless you pass --yes, `revert RUN` only saves its plan for `apply` if it has no terminal, or is given --output or
    --detailed-exitcode.
    """
    where = RevertFilter(only or (), only_reason, only_actor)
    view = PlanView(output, verbose=verbose)
    if detailed_exitcode and (yes or run is None):
        raise build_unused_option_error("--detailed-exitcode", "with --yes" if yes else "without RUN")
    if run is None:
        _require_ticket(where)
        if not yes:
            require_terminal("the reverts", "add --yes to apply them without asking")

    is_attended = sys.stdin.isatty() and output is OutputFormat.TABLE and not detailed_exitcode
    if run is not None and not yes and not is_attended:
        if reason:
            raise UsageError(
                "--reason has no effect on a plan that is only saved.",
                next_action="add --yes to apply the plan, or give the reason to `apply`",
            )
        saved = call_app(context, lambda app: _save_plan(app, run, target, where, view))
        return get_detailed_exit_code(saved) if detailed_exitcode else ExitCode.DONE

    async def undo(app: Context) -> int:
        validate_reason(app, reason)
        reverts = _Reverts(app, where, view, reason, asks=not yes)
        exit_code = await (reverts.undo_ticket(target) if run is None else reverts.undo_run(run, target))
        if output is not OutputFormat.TABLE:
            write_rows([result.model_dump(mode="json") for result in reverts.results], output, stream="runs")
        return exit_code

    return call_app(context, undo, actor=actor, traced=True)


def _require_ticket(where: RevertFilter) -> None:
    if where.reason is None:
        raise UsageError(
            "Neither a run nor a ticket is given.",
            next_action="use `apply-ledger revert RUN`, or `apply-ledger revert --only-reason TICKET`",
        )
    if where.only:
        raise UsageError("--only needs a run.", next_action="give RUN, or omit --only to undo the whole ticket")


async def _save_plan(app: Context, run: str, target: Target, where: RevertFilter, view: PlanView) -> Plan:
    plan = await get_operator_backend(app).plan_revert(run, target, where)
    await print_saved_plan(app, plan, view, _select_apply_target(app, plan, target))
    return plan


def _select_apply_target(app: Context, plan: Plan, target: Target) -> Target:
    binding = plan.manifest.destination_binding
    if app.settings.server and binding:
        # The server has made this plan, and may know Infrahub under another address than this host.
        return suggest_target(binding.url)
    return Target(target.url)


@dataclass
class _Reverts:
    """The reverts of one command.

    Attributes:
        results: The runs of the reverts that have been committed.
        incomplete: The IDs of the reverted runs of which some selected changes stay.
    """

    app: Context
    where: RevertFilter
    view: PlanView
    reason: str
    asks: bool
    results: list[Run] = field(default_factory=list)
    incomplete: list[str] = field(default_factory=list)

    async def undo_run(self, run: str, target: Target) -> ExitCode:
        """Undo one run, and return the exit code."""
        stop_code = await self._plan_and_apply(run, target)
        final_code = self._report_incomplete()
        return stop_code or final_code

    async def undo_ticket(self, target: Target) -> ExitCode:
        """Undo the runs of the ticket until one is not applied, and return the exit code."""
        runs = await list_ticket_runs(self.app, self.where, target)
        _print_runs(runs)
        for number, (change, _) in enumerate(runs, start=1):
            stderr.print()
            stderr.print(f"Run {change.run_id} ({number} of {len(runs)})", style="bold")
            try:
                stop_code = await self._plan_and_apply(change.run_id, replace(target, binding_id=change.run_binding_id))
            except NothingSelectedError as error:
                # No retry would get past this run. Its changes are conflicts for the older reverts, so they stay.
                print_error(error)
                self.incomplete.append(change.run_id)
                continue
            except ApplyLedgerError as error:
                print_error(error)
                stop_code = error.exit_code
            if stop_code is not None:
                self._report_incomplete()
                stderr.print(f"Stopped at run {number} of {len(runs)}. To continue later, run the same command again.")
                return stop_code or ExitCode.APPROVAL_MISSING  # An open Proposed Change waits for a person too.
        return self._report_incomplete()

    async def _plan_and_apply(self, run: str, target: Target) -> ExitCode | None:
        """Return None once Infrahub has all that can be undone of a run. Otherwise return the code to exit with."""
        plan = await get_operator_backend(self.app).plan_revert(run, target, self.where)
        if plan.counts.get("skip") or plan.conflicts.get("changed"):
            self.incomplete.append(str(plan.manifest.reverts))
        is_table = self.view.output is OutputFormat.TABLE
        if is_table or self.asks:
            review = await review_plan(self.app, plan.run, is_new=True)
            self.view.print(review, get_stdout_console() if is_table else stderr)
        if not plan.needs_apply:
            return None

        policy = Policy(allow_deletes=plan.deletes_count > 0)
        apply_target = _select_apply_target(self.app, plan, target)
        if self.asks and not ask(f"Apply this revert to {plan.manifest.destination_binding}?"):
            stderr.print("This revert was not applied. Its plan is saved.")
            print_next(format_apply_command(plan.run, plan.plan_checksum, policy, apply_target))
            # REFUSED promises that nothing was written.
            return ExitCode.INTERRUPTED if self.results else ExitCode.REFUSED
        return await self._apply(plan, policy, apply_target)

    async def _apply(self, plan: Plan, policy: Policy, target: Target) -> ExitCode | None:
        with _handling_signals() as wait:
            result = await apply_plan(
                self.app,
                plan.run,
                expected_checksum=plan.plan_checksum,
                reason=self.reason,
                policy=policy,
                target=target,
                wait=wait,
            )
        self.results.append(result)
        if self.view.output is OutputFormat.TABLE:
            print_run(result, verbose=self.view.verbose, with_ids=self.view.verbose)
        settings = self.app.settings
        print_advice(settings, result, plan.run, get_replan_command(settings.cache_dir, plan.run), target)
        if result.state is not RunState.APPLIED or result.is_pending:
            return result.exit_code
        # A signal may have come too late for this run, but must keep the next one from starting.
        was_signalled = any(event is not None and event.is_set() for event in (wait.stop, wait.detach))
        return ExitCode.INTERRUPTED if was_signalled else None

    def _report_incomplete(self) -> ExitCode:
        """Name the runs of which some changes stay, and return the exit code for that."""
        for run_id in self.incomplete:
            stderr.print(f"Some changes of run {run_id} cannot be undone.", style="bold red")
        return ExitCode.ERROR if self.incomplete else ExitCode.DONE


def _print_runs(runs: Sequence[TicketRun]) -> None:
    stderr.print(f"This reason has changes in {format_count(len(runs), 'run')}, newest first:")
    has_several_destinations = len({(change.url, change.branch) for change, _ in runs}) > 1
    for change, objects in runs:
        destination = f" on {change.url} [{change.branch}]" if has_several_destinations else ""
        changed = f"{format_count(objects, 'object')} of {change.source}{destination}"
        stderr.print(escape_text(f"  {change.run_id}  {format_time(change.time)}  {changed}"))


@contextmanager
def _handling_signals() -> Iterator[WaitOptions]:
    """Let Ctrl-C stop a run and SIGTERM leave it open, as for ``apply``. Afterwards they end the command again."""
    loop = asyncio.get_running_loop()
    events = {signal.SIGINT: asyncio.Event(), signal.SIGTERM: asyncio.Event()}
    handlers = {number: signal.getsignal(number) for number in events}
    for number, event in events.items():
        loop.add_signal_handler(number, event.set)
    try:
        yield WaitOptions(stop=events[signal.SIGINT], detach=events[signal.SIGTERM])
    finally:
        for number, handler in handlers.items():
            loop.remove_signal_handler(number)
            signal.signal(number, handler)
