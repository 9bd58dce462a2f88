"""Administration of the ledger's database."""

import asyncio
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress

from ledger.app.context import Context, get_embedded_server, require_ledger
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ConfigurationError, UnavailableError
from ledger.database.embedded import EmbeddedPostgres
from ledger.database.errors import StoreError
from ledger.database.migrate import migrate
from ledger.store.ledger import Ledger

_SESSION_NAME = "apply-ledger down"
_WATCH_INTERVAL = 1.0
_DISCONNECT_GRACE = 2.0
"""Seconds to wait for the sessions of a command that has just exited."""


async def migrate_database(context: Context) -> list[str]:
    """Bring the schema up to date, and return the migrations that were applied to an external server.

    Raises:
        ConfigurationError: The server is external and ``admin_dsn`` is not set.
    """
    settings = context.settings
    if settings.admin_dsn is not None:
        return await migrate(settings.admin_dsn.get_secret_value())
    if settings.dsn is not None:
        raise ConfigurationError(
            "Migrating needs an administrator's connection, but APPLY_LEDGER_ADMIN_DSN is not set.",
            next_action="set APPLY_LEDGER_ADMIN_DSN or APPLY_LEDGER_ADMIN_DSN_FILE for this command only",
        )
    await context.get_dsns()  # The embedded server migrates itself when it starts.
    return []


@asynccontextmanager
async def stop_if_started(context: Context) -> AsyncIterator[None]:
    """Stop the embedded database on exit, if it was started inside the block and no other process uses it."""
    server = get_embedded_server(context.settings)
    was_stopped = context.settings.dsn is None and server.status().pid is None
    try:
        yield
    finally:
        if was_stopped and server.status().pid is not None:
            with suppress(UnavailableError):
                await stop_embedded(context)


@asynccontextmanager
async def keep_running(context: Context, stop: asyncio.Event) -> AsyncIterator[None]:
    """Start the embedded database, and restart it whenever it exits during the block, for example on a full disk.

    If a restart fails, set ``stop`` to end the block, and then raise the error. An external server is left alone.
    """
    if context.settings.dsn is not None:
        yield
        return
    await context.get_dsns()
    watching = asyncio.create_task(_restart_after_exit(context, stop))
    watching.add_done_callback(lambda _task: stop.set())
    try:
        yield
    finally:
        stop.set()
        await watching


async def _restart_after_exit(context: Context, stop: asyncio.Event) -> None:
    server = get_embedded_server(context.settings)
    while not stop.is_set():
        if server.status().pid is None:
            require_ledger(context.settings)  # If the disk has disappeared, do not create an empty database instead.
            context.reporter.warning("The embedded database has stopped. Starting it again.")
            await server.ensure_running()
        await wait_unless_stopped(stop, _WATCH_INTERVAL)


async def stop_embedded(context: Context, *, force: bool = False) -> bool:
    """Stop the embedded database, and return whether it was running.

    Raises:
        ConfigurationError: The server is external, or the data folder holds no readable database.
        UnavailableError: Other processes are connected and ``force`` is false.
    """
    if context.settings.dsn is not None:
        raise ConfigurationError(
            "Only the embedded database can be started and stopped, but APPLY_LEDGER_DSN names another server.",
            next_action="manage that server with its own tools, and use `work` to run the service",
        )
    await context.aclose()
    server = get_embedded_server(context.settings)
    status = server.status()
    if status.folder.exists() and not status.exists:
        raise ConfigurationError(
            f"The folder {status.folder} contains no database that this user can read.",
            next_action="run `down` as the user who started it, or check APPLY_LEDGER_DATA_DIR",
        )
    if status.pid is not None and not force:
        # A running service would restart the database, perhaps while its folder is being backed up or moved.
        sessions = await _count_sessions(server)
        if sessions:
            raise UnavailableError(
                f"The embedded database is in use by {', '.join(sessions)}.",
                next_action="stop `work`, `up` and `serve` first, because they would restart the database,"
                " even if you use --force",
            )
    return await server.stop()


async def _count_sessions(server: EmbeddedPostgres) -> Mapping[str, int]:
    """Count other sessions by application name. An unresponsive server counts as unused."""
    try:
        dsns = await server.ensure_running()
        async with await Ledger.open(dsns.reader, application_name=_SESSION_NAME) as ledger:
            deadline = time.monotonic() + _DISCONNECT_GRACE
            while True:
                sessions = await ledger.workers.count_other_sessions(_SESSION_NAME)
                if not sessions or time.monotonic() > deadline:
                    return sessions
                await asyncio.sleep(0.1)
    except StoreError:
        return {}
