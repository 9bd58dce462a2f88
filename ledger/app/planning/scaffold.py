"""Writing the first configuration of a sync, and reporting what a configuration leaves out."""

from __future__ import annotations

import asyncio
import itertools
import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml

from ledger.app.context import ProgressCallback
from ledger.app.destinations import build_infrahub_settings, select_destination
from ledger.app.settings import Settings
from ledger.core.binding import DestinationBinding
from ledger.core.connection import FILE_SETTINGS
from ledger.core.errors import ConfigurationError, UsageError
from ledger.infrahub.gateway import open_gateway
from ledger.infrahub.reader import InfrahubReader
from ledger.infrahub.server import check_schema_file
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.files import translate_write_errors
from producers.config.generated import EXTENSION_FILE, InitLock, get_lock_path
from producers.config.model import SyncConfiguration
from producers.config.settings import find_secret_settings
from producers.planner.extract.mapping import CompiledMapping
from producers.scaffold.catalog import KNOWN_SOURCES, load_catalog
from producers.scaffold.inventory import Inventory
from producers.scaffold.pipeline import Ends, Scaffold, build_scaffold
from producers.scaffold.report import MappingReport, build_report, read_objects
from producers.scaffold.schema import Schema
from producers.sources import Source, close_source, get_location, open_source
from producers.sources.context import SourceContext


@dataclass(frozen=True, slots=True, kw_only=True)
class InitOptions:
    """What to read, and where to write.

    Attributes:
        source: The name of a built-in source that can list its endpoints.
        settings: The source's settings. They are written to the file, so they must not include credentials.
        config_file: The file to create. The extension is created beside it.
        url, branch: The destination. The defaults are those of a document.
        can_extend: Whether the configuration may depend on a schema extension.
        pairs: The kind, ``new`` or ``none`` for some tables, by their name or endpoint. The others are guessed.
    """

    source: str
    settings: Mapping[str, str] = field(default_factory=dict)
    config_file: Path
    url: str | None = None
    branch: str | None = None
    can_extend: bool = True
    pairs: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class InitResult:
    """What was written. ``extension_file`` may be None, and ``is_checked`` says whether Infrahub could check it."""

    binding: DestinationBinding
    extension_file: Path | None
    is_checked: bool
    scaffold: Scaffold


async def write_scaffold(settings: Settings, options: InitOptions, report_progress: ProgressCallback) -> InitResult:
    """Read the source and the destination, and create the configuration, its schema extension and its lock.

    Raises:
        ConfigurationError: A file exists, Infrahub refuses the extension, or nothing fits its schema.
        UsageError: A setting is a credential, or a pair names a table or a kind that does not exist.
        ApplyLedgerError: The source or the destination cannot be read, or a file cannot be written.
    """
    extension_file = options.config_file.with_name(EXTENSION_FILE)
    _require_new(options.config_file)
    destination = select_destination(settings, options.url, options.branch)
    infrahub = build_infrahub_settings(settings, destination)
    source = _open_source(options)
    async with open_both_ends(source, options.source, infrahub, report_progress) as ends:
        header = _build_header(options, source, destination.binding)
        scaffold = await build_scaffold(header, ends, can_extend=options.can_extend, pairs=options.pairs)
        is_checked = False
        if scaffold.extension is not None:
            _require_no_other_extension(extension_file, scaffold.extension)
            is_checked = await check_schema_file(ends.gateway, yaml.safe_load(scaffold.extension))

    # The configuration comes last, because it would block the next attempt if the extension could not be written.
    if scaffold.extension is not None:
        _write_file(extension_file, scaffold.extension)
    lock = InitLock(
        can_extend=options.can_extend,
        pairs=dict(options.pairs),
        kinds=scaffold.kinds,
        custom_fields=scaffold.custom_fields,
        configuration=scaffold.configuration,
        extension=scaffold.extension or "",
    )
    _write_file(get_lock_path(options.config_file), lock.render())
    _write_file(options.config_file, scaffold.configuration)
    return InitResult(destination.binding, extension_file if scaffold.extension else None, is_checked, scaffold)


@asynccontextmanager
async def open_both_ends(
    source: Source, source_name: str, infrahub: InfrahubSettings, report_progress: ProgressCallback
) -> AsyncIterator[Ends]:
    """Yield the source and the destination as scaffolding reads them, and close both on exit.

    Raises:
        ApplyLedgerError: The source or the destination cannot be read.
    """
    row_numbers = itertools.count(1)

    def count_row() -> None:
        report_progress("reading the source", next(row_numbers), None)

    try:
        async with open_gateway(infrahub, timeout=infrahub.read_timeout) as gateway:
            schema = Schema(await gateway.fetch_schema_document())
            inventory = await asyncio.to_thread(Inventory, source, load_catalog(source_name), count_row)
            yield Ends(inventory, schema, gateway)
    finally:
        close_source(source)


def _write_file(path: Path, text: str) -> None:
    with translate_write_errors(path):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text, encoding="utf-8")


def _require_no_other_extension(path: Path, text: str) -> None:
    is_identical = path.is_file() and path.read_bytes() == text.encode()
    if os.path.lexists(path) and not is_identical:
        raise ConfigurationError(
            f"{path} already exists, and has other content.",
            next_action="remove it if no configuration needs it, or choose another folder with --config-file",
        )


def _require_new(path: Path) -> None:
    if os.path.lexists(path):
        raise ConfigurationError(
            f"{path} already exists.",
            next_action="add what is new to a configuration with --update, or choose another folder with --config-file",
        )


def _open_source(options: InitOptions) -> Source:
    if secrets := find_secret_settings(options.settings):
        name = min(secrets)
        variable = "HTTPS_PROXY or HTTP_PROXY" if name == "proxy" else f"{options.source.upper()}_TOKEN"
        raise UsageError(
            f"The source setting {name!r} is a credential, which must not be written to a file.",
            next_action=f"set {variable} instead",
        )
    return open_source(
        options.source,
        settings=options.settings,
        base_directory=Path.cwd(),
        overridden=options.settings,
        context=SourceContext(os.environ),
    )


def _build_header(options: InitOptions, source: Source, binding: DestinationBinding) -> dict[str, Any]:
    settings = dict(options.settings)
    if options.source in KNOWN_SOURCES:
        settings["url"] = str(get_location(source)).removesuffix("/api")
    for name in settings.keys() & {"directory", *FILE_SETTINGS}:  # In the file, a path starts at the file's folder.
        if not Path(settings[name]).is_absolute():
            settings[name] = os.path.relpath(settings[name], options.config_file.parent)
    return {
        "name": f"from-{options.source}",
        "source": {"name": options.source, "settings": dict(sorted(settings.items()))},
        "destination": {"name": "infrahub", "settings": {"url": binding.url}},
    }


async def report_on_mapping(
    config: SyncConfiguration, mapping: CompiledMapping, source: Source, reader: InfrahubReader
) -> MappingReport:
    """Read both ends in full, and return what a sync would bring and leave out. Nothing is saved."""
    inventory = await asyncio.to_thread(Inventory, source, load_catalog(config.source.name))
    destination = await read_objects(reader, mapping)
    return await asyncio.to_thread(build_report, config, mapping, inventory, destination, {})
