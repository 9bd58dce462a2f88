"""Resources shared by all use cases: settings, the reporter, the ledger and access to destinations."""

from __future__ import annotations

import asyncio
import logging
import os
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager, nullcontext, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Protocol
from urllib.parse import parse_qsl, urlencode, urlsplit

from platformdirs.unix import Unix
from pydantic import SecretStr

from ledger.app.settings import DestinationSettings, ImplicitDestination, Settings
from ledger.core.binding import DestinationBinding, normalise_url
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.infrahub.reader import InfrahubReader
from ledger.infrahub.settings import InfrahubSettings
from ledger.store.embedded import Dsns, EmbeddedPostgres, get_default_data_dir
from ledger.store.ledger import ApiLedger

if TYPE_CHECKING:
    from ledger.infrahub.schema import SchemaCache
    from producers.config.model import SyncConfiguration
    from producers.sources.context import InfrahubConnector, InfrahubSourceSettings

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


class LedgerMissingError(ConfigurationError):
    """The ledger does not exist."""


class Context:
    """The settings, reporter and database connections of an open application."""

    def __init__(
        self, settings: Settings, reporter: Reporter | None = None, *, ledger: ApiLedger | None = None
    ) -> None:
        self.settings = settings
        self.reporter = reporter or LogReporter()
        self._ledger = ledger
        self._embedded_dsns: Dsns | None = None
        self._lock = asyncio.Lock()
        self._sync_destinations: dict[DestinationBinding, DestinationSettings] = {}

    def resolve_destination(self, config: SyncConfiguration, branch: str | None) -> DestinationSettings:
        """Return the destination of a sync. Unless the settings restrict destinations, this also declares it.

        Raises:
            ConfigurationError: The sync has no valid address, or the settings declare only other destinations.
        """
        from producers.config.binding import resolve_binding, resolve_file_token

        declared = self.settings.destination
        default = declared[0].binding if len(declared) == 1 else None
        binding = resolve_binding(config, environ=os.environ, branch_flag=branch, default=default)
        if not self.settings.restricts_destinations:
            self._sync_destinations[binding] = ImplicitDestination(
                url=binding.url,
                branch=binding.branch,
                fallback_token=resolve_file_token(config, environ=os.environ),
                verify_tls=config.destination.settings.get("verify_ssl") is not False,
            )
        return self.get_destination(binding)

    def select_destination(self, url: str | None, branch: str | None) -> DestinationSettings:
        """Return the destination of a document or snapshot: from the arguments, the environment, then the settings.

        Unless the settings restrict destinations, this also declares it.

        Raises:
            ConfigurationError: There is no such destination, or several.
        """
        from producers.config.binding import ADDRESS_VARIABLES, BRANCH_VARIABLE, DEFAULT_BRANCH

        url = url or next(filter(None, map(os.environ.get, ADDRESS_VARIABLES)), None)
        branch = branch or os.environ.get(BRANCH_VARIABLE)
        if url and not self.settings.restricts_destinations:
            implicit = ImplicitDestination(url=url, branch=branch or DEFAULT_BRANCH)
            return self._sync_destinations.setdefault(implicit.binding, implicit)
        declared = self.settings.require_destinations()
        matches = [
            item
            for item in declared
            if item.matches(DestinationBinding(url=url or item.url, branch=branch or item.branch))
        ]
        if len(matches) == 1:
            return matches[0]
        requested = f"{normalise_url(url) if url else 'any url'} [{branch or 'any branch'}]"
        raise ConfigurationError(
            "Several destinations are declared." if matches else f"The destination {requested} is not declared.",
            checked="the declared destinations",
            expected=f"one match for {requested}",
            found=", ".join(str(item.binding) for item in declared),
            next_action="choose one with --url and --branch (url and branch in a [[sync]]), "
            "or add a [[destination]] to the settings",
        )

    def get_destination(self, binding: DestinationBinding, config_file: Path | None = None) -> DestinationSettings:
        """Return a destination that the settings, an earlier sync or ``config_file`` declares.

        Raises:
            ConfigurationError: The destination is not declared.
        """
        if config_file is not None and not self.settings.restricts_destinations:
            from producers.config.loader import load_configuration

            with suppress(ApplyLedgerError):  # The environment may still declare the destination.
                self.resolve_destination(load_configuration(config_file).config, binding.branch)
        return self._sync_destinations.get(binding.normalised()) or self.settings.get_destination(binding)

    async def get_dsns(self) -> Dsns:
        """Return the connection string of each database role, starting the embedded server if necessary."""
        if self.settings.dsn is not None:
            dsn = self.settings.dsn.get_secret_value()
            admin = self.settings.admin_dsn.get_secret_value() if self.settings.admin_dsn else ""
            return Dsns(admin=admin, writer=dsn, projector=dsn, reader=dsn)
        server = get_embedded_server(self.settings)
        if self._embedded_dsns is None or server.status().pid is None:
            self._embedded_dsns = await server.ensure_running()
        return self._embedded_dsns

    async def get_ledger(self) -> ApiLedger:
        """Return the shared ledger, connecting on first use. This creates the embedded database if there is none."""
        async with self._lock:
            if self._ledger is None:
                if self.settings.ledger_url is not None and not ledger_exists(self.settings):
                    raise LedgerMissingError(
                        "This command needs the ledger's database, but ledger_url only allows planning.",
                        checked="access to the ledger",
                        expected="a connection string",
                        found="only ledger_url",
                        next_action="set APPLY_LEDGER_DSN, or commit the plan through Kafka or the HTTP API",
                    )
                self._ledger = await ApiLedger.open((await self.get_dsns()).writer)
            return self._ledger

    async def get_existing_ledger(self) -> ApiLedger:
        """Return the shared ledger, but raise ``LedgerMissingError`` instead of creating one."""
        require_ledger(self.settings)
        return await self.get_ledger()

    async def aclose(self) -> None:
        """Close the database connections. The embedded server keeps running."""
        ledger, self._ledger = self._ledger, None
        if ledger is not None:
            await ledger.close()


def get_embedded_server(settings: Settings) -> EmbeddedPostgres:
    """Return the embedded database server without starting it."""
    return EmbeddedPostgres(settings.data_dir or get_default_data_dir())


def ledger_exists(settings: Settings) -> bool:
    """Return whether the ledger can be opened without creating it. A review must not create files (A85, C49)."""
    return settings.dsn is not None or get_embedded_server(settings).status().exists


def require_ledger(settings: Settings) -> None:
    """Raise ``LedgerMissingError`` if there is no ledger, so that a mistyped folder does not pass as an empty one."""
    if ledger_exists(settings):
        return
    folder = get_embedded_server(settings).status().folder
    if is_occupied(folder):
        raise LedgerMissingError(
            f"The folder {folder} contains no ledger that this user can read.",
            checked=f"the embedded ledger in {folder}",
            expected="an existing ledger",
            found="other files, or an unreadable folder",
            next_action="run this as the ledger's owner, or check APPLY_LEDGER_DATA_DIR and APPLY_LEDGER_DSN",
        )
    raise LedgerMissingError(
        f"There is no ledger in {folder}.",
        checked=f"the embedded ledger in {folder}",
        expected="an existing ledger",
        found="none",
        next_action="check APPLY_LEDGER_DATA_DIR and APPLY_LEDGER_DSN, or run `apply-ledger plan` to create one",
    )


def describe_ledger(settings: Settings) -> str:
    """Return the ledger's folder or address, without secrets."""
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
        host, port = parts.hostname or "", f":{parts.port}" if parts.port else ""
    except ValueError:
        return hidden
    if parts.scheme not in ("postgresql", "postgres") or "@" in parts.path + parts.query + parts.fragment:
        return hidden
    address = f"[{host}]{port}" if ":" in host else host + port
    user = f"{parts.username}@" if parts.username else ""
    public = {"host", "port", "dbname", "user", "sslmode"}
    query = urlencode([(name, value) for name, value in parse_qsl(parts.query) if name in public])
    return f"{parts.scheme}://{user}{address}{parts.path}{f'?{query}' if query else ''}"


def is_occupied(folder: Path) -> bool:
    """Return whether a folder has entries or cannot be listed."""
    try:
        return any(folder.iterdir())
    except FileNotFoundError:
        return False
    except OSError:
        return True


def build_infrahub_settings(
    settings: Settings, destination: DestinationSettings, *, fallback: SecretStr | None = None
) -> InfrahubSettings:
    """Return the client settings of a declared destination, reading its token now.

    ``fallback`` is the token from a sync's configuration file. Pass it only for reading.
    """
    try:
        token = destination.read_token(os.environ)
    except ConfigurationError:
        if fallback is None:
            raise
        token = fallback
    return InfrahubSettings(
        url=destination.url,
        branch=destination.branch,
        token=token,
        ca_file=destination.ca_file,
        verify_tls=destination.verify_tls,
        request_timeout=settings.writer.request_timeout,
    )


def get_schema_cache() -> SchemaCache:
    """Return the cache of destination schemas: in the XDG cache folder, or in ``/var/cache`` for root."""
    from ledger.infrahub.schema import SchemaCache

    folders = Unix("apply-ledger")
    system_wide = os.geteuid() == 0 and not os.environ.get("XDG_CACHE_HOME")
    return SchemaCache((folders.site_cache_path if system_wide else folders.user_cache_path) / "schemas")


@asynccontextmanager
async def open_infrahub_connector(destination: InfrahubSettings | None) -> AsyncIterator[InfrahubConnector]:
    """Yield the ``infrahub`` source's access to the Infrahub client, which producers cannot import."""
    # Most commands need neither the Infrahub SDK nor the sources, which are slow to import.
    from ledger.infrahub.reader import open_reader
    from producers.sources.context import InfrahubConnector

    async with AsyncExitStack() as stack:

        async def connect(source: InfrahubSourceSettings) -> InfrahubReader:
            return await stack.enter_async_context(open_reader(_build_source_settings(source, destination)))

        yield InfrahubConnector("" if destination is None else destination.url, connect)


def _build_source_settings(source: InfrahubSourceSettings, destination: InfrahubSettings | None) -> InfrahubSettings:
    """Return a source's client settings. The destination's token and TLS settings apply to its own server only."""
    token, ca_file, verify_tls = source.token, source.ca_file, source.verify_ssl
    if destination is not None and normalise_url(source.url) == destination.binding.url:
        token, ca_file = token or destination.token, ca_file or destination.ca_file
        if "verify_ssl" not in source.model_fields_set:
            verify_tls = destination.verify_tls
    return InfrahubSettings(
        url=source.url,
        branch=source.branch,
        token=token,
        ca_file=ca_file,
        verify_tls=verify_tls,
        read_timeout=source.timeout,
        attempts=source.attempts,
        page_size=source.page_size,
    )
