"""Load and check the input of a plan.

The input is either a sync's configuration file, or a document that lists the desired objects directly.
"""

import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from pydantic import TypeAdapter, ValidationError

from ledger.app.context import Context
from ledger.app.destinations import (
    build_infrahub_settings,
    get_default_address,
    resolve_sync_destination,
    select_destination,
)
from ledger.app.settings import DestinationSettings, Settings, SyncSettings
from ledger.core.binding import normalise_url
from ledger.core.errors import ConfigurationError, UsageError
from ledger.events.commit import SourceName
from ledger.infrahub.settings import InfrahubSettings
from ledger.lifecycle.sync_status import SyncTarget
from producers.config.model import LoadedConfiguration
from producers.config.settings import resolve_file_token
from producers.config_loader import load_configuration
from producers.planner.request import PlanOptions


@dataclass(frozen=True, slots=True)
class ConfigSource:
    """A sync's configuration file, with overrides.

    Attributes:
        path: The file.
        branch: The destination's branch, unless the file sets one.
        settings: Values that replace the source's settings in the file.
    """

    path: Path | str
    branch: str | None = None
    settings: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class DocumentSource:
    """A document to plan, in place of a sync's configuration file.

    Attributes:
        path: A file, a folder, or ``-`` for standard input.
        name: The source that owns what the document sets.
        url: The destination. Defaults to ``INFRAHUB_ADDRESS``, then to the only one in the settings.
        branch: The destination's branch.
    """

    path: Path | str
    name: str
    url: str | None = None
    branch: str | None = None


Source = ConfigSource | DocumentSource | Path | str
"""What can be planned. A plain path is a configuration file."""


@dataclass(frozen=True, slots=True)
class ResolvedSource:
    """A source whose name and destination are known. ``content`` is its configuration, or the path of its document."""

    name: str
    destination: DestinationSettings
    content: LoadedConfiguration | Path

    @property
    def sync_target(self) -> SyncTarget:
        """The key under which the ledger keeps the status of this source."""
        binding = self.destination.binding
        return SyncTarget(self.name, binding.url, binding.branch)

    @property
    def is_document(self) -> bool:
        """Whether the source is a document instead of a configuration."""
        return isinstance(self.content, Path)

    def has_pruning_schedule(self, settings: Settings) -> bool:
        """Return whether a ``[[sync]]`` prunes with this file. The ledger knows that only once a worker has started."""
        if isinstance(self.content, Path):
            return False
        paths = [entry.config_file.resolve() for entry in settings.sync if entry.prune and entry.config_file]
        return self.content.path.resolve() in paths

    def build_infrahub_settings(self, settings: Settings) -> InfrahubSettings:
        """Return the settings for reading the destination. The token in the sync's file is the fallback."""
        token = None
        if isinstance(self.content, LoadedConfiguration):
            token = resolve_file_token(self.content.config, environ=os.environ)
        return build_infrahub_settings(settings, self.destination, fallback=token)


async def prepare_source(context: Context, source: Source) -> ResolvedSource:
    """Resolve a source for planning. Raise ``LedgerUnavailableError``, or any error of ``resolve_source``."""
    # Repeat this lookup in case the ledger was unreachable at startup. A moved server would otherwise seem to have no
    # log.
    await context.name_logs()
    return resolve_source(context.settings, source)


def resolve_source(settings: Settings, source: Source) -> ResolvedSource:
    """Load a source's configuration and find its destination.

    Raises:
        ConfigurationError: The file is invalid, or the destination is not declared.
        UsageError: The name of a document's source is invalid.
    """
    if isinstance(source, DocumentSource):
        _validate_source_name(source.name)
        return ResolvedSource(source.name, select_destination(settings, source.url, source.branch), Path(source.path))
    if not isinstance(source, ConfigSource):
        source = ConfigSource(source)
    loaded = load_configuration(Path(source.path), source_settings=source.settings)
    destination = resolve_sync_destination(settings, loaded.config, source.branch)
    return ResolvedSource(loaded.config.name, destination, loaded)


def get_scheduled_source(entry: SyncSettings) -> ConfigSource | DocumentSource:
    """Return the source of a ``[[sync]]`` entry."""
    if entry.config_file is not None:
        return ConfigSource(entry.config_file, entry.branch)
    return DocumentSource(str(entry.document), entry.name, entry.url, entry.branch)


def check_source(context: Context, source: ResolvedSource, options: PlanOptions) -> None:
    """Report the mistakes that can be found before anything is read.

    Raises:
        ConfigurationError: The source's plug-in is not installed.
        UsageError: An option is empty, or does not apply to a document.
    """
    from producers.sources import require_source  # The sources are slow to import.

    if not all(term.strip() for term in options.only):
        raise UsageError("--only is empty.", next_action="name a kind or an object, or omit --only")
    if not isinstance(source.content, LoadedConfiguration):
        _check_document_options(options)
        return
    require_source(source.content.config)
    for warning in source.content.warnings:
        context.reporter.warning(warning)
    _warn_about_overridden_url(context, source.content, source.destination)


def report_warnings(context: Context, source: ResolvedSource, warnings: Iterable[str]) -> None:
    """Report the warnings of a plan, except those that :func:`check_source` has reported."""
    already_reported = source.content.warnings if isinstance(source.content, LoadedConfiguration) else ()
    for warning in warnings:
        if warning not in already_reported:
            context.reporter.warning(warning)


def _warn_about_overridden_url(context: Context, loaded: LoadedConfiguration, destination: DestinationSettings) -> None:
    url = loaded.config.destination.settings.get("url")
    if not isinstance(url, str) or "$" in url:  # A file that refers to a variable expects the environment to decide.
        return
    try:
        url = normalise_url(url)
    except ConfigurationError:
        url = "an invalid URL"
    if get_default_address(os.environ) and url not in destination.addresses:
        address = normalise_url(destination.url)
        context.reporter.warning(
            f"Planning for {address}, which is set in the environment, although the configuration file has {url}."
        )


def _check_document_options(options: PlanOptions) -> None:
    """Refuse the options that are about rows and mappings."""
    if options.prune_adopted:
        raise UsageError("--prune-adopted does not apply to a document.", next_action="omit --prune-adopted")


def _validate_source_name(name: str) -> None:
    try:
        TypeAdapter(SourceName).validate_python(name)
    except ValidationError:
        raise UsageError(
            f"{name!r} is not a valid name for a source.",
            next_action="use up to 128 letters, digits, '.', '_' and '-', starting with a letter or digit",
        ) from None
