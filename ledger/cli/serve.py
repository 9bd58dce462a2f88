"""The ``serve`` and ``token`` commands."""

from __future__ import annotations

import asyncio
import socket
from dataclasses import asdict
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ledger.app import tokens
from ledger.app.context import Context
from ledger.app.tokens import Role
from ledger.cli.invocation import call_app, create_stop_event
from ledger.cli.options import OutputOption
from ledger.cli.output import OutputFormat, print_next, stderr, write_document, write_records, write_rows
from ledger.core.errors import UsageError
from ledger.core.exit_codes import ExitCode

if TYPE_CHECKING:
    from ledger.core.http_server import Certificate

DEFAULT_PORT = 8400
MAX_DAYS = 3650
COLUMNS = ("token_id", "name", "role", "state", "created_at", "expires_at", "last_used_at", "created_by")

token_commands = typer.Typer(help="Create, list and revoke tokens of the HTTP API.", no_args_is_help=True)


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command("serve")(serve)
    app.add_typer(token_commands, name="token")


def serve(
    context: typer.Context,
    host: Annotated[str, typer.Option("--host", help="Address to listen on.")] = "127.0.0.1",
    port: Annotated[int, typer.Option("--port", min=0, max=65535, help="Port; 0 selects a free one.")] = DEFAULT_PORT,
    local: Annotated[bool, typer.Option("--local", help="Disable authentication. Requires a loopback host.")] = False,
    read_only: Annotated[bool, typer.Option("--read-only", help="Reject commit, resume and stop requests.")] = False,
    certificate: Annotated[
        Path | None, typer.Option("--tls-certificate", help="PEM file with the certificate chain.")
    ] = None,
    key: Annotated[Path | None, typer.Option("--tls-key", help="PEM file with the private key.")] = None,
) -> int:
    """Serve the dashboard and the HTTP API until interrupted. Requests need a token unless --local is given.

    The server queues commands but does not execute them. Run `work` for that.
    """
    from ledger.core.http_server import Certificate, listen

    if (certificate is None) != (key is None):
        raise UsageError("--tls-certificate and --tls-key must be used together.", next_action="pass both files")
    tls = Certificate(certificate, key) if certificate and key else None
    run = partial(run_server, local=local, read_only=read_only, tls=tls)
    with listen(host, port, local=local) as listener:
        call_app(context, lambda app: run(app, listener, create_stop_event()), traced=True)
    stderr.print("Server stopped.")
    return ExitCode.DONE


async def run_server(
    app: Context,
    listener: socket.socket,
    stop: asyncio.Event,
    *,
    local: bool,
    read_only: bool = False,
    tls: Certificate | None = None,
) -> None:
    """Print the address and how to log in, then serve the dashboard and the API until ``stop`` is set."""
    # Imported here so that the token commands do not load the web framework.
    from ledger.core.http_server import get_listener_url, is_loopback, serve_until
    from ledger.web.application import Connections, open_app

    settings = app.settings
    reporter = app.reporter
    dsns = await app.get_dsns()
    connections = Connections(reader=dsns.reader, writer=dsns.writer)
    async with open_app(connections, settings, commands=None if read_only else app, local=local) as web_app:
        url = get_listener_url(listener, tls=tls is not None)
        stderr.print(f"API: {url}/api/v1")
        stderr.print(f"Dashboard: {url}/")
        if tls is None and not settings.api.secure_cookies and not is_loopback(listener.getsockname()[0]):
            reporter.warning(
                "Tokens and pages are sent unencrypted. Pass --tls-certificate and --tls-key, or set"
                " api.secure_cookies if a proxy terminates TLS."
            )
        if local:
            access = "can read the ledger" if read_only else "has the operator role"
            reporter.warning(f"Authentication is disabled: every user of this machine {access}.")
        else:
            stderr.print("Log in with a token. To create one, run this in another terminal:")
            stderr.print("  apply-ledger token create NAME --role operator  # or reader, or approver")
        stderr.print("Press Ctrl-C to stop.")
        await serve_until(stop, web_app, listener, name="api", shutdown_timeout=5, certificate=tls)


@token_commands.command("create", short_help="Create a token and print it once.")
def create_token(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="The person or program that will use the token.")],
    role: Annotated[
        Role,
        typer.Option(
            "--role",
            help="reader: view runs; auditor: also events; operator: commit; approver: approve; trigger: webhooks.",
        ),
    ],
    days: Annotated[
        float | None,
        typer.Option("--expires-in", min=0.001, max=MAX_DAYS, help="Days until it expires; default: never."),
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Create a token for the HTTP API and print it. Only its digest is stored."""
    token = call_app(context, lambda app: tokens.create_token(app, name, role, days=days))
    expires_at = _format_value(token.expires_at)
    record = {
        "token_id": token.token_id,
        "token": token.text,
        "name": name,
        "role": role.value,
        "expires_at": expires_at,
    }
    if output is OutputFormat.JSON:
        write_document(record)
    elif output is OutputFormat.NDJSON:
        write_records([record], stream="token")
    else:
        typer.echo(token.text)
        stderr.print(f"Created {role.value} token {token.token_id} for {name}, valid until {expires_at or 'revoked'}.")
        stderr.print("Store it securely. It cannot be shown again.", style="yellow")
    return ExitCode.DONE


@token_commands.command("list", short_help="List tokens.")
def list_tokens(context: typer.Context, output: OutputOption = OutputFormat.TABLE) -> int:
    """List tokens, including revoked and expired ones. Their secrets are not stored and cannot be shown."""
    stored = call_app(context, lambda app: tokens.list_tokens(app))
    rows = [{name: _format_value(value) for name, value in asdict(token).items()} for token in stored]
    write_rows(rows, form=output, stream="tokens", columns=COLUMNS, total=len(rows), spare=("created_by", "created_at"))
    if not rows:
        stderr.print("There are no tokens.")
        print_next("apply-ledger token create NAME --role reader")
    return ExitCode.DONE


@token_commands.command("revoke", short_help="Revoke a token.")
def revoke_token(
    context: typer.Context, id_or_name: Annotated[str, typer.Argument(help="The token's ID or name.", metavar="TOKEN")]
) -> int:
    """Revoke a token immediately. It stays in the list, because events refer to it."""
    token = call_app(context, lambda app: tokens.revoke_token(app, id_or_name))
    stderr.print(f"Revoked token {token.token_id} ({token.name}).")
    return ExitCode.DONE


def _format_value(value: object) -> object:
    return value.isoformat(timespec="seconds") if isinstance(value, datetime) else value
