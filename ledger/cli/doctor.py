"""The ``doctor`` command."""

from __future__ import annotations

from collections import Counter

import typer
from rich.text import Text

from ledger.app.context import Context
from ledger.app.doctor import CheckResult, check_installation
from ledger.app.inputs import Source, get_scheduled_source
from ledger.cli.invocation import call_app, get_settings
from ledger.cli.options import OutputOption, with_option_groups
from ledger.cli.output import OutputFormat, get_stdout_console, print_line, write_rows
from ledger.cli.plan import SourceOptions, SourceSelection
from ledger.core.exit_codes import ExitCode
from ledger.core.text import format_count

_LABELS = {"ok": ("ok    ", "green"), "warning": ("warn  ", "yellow"), "failed": ("FAIL  ", "bold red")}


def register(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command("doctor")(doctor)


@with_option_groups
def doctor(context: typer.Context, selection: SourceOptions, output: OutputOption = OutputFormat.TABLE) -> int:
    """Check the destinations, syncs, receivers, ledger and Kafka. Nothing is written, and no secret is shown.

    With --name or --config-file, check only that sync and the ledger, and read both ends to report the objects and
    columns that the mapping leaves out. The exit code is 1 if a check fails.
    """
    source = _select_source(context, selection)
    results: list[CheckResult] = []

    async def check(app: Context) -> None:
        async for result in check_installation(app, source):
            if output is OutputFormat.TABLE:
                _print_result(result, is_first=not results or results[-1].subject != result.subject)
            results.append(result)

    call_app(context, check)
    counts = Counter(result.status for result in results)
    if output is OutputFormat.TABLE:
        print_line(
            f"{counts['ok']} ok, {format_count(counts['warning'], 'warning')}, {counts['failed']} failed", "bold"
        )
    else:
        write_rows([result.model_dump() for result in results], form=output, stream="doctor", columns=())
    return ExitCode.ERROR if counts["failed"] else ExitCode.DONE


def _select_source(context: typer.Context, selection: SourceSelection) -> Source | None:
    """Return the one sync to check, if any. ``--name`` alone can also name a ``[[sync]]`` of the settings."""
    if selection == SourceSelection():
        return None
    for entry in get_settings(context).sync:
        if selection == SourceSelection(name=entry.name):
            return get_scheduled_source(entry)
    return selection.to_source()


def _print_result(result: CheckResult, *, is_first: bool) -> None:
    if is_first:
        print_line(result.subject, "bold")
    get_stdout_console().print(Text.assemble("  ", _LABELS[result.status], result.message), soft_wrap=True)
    if result.next_action:
        print_line(f"        {result.next_action}")
