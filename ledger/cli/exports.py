"""The options that let ``history``, ``blame`` and ``replay`` read an exported ledger instead of the database."""

from pathlib import Path
from typing import Annotated

import typer

from ledger.app.reports.history import ExportInput
from ledger.cli.options import OptionGroup, build_unused_option_error, require_with

VERIFY_OPTIONS = ("--key", "--checkpoint", "--accept-unsigned")


def _select_export(
    folder: Annotated[
        Path | None,
        typer.Option(
            "--export", metavar="DIR", help="Verify the export in this folder, and read it instead of the database."
        ),
    ] = None,
    key: Annotated[
        list[str] | None,
        typer.Option(
            "--key",
            metavar="KEY",
            help="A trusted public key, or key file, for verifying the export. Requires --export.",
        ),
    ] = None,
    checkpoint: Annotated[
        list[Path] | None,
        typer.Option(
            "--checkpoint",
            metavar="FILE",
            help="A signed checkpoint file to verify the export against. Requires --export.",
        ),
    ] = None,
    accept_unsigned: Annotated[
        bool,
        typer.Option(
            "--accept-unsigned", help="Accept an export even if its newest events are not signed. Requires --export."
        ),
    ] = False,
) -> ExportInput | None:
    return None if folder is None else ExportInput(folder, checkpoint or [], key or [], accept_unsigned)


ExportOptions = Annotated[ExportInput | None, OptionGroup(_select_export)]


def check_export_options(
    context: typer.Context, export: ExportInput | None, url: str | None, branch: str | None
) -> None:
    """Raise ``UsageError`` for a verification option without --export, or for --url or --branch with --export."""
    for option in VERIFY_OPTIONS:
        require_with(context, option, "--export")
    if export is not None and (url or branch):
        raise build_unused_option_error("--url" if url else "--branch", "with --export")
