"""The ``sync`` and ``init`` commands."""

from __future__ import annotations

import asyncio
import shlex
import signal
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from ledger.app.context import describe_ledger
from ledger.app.lookup import get_replan_command
from ledger.cli import options
from ledger.cli.invocation import call_app, get_settings
from ledger.cli.options import ask, require_terminal
from ledger.cli.output import OutputFormat, get_stdout_console, print_line, print_next, stderr, write_result
from ledger.cli.plan import print_summary
from ledger.cli.runs import show_result
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy

if TYPE_CHECKING:
    from ledger.app import Application
    from ledger.app.plans import Review
    from ledger.app.sync import SyncResult

MAX_LISTED = 50
"""The summary names the objects to write if there are at most this many."""


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command("sync")(sync)
    app.command("init")(init)


def sync(
    context: typer.Context,
    name: options.NameOption = None,
    config_file: options.ConfigFileOption = None,
    directory: options.DirectoryOption = None,
    document: options.DocumentOption = None,
    url: options.DocumentUrlOption = None,
    branch: options.SyncBranchOption = None,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Apply without asking. Required in scripts.")] = False,
    detail: Annotated[bool, typer.Option("--detail", help="Show every resource with its fields.")] = False,
    source_setting: options.SourceSettingOption = None,
    continue_on_error: options.ContinueOnErrorOption = False,
    allow_rowcount_drop: options.AllowDropOption = False,
    allow_rowcount_drop_of: options.AllowDropOfOption = None,
    concurrent_load: options.ConcurrentLoadOption = True,
    full_extract: options.FullExtractOption = False,
    on_conflict: options.OnConflictOption = "skip",
    force_conflicts: options.ForceConflictsOption = False,
    confirm_renames: options.ConfirmRenamesOption = False,
    rebind_rows: options.RebindRowsOption = False,
    prune: options.PruneOption = False,
    prune_adopted: options.PruneAdoptedOption = False,
    confirm_prune: options.ConfirmPruneOption = False,
    reason: options.ReasonOption = "",
    actor: options.ActorOption = None,
    on_unknown: options.OnUnknownOption = "stop",
    on_crash: options.OnCrashOption = "resume",
    freshness: options.FreshnessOption = None,
    allow_deletes: options.AllowDeletesOption = False,
    wait_timeout: options.WaitTimeoutOption = None,
    output: options.OutputOption = OutputFormat.TABLE,
) -> int:
    """Plan, show the summary, ask for confirmation, and apply. If nothing is new, nothing is written or recorded."""
    if not yes:
        require_terminal("the plan", "add --yes to apply without asking, or review first with `apply-ledger plan`")
    stop, detach = asyncio.Event(), asyncio.Event()

    async def run(app: Application) -> int:
        result = await app.syncs.run(
            options.select_document(context, document, name, url)
            or options.select_config(app, name, config_file, directory),
            confirm=partial(_confirm, context, stop, detach, yes=yes, detail=detail, output=output),
            branch=branch,
            source_settings=options.parse_source_settings(source_setting or []),
            continue_on_error=continue_on_error,
            allow_rowcount_drop=allow_rowcount_drop,
            allow_rowcount_drop_of=allow_rowcount_drop_of or (),
            concurrent_load=concurrent_load,
            full_extract=full_extract,
            on_conflict=on_conflict,
            force_conflicts=force_conflicts,
            confirm_renames=confirm_renames,
            rebind_rows=rebind_rows,
            prune=prune,
            prune_adopted=prune_adopted,
            confirm_prune=confirm_prune,
            reason=reason,
            actor=actor,
            policy=Policy(on_unknown=on_unknown, on_crash=on_crash, freshness=freshness, allow_deletes=allow_deletes),
            wait_timeout=wait_timeout,
            stop=stop,
            detach=detach,
        )
        return _print_result(app, result, output)

    return call_app(context, run, traced=True)


def init(
    context: typer.Context,
    config_file: Annotated[Path, typer.Option("--config-file", help="The file to create.")] = Path("config.yml"),
    source: Annotated[
        Literal["netbox", "nautobot"], typer.Option("--source", help="The system to read from.")
    ] = "netbox",
) -> None:
    """Write a commented starting configuration for a sync. An existing file is never overwritten."""
    call_app(context, lambda app: asyncio.to_thread(app.syncs.init, config_file, source=source))
    print_line(f"Created {config_file}. Edit its URLs, and set {source.upper()}_TOKEN and INFRAHUB_API_TOKEN.")
    print_next(f"apply-ledger sync --config-file {shlex.quote(str(config_file))}")


def _confirm(
    context: typer.Context,
    stop: asyncio.Event,
    detach: asyncio.Event,
    review: Review,
    *,
    yes: bool,
    detail: bool,
    output: OutputFormat,
) -> bool:
    """Show a plan and return whether to apply it."""
    if output is OutputFormat.TABLE or detail or not yes:
        console = get_stdout_console() if output is OutputFormat.TABLE else stderr
        counts = review.plan.summary.counts
        print_summary(review, console, detail=detail, listed=counts["create"] + counts["update"] <= MAX_LISTED)
    if not (yes or ask(f"Apply this plan to {review.plan.manifest.destination_binding}?")):
        return False
    stderr.print(f"Using {describe_ledger(get_settings(context))}", style="dim")
    # From here on, signals act as they do for `apply`.
    asyncio.get_running_loop().add_signal_handler(signal.SIGINT, stop.set)
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, detach.set)
    return True


def _print_result(app: Application, result: SyncResult, output: OutputFormat) -> int:
    """Print the result of a pass and return its exit code."""
    plan, table = result.plan, output is OutputFormat.TABLE
    write_result(result.model_dump(mode="json"), output, stream="sync")
    if result.run is not None:
        name = plan.run.removesuffix(plan.run_id) + result.run.run_id
        if result.outcome == "duplicate":
            stderr.print(f"Run {result.run.run_id} has the same changes, so this plan was not committed.")
        show_result(result.run, name, table=table, fresh=get_replan_command(app.settings.cache_dir, plan.run))
        return result.run.exit_code
    if result.outcome == "declined":
        stderr.print("Nothing was applied. The plan is saved.")
        print_next(f"apply-ledger show {plan.run} --detail")
        return ExitCode.REFUSED
    if table:
        labels = {"none": "unchanged", "skip": "skipped", "remove": "already recorded for deletion"}
        counts = [f"{plan.counts[action]:,} {label}" for action, label in labels.items() if plan.counts.get(action)]
        print_line(f"Nothing to apply: {', '.join(counts) or 'no objects match'}.")
        if count := plan.conflicts.get("open"):
            print_line(f"{count:,} conflict{' is' if count == 1 else 's are'} still open.")
        if count := plan.conflicts.get("overruled"):
            print_line(f"{count:,} value{' is' if count == 1 else 's are'} overruled by a source with precedence.")
        if plan.conflicts:
            print_next(f"apply-ledger show {plan.run}")
    return ExitCode.DONE
