"""The options of ``apply --dry-run``."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from ledger.cli.options import allow_only, require_with

_PANEL = "Dry run"
_DESTINATION_OPTIONS = ("--url", "--branch", "--allow-destination-change")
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
    allow_only(
        context,
        "--dry-run",
        "--expected-checksum",
        "--config-file",
        "--freshness",
        "--allow-deletes",
        *_DESTINATION_OPTIONS,
        *_DRY_RUN_OPTIONS,
    )
    for option in _DRY_RUN_OPTIONS:
        require_with(context, option, "--dry-run")
