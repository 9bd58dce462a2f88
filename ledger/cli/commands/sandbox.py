"""The ``sandbox`` command."""

from __future__ import annotations

import os
import secrets
import sys
from pathlib import Path
from typing import Annotated

import typer

from ledger.cli.terminal.options import OutputOption
from ledger.cli.terminal.output import OutputFormat, print_next, stderr, write_record_line
from ledger.core.exit_codes import ExitCode


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command("sandbox")(sandbox)


def sandbox(
    schema: Annotated[
        Path, typer.Option("--schema", help="A saved response to GET /api/schema. examples/data has one.")
    ],
    host: Annotated[str, typer.Option("--host", help="Address to listen on.")] = "127.0.0.1",
    port: Annotated[int, typer.Option("--port", min=0, max=65535, help="Port. 0 picks a free one.")] = 8000,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Serve an in-memory Infrahub sandbox until Ctrl-C.

    The sandbox accepts the token in INFRAHUB_API_TOKEN. If that is not set, it generates and prints a token.
    """
    from consumers.sandbox.server import serve

    configured_token = os.environ.get("INFRAHUB_API_TOKEN", "").strip()
    token = configured_token or secrets.token_urlsafe(24)

    def announce(url: str) -> None:
        if output is not OutputFormat.TABLE:
            write_record_line({"url": url, "pid": os.getpid()})
            sys.stdout.flush()
        stderr.print(f"Serving a sandbox Infrahub at {url}; all data is lost when it stops.")
        if not configured_token:
            # The token is safe to print: it was just generated for this temporary server.
            print_next(f"export INFRAHUB_ADDRESS={url} INFRAHUB_API_TOKEN={token}")

    serve(host, port, schema, token, started=announce)
    return ExitCode.DONE
