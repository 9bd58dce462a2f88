"""``runs`` and ``runs show``: state and results of committed plans, from the projection."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Any

import typer

from ledger.app.context import describe_ledger, get_dsns, require_ledger
from ledger.app.lookup import find_run_binding, get_replan_command, parse_run_id
from ledger.app.queries.models import BindingHead
from ledger.app.queries.run_models import Run, RunView
from ledger.app.runs import load_run, load_runs, update_projections
from ledger.cli.terminal.invocation import get_settings, run_async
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

if TYPE_CHECKING:
    from ledger.settings.installation import Settings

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
    "waiting",
    "committed_at",
)
SPARE = ("committed_at", "skipped", "destination", "planned")
"""The first one first: a run's id begins with the time at which it was planned, and newer runs stand first."""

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
    settings = get_settings(context)
    require_ledger(settings)
    rows, bindings = run_async(_overviews(settings))
    shown = [run.model_dump(mode="json") for run in rows[:limit]]
    left_out = set() if len(bindings) > 1 else {"destination"}
    if output is OutputFormat.TABLE:
        stderr.print(describe_ledger(settings), style="dim")
        for binding in bindings:
            stderr.print(
                format_binding(binding, sum(len(run.open_commands) for run in rows if run.binding_id == binding.id))
            )
        shown = [_build_table_row(run) for run in rows[:limit]]
        if not any(row["waiting"] for row in shown):
            left_out.add("waiting")
    columns = [column for column in COLUMNS if column not in left_out]
    write_rows(shown, form=output, stream="runs", columns=columns, total=len(rows), spare=SPARE)
    if not rows:
        stderr.print("nothing has been committed to this ledger yet")
        print_next("apply-ledger plan --config-file FILE")
    return ExitCode.DONE


@runs.command("show", short_help="Show one run: counts, positions, what failed.")
def show_run(context: typer.Context, run: RunArgument, output: OutputOption = OutputFormat.TABLE) -> int:
    """Show one run: counts that add up to its plan, positions, what failed, what it overwrote."""
    settings = get_settings(context)
    require_ledger(settings)
    result = run_async(_one(settings, parse_run_id(run)))
    if output is OutputFormat.JSON:
        write_document(result.model_dump(mode="json"))
    elif output is OutputFormat.NDJSON:
        write_records([result.model_dump(mode="json")], stream="run-summary")
    else:
        show_result(result, run, table=True, fresh=get_replan_command(settings.cache_dir, run))
    return ExitCode.DONE


def _build_table_row(run: RunView) -> dict[str, Any]:
    waiting = ", ".join(f"{item.kind} by {item.by}" for item in run.queued_commands if item.kind != "commit")
    return {**dict(run), "state": run.status, "waiting": waiting, "committed_at": format_timestamp(run.committed_at)}


async def _overviews(settings: Settings) -> tuple[list[RunView], list[BindingHead]]:
    from ledger.app.queries.views import build_binding_head
    from ledger.store.ledger import ApiLedger

    dsns = await get_dsns(settings)
    await update_projections(dsns)
    async with await ApiLedger.open(dsns.reader) as ledger:
        return await load_runs(ledger), [build_binding_head(row) for row in await ledger.list_bindings()]


async def _one(settings: Settings, run_id: str) -> Run:
    from ledger.store.ledger import ApiLedger

    dsns = await get_dsns(settings)
    async with await ApiLedger.open(dsns.reader) as ledger:
        row = await find_run_binding(ledger, run_id)
        return await load_run(dsns, ledger, row.binding, run_id)
