"""Snapshot of the names that ``docs/reference/support.md`` calls stable, one on each line::

    column ledger.run.actor
    command sync --prune
    json run approved_by
    mapping schema_mapping.fields.reference
    route GET /api/v1/runs ?source
    source csv delimiter

``make docs`` adds new names to the snapshot, but never removes one. A test fails if a name in the snapshot no longer
exists, so that no interface disappears by accident. Remove one only if users gain from that: give the changelog an
upgrade step, and delete its line by hand.
"""

import re
from collections.abc import Iterable, Iterator
from pkgutil import resolve_name
from typing import Any, get_args

from pydantic import AliasChoices, BaseModel

from ledger.app.settings import Settings
from ledger.web.parameters import CLI_ONLY
from producers.config.model import FilterOperation, SyncConfiguration
from producers.sources import BUILT_IN_SOURCES
from scripts.docs import cli, errors, metrics, openapi, output_keys
from scripts.paths import ROOT

PAGE = ROOT / "tests/data/stable-interfaces.txt"
_SQL_PAGE = ROOT / "docs/reference/sql.md"
_SOURCES_PAGE = ROOT / "docs/reference/sources.md"
_EXPERIMENTAL_SOURCES = {"genericrestapi", "peeringmanager"}
_OAUTH2_SETTINGS = {"audience", "client_id", "client_secret", "scope", "token_url"}
_QUOTED_NAME = re.compile(r"`(\w+)`")
_OPTION = re.compile(r"(?<![\w-])--?[a-z][\w-]*")


def collect_interfaces() -> set[str]:
    """Return the stable names that this version has."""
    names_by_category: dict[str, Iterable[str]] = {
        "column": _list_columns(),
        "command": _list_commands(),
        "error": errors.list_codes(),
        "filter": get_args(FilterOperation),
        "json": output_keys.list_keys(),
        "mapping": _list_keys(SyncConfiguration),
        "metric": _list_metrics(),
        "route": _list_routes(),
        "setting": _list_keys(Settings),
        "source": _list_sources(),
    }
    return {f"{category} {name}" for category, names in names_by_category.items() for name in names}


def read_snapshot() -> set[str]:
    """Return the stable names that have been recorded so far."""
    return set(PAGE.read_text(encoding="utf-8").splitlines())


def render() -> str:
    """Return the snapshot, extended by any new names."""
    return "".join(f"{line}\n" for line in sorted(read_snapshot() | collect_interfaces()))


def _split_sections(page: str) -> dict[str, str]:
    """Return the sections of a Markdown page by their headings."""
    _, *parts = re.split(r"^##+ `?(.+?)`?$", page, flags=re.MULTILINE)
    return dict(zip(parts[::2], parts[1::2], strict=True))


def _list_commands() -> Iterator[str]:
    sections = _split_sections(cli.render())
    shared_options = _parse_options(sections.pop("Shared options"))
    for spellings in _parse_options(sections.pop("Global options")):
        yield from spellings

    for heading, section in sections.items():
        command = heading.removeprefix("apply-ledger ")
        yield command
        own_text, _, shared_text = section.partition("[Shared options]")
        shared_names = set(_OPTION.findall(shared_text))
        options = _parse_options(own_text) + [spellings for spellings in shared_options if spellings & shared_names]
        for spellings in options:
            yield from (f"{command} {spelling}" for spelling in spellings)


def _parse_options(section: str) -> list[set[str]]:
    """Return the spellings of each option in a section, such as ``{"-y", "--yes"}``."""
    synopses = re.findall(r"^\* `(-[^`]+)`", section, re.MULTILINE)
    return [set(_OPTION.findall(synopsis)) for synopsis in synopses]


def _list_columns() -> Iterator[str]:
    """Yield the documented columns. ``tests/ledger/sql/test_reference.py`` compares their page with the database."""
    for heading, section in _split_sections(_SQL_PAGE.read_text(encoding="utf-8")).items():
        if not heading.startswith("ledger."):
            continue
        for row in section.splitlines():
            if row.startswith("| `") and not row.endswith("| Internal. |"):
                first_cell = row.split("|")[1]
                yield from (f"{heading}.{column}" for column in _QUOTED_NAME.findall(first_cell))


def _list_metrics() -> Iterator[str]:
    for metric, labels in re.findall(r"^\| `(\w+)` \| \w+ \|([^|]*)\|", metrics.render(), re.MULTILINE):
        yield metric
        yield from (f"{metric} {label}" for label in _QUOTED_NAME.findall(labels))


def _list_routes() -> Iterator[str]:
    """Yield the routes and their query parameters, except those that are reserved for the command line."""
    for path, operations in openapi.build_document()["paths"].items():
        for method, operation in operations.items():
            if CLI_ONLY in operation.get("description", ""):
                continue
            route = f"{method.upper()} {path}"
            yield route
            for parameter in operation.get("parameters", []):
                if parameter["in"] == "query" and CLI_ONLY not in parameter.get("description", ""):
                    yield f"{route} ?{parameter['name']}"


def _list_sources() -> Iterator[str]:
    """Yield the sources and their documented settings, except those that are experimental."""
    sections = _split_sections(_SOURCES_PAGE.read_text(encoding="utf-8"))
    del sections["Other APIs"]  # It has the settings that only ``genericrestapi`` needs.
    documented = set(re.findall(r"`(\w+)[`:]", "".join(sections.values()))) - _OAUTH2_SETTINGS

    for name, location in BUILT_IN_SOURCES.items():
        if name in _EXPERIMENTAL_SOURCES:
            continue
        yield name
        settings = resolve_name(f"producers.sources.{location}").KNOWN_SETTINGS
        yield from (f"{name} {setting}" for setting in settings & documented)


def _list_keys(annotation: Any) -> Iterator[str]:
    """Yield the dotted keys of all models in a type, such as ``tuple[SyncSettings, ...]``, with their aliases."""
    for argument in get_args(annotation):
        yield from _list_keys(argument)
    if not isinstance(annotation, type) or not issubclass(annotation, BaseModel):
        return
    for name, field in annotation.model_fields.items():
        keys = [field.alias or name]
        if isinstance(field.validation_alias, AliasChoices):
            keys = [str(choice) for choice in field.validation_alias.choices]
        for key in keys:
            yield key
            yield from (f"{key}.{nested_key}" for nested_key in _list_keys(field.annotation))
