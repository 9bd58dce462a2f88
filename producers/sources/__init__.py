"""This package contains the built-in sources, and loads source plug-ins.

A plug-in is a class or function that takes ``settings`` and ``base_directory`` and returns a :class:`Source`. Plug-ins
are registered in the entry-point group ``apply_ledger.sources``. A configuration selects a plug-in with
``source.name``.

A plug-in can list its settings in the attribute ``KNOWN_SETTINGS``. Any other setting is then an error.

The returned source can have these optional attributes and methods:

- ``location`` tells reviewers where the data came from. It must not contain credentials.
- ``effective_settings`` contains the settings in use, including values from environment variables. It lets the planner
  notice changed settings before deleting objects that seem to have left the source.
- ``VERIFIES_READS = True`` declares that ``rows()`` detects an incomplete read itself. ``count()`` is then used only to
  display progress.
- ``YIELDS_TEXT = True`` tells the planner to parse strings like CSV cells. For example, commas separate the items of a
  list.
- ``incomplete_read`` is a message that explains why rows may be missing. If it is set after the last read, deletes wait
  for confirmation.
- ``list_endpoints()`` returns the names of all endpoints, so that the ``doctor`` command can report unmapped endpoints.
- ``read_revision(endpoints)`` returns a string that changes whenever the rows of those endpoints may have changed. It
  returns None if the source cannot tell. A sync uses the string to avoid reading unchanged data, so the method must be
  fast. The method is used only if the plug-in is a class. It is called on a separate instance, before the rows are
  read.
- ``close()`` is called after the last read.

The adapters of infrahub-sync are not plug-ins. :mod:`producers.sources.bridge` runs them.

To add a built-in source:

1. In this package, write a class that takes ``settings`` and ``base_directory``, and has the methods
   ``count(endpoint)`` and ``rows(endpoint)``. The simplest examples are in ``files``, and the sources for paginated
   APIs are in ``rest``. If ``rows`` cannot read every row, it must raise an error instead of ending early. Otherwise,
   the missing rows look deleted.
2. Add the class to ``BUILT_IN_SOURCES``.
3. Test the source in ``tests/producers/sources``, and describe its settings in ``docs/reference/sources.md``.
"""

import asyncio
import inspect
import sys
import traceback
from annotationlib import Format
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from importlib.metadata import EntryPoint, entry_points
from pathlib import Path
from pkgutil import resolve_name
from typing import Any, Protocol

import structlog

from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.core.schema import DestinationSchema
from ledger.core.text import with_close_match
from producers.config.model import LoadedConfiguration, SyncConfiguration
from producers.config.settings import expand_variables, list_secrets, omit_public_headers, redact_secrets
from producers.errors import PlanningError, SourceUnreadableError
from producers.sources.bridge import INTERPRETER_ADVICE, AdapterSource
from producers.sources.context import SourceContext

ENTRY_POINT_GROUP = "apply_ledger.sources"

BUILT_IN_SOURCES = {
    "csv": "files:CsvSource",
    "genericrestapi": "rest:RestSource",
    "infrahub": "infrahub:InfrahubSource",
    "json": "files:JsonSource",
    "jsonl": "files:JsonLinesSource",
    "nautobot": "rest:NautobotSource",
    "netbox": "rest:NetBoxSource",
    "peeringmanager": "rest:PeeringManagerSource",
    "xlsx": "files:XlsxSource",
    "yaml": "files:JsonSource",
}
"""The ``module:class`` of each source in this package. A sync imports only the source that it uses."""

_log = structlog.get_logger()


class Source(Protocol):
    """One inventory. Methods may block; they are called in a thread. An instance is used for one plan."""

    def count(self, endpoint: str) -> int | None:
        """Return the number of rows in an endpoint, or None if it is unknown.

        Raises:
            ApplyLedgerError: The endpoint does not exist.
        """
        ...

    def rows(self, endpoint: str) -> Iterator[Mapping[str, Any]]:
        """Yield all rows of an endpoint in a stable order. The optional key ``id`` identifies a row.

        Raise on any failure. Ending early would make the remaining rows look deleted.
        """
        ...


class SourceFactory(Protocol):
    """The target of a source entry point."""

    def __call__(self, *, settings: Mapping[str, Any], base_directory: Path) -> Source:
        """Open a source.

        Args:
            settings: ``source.settings`` of the file with overrides; credentials are ``SecretStr``.
            base_directory: the folder of the configuration file, from which relative paths start.
        """
        ...


def open_configured_source(
    loaded: LoadedConfiguration,
    context: SourceContext,
    schema: DestinationSchema,
    warn: Callable[[str], None] | None = None,
) -> Source:
    """Open the source or the infrahub-sync adapter of a configuration. See :func:`open_source` for the errors."""
    config = loaded.config
    settings = expand_variables(config.source.settings, context.environ)
    if config.uses_adapter:
        return AdapterSource(config, settings, loaded.base_directory, context, schema)
    return open_source(
        config.source.name,
        settings=settings,
        base_directory=loaded.base_directory,
        overridden=loaded.source_settings,
        warn=warn,
        context=context,
    )


def open_source(
    name: str,
    *,
    settings: Mapping[str, Any],
    base_directory: Path,
    overridden: Collection[str] = (),
    warn: Callable[[str], None] | None = None,
    context: SourceContext | None = None,
) -> Source:
    """Open a built-in source or a plug-in.

    Args:
        name: The plug-in's name.
        settings: The source settings, with overrides applied.
        base_directory: The directory of the configuration file.
        overridden: The names of the settings that came from the command line.
        warn: Receives a warning if the overrides cannot be checked.
        context: Passed, like ``overridden``, to a source that has a parameter of that name.

    Raises:
        ConfigurationError: The plug-in is missing or ambiguous, or a setting is invalid.
        PlanningError: A setting is unknown.
        SourceUnreadableError: The plug-in raised an exception.
    """
    factory: Callable[..., Source] = _load_factory(name)
    known: Collection[str] | None = getattr(factory, "KNOWN_SETTINGS", None)
    if known is not None:
        _require_known(name, settings, known, overridden)
    elif overridden and warn is not None:
        given = ", ".join(sorted(overridden))
        warn(f"the source {name} does not list its supported settings, so the override of {given} was not checked")
    optional = {"context": context or SourceContext(), "overridden": overridden}
    # A plug-in's annotations may name types that it imports only for a type checker.
    signature = inspect.signature(factory, annotation_format=Format.FORWARDREF)
    accepted = {key: value for key, value in optional.items() if key in signature.parameters}
    create = partial(factory, settings=settings, base_directory=base_directory, **accepted)
    if name in BUILT_IN_SOURCES:
        return create()
    return _PluginSource(name, create, list_secrets(omit_public_headers(settings)))


class _PluginSource:
    """A plug-in's source, whose exceptions become errors that name it."""

    def __init__(self, name: str, create: Callable[[], Source], secrets: Collection[str]) -> None:
        self._guard = partial(_translate_exceptions, name, secrets=secrets)
        with self._guard("start"):
            self._source = create()

    def __getattr__(self, name: str) -> Any:
        with self._guard(f"provide its attribute {name}"):
            return getattr(self._source, name, None)  # The other attributes are optional.

    def count(self, endpoint: str) -> int | None:
        with self._guard(f"count the endpoint {endpoint!r}"):
            count = self._source.count(endpoint)
            return None if count is None else int(count)

    def rows(self, endpoint: str) -> Iterator[Mapping[str, Any]]:
        with self._guard(f"read the endpoint {endpoint!r}"):
            for row in self._source.rows(endpoint):
                if not isinstance(row, Mapping):
                    raise TypeError(f"a row must be a mapping, not {type(row).__name__}")
                yield row

    def list_endpoints(self) -> list[str]:
        with self._guard("list its endpoints"):
            list_endpoints = getattr(self._source, "list_endpoints", None)
            return list(list_endpoints()) if list_endpoints else []

    def read_revision(self, endpoints: Sequence[str]) -> str | None:
        with self._guard("read its revision"):
            return read_source_revision(self._source, endpoints)

    def close(self) -> None:
        is_failing = sys.exception() is not None  # Callers close in a ``finally`` block.
        try:
            with self._guard("close"):
                close_source(self._source)
        except ApplyLedgerError:
            if not is_failing:  # Otherwise this would hide the cause, such as a connection that was never made.
                raise


@contextmanager
def _translate_exceptions(source: str, action: str, secrets: Collection[str] = ()) -> Iterator[None]:
    try:
        yield
    except ApplyLedgerError:
        raise
    except (Exception, SystemExit, asyncio.CancelledError) as exc:  # A plug-in can raise anything.
        _log.info("the source plug-in failed", exception=redact_secrets(traceback.format_exc().rstrip(), secrets))
        reason = redact_secrets(f"{type(exc).__name__}: {exc}", secrets).rstrip(".: ")
        raise SourceUnreadableError(
            f"The source {source!r} failed to {action}: {reason}.",
            next_action="check the plug-in and its settings; `apply-ledger --verbose` shows the traceback",
        ) from exc


def has_revision(config: SyncConfiguration) -> bool:
    """Return whether a configuration's source has ``read_revision``, without opening it."""
    if config.uses_adapter:
        return False
    return hasattr(_load_factory(config.source.name), "read_revision")


def read_source_revision(source: Source, endpoints: Sequence[str]) -> str | None:
    """Return the result of the source's ``read_revision``, or None if it has no such method. This may block."""
    read_revision = getattr(source, "read_revision", None)
    revision = None if read_revision is None else read_revision(endpoints)
    return revision if isinstance(revision, str) else None


def close_source(source: Source | None) -> None:
    """Call the source's ``close``, if it has one."""
    if close := getattr(source, "close", None):
        close()


def require_source(config: SyncConfiguration) -> None:
    """Raise ``ConfigurationError`` if a configuration names a plug-in that is not installed."""
    if not config.uses_adapter:
        _load_factory(config.source.name)


def get_location(source: Source) -> str | None:
    """Return the source's ``location``, or None if it has none."""
    location = getattr(source, "location", None)
    return location if isinstance(location, str) else None


def _load_factory(name: str) -> SourceFactory:
    if name in BUILT_IN_SOURCES:
        built_in: SourceFactory = resolve_name(f"{__name__}.{BUILT_IN_SOURCES[name]}")
        return built_in
    matches: list[EntryPoint] = [point for point in entry_points(group=ENTRY_POINT_GROUP) if point.name == name]
    # One distribution may be on the path twice. Only different targets are a conflict.
    targets = {point.value for point in matches}
    if len(targets) > 1:
        raise ConfigurationError(
            f"More than one source named {name!r} is installed: {', '.join(sorted(targets))}.",
            next_action="uninstall all but one of them",
        )
    if not targets:
        installed = sorted({point.name for point in entry_points(group=ENTRY_POINT_GROUP)}.union(BUILT_IN_SOURCES))
        raise ConfigurationError(
            f"No source named {name!r} is installed.",
            next_action=f"use one of {', '.join(installed)}, or install the plug-in; "
            f"for an adapter of infrahub-sync, {INTERPRETER_ADVICE}",
        )
    with _translate_exceptions(name, "load"):
        factory: SourceFactory = matches[0].load()
    return factory


def _require_known(
    source: str, settings: Mapping[str, Any], known: Collection[str], overridden: Collection[str]
) -> None:
    unknown = sorted(set(settings) - set(known))
    if not unknown:
        return
    labels = [
        with_close_match(name, known) + (" in --source-setting" if name in overridden else "") for name in unknown
    ]
    raise PlanningError(
        f"The source {source} has no setting {', '.join(labels)}.",
        next_action=f"correct or remove it; the known settings are: {', '.join(sorted(known)) or 'none'}",
    )
