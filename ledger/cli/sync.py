"""The ``sync`` command."""

from __future__ import annotations

import asyncio
import signal
from typing import TYPE_CHECKING

import typer

from ledger.app.context import Context, describe_ledger
from ledger.app.lookup import get_replan_command
from ledger.app.plans import Plan, Review
from ledger.app.runs import WaitOptions
from ledger.cli.apply import AllowDeletesOption, FreshnessOption, OnCrashOption, OnUnknownOption
from ledger.cli.invocation import call_app, get_settings
from ledger.cli.options import (
    ActorOption,
    OutputOption,
    ReasonOption,
    WaitTimeoutOption,
    YesOption,
    ask,
    require_terminal,
    with_option_groups,
)
from ledger.cli.output import OutputFormat, get_stdout_console, print_line, print_next, stderr, write_result
from ledger.cli.plan import DetailOption, PlanningOptions, SourceOptions, print_summary
from ledger.cli.runs import show_result
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy

if TYPE_CHECKING:
    from ledger.app.sync import SyncResult

MAX_LISTED = 50
"""The summary names the objects to write if there are at most this many."""


def register(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command("sync")(sync)


@with_option_groups
def sync(
    context: typer.Context,
    selection: SourceOptions,
    flags: PlanningOptions,
    yes: YesOption = False,
    detail: DetailOption = False,
    reason: ReasonOption = "",
    actor: ActorOption = None,
    on_unknown: OnUnknownOption = "stop",
    on_crash: OnCrashOption = "resume",
    freshness: FreshnessOption = None,
    allow_deletes: AllowDeletesOption = False,
    wait_timeout: WaitTimeoutOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Plan, show the summary, ask for confirmation, and apply. If nothing is new, nothing is written or recorded."""
    from ledger.app.sync import run_sync  # The planner is slow to import, and the help does not need it.

    if not yes:
        require_terminal("the plan", "add --yes to apply without asking, or review first with `apply-ledger plan`")
    source = selection.to_source()
    policy = Policy(on_unknown=on_unknown, on_crash=on_crash, freshness=freshness, allow_deletes=allow_deletes)
    stop, detach = asyncio.Event(), asyncio.Event()

    def confirm(review: Review) -> bool:
        if output is OutputFormat.TABLE or detail or not yes:
            _print_plan(review, output, detail=detail)
        if not yes and not ask(f"Apply this plan to {review.plan.manifest.destination_binding}?"):
            return False
        stderr.print(f"Using {describe_ledger(get_settings(context))}", style="dim")
        # From here on, signals act as they do for `apply`.
        asyncio.get_running_loop().add_signal_handler(signal.SIGINT, stop.set)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, detach.set)
        return True

    async def run(app: Context) -> int:
        wait = WaitOptions(wait_timeout, stop, detach)
        result = await run_sync(
            app, source, flags.to_options(), confirm=confirm, reason=reason, policy=policy, wait=wait
        )
        return _print_result(app, result, output)

    return call_app(context, run, actor=actor, traced=True)


def _print_plan(review: Review, output: OutputFormat, *, detail: bool) -> None:
    console = get_stdout_console() if output is OutputFormat.TABLE else stderr
    counts = review.plan.summary.counts
    print_summary(review, console, detail=detail, listed=counts["create"] + counts["update"] <= MAX_LISTED)


def _print_result(app: Context, result: SyncResult, output: OutputFormat) -> int:
    """Print the result of a pass and return its exit code."""
    plan, table = result.plan, output is OutputFormat.TABLE
    write_result(result.model_dump(mode="json"), output, stream="sync")
    if result.run is not None:
        name = plan.run.removesuffix(plan.run_id) + result.run.run_id  # For a duplicate, this is the earlier run.
        if result.outcome == "duplicate":
            stderr.print(f"Run {result.run.run_id} has the same changes, so this plan was not committed.")
        show_result(result.run, name, table=table, plan_command=get_replan_command(app.settings.cache_dir, plan.run))
        return result.run.exit_code
    if result.outcome == "declined":
        stderr.print("Nothing was applied. The plan is saved.")
        print_next(f"apply-ledger show {plan.run} --detail")
        return ExitCode.REFUSED
    if table:
        _print_unchanged(plan)
    return ExitCode.DONE


def _print_unchanged(plan: Plan) -> None:
    labels = {"none": "unchanged", "skip": "skipped", "remove": "already recorded for deletion"}
    counts = [f"{plan.counts[action]:,} {label}" for action, label in labels.items() if plan.counts.get(action)]
    print_line(f"Nothing to apply: {', '.join(counts) or 'no objects match'}.")
    if count := plan.conflicts.get("open"):
        subject = "conflict is" if count == 1 else "conflicts are"
        print_line(f"{count:,} {subject} still open.")
    if count := plan.conflicts.get("overruled"):
        subject = "value is" if count == 1 else "values are"
        print_line(f"{count:,} {subject} overruled by a source with precedence.")
    if plan.conflicts:
        print_next(f"apply-ledger show {plan.run}")
