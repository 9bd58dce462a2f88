"""The ``syncs`` command and its subcommands."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated

import typer

from ledger.app import schedules
from ledger.app.context import require_ledger
from ledger.cli.invocation import call_app, get_settings
from ledger.cli.options import ActorOption, OutputOption
from ledger.cli.output import OutputFormat, print_line, print_warning, write_rows

COLUMNS = ("name", "state", "url", "branch", "schedule", "last_check", "last_change", "next_pass")
NameArgument = Annotated[str, typer.Argument(metavar="NAME", help="The name of the sync.")]

syncs = typer.Typer(help="Show the state of each sync, or control its schedule.", invoke_without_command=True)


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.add_typer(syncs, name="syncs")


@syncs.callback()
@syncs.command("list")
def list_syncs(context: typer.Context, output: OutputOption = OutputFormat.TABLE) -> None:
    """Show the state of each sync."""
    if context.invoked_subcommand is not None:
        return
    settings, table = get_settings(context), output is OutputFormat.TABLE
    if not settings.sync:
        require_ledger(settings)
    statuses = call_app(context, lambda app: schedules.list_syncs(app))
    rows = [
        {key: f"{value:%Y-%m-%dT%H:%MZ}" if isinstance(value, datetime) else value for key, value in status}
        if table
        else status.model_dump(mode="json")
        for status in statuses
    ]
    write_rows(rows, form=output, stream="syncs", columns=COLUMNS, spare=("url", "schedule", "branch", "next_pass"))
    for status in statuses if table else ():
        if status.paused:
            print_line(f"{status.name}: Paused by {status.paused_by}. {status.pause_reason}")
        if status.error:
            print_line(f"{status.name}: {status.error}")
        if status.binding_id and status.waiting_run:
            print_line(f"{status.name}: Review {settings.build_review_url(status.binding_id, status.waiting_run)}")
        if status.skipped:
            print_line(f"{status.name}: The last pass skipped {status.skipped:,} of its objects.")
        for warning in status.warnings:
            print_line(f"{status.name}: Warning: {warning}")
        if status.schedule and not status.served:
            print_line(f"{status.name}: {_describe_unserved(status.name)}")


@syncs.command()
def trigger(context: typer.Context, name: NameArgument) -> None:
    """Ask a worker for a pass now."""
    status = call_app(context, lambda app: schedules.trigger_sync(app, name))
    print_line(f"A pass of {name} is queued.")
    if not status.served:
        print_warning(_describe_unserved(name))


@syncs.command()
def pause(
    context: typer.Context,
    name: NameArgument,
    reason: Annotated[str, typer.Option("--reason", help="Shown while the sync is paused.")] = "",
    actor: ActorOption = None,
) -> None:
    """Stop scheduling a sync. A committed run continues."""
    call_app(context, lambda app: schedules.pause_sync(app, name, reason=reason), actor=actor)
    print_line(f"Sync {name} is paused.")


@syncs.command()
def unpause(context: typer.Context, name: NameArgument) -> None:
    """Schedule a paused sync again."""
    call_app(context, lambda app: schedules.unpause_sync(app, name))
    print_line(f"Sync {name} is scheduled.")


@syncs.command()
def forget(context: typer.Context, name: NameArgument) -> None:
    """Remove a retired sync and its status."""
    call_app(context, lambda app: schedules.forget_sync(app, name))
    print_line(f"Removed the status of {name}. Its runs and claims remain.")


def _describe_unserved(name: str) -> str:
    return f"No worker runs this schedule. Start `apply-ledger work`, or retire it: `apply-ledger syncs forget {name}`."
