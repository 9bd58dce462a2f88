"""The ``work``, ``up``, ``down``, ``migrate`` and ``kafka init`` commands."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Annotated

import typer

from ledger.app import database
from ledger.app.context import get_embedded_server
from ledger.cli.invocation import call_app, create_stop_event, get_settings
from ledger.cli.output import print_next, print_warning, stderr
from ledger.cli.serve import DEFAULT_PORT, run_server

if TYPE_CHECKING:
    import socket

    from ledger.app.context import Context

PortOption = Annotated[
    int | None,
    typer.Option("--metrics-port", min=0, max=65535, help="Port for /metrics, /healthz and /readyz. 0 picks one."),
]
HostOption = Annotated[str, typer.Option("--metrics-host", help="Address for --metrics-port.")]


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command("work")(work)
    app.command("up")(up)
    app.command("down")(down)
    app.command("migrate")(migrate)
    kafka = typer.Typer(no_args_is_help=True, help="Manage the topics for plan commits and ledger events.")
    kafka.command("init")(init_kafka)
    app.add_typer(kafka, name="kafka")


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
    metrics_port: PortOption = None,
    metrics_host: HostOption = "127.0.0.1",
) -> None:
    """Run scheduled syncs and apply committed plans until SIGTERM.

    Any number of workers may run on any hosts. They share the destinations, each of which has one writer at a time.
    """

    async def serve(app: Context) -> None:
        from ledger.app.schedules import Scheduler
        from ledger.app.service import ServiceOptions, run_service

        scheduler = Scheduler(app)
        tasks = scheduler.build_components() if schedules else {}
        options = ServiceOptions(writers, intake, relay, metrics_port, metrics_host, tasks)
        await run_service(app, options, create_stop_event())

    call_app(context, serve, traced=True)
    stderr.print("The service has stopped; open runs are left for the next writer.")


def up(
    context: typer.Context,
    host: Annotated[str, typer.Option("--host", help="Address of the dashboard.")] = "127.0.0.1",
    port: Annotated[int, typer.Option("--port", min=0, max=65535, help="Port; 0 selects a free one.")] = DEFAULT_PORT,
    local: Annotated[bool, typer.Option("--local", help="Disable the login. Requires a loopback host.")] = False,
    metrics_port: PortOption = None,
    metrics_host: HostOption = "127.0.0.1",
) -> None:
    """Run the database, a worker and the dashboard until Ctrl-C."""
    from ledger.app.schedules import Scheduler
    from ledger.app.service import ServiceOptions, run_service
    from ledger.core.http_server import get_listener_url, listen

    async def serve(app: Context, listener: socket.socket) -> None:
        stop = create_stop_event()
        dashboard = partial(run_server, app, listener, local=local)
        async with database.stop_if_started(app):
            if not app.settings.destination and not app.settings.sync:
                print_warning("No destination is declared, so only the dashboard runs.")
                print_next("add a [[destination]] and a [[sync]] to apply-ledger.toml")
                await dashboard(stop)
                return
            scheduler = Scheduler(app)
            components = dict(scheduler.build_components())
            components["dashboard"] = dashboard
            options = ServiceOptions(metrics_port=metrics_port, metrics_host=metrics_host, tasks=components)
            await run_service(app, options, stop)

    with listen(host, port, local=local) as listener:
        settings = get_settings(context)
        if "dashboard_url" not in settings.model_fields_set:
            # Links to reviews lead to this dashboard. ``call_app`` takes its settings from ``context.obj``.
            context.obj.settings = settings.model_copy(update={"dashboard_url": get_listener_url(listener)})
        call_app(context, lambda app: serve(app, listener), traced=True)
    stderr.print("Stopped. Open runs continue at the next start.")


def down(
    context: typer.Context,
    force: Annotated[bool, typer.Option("--force", help="Stop it even if other processes are using it.")] = False,
) -> None:
    """Stop the embedded database. Its data is kept, and the next command starts it again."""

    async def stop(app: Context) -> None:
        state = "is stopped" if await database.stop_embedded(app, force=force) else "was not running"
        stderr.print(f"The embedded database in {get_embedded_server(app.settings).status().folder} {state}.")

    call_app(context, stop)


def migrate(
    context: typer.Context,
    status: Annotated[
        bool, typer.Option("--status", help="Show the state of the database and its schema without changing them.")
    ] = False,
) -> None:
    """Update the schema of the ledger's database. An external server needs APPLY_LEDGER_ADMIN_DSN."""
    call_app(context, _print_status if status else _migrate)


async def _migrate(app: Context) -> None:
    for name in await database.migrate_database(app):
        stderr.print(f"Applied {name}")
    stderr.print("The database is up to date.")
    if app.settings.admin_dsn is not None:
        print_next("grant ledger_writer to the login role of APPLY_LEDGER_DSN")


async def _print_status(app: Context) -> None:
    schema = await database.read_schema_state(app.settings)
    if schema is None:
        _print_embedded_status(app)
        return
    stderr.print(f"The database is at schema {schema.applied[-1] if schema.applied else 'none'}.")
    for name in schema.missing:
        stderr.print(f"  missing: {name}")
    if schema.missing:
        print_next("apply-ledger migrate")
    else:
        stderr.print("It is up to date.")


def _print_embedded_status(app: Context) -> None:
    server = get_embedded_server(app.settings).status()
    state = "is stopped" if server.exists else "does not exist yet"
    if server.pid:
        state = f"runs as process {server.pid}"
    stderr.print(f"The embedded database in {server.folder} {state}.")
    if server.pid and server.reader:
        stderr.print(f"To query it: psql '{server.reader}'")
        stderr.print(f"The password is the value of 'reader' in {server.credentials}")


def init_kafka(context: typer.Context) -> None:
    """Create the missing topics. It is safe to run this again."""
    from ledger.kafka.topics import create_topics

    created = call_app(context, lambda app: create_topics(app.settings.kafka))
    for topic in created:
        stderr.print(f"Created topic {topic.name}.")
    if not created:
        stderr.print("Both topics exist.")
    if any(topic.replicas == 1 for topic in created):
        print_warning("Each message has only one copy, which is lost if its broker's disk fails.")
    print_next("apply-ledger work")
