"""Find the Infrahub destination of a sync, a document or a run, and connect to that destination.

An API token is sent only to an address that the operator has declared (G12). If the settings file has
``[[destination]]`` entries, only the addresses in those entries are accepted. Otherwise, the operator can declare an
address in an environment variable, in a sync's configuration file or with ``--url``. An address is never trusted just
because it appears in a plan or in the ledger.
"""

import os
from collections.abc import AsyncIterator, Mapping
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path

from platformdirs.unix import Unix
from pydantic import SecretStr

from ledger.app.context import Context
from ledger.app.lookup import find_plan_origin, parse_url_option
from ledger.app.settings import DestinationSettings, ImplicitDestination, Settings
from ledger.core.binding import DEFAULT_BRANCH, DestinationBinding, normalise_url
from ledger.core.connection import Route
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.infrahub.reader import InfrahubReader, open_reader
from ledger.infrahub.server import SchemaCache
from ledger.infrahub.settings import InfrahubSettings
from producers.config.model import SyncConfiguration
from producers.config.settings import ADDRESS_VARIABLES, BRANCH_VARIABLE, resolve_binding, resolve_file_token
from producers.config_loader import load_configuration
from producers.sources.context import SETTING_PLACE, InfrahubConnector, InfrahubSourceSettings


@dataclass(frozen=True, slots=True)
class Target:
    """The destination that a command refers to. It defaults to the destination of the run.

    Attributes:
        url: The address of the destination.
        branch: Its branch.
        config_file: The sync's configuration file or document, if it has moved since planning.
        binding_id: The ID of the destination in the ledger, instead of ``url`` and ``branch``.
    """

    url: str | None = None
    branch: str | None = None
    config_file: Path | None = None
    binding_id: int | None = None


def get_default_address(environ: Mapping[str, str]) -> str | None:
    """Return the destination's address in the environment, if there is one."""
    for name in ADDRESS_VARIABLES:
        if environ.get(name):
            return environ[name]
    return None


def select_url(context: Context, target: Target) -> str | None:
    """Return the address that the caller names, if any. The ledger knows an alias by its destination's URL."""
    address = target.url or get_default_address(context.environ)
    if address is None:
        return None
    url = parse_url_option(address)
    for destination in context.settings.destination:
        if any(alias.url == url for alias in destination.alias_bindings):
            return destination.binding.url
    return url


def resolve_sync_destination(settings: Settings, config: SyncConfiguration, branch: str | None) -> DestinationSettings:
    """Return the destination of a sync's configuration.

    Raises:
        ConfigurationError: The sync has no valid address, or the settings declare only other destinations.
    """
    only = settings.destination[0].binding if len(settings.destination) == 1 else None
    binding = resolve_binding(config, environ=os.environ, branch_flag=branch, default=only)
    if settings.restricts_destinations:
        return settings.get_destination(binding)
    verify_ssl = config.destination.settings.get("verify_ssl")
    return ImplicitDestination(
        url=binding.url,
        branch=binding.branch,
        fallback_token=resolve_file_token(config, environ=os.environ),
        verify_tls=verify_ssl if isinstance(verify_ssl, bool) else None,
    )


def select_destination(settings: Settings, url: str | None, branch: str | None) -> DestinationSettings:
    """Return the destination of a document or snapshot: from the arguments, the environment, then the settings.

    Raises:
        ConfigurationError: There is no such destination, or several.
    """
    url = url or get_default_address(os.environ)
    branch = branch or os.environ.get(BRANCH_VARIABLE)
    if url and not settings.restricts_destinations:
        return ImplicitDestination(url=url, branch=branch or DEFAULT_BRANCH)
    declared = settings.require_destinations()
    matches = {}  # By binding, because several entries can lead to the same one.
    for item in declared:
        match = settings.find_destination(DestinationBinding(url=url or item.url, branch=branch or item.branch))
        if match is not None:
            matches[match.binding] = match
    if len(matches) == 1:
        return next(iter(matches.values()))
    known = ", ".join(str(item.binding) for item in declared)
    requested = f"{normalise_url(url) if url else 'any url'} [{branch or 'any branch'}]"
    raise ConfigurationError(
        "Several destinations are declared." if matches else f"The destination {requested} is not declared.",
        next_action=f"choose one of {known} with --url and --branch (url and branch in a [[sync]])",
    )


def resolve_run_destination(
    context: Context, binding: DestinationBinding, run: str, target: Target = Target()
) -> DestinationSettings:
    """Return the declared destination for a run's binding, or raise ``ConfigurationError`` if there is none."""
    settings = context.settings
    if context.is_on_behalf or settings.restricts_destinations:
        return settings.get_destination(binding)
    origin = find_plan_origin(settings.cache_dir, run)
    config_file = target.config_file or origin.config_file
    if config_file is not None:
        with suppress(ApplyLedgerError):  # The environment may still declare the destination.
            destination = resolve_sync_destination(settings, load_configuration(config_file).config, binding.branch)
            if destination.matches(binding):
                return destination
    is_named = target.url is not None and parse_url_option(target.url) == binding.normalised().url
    if is_named or origin.is_standalone:  # The user has typed this address, now or when planning.
        return ImplicitDestination(url=binding.url, branch=binding.branch)
    return settings.get_destination(binding)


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
        log_url=destination.log_url,
        branch=destination.branch,
        token=token,
        route=_build_destination_route(destination),
        request_timeout=settings.writer.request_timeout,
    )


def _build_destination_route(destination: DestinationSettings) -> Route:
    route = _read_infrahub_route(destination.url).with_settings(destination, "{} in [[destination]]")
    if isinstance(destination, ImplicitDestination):  # Without a [[destination]], a variable is easier to set.
        route = route.with_setting_names(
            proxy="INFRAHUB_PROXY (or proxy in [[destination]])",
            ca_file="INFRAHUB_TLS_CA_FILE (or ca_file in [[destination]])",
        )
    return route.with_setting_names(url="the destination's address")


def _read_infrahub_route(url: str) -> Route:
    """Return the route that the environment gives to an Infrahub. Each server's own settings override it."""
    return Route.from_environment(url, os.environ).with_infrahub_variables(url, os.environ)


def read_destination(
    settings: Settings, destination: DestinationSettings
) -> AbstractAsyncContextManager[InfrahubReader]:
    """Open a declared destination for reading."""
    return open_reader(build_infrahub_settings(settings, destination), schema_cache=get_schema_cache())


@asynccontextmanager
async def read_default_branch(
    infrahub: InfrahubSettings, reader: InfrahubReader
) -> AsyncIterator[InfrahubReader | None]:
    """Open the default branch of a reader's server, or yield None if the reader is on that branch."""
    base = (await reader.read_branch()).base
    if base is None:
        yield None
        return
    async with open_reader(infrahub.model_copy(update={"branch": base}), schema_cache=get_schema_cache()) as default:
        yield default


def get_schema_cache() -> SchemaCache:
    """Return the cache of destination schemas: in the XDG cache folder, or in ``/var/cache`` for root."""
    folders = Unix("apply-ledger")
    system_wide = os.geteuid() == 0 and not os.environ.get("XDG_CACHE_HOME")
    root = folders.site_cache_path if system_wide else folders.user_cache_path
    return _open_schema_cache(root / "schemas")


@lru_cache(maxsize=1)
def _open_schema_cache(folder: Path) -> SchemaCache:
    return SchemaCache(folder)  # The planner and the writer of one process share it, and so parse a schema once.


@asynccontextmanager
async def open_infrahub_connector(destination: InfrahubSettings | None) -> AsyncIterator[InfrahubConnector]:
    """Yield the connector for the ``infrahub`` source. Its connections are closed on exit."""
    async with AsyncExitStack() as stack:

        async def connect(source: InfrahubSourceSettings) -> InfrahubReader:
            return await stack.enter_async_context(open_reader(_build_source_settings(source, destination)))

        yield InfrahubConnector("" if destination is None else destination.url, connect)


def list_credentials(settings: Settings, config: SyncConfiguration) -> list[SecretStr]:
    """Return the credentials of all destinations and of the ledger, which a source's adapter must not receive."""
    credentials = [settings.token, settings.dsn, settings.admin_dsn, settings.approver_token]
    with suppress(ConfigurationError):
        credentials.append(resolve_file_token(config, environ=os.environ))
    for destination in settings.destination:
        with suppress(ConfigurationError):  # A token that this process lacks cannot leak.
            credentials.append(destination.read_token(os.environ))
    return [credential for credential in credentials if credential]


def _build_source_settings(source: InfrahubSourceSettings, destination: InfrahubSettings | None) -> InfrahubSettings:
    """Return a source's client settings. The destination's token and route apply to its own server only."""
    if destination is not None and normalise_url(source.url) == normalise_url(destination.url):
        token, route = source.token or destination.token, destination.route
    else:
        token, route = source.token, _read_infrahub_route(source.url)
    return InfrahubSettings(
        url=source.url,
        branch=source.branch,
        token=token,
        route=route.with_settings(source, SETTING_PLACE),
        read_timeout=source.timeout,
        attempts=source.attempts,
        page_size=source.page_size,
    )
