"""The ``init`` command."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Annotated, Literal

import typer

from ledger.cli.output import print_line, print_next
from producers.config.starter import write_starter


def register(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command("init")(init)


def init(
    config_file: Annotated[Path, typer.Option("--config-file", help="The file to create.")] = Path("config.yml"),
    source: Annotated[
        Literal["netbox", "nautobot"], typer.Option("--source", help="The system to read from.")
    ] = "netbox",
) -> None:
    """Write a commented starting configuration for a sync. An existing file is never overwritten."""
    write_starter(config_file, source)
    print_line(f"Created {config_file}. Edit its URLs, and set {source.upper()}_TOKEN and INFRAHUB_API_TOKEN.")
    print_next(f"apply-ledger sync --config-file {shlex.quote(str(config_file))}")
