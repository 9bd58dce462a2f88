"""Noticing that the files of ``init`` are behind the source or ahead of the schema, and saying what helps."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import yaml

from ledger.core.binding import DEFAULT_BRANCH
from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import DestinationSchema, Kind
from ledger.core.text import escape_text
from producers.config.generated import CUSTOM_FIELDS, INIT_SOURCES, SIGNATURE, InitLock, find_extension_path, read_lock
from producers.config.model import LoadedConfiguration
from producers.sources import Source
from producers.sources.context import find_entry_paths
from producers.sources.object_types import is_same_type, normalize_endpoint
from producers.sources.rest import LoggedSource


def advise_loading(loaded: LoadedConfiguration, schema: DestinationSchema, branch: str) -> str | None:
    """Return the next step if the schema lacks a part of the extension beside a configuration."""
    try:
        extension_file = find_extension_path(loaded.path)
    except ApplyLedgerError:  # The error that needs this advice matters more.
        return None
    if is_extension_loaded(extension_file, schema):
        return None
    options = [] if branch == DEFAULT_BRANCH else ["--branch", branch]
    command = shlex.join([*build_load_command(_shorten(extension_file)), *options])
    return f"load the schema extension with `{command}`, and try again"


def build_load_command(schema_file: str) -> list[str]:
    """Return the command that loads a schema file. Without ``--wait``, some API workers lack it when that ends."""
    return ["infrahubctl", "schema", "load", schema_file, "--wait", "60"]


def advise_updating(loaded: LoadedConfiguration) -> str | None:
    """Return the next step for a choice that the schema lacks, if ``init`` can read the source."""
    if loaded.config.source.name not in INIT_SOURCES or loaded.config.uses_adapter:
        return None
    return f"correct the source or the mapping, or add the choice with `{_format_update_command(loaded)}`"


def is_extension_loaded(extension_file: Path, schema: DestinationSchema) -> bool:
    """Return whether a schema has the kinds, fields and choices of an extension. A file that is unusable adds none."""
    try:
        document = yaml.safe_load(extension_file.read_text(encoding="utf-8"))
        definitions = [*(document.get("generics") or ()), *(document.get("nodes") or ())]
        changes = [{**item, "kind": item["namespace"] + item["name"]} for item in definitions]
        changes += (document.get("extensions") or {}).get("nodes") or ()
        return all(_has_fields(schema.kinds.get(change["kind"]), change) for change in changes)
    except (OSError, ValueError, yaml.YAMLError, AttributeError, KeyError, TypeError):
        return True


def _has_fields(kind: Kind | None, change: Mapping[str, Any]) -> bool:
    if kind is None:
        return False
    for definition in change.get("attributes") or ():
        attribute = kind.attributes.get(definition["name"])
        choices = {choice["name"] for choice in definition.get("choices") or ()}
        if attribute is None or not choices.issubset(attribute.choices or ()):
            return False
    return all(definition["name"] in kind.relationships for definition in change.get("relationships") or ())


def list_custom_fields(definitions: Iterable[Mapping[str, Any]]) -> dict[str, list[str]]:
    """Return the object types of each custom field, from the rows of NetBox or Nautobot that define them."""
    fields = {}
    for row in definitions:
        object_types = row.get("object_types") or row.get("content_types") or ()
        fields[str(row.get("key") or row.get("name"))] = sorted(map(str, object_types))
    return dict(sorted(fields.items()))


def warn_about_new_custom_fields(loaded: LoadedConfiguration, source: Source) -> list[str]:
    """Return a warning if mapped objects have custom fields that neither the mapping nor ``init`` knows. This blocks.

    A mapping that was written by hand gets none, because it leaves out what it does not need.
    """
    if not isinstance(source, LoggedSource):
        return []
    try:
        lock = read_lock(loaded.path)
        if lock is None and not loaded.path.read_bytes().startswith(SIGNATURE.encode()):
            return []
        defined = list_custom_fields(source.rows(CUSTOM_FIELDS))
    except (ApplyLedgerError, OSError):  # The token of a sync need not be allowed to read the definitions.
        return []

    known = (lock or InitLock()).custom_fields
    new = []
    for name, object_types in defined.items():
        for object_type in object_types:
            if object_type not in known.get(name, ()) and _is_left_out(loaded, name, object_type):
                new.append(escape_text(f"{name} of {object_type}"))
    if not new:
        return []
    return [f"New custom fields are not mapped: {', '.join(new)}. Add them with `{_format_update_command(loaded)}`."]


def _is_left_out(loaded: LoadedConfiguration, name: str, object_type: str) -> bool:
    """Return whether the mapping has entries for a type of object, and none of them reads a custom field."""
    entries = []
    for entry in loaded.config.schema_mapping:
        if is_same_type(object_type, normalize_endpoint(entry.mapping or "")):
            entries.append(entry)
    paths = {path[:2] for entry in entries for path in find_entry_paths(entry)}
    return bool(entries) and ("custom_fields", name) not in paths


def _format_update_command(loaded: LoadedConfiguration) -> str:
    return shlex.join(["apply-ledger", "init", "--update", "--config-file", _shorten(loaded.path)])


def _shorten(path: Path) -> str:
    return os.path.relpath(path) if path.is_relative_to(Path.cwd()) else str(path)
