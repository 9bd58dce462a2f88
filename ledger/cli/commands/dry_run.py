"""The ``--dry-run`` mode of the ``apply`` command."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from ledger.cli.terminal.invocation import call_app
from ledger.cli.terminal.output import OutputFormat
from ledger.cli.terminal.simulation import write_dry_run
from ledger.cli.terminal.usage import allow_only, require_with
from ledger.core.exit_codes import ExitCode

_PANEL = "Dry run"
_DRY_RUN_OPTIONS = ("--schema", "--detail", "--kind")

DryRunOption = Annotated[
    bool,
    typer.Option(
        "--dry-run",
        help="Apply to an in-memory copy of the destination. Nothing is written or recorded.",
        rich_help_panel=_PANEL,
    ),
]
SchemaOption = Annotated[
    Path | None,
    typer.Option("--schema", help="Work offline with this saved response of GET /api/schema.", rich_help_panel=_PANEL),
]
DetailOption = Annotated[
    bool, typer.Option("--detail", help="List each operation with old and new values.", rich_help_panel=_PANEL)
]
KindOption = Annotated[
    str | None, typer.Option("--kind", help="List only operations on this kind.", rich_help_panel=_PANEL)
]


def check_dry_run_options(context: typer.Context) -> None:
    """Raise ``UsageError`` if the options of a dry run and of a real apply are mixed."""
    allow_only(context, "--dry-run", "--expected-checksum", "--config-file", *_DRY_RUN_OPTIONS)
    for option in _DRY_RUN_OPTIONS:
        require_with(context, option, "--dry-run")


def run_dry_run(
    context: typer.Context,
    run: str,
    checksum: str | None,
    config_file: Path | None,
    output: OutputFormat,
    *,
    schema: Path | None,
    kind: str | None,
    detail: bool,
) -> int:
    """Run a dry run, print its result and return the exit code."""
    result = call_app(
        context,
        lambda app: app.simulation.dry_run(
            run, expected_checksum=checksum, config_file=config_file, schema_file=schema, kind=kind
        ),
    )
    write_dry_run(result, output, detail=detail)
    return ExitCode.DONE if result.passed else ExitCode.STOPPED_UNWRITTEN
