"""The commands that run and administer the service.

These commands are ``work``, ``up``, ``down``, ``migrate``, ``kafka``, ``serve`` and ``token``. The worker, the web
framework and the Kafka client are slow to load, so they are imported only inside the commands that need them.
"""

import asyncio
import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import asdict
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from ledger.app import tokens
from ledger.app.admin import database
from ledger.app.context import Context, get_current_user, get_embedded_server
from ledger.app.settings import Settings
from ledger.app.tokens import Role
from ledger.cli.invocation import call_app, create_stop_event, get_settings
from ledger.cli.options import OutputOption
from ledger.cli.output import (
    OutputFormat,
    format_time,
    print_next,
    print_table,
    print_warning,
    stderr,
    write_result,
    write_rows,
)
from ledger.core.errors import UsageError
from ledger.core.principal import Principal
from ledger.core.telemetry import log_notice
from ledger.database.migrate import get_schema_state
from ledger.store.tokens import StoredToken

if TYPE_CHECKING:
    from ledger.core.http_server import Certificate

HostOption = Annotated[
    str, typer.Option("--host", metavar="HOST", help="The address on which the dashboard and the API listen.")
]
PortOption = Annotated[
    int,
    typer.Option("--port", metavar="PORT", min=0, max=65535, help="The port to listen on. Use 0 to pick a free port."),
]
LocalOption = Annotated[
    bool, typer.Option("--local", help="Disable authentication. --host must be a loopback address.")
]
MetricsPortOption = Annotated[
    int | None,
    typer.Option(
        "--metrics-port",
        metavar="PORT",
        min=0,
        max=65535,
        help="Port for /metrics, /healthz and /readyz. Use 0 to pick a free port.",
    ),
]
MetricsHostOption = Annotated[
    str, typer.Option("--metrics-host", metavar="HOST", help="The address on which the metrics server listens.")
]

DEFAULT_PORT = 8400
MAX_TOKEN_DAYS = 3650
TOKEN_COLUMNS = ("token_id", "name", "role", "sources", "proof", "state", "expires_at", "last_used_at")
TOKEN_FIELDS = (
    *TOKEN_COLUMNS,
    "created_at",
    "created_by",
    "created_actor",
    "revoked_at",
    "revoked_by",
    "revoked_actor",
)
"""All that is shown of a token, in any format."""

kafka_commands = typer.Typer(help="Manage the Kafka topics for plan commits and ledger events.", no_args_is_help=True)
token_commands = typer.Typer(help="Create, list and revoke tokens of the HTTP API.", no_args_is_help=True)


def work(
    context: typer.Context,
    intake: Annotated[
        bool, typer.Option("--intake/--no-intake", help="Consume commits from Kafka, if it is configured.")
    ] = True,
    writers: Annotated[bool, typer.Option("--writers/--no-writers", help="Apply committed plans.")] = True,
    relay: Annotated[
        bool, typer.Option("--relay/--no-relay", help="Publish events to Kafka, if it is configured.")
    ] = True,
    schedules: Annotated[
        bool, typer.Option("--schedules/--no-schedules", help="Run the scheduled syncs and remove old runs.")
    ] = True,
    metrics_port: MetricsPortOption = None,
    metrics_host: MetricsHostOption = "127.0.0.1",
) -> None:
    """Run scheduled syncs and apply committed plans until SIGTERM."""
    from ledger.app.worker.service import ServiceOptions, run_service

    options = ServiceOptions(
        writers=writers,
        intake=intake,
        relay=relay,
        schedules=schedules,
        metrics_port=metrics_port,
        metrics_host=metrics_host,
    )

    async def run(app: Context) -> None:
        stop = create_stop_event()
        async with database.keep_running(app, stop):
            await run_service(app, options, stop)

    call_app(context, run, traced=True)
    log_notice("The service has stopped; the next writer will continue any unfinished runs.")


def up(
    context: typer.Context,
    host: HostOption = "127.0.0.1",
    port: PortOption = DEFAULT_PORT,
    local: LocalOption = False,
    metrics_port: MetricsPortOption = None,
    metrics_host: MetricsHostOption = "127.0.0.1",
) -> None:
    """Run the database, a worker and the dashboard until Ctrl-C."""
    from ledger.app.worker.service import ServiceOptions, run_service
    from ledger.core.http_server import get_listener_url, listen

    async def run(app: Context, listener: socket.socket) -> None:
        if "dashboard_url" not in app.settings.model_fields_set:  # Links to reviews then lead to this dashboard.
            app.settings = app.settings.model_copy(update={"dashboard_url": get_listener_url(listener)})
        stop = create_stop_event()
        dashboard = partial(_run_server, app, listener, local=local)
        async with database.stop_if_started(app), database.keep_running(app, stop):
            if not app.settings.restricts_destinations and not app.settings.sync:
                _print_sample_syncs()
            if not app.settings.destination and not app.settings.sync:
                app.reporter.warning(
                    "No destination is declared, so only the dashboard runs."
                    " Add a [[destination]] and a [[sync]] to apply-ledger.toml."
                )
                await dashboard(stop)
                return
            options = ServiceOptions(metrics_port=metrics_port, metrics_host=metrics_host, dashboard=dashboard)
            await run_service(app, options, stop)

    with (
        listen(host, port, local=local) as listener,
        _publish_url(get_settings(context), get_listener_url(listener)),
    ):
        call_app(context, lambda app: run(app, listener), traced=True)
    log_notice("Stopped. Unfinished runs continue at the next start.")


def _print_sample_syncs() -> None:
    """Print the settings that would run the configurations of the current folder."""
    from ledger.app.init.naming import list_syncs

    lines = []
    for config_file in list_syncs(Path()):
        name = json.dumps(str(config_file), ensure_ascii=False)
        lines += ["", "[[sync]]", f"config_file = {name}", 'schedule = "*/5 * * * *"']
    if lines:
        stderr.print(
            "No sync is scheduled. To schedule the syncs in this folder, press Ctrl-C, paste the following lines, "
            "and run `up` again:"
        )
        for line in ("cat >> apply-ledger.toml <<'END'", *lines, "END"):
            stderr.print(line, no_wrap=True)


def down(
    context: typer.Context,
    force: Annotated[
        bool, typer.Option("--force", help="Stop the database even if other processes are using it.")
    ] = False,
) -> None:
    """Stop the embedded database. Its data is kept, and the next command starts it again."""

    async def stop(app: Context) -> None:
        state = "is stopped" if await database.stop_embedded(app, force=force) else "was not running"
        stderr.print(f"The embedded database in {get_embedded_server(app.settings).status().folder} {state}.")

    asyncio.run(stop(Context(get_settings(context))))  # Opening the installation may connect to the database.


def migrate(
    context: typer.Context,
    status: Annotated[
        bool, typer.Option("--status", help="Show the state of the database and its schema without changing them.")
    ] = False,
) -> None:
    """Update the schema of the ledger's database. For an external PostgreSQL server, set APPLY_LEDGER_ADMIN_DSN."""
    call_app(context, _print_status if status else _migrate)


async def _migrate(app: Context) -> None:
    for name in await database.migrate_database(app):
        stderr.print(f"Applied {name}")
    stderr.print("The database is up to date.")
    if app.settings.admin_dsn is not None:
        print_next("make sure that the database user in APPLY_LEDGER_DSN has been granted the role ledger_writer")


async def _print_status(app: Context) -> None:
    dsn = app.settings.admin_dsn or app.settings.dsn
    if dsn is None:
        _print_embedded_status(app)
        return
    schema = await get_schema_state(dsn.get_secret_value())
    stderr.print(f"The database is at schema {schema.applied[-1] if schema.applied else 'none'}.")
    for name in schema.missing:
        stderr.print(f"  missing: {name}")
    if schema.missing:
        print_next("apply-ledger migrate")
    else:
        stderr.print("The schema is up to date.")


def _print_embedded_status(app: Context) -> None:
    server = get_embedded_server(app.settings).status()
    state = "is stopped" if server.exists else "does not exist yet"
    if server.pid:
        state = f"runs as process {server.pid}"
    stderr.print(f"The embedded database in {server.folder} {state}.")
    if server.pid and server.reader:
        stderr.print(f"To query it: psql '{server.reader}'", no_wrap=True)
        stderr.print(f"The password is the value of 'reader' in {server.credentials}")


@kafka_commands.command("init")
def init_kafka(context: typer.Context) -> None:
    """Create the missing topics, unless the consumer group belongs to another ledger. It is safe to run this again."""
    from ledger.app.admin.kafka import prepare_brokers

    created = call_app(context, prepare_brokers)
    for topic in created:
        stderr.print(f"Created topic {topic.name}.")
    if not created:
        stderr.print("All topics exist.")
    if any(topic.replicas == 1 for topic in created):
        print_warning("Each message has only one copy, which is lost if its broker's disk fails.")
    print_next("apply-ledger work")


def serve(
    context: typer.Context,
    host: HostOption = "127.0.0.1",
    port: PortOption = DEFAULT_PORT,
    local: LocalOption = False,
    read_only: Annotated[
        bool,
        typer.Option(
            "--read-only", help="Refuse all requests that would change something, such as commits and decisions."
        ),
    ] = False,
    certificate: Annotated[
        Path | None, typer.Option("--tls-certificate", metavar="FILE", help="PEM file with the certificate chain.")
    ] = None,
    key: Annotated[
        Path | None, typer.Option("--tls-key", metavar="FILE", help="PEM file with the private key.")
    ] = None,
) -> None:
    """Serve the dashboard and the HTTP API until interrupted. Requests need a token unless --local is given.

    The server queues commands but does not execute them. Run `work` for that.
    """
    from ledger.core.http_server import Certificate, get_listener_url, listen

    if (certificate is None) != (key is None):
        raise UsageError("--tls-certificate and --tls-key must be used together.", next_action="pass both files")
    tls = Certificate(certificate, key) if certificate and key else None

    async def run(app: Context, listener: socket.socket) -> None:
        stop = create_stop_event()
        async with database.keep_running(app, stop):
            await _run_server(app, listener, stop, local=local, read_only=read_only, tls=tls)

    with (
        listen(host, port, local=local) as listener,
        _publish_url(get_settings(context), get_listener_url(listener, tls=tls is not None)),
    ):
        call_app(context, lambda app: run(app, listener), traced=True)
    log_notice("Server stopped.")


@contextmanager
def _publish_url(settings: Settings, url: str) -> Iterator[None]:
    """Make the links of other commands lead to ``url`` during the block, unless the settings name an address."""
    if "dashboard_url" in settings.model_fields_set:
        yield
        return
    file = settings.dashboard_url_file
    with suppress(OSError):  # A server needs no writable folder.
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(url, encoding="utf-8")
    try:
        yield
    finally:
        with suppress(OSError):
            if file.read_text(encoding="utf-8") == url:  # Otherwise, a later server has written its own URL.
                file.unlink()


async def _run_server(
    app: Context,
    listener: socket.socket,
    stop: asyncio.Event,
    *,
    local: bool,
    read_only: bool = False,
    tls: Certificate | None = None,
) -> None:
    """Log the address and how to log in, then serve the dashboard and the API until ``stop`` is set."""
    from ledger.core.http_server import get_listener_url, is_loopback, serve_until
    from ledger.web.application import open_app

    settings = app.settings
    reporter = app.reporter
    dsns = await app.get_dsns()
    async with open_app(dsns, settings, commands=None if read_only else app, local=local) as web_app:
        url = get_listener_url(listener, tls=tls is not None)
        reporter.info(f"API: {url}/api/v1")
        reporter.info(f"Dashboard: {url}/")
        if tls is None and not settings.api.secure_cookies and not is_loopback(listener.getsockname()[0]):
            reporter.warning(
                "Tokens and pages are sent unencrypted. Use `serve` with --tls-certificate and --tls-key, or set"
                " dashboard_url to the https:// address of a proxy that terminates TLS."
            )
        if local:
            access = "can read the ledger" if read_only else "has the operator role"
            reporter.warning(f"Authentication is disabled: every user of this machine {access}.")
        elif settings.oidc is not None:
            reporter.info(f"People sign in at {settings.dashboard_url}/login, through {settings.oidc.issuer}.")
        else:
            role = tokens.advise_role(settings, read_only=read_only)
            reporter.info(f"Log in with a token. To create one, run `apply-ledger token create NAME --role {role}`.")
        reporter.info("Press Ctrl-C to stop.")
        await serve_until(stop, web_app, listener, shutdown_timeout=5, certificate=tls)


@token_commands.command("create", short_help="Create a token and print it once.")
def create_token(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NAME", help="The person or program that will use the token.")],
    roles: Annotated[
        list[Role],
        typer.Option(
            "--role",
            metavar="ROLE",
            help="The token's role. A `reader` can view runs, and an `auditor` can also read events. An `operator` "
            "can commit plans, and an `approver` can approve them. A `trigger` token can only start a scheduled "
            "sync, for example from a webhook.",
        ),
    ],
    days: Annotated[
        float | None,
        typer.Option(
            "--expires-in",
            metavar="DAYS",
            min=0.001,
            max=MAX_TOKEN_DAYS,
            help="The number of days until the token expires. By default, it never expires.",
        ),
    ] = None,
    sources: Annotated[
        list[str] | None,
        typer.Option("--source", metavar="SOURCE", help="Allow the token to act only for this source. Repeatable."),
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Create a token for the HTTP API and print it. Only its digest is stored.

    To rotate a token, create a second one with the same name, role and sources. Then revoke the first by its ID.
    """
    if len(roles) > 1:
        raise UsageError(
            "A token has one role, but --role is given several times.",
            next_action="create a separate token for each role, and give each token a different name",
        )
    [role] = roles
    actor = get_current_user()
    token = call_app(
        context, lambda app: tokens.create_token(app, name, role, days=days, sources=sources or (), actor=actor)
    )
    expires_at = _format_value(token.expires_at)
    record = {
        "token_id": token.token_id,
        "token": token.text,
        "name": name,
        "role": role.value,
        "sources": sources,
        "expires_at": expires_at,
    }
    write_result(record, output, stream="token")
    if output is OutputFormat.TABLE:
        typer.echo(token.text)
        stderr.print(f"Created {role.value} token {token.token_id} for {name}, valid until {expires_at or 'revoked'}.")
        stderr.print("Store the token securely. It cannot be shown again.", style="yellow")


@token_commands.command("list", short_help="List tokens.")
def list_tokens(context: typer.Context, output: OutputOption = OutputFormat.TABLE) -> None:
    """List all tokens, and who created and revoked them. Their secrets are not stored and cannot be shown."""
    stored = call_app(context, tokens.list_tokens)
    rows = [_describe_token(token) for token in stored]
    write_rows(rows, output, stream="tokens", columns=TOKEN_COLUMNS, spare=("last_used_at",))
    if rows and output is OutputFormat.TABLE:
        typer.echo()
        columns = ("time", "action", "token_id", "name", "by", "login")
        print_table(_list_token_actions(stored), columns, spare=("token_id",))
    if not rows:
        stderr.print("There are no tokens.")
        print_next(f"apply-ledger token create NAME --role {tokens.advise_role(get_settings(context))}")


def _describe_token(token: StoredToken) -> dict[str, object]:
    values = asdict(token) | {"role": ", ".join(token.roles), "proof": token.principal.proof, "state": token.state}
    if token.state != "revoked":
        values["revoked_at"] = None
    return {name: _format_value(values[name]) for name in TOKEN_FIELDS}


def _list_token_actions(stored: list[StoredToken]) -> list[dict[str, object]]:
    """Return a row for the creation of each token, followed by one for its revocation."""
    rows: list[dict[str, object]] = []
    for token in stored:
        names = {"token_id": token.token_id, "name": token.name}
        creator = str(token.principal) if token.subject else _describe_actor(token.created_actor, token.created_by)
        time = format_time(token.created_at)
        rows.append({**names, "time": time, "action": "created", "by": creator, "login": token.created_by})
        if token.state == "revoked":
            revoker = _describe_actor(token.revoked_actor, token.revoked_by)
            time = format_time(token.revoked_at)
            rows.append({**names, "time": time, "action": "revoked", "by": revoker, "login": token.revoked_by})
    return rows


def _describe_actor(actor: str | None, login: str | None) -> str:
    if actor is None:
        return "not recorded"
    return str(Principal(name=actor, proof="database_login" if actor == login else "claim"))


@token_commands.command("revoke", short_help="Revoke a token.")
def revoke_token(
    context: typer.Context,
    id_or_name: Annotated[
        str,
        typer.Argument(
            help="The ID of the token to revoke. Give a name instead to revoke all tokens with that name.",
            metavar="TOKEN",
        ),
    ],
) -> None:
    """Revoke a token immediately. It stays in the list, because events refer to it."""
    for token in call_app(context, lambda app: tokens.revoke_token(app, id_or_name, actor=get_current_user())):
        stderr.print(f"Revoked token {token.token_id} ({token.name}).")


def _format_value(value: object) -> object:
    return value.isoformat(timespec="seconds") if isinstance(value, datetime) else value
