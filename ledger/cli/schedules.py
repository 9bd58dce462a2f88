"""The ``syncs`` command and its subcommands."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated

import typer

from ledger.app import schedules
from ledger.app.context import require_ledger
from ledger.app.settings import Settings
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
    settings = get_settings(context)
    if not settings.sync:
        require_ledger(settings)
    statuses = call_app(context, schedules.list_syncs)
    if output is not OutputFormat.TABLE:
        write_rows([status.model_dump(mode="json") for status in statuses], form=output, stream="syncs", columns=())
        return
    rows = [{key: _format_value(value) for key, value in status} for status in statuses]
    write_rows(rows, form=output, stream="syncs", columns=COLUMNS, spare=("url", "schedule", "branch", "next_pass"))
    for status in statuses:
        for note in _list_notes(settings, status):
            print_line(f"{status.name}: {note}")


def _format_value(value: object) -> object:
    return f"{value:%Y-%m-%dT%H:%MZ}" if isinstance(value, datetime) else value


def _list_notes(settings: Settings, status: schedules.SyncStatus) -> list[str]:
    notes = []
    if status.paused:
        notes.append(f"Paused by {status.paused_by}. {status.pause_reason}")
    if status.error:
        notes.append(status.error)
    if status.binding_id and status.waiting_run:
        notes.append(f"Review {settings.build_review_url(status.binding_id, status.waiting_run)}")
    if status.skipped:
        notes.append(f"The last pass skipped {status.skipped:,} of its objects.")
    notes += [f"Warning: {warning}" for warning in status.warnings]
    if status.schedule and not status.served:
        notes.append(_describe_unserved(status.name))
    return notes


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
