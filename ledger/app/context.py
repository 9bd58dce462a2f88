"""The ``Context`` object, which is the first argument of every use case in the application layer.

The context provides the settings, the caller's identity, a reporter for messages and progress, and the connection to
the ledger.
"""

import asyncio
import copy
import getpass
import logging
import os
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractContextManager, aclosing, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Protocol, Self
from urllib.parse import parse_qsl, urlencode, urlsplit

import structlog

from ledger.app.settings import Settings, load_settings
from ledger.audit.integrity.witness import Witness
from ledger.core.errors import ApplyLedgerError, ConfigurationError, ForbiddenError
from ledger.core.principal import Principal
from ledger.database.connections import parse_hosts
from ledger.database.embedded import Dsns, EmbeddedPostgres, get_default_data_dir
from ledger.store.ledger import Ledger

ProgressCallback = Callable[[str, int, int | None], None]
"""Receives the phase, the number of items done, and the total if it is known."""

logger = logging.getLogger("ledger.app")


class Reporter(Protocol):
    """Receives notices and progress while a use case runs."""

    def info(self, message: str) -> None:
        """Report what is happening, such as the reason for a wait."""

    def warning(self, message: str) -> None:
        """Report a problem that does not stop the work."""

    def progress(self, unit: str) -> AbstractContextManager[ProgressCallback]:
        """Track a long task. ``unit`` names what is counted, such as "operations"."""


class LogReporter:
    """The default reporter, which uses the standard ``logging`` module."""

    def info(self, message: str) -> None:
        """Log a notice."""
        logger.info(message)

    def warning(self, message: str) -> None:
        """Log a warning."""
        logger.warning(message)

    def progress(self, unit: str) -> AbstractContextManager[ProgressCallback]:  # noqa: ARG002
        """Ignore progress."""
        return nullcontext(lambda _phase, _done, _total: None)


@dataclass
class _Database:
    """The connection state that all copies of a context share."""

    ledger: Ledger | None = None
    embedded_dsns: Dsns | None = None
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class Context:
    """The first argument of every use case.

    Attributes:
        principal: The caller, whose name is recorded with commands. The database adds its login to an unverified name.
        sources: The sources that the principal may act for, or None for any.
        is_on_behalf: Whether this process serves a caller that is somewhere else. This host's environment and run
            directories then do not choose destinations, and errors do not reveal local paths.
        traceparent: The W3C trace context that a commit continues.
        clock: Returns the current time, with a time zone. It dates plans and problems, and times the backoff.
        witness: Notices that a log has lost events. All copies of a context share it.
    """

    def __init__(
        self,
        settings: Settings,
        reporter: Reporter | None = None,
        *,
        actor: str | None = None,
        ledger: Ledger | None = None,
    ) -> None:
        self.settings = settings
        self.reporter = reporter or LogReporter()
        self.principal = Principal(name=actor or get_current_user())
        self.sources: frozenset[str] | None = None
        self.is_on_behalf = False
        self.traceparent = os.environ.get("TRACEPARENT")
        self.clock: Callable[[], datetime] = partial(datetime.now, UTC)
        self.witness = Witness(settings.cache_dir / ".receipts", settings.checkpoint_dir)
        self._database = _Database(ledger)

    @classmethod
    @asynccontextmanager
    async def open(
        cls, settings: Settings | None = None, *, reporter: Reporter | None = None, actor: str | None = None
    ) -> AsyncIterator[Self]:
        """Open the installation, and close its connections afterwards. ``Application.open`` explains the arguments."""
        if not structlog.is_configured():  # By default, structlog would print every entry to stdout.
            renderer = structlog.processors.KeyValueRenderer(key_order=["event"])
            processors: list[structlog.typing.Processor] = [structlog.processors.format_exc_info, renderer]
            structlog.configure(processors, logger_factory=structlog.stdlib.LoggerFactory())
        async with aclosing(cls(settings or load_settings(), reporter, actor=actor)) as context:
            # Some commands need no ledger. If this lookup fails, ``require_single_binding`` prevents a second log.
            with suppress(ApplyLedgerError):
                await context.name_logs()
            yield context

    async def name_logs(self) -> None:
        """Set the ``log_url`` of each destination with aliases to the address under which its log began."""
        destinations = list(self.settings.destination)
        for index, destination in enumerate(destinations):
            if destination.aliases and destination.log_url is None and ledger_exists(self.settings):
                ledger = await self.get_ledger()
                log_url = await ledger.servers.find_first_log(destination.addresses, destination.branch)
                destinations[index] = destination.model_copy(update={"log_url": log_url})
                self.settings = self.settings.model_copy(update={"destination": tuple(destinations)})

    def require_source(self, source: str) -> None:
        """Raise ``ForbiddenError`` if the caller's token is bound to other sources."""
        if self.sources is not None and source not in self.sources:
            raise ForbiddenError(
                f"{self.principal} may act for {', '.join(sorted(self.sources))}, but not for source '{source}'.",
                next_action="use a token for this source",
            )

    def acting_as(self, actor: str) -> Self:
        """Return a context that claims another name. It shares this context's connections."""
        context = copy.copy(self)
        context.principal = Principal(name=actor)
        return context

    def on_behalf_of(
        self, principal: Principal, *, sources: frozenset[str] | None = None, traceparent: str | None = None
    ) -> Self:
        """Return a context for a remote caller, such as an HTTP client. It shares this context's connections."""
        context = copy.copy(self)
        context.reporter = LogReporter()
        context.principal = principal
        context.sources = sources
        context.is_on_behalf = True
        context.traceparent = traceparent
        return context

    @property
    def environ(self) -> Mapping[str, str]:
        """The caller's environment variables. A remote caller has none."""
        return {} if self.is_on_behalf else os.environ

    async def get_dsns(self) -> Dsns:
        """Return the connection string of each database role, starting the embedded server if necessary."""
        if self.settings.dsn is not None:
            dsn = self.settings.dsn.get_secret_value()
            admin = self.settings.admin_dsn.get_secret_value() if self.settings.admin_dsn else ""
            return Dsns(admin=admin, writer=dsn, reader=dsn)
        _require_database_access(self.settings)
        server = get_embedded_server(self.settings)
        status = server.status()
        if self._database.embedded_dsns is None or status.pid is None:
            self._database.embedded_dsns = await server.ensure_running()
            if not status.exists:
                # A command that runs in the wrong folder misses the team's settings, and so their approval rules.
                self.reporter.info(
                    f"Created a new ledger in {status.folder}. "
                    "To use an existing ledger instead, pass its settings file with `apply-ledger --config FILE`."
                )
        return self._database.embedded_dsns

    async def get_ledger(self) -> Ledger:
        """Return the ledger, connecting on first use. This creates the embedded database if there is none."""
        async with self._database.lock:
            if self._database.ledger is None:
                _refuse_private_ledger(self.settings)
                dsns = await self.get_dsns()
                self._database.ledger = await Ledger.open(dsns.writer)
            return self._database.ledger

    async def get_existing_ledger(self) -> Ledger:
        """Return the ledger, but raise ``ConfigurationError`` instead of creating one."""
        if self._database.ledger is None:
            require_ledger(self.settings)
        return await self.get_ledger()

    async def aclose(self) -> None:
        """Close the database connections. The embedded server keeps running."""
        ledger, self._database.ledger = self._database.ledger, None
        if ledger is not None:
            await ledger.close()


def get_current_user() -> str:
    """Return the login name of this process, or "unknown"."""
    try:
        return getpass.getuser()
    except KeyError, OSError:
        return "unknown"


def get_embedded_server(settings: Settings) -> EmbeddedPostgres:
    """Return the embedded database server without starting it."""
    return EmbeddedPostgres(settings.data_dir or get_default_data_dir())


def ledger_exists(settings: Settings) -> bool:
    """Return whether the ledger can be opened without creating it."""
    if settings.dsn is not None:
        return True
    return settings.server is None and get_embedded_server(settings).status().exists


def _require_database_access(settings: Settings) -> None:
    if settings.server is not None and settings.dsn is None:
        raise ConfigurationError(
            f"This command needs the ledger's database, but only the API server {settings.server} is configured.",
            next_action="ask the ledger's administrator to run it, or set APPLY_LEDGER_DSN",
        )


def _refuse_private_ledger(settings: Settings) -> None:
    """Refuse to create a local ledger if commits would go through Kafka to a different ledger."""
    if settings.kafka.is_configured and settings.server is None and not ledger_exists(settings):
        raise ConfigurationError(
            "Kafka is configured, but no ledger is configured.",
            next_action="set APPLY_LEDGER_SERVER and APPLY_LEDGER_TOKEN or, if this host runs the service, "
            "create its ledger with `apply-ledger migrate`",
        )


def require_ledger(settings: Settings) -> None:
    """Raise ``ConfigurationError`` if there is no ledger, so that a mistyped path does not look like an empty one."""
    if ledger_exists(settings):
        return
    _require_database_access(settings)
    _refuse_private_ledger(settings)
    folder = get_embedded_server(settings).status().folder
    if is_occupied(folder):
        raise ConfigurationError(
            f"The folder {folder} contains no ledger that this user can read.",
            next_action="run this as the ledger's owner, or check APPLY_LEDGER_DATA_DIR and APPLY_LEDGER_DSN",
        )
    raise ConfigurationError(
        f"There is no ledger in {folder}.",
        next_action="if no sync has run yet, run `apply-ledger sync`; "
        "otherwise check APPLY_LEDGER_DATA_DIR and APPLY_LEDGER_DSN",
    )


def is_occupied(folder: Path) -> bool:
    """Return whether a folder has entries or cannot be listed."""
    try:
        return any(folder.iterdir())
    except FileNotFoundError:
        return False
    except OSError:
        return True


def describe_ledger(settings: Settings) -> str:
    """Return the ledger's folder or address, without secrets."""
    if settings.server is not None:
        return f"the ledger at {settings.server}"
    if settings.dsn is None:
        return f"the embedded ledger in {get_embedded_server(settings).status().folder}"
    return f"the ledger of {redact_dsn(settings.dsn.get_secret_value())}"


def redact_dsn(dsn: str) -> str:
    """Return a DSN without its password and without parameters that could hold a secret (G12).

    A malformed DSN is hidden entirely: an unescaped ``/``, ``?`` or ``#`` can move the password into any part of it.
    """
    hidden = "an address that is not postgresql://USER@HOST:PORT/DATABASE"
    try:
        parts = urlsplit(dsn)
        parse_hosts(dsn)
    except ValueError:
        return hidden
    if parts.scheme not in ("postgresql", "postgres") or "@" in parts.path + parts.query + parts.fragment:
        return hidden
    user = f"{parts.username}@" if parts.username else ""
    hosts = parts.netloc.rpartition("@")[2]
    public = {"host", "port", "dbname", "user", "sslmode"}
    query = urlencode([(name, value) for name, value in parse_qsl(parts.query) if name in public])
    return f"{parts.scheme}://{user}{hosts}{parts.path}?{query}".removesuffix("?")
