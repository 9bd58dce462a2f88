"""Check a configuration for the errors and warnings that its pydantic models do not detect.

Unknown keys, and settings that have no effect, normally cause only a warning. In two cases such a key is an error,
because ignoring the key would change the plan:

* infrahub-sync implements the key, but apply-ledger does not.
* The key resembles a setting that prevents writes or deletes, but is misspelt or in the wrong place. An example is
  ``updateOnly`` instead of ``update_only``.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from pydantic import BaseModel

from ledger.core.connection_settings import ConnectionSettings
from ledger.core.errors import ConfigurationError, Finding
from ledger.core.text import find_close_match, sanitize_message, with_close_match
from producers.config.filters import compile_filter
from producers.config.model import (
    AdapterTable,
    EntryTable,
    FieldTable,
    FilterTable,
    IncrementalTable,
    SyncConfiguration,
    TransformTable,
)
from producers.config.paths import is_nested_name
from producers.config.settings import TOKEN_VARIABLE, find_secret_settings, has_literal_secret, omit_public_headers
from producers.config.transforms import compile_transform

DESTINATION = "infrahub"
KNOWN_DESTINATION_SETTINGS = frozenset({"url", "token", "branch", "verify_ssl", "source", "owner"})
INEFFECTIVE_FLAGS = {
    "CONTINUE_ON_FAILURE": "an apply always stops at the first operation that fails",
    "LOG_UNCHANGED_RECORDS": "unchanged objects are always recorded in the plan",
}
PROTECTIVE_KEYS = {
    "diffsync_flags": "at the top of the file",
    "on_drift": "at the top of the file or on a field",
    "prune_after": "at the top of the file",
    "update_only": "on an entry of schema_mapping",
    "filters": "on an entry of schema_mapping",
    "create_only": "on a field",
    "refuse_secrets": "on a field",
}
"""The keys that prevent writes or deletes, and where each belongs."""


@dataclass(frozen=True, slots=True)
class UnknownKey:
    """An unknown key.

    Attributes:
        table: The dotted path of its table.
        label: Its name with a spelling suggestion.
        protective_key: The key in ``PROTECTIVE_KEYS`` that was probably meant, but was misspelt or misplaced.
    """

    table: str
    label: str
    protective_key: str | None = None

    def __str__(self) -> str:
        return f"{self.table}.{self.label}" if self.table else self.label


def format_unknown_keys(unknown: Iterable[UnknownKey], table: str) -> str:
    """Return a suffix for an error that lists the unknown keys of ``table``, or an empty string."""
    labels = [key.label for key in unknown if key.table == table]
    return f"; unknown keys: {', '.join(labels)}" if labels else ""


def find_unknown_keys(document: Mapping[str, Any]) -> Iterator[UnknownKey]:
    """Yield the unknown keys of a possibly invalid file. Keys inside ``settings`` are not checked."""
    yield from _scan_table("", document, SyncConfiguration)
    for side in ("source", "destination"):
        yield from _scan_table(side, document.get(side), AdapterTable)
    yield from _scan_table("incremental", document.get("incremental"), IncrementalTable)
    for index, entry in enumerate(_as_list(document.get("schema_mapping"))):
        location = f"schema_mapping.{index}"
        yield from _scan_table(location, entry, EntryTable)
        if not isinstance(entry, Mapping):
            continue
        for part, model in (("fields", FieldTable), ("filters", FilterTable), ("transforms", TransformTable)):
            for position, item in enumerate(_as_list(entry.get(part))):
                yield from _scan_table(f"{location}.{part}.{position}", item, model)


def _scan_table(path: str, table: object, model: type[BaseModel]) -> Iterator[UnknownKey]:
    if isinstance(table, Mapping):
        for key in table:
            if key not in model.model_fields:
                yield UnknownKey(
                    path, with_close_match(str(key), model.model_fields), _find_protective_key(str(key), model)
                )


def _find_protective_key(key: str, model: type[BaseModel]) -> str | None:
    words = re.findall(r"[A-Z]?[a-z]+|[A-Z]+", key)  # As in update-only, updateOnly or "Only update".
    for known in PROTECTIVE_KEYS:
        if sorted(map(str.lower, words)) == sorted(known.split("_")):
            return known
    closest = find_close_match("_".join(words).lower(), model.model_fields)
    return closest if closest in PROTECTIVE_KEYS else None


def _as_list(value: object) -> list[Any]:
    return value if isinstance(value, list) else []


def check_configuration(document: Mapping[str, Any], config: SyncConfiguration) -> list[Finding]:
    """Return every error in a configuration."""
    unknown = list(find_unknown_keys(document))
    errors = [*_check_supported_keys(config), *_check_flags(config), *_check_order(config)]
    errors += [*_check_near_misses(unknown), *_check_update_only(config)]
    for index, entry in enumerate(config.schema_mapping):
        if config.uses_adapter:  # An adapter has its own rules for entries, and its own Jinja filters.
            errors += _check_adapter_entry(index, entry)
        elif not _is_meant_for_peers(config, index, unknown):
            errors += _check_entry(index, entry, unknown)
    return [finding for error in errors for finding in error.findings]


def _check_supported_keys(config: SyncConfiguration) -> Iterator[ConfigurationError]:
    if config.destination.adapter not in (None, config.destination.name):
        yield _unsupported_key_error("destination.adapter", "only sources can be adapters")
    if config.uses_adapter and config.track_renames:
        yield _unsupported_key_error("track_renames", "the objects of an infrahub-sync adapter have no stable ids")
    if config.destination.name != DESTINATION:
        yield ConfigurationError(
            f"The destination {config.destination.name!r} is not supported: apply-ledger writes only to Infrahub.",
            next_action="keep using infrahub-sync for this configuration",
        )


def _unsupported_key_error(key: str, reason: str) -> ConfigurationError:
    return _key_error(key, f"is not supported: {reason}", "remove the key from the file")


def _check_flags(config: SyncConfiguration) -> Iterator[ConfigurationError]:
    if not config.diffsync_flags:
        return
    from diffsync.enum import DiffSyncFlags  # Slow to import, and few files have flags.

    known = DiffSyncFlags.__members__
    for name in config.diffsync_flags:
        if name not in known:
            yield _key_error("diffsync_flags", f"has the unknown flag {name!r}", f"use one of {', '.join(known)}")


def _check_order(config: SyncConfiguration) -> Iterator[ConfigurationError]:
    if not config.order:
        return
    repeated = sorted({kind for kind in config.order if config.order.count(kind) > 1})
    if repeated:
        yield _key_error("order", f"repeats {', '.join(repeated)}", "list each kind once")
    missing = [kind for kind in config.kinds if kind not in config.order]
    if missing:
        advice = (
            "remove the entries of these kinds from schema_mapping, because infrahub-sync ignores a kind that "
            "is not listed in 'order'. To start syncing such a kind, add it to order"
        )
        yield _key_error("order", f"does not list {', '.join(missing)}", advice)


def _check_near_misses(unknown: Iterable[UnknownKey]) -> Iterator[ConfigurationError]:
    for key in unknown:
        if meant := key.protective_key:
            advice = f"write {meant} {PROTECTIVE_KEYS[meant]}, or remove the key"
            yield _key_error(
                sanitize_message(str(key)), "is unknown, so it would not prevent any write or delete", advice
            )


def _check_update_only(config: SyncConfiguration) -> Iterator[ConfigurationError]:
    ordinary_kinds = {entry.name for entry in config.mapped_entries if not config.is_update_only(entry)}
    for index, entry in enumerate(config.schema_mapping):
        location = f"schema_mapping.{index} ({entry.name})"
        is_update_only = config.is_update_only(entry)
        # A source has only one claim on an object, and that claim either prevents the object's deletion or does not.
        if is_update_only and entry.name in ordinary_kinds:
            problem = f"is set, but another entry creates objects of {entry.name}"
            advice = "set update_only on all entries of the kind, or move this entry to a sync of its own"
            yield _key_error(f"{location}.update_only", problem, advice)
        for field in entry.fields:
            is_identifier = field.name in (entry.identifiers or ())
            if field.match is not None and not (is_update_only and is_identifier):
                problem = "applies only to the identifiers of an update_only entry"
                advice = "set update_only: true and list the field in the entry's identifiers, or remove match"
                yield _key_error(f"{location}.fields.{field.name}.match", problem, advice)


def _check_adapter_entry(index: int, entry: EntryTable) -> Iterator[ConfigurationError]:
    keys = {
        "for_each": entry.for_each,
        "id_column": entry.id_column,
        "fields.reference_by": any(mapped.reference_by for mapped in entry.fields),
        "fields.values": any(mapped.values for mapped in entry.fields),
        "fields.mapping as a list": any(len(mapped.paths) > 1 for mapped in entry.fields),
    }
    for key, value in keys.items():
        if value:
            yield _unsupported_key_error(
                f"schema_mapping.{index}.{key}", "an infrahub-sync adapter does its own mapping of the source's data"
            )


def _is_meant_for_peers(config: SyncConfiguration, index: int, unknown: list[UnknownKey]) -> bool:
    """Return whether an entry only describes peers, and nothing suggests that its ``mapping`` is misspelt or lost."""
    entry = config.schema_mapping[index]
    if not config.kinds or not config.is_peer_entry(entry):
        return False
    has_unknown_key = any(key.table == f"schema_mapping.{index}" for key in unknown)
    is_left_out_of_order = bool(config.order)
    selects_rows = bool(entry.for_each or entry.id_column or entry.filters or entry.transforms)
    return is_left_out_of_order or not (has_unknown_key or selects_rows)


def _check_entry(index: int, entry: EntryTable, unknown: list[UnknownKey]) -> Iterator[ConfigurationError]:
    table = f"schema_mapping.{index}"
    location = f"{table} ({entry.name})"
    hint = format_unknown_keys(unknown, table)  # A key that is missing is often misspelt.
    if entry.mapping is None:
        yield _key_error(f"{location}.mapping", f"is missing{hint}", "name a source endpoint")
    if not entry.fields:
        yield _key_error(f"{location}.fields", f"is missing or empty{hint}", "map at least one field")
    for position, mapped in enumerate(entry.fields):
        hint = format_unknown_keys(unknown, f"{table}.fields.{position}")
        yield from _check_field(f"{location}.fields.{mapped.name}", mapped, hint)
    for part in (*entry.filters, *entry.transforms):
        try:
            if isinstance(part, FilterTable):
                compile_filter(part)
            elif isinstance(part, TransformTable):
                compile_transform(part)
        except ConfigurationError as exc:
            yield ConfigurationError(f"{location}: {exc.message}", next_action=exc.next_action)


def _check_field(location: str, mapped: FieldTable, hint: str) -> Iterator[ConfigurationError]:
    if mapped.mapping is None and not mapped.has_static:
        yield _key_error(location, f"needs 'mapping' or 'static'{hint}", "add one of them")
    if mapped.reference_by is not None and mapped.reference is None:
        yield _key_error(location, "has reference_by but no reference", "add the peer's kind")
    if len(mapped.paths) > 1 and (mapped.reference is None or mapped.reference_by == "id"):
        advice = "set reference to the linked kind and omit 'reference_by: id', or join the columns in a transform"
        yield _key_error(location, "has several columns, but only the key of a linked object may have several", advice)


def _key_error(key: str, problem: str, next_action: str) -> ConfigurationError:
    return ConfigurationError(f"The configuration key {key} {problem}.", next_action=next_action)


def collect_warnings(document: Mapping[str, Any], config: SyncConfiguration) -> list[str]:
    """Return the warnings for a valid configuration. They never contain a credential."""
    return [
        *(sanitize_message(f"unknown key {key}: ignored") for key in find_unknown_keys(document)),
        *_warn_about_credentials(config),
        *_warn_about_ignored_settings(config),
        *_warn_about_mapping(config),
    ]


def _warn_about_credentials(config: SyncConfiguration) -> Iterator[str]:
    settings = config.destination.settings
    credentials = find_secret_settings(settings).difference(ConnectionSettings.model_fields)
    in_destination = [name for name in credentials if has_literal_secret(settings[name])]
    for name in sorted(in_destination):
        yield (
            f"The setting destination.settings.{name} has a credential in plain text. "
            f"It is safer to remove the setting, and to set the environment variable {TOKEN_VARIABLE}."
        )
    source_settings = omit_public_headers(config.source.settings)
    in_source = [name for name, value in source_settings.items() if has_literal_secret(value)]
    for name in sorted(in_source):
        yield (
            f"The setting source.settings.{name} has a credential in plain text. It is safer to put the credential in "
            "an environment variable, and to write ${VARIABLE_NAME} in the setting."
        )


def _warn_about_ignored_settings(config: SyncConfiguration) -> Iterator[str]:
    if config.store is not None:
        yield "store is ignored: objects are compared in memory, so you can remove the key"
    if config.destination.settings.get("verify_ssl") is False:
        yield "destination.settings.verify_ssl turns off TLS checks, unless apply-ledger.toml declares the destination"
    for name in sorted(set(config.destination.settings) - KNOWN_DESTINATION_SETTINGS):
        if name in ConnectionSettings.model_fields:
            yield f"destination.settings.{name} is ignored: set it in [[destination]] of apply-ledger.toml"
        elif name not in find_secret_settings(config.destination.settings):
            yield f"unknown key destination.settings.{name}: ignored"
    for name, reason in INEFFECTIVE_FLAGS.items():
        if name in config.diffsync_flags:
            yield f"diffsync_flags {name} has no effect: {reason}"


def _warn_about_mapping(config: SyncConfiguration) -> Iterator[str]:
    for kind in config.order:
        if kind not in config.kinds:
            yield f"order names {kind}, which is not mapped"
    peer_kinds = {field.reference for entry in config.schema_mapping for field in entry.fields}
    first_identifiers: dict[str, list[str]] = {}
    for index, entry in enumerate(config.schema_mapping):
        if config.is_peer_entry(entry) and not config.order and entry.name not in peer_kinds:
            yield (
                f"schema_mapping.{index} ({entry.name}) has no mapping, so it only defines the identifiers "
                "for links to this kind"
            )
        names = [field.name for field in entry.fields]
        repeated = {name for name in names if names.count(name) > 1}
        for name in sorted(repeated):
            yield f"schema_mapping.{index} ({entry.name}) lists the field {name!r} more than once: the last one is used"
        dotted = {transform.field for transform in entry.transforms if is_nested_name(transform.field)}
        for name in sorted(dotted):
            yield (
                f"schema_mapping.{index} ({entry.name}).transforms: the result {name!r} is ignored "
                "if the row has a nested value at that path. "
                "Give the transform a field name without dots"
            )
        if not entry.identifiers or config.is_update_only(entry):  # Such an entry has identifiers of its own.
            continue
        used = first_identifiers.setdefault(entry.name, entry.identifiers)
        if used != entry.identifiers:
            yield (
                f"schema_mapping.{index} ({entry.name}).identifiers differ from the kind's first entry. "
                f"The first entry's identifiers are used: {', '.join(used)}"
            )
