"""The ``runs`` and ``runs show`` commands."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Any

import typer

from ledger.app.application import Application
from ledger.app.context import describe_ledger
from ledger.app.lookup import get_replan_command
from ledger.app.queries.models import BindingHead
from ledger.app.queries.run_models import RunView
from ledger.cli.terminal.invocation import call_app, get_settings
from ledger.cli.terminal.options import OutputOption, RunArgument
from ledger.cli.terminal.output import (
    OutputFormat,
    format_timestamp,
    print_next,
    stderr,
    write_document,
    write_records,
    write_rows,
)
from ledger.cli.terminal.runs import format_binding, show_result
from ledger.core.exit_codes import ExitCode

COLUMNS = (
    "run",
    "state",
    "source",
    "destination",
    "planned",
    "applied",
    "skipped",
    "failed",
    "unknown",
    "queued",
    "committed_at",
)
OPTIONAL_COLUMNS = ("committed_at", "skipped", "destination", "planned")
"""Dropped in this order on a narrow terminal. The time goes first, because run IDs start with a timestamp."""

runs = typer.Typer(help="List runs, newest first; `runs show RUN` shows one.", invoke_without_command=True)


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.add_typer(runs, name="runs")


@runs.callback()
def list_runs(
    context: typer.Context,
    limit: Annotated[int, typer.Option("--limit", min=1, help="Maximum number of runs.")] = 20,
    output: OutputOption = OutputFormat.TABLE,
) -> int | None:
    """List runs, newest first."""
    if context.invoked_subcommand is not None:
        return None
    all_runs, bindings = call_app(context, _load_runs_and_bindings)
    hidden = set() if len(bindings) > 1 else {"destination"}
    if output is OutputFormat.TABLE:
        stderr.print(describe_ledger(get_settings(context)), style="dim")
        for binding in bindings:
            open_commands = sum(len(run.open_commands) for run in all_runs if run.binding_id == binding.id)
            stderr.print(format_binding(binding, open_commands))
        rows = [_build_table_row(run) for run in all_runs[:limit]]
        if not any(row["queued"] for row in rows):
            hidden.add("queued")
    else:
        rows = [run.model_dump(mode="json") for run in all_runs[:limit]]
    columns = [column for column in COLUMNS if column not in hidden]
    write_rows(rows, form=output, stream="runs", columns=columns, total=len(all_runs), spare=OPTIONAL_COLUMNS)
    for run in all_runs if output is OutputFormat.TABLE else ():
        if run.review_url:
            stderr.print(f"Waiting for approval: {run.review_url}", markup=False, soft_wrap=True)
    if not rows:
        stderr.print("Nothing has been committed to this ledger yet.")
        print_next("apply-ledger plan --config-file FILE")
    return ExitCode.DONE


@runs.command("show", short_help="Show the result of a run.")
def show_run(context: typer.Context, run: RunArgument, output: OutputOption = OutputFormat.TABLE) -> int:
    """Show a run with its outcome counts, timeline and errors."""
    result = call_app(context, lambda app: app.runs.get(run))
    if output is OutputFormat.JSON:
        write_document(result.model_dump(mode="json"))
    elif output is OutputFormat.NDJSON:
        write_records([result.model_dump(mode="json")], stream="run-summary")
    else:
        show_result(result, run, table=True, fresh=get_replan_command(get_settings(context).cache_dir, run))
    return ExitCode.DONE


async def _load_runs_and_bindings(app: Application) -> tuple[Sequence[RunView], Sequence[BindingHead]]:
    return await app.runs.list(), await app.runs.list_bindings()


def _build_table_row(run: RunView) -> dict[str, Any]:
    queued = ", ".join(f"{item.kind} by {item.by}" for item in run.queued_commands if item.kind != "commit")
    return {**dict(run), "state": run.status, "queued": queued, "committed_at": format_timestamp(run.committed_at)}
