"""Loading of infrahub-sync 2.0 configuration files.

Unknown keys and settings without an effect give a warning. Keys that infrahub-sync implements and apply-ledger does not
are errors, because ignoring them would change the plan.
"""

from __future__ import annotations

import re
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml
from pydantic import BaseModel, ValidationError

from ledger.core.errors import ApplyLedgerError, ConfigurationError, Finding, UsageError
from ledger.core.text import sanitize_message, with_close_match
from ledger.plan.canonical import config_version
from producers.config.filters import compile_filter
from producers.config.model import (
    AdapterTable,
    EntryTable,
    FieldTable,
    FilterTable,
    IncrementalTable,
    StoreTable,
    SyncConfiguration,
    TransformTable,
)
from producers.config.settings import TOKEN_VARIABLE, find_secret_settings, has_literal_secret, protect_settings
from producers.config.transforms import compile_transform
from producers.errors import PlanRefusedError

OVERRIDES_KEY = "apply_ledger"
"""The key under which overrides are added to the document before ``config_version`` is computed."""

_URL_WITH_CREDENTIALS = re.compile(r"://([^/]*@|.*\?)")
"""A URL with user information or a query, either of which may hold a credential."""

DESTINATION = "infrahub"
LOCAL_STORE = "local"
KNOWN_DESTINATION_SETTINGS = frozenset({"url", "token", "branch", "verify_ssl", "source", "owner"})
INEFFECTIVE_FLAGS = {
    "CONTINUE_ON_FAILURE": "an apply always stops at the first operation that fails",
    "LOG_UNCHANGED_RECORDS": "unchanged objects are always recorded in the plan's coverage",
}


class _StrictLoader(yaml.SafeLoader):
    """A safe loader that rejects duplicate keys and reports invalid scalars with their line."""

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:
        try:
            return super().construct_object(node, deep=deep)
        except (ValueError, LookupError, AttributeError, OverflowError):
            # PyYAML lets the errors of date(), int() and float() escape, for example for 2026-02-30.
            problem = f"an invalid {node.tag.rpartition(':')[2]} (quote it if it is text)"
            raise yaml.constructor.ConstructorError(None, None, problem, node.start_mark) from None

    def construct_mapping(self, node: yaml.MappingNode, deep: bool = False) -> dict[Hashable, Any]:
        if isinstance(node, yaml.MappingNode):  # A tag such as !!map can put any node here. PyYAML reports that.
            _require_distinct_keys(node)
        return super().construct_mapping(node, deep=deep)


def _require_distinct_keys(node: yaml.MappingNode) -> None:
    seen: set[str] = set()
    for key, _ in node.value:
        name = str(key.value)
        is_merge = key.tag == "tag:yaml.org,2002:merge"  # "<<" may be repeated.
        if name in seen and not is_merge:
            raise yaml.constructor.ConstructorError(None, None, f"the key {name!r} is written twice", key.start_mark)
        seen.add(name)


def read_yaml_document(path: Path) -> dict[str, Any]:
    """Return the top-level mapping of a YAML file.

    Raises:
        ConfigurationError: The file is missing, unreadable, invalid YAML, or not a mapping with string keys.
    """
    try:
        text = path.read_text(encoding="utf-8")
        document = yaml.load(text, Loader=_StrictLoader)  # noqa: S506  It is a SafeLoader.
    except OSError as exc:
        raise _build_unreadable_error(path, exc.strerror or type(exc).__name__) from exc
    except UnicodeDecodeError as exc:
        raise _build_unreadable_error(path, "it is not UTF-8 text") from exc
    except yaml.MarkedYAMLError as exc:
        # The exception quotes the file, which may contain a credential, so report only the line and the problem.
        where = f" in line {exc.problem_mark.line + 1}" if exc.problem_mark is not None else ""
        raise _build_unreadable_error(path, f"{exc.problem}{where}") from None
    except (yaml.YAMLError, RecursionError, ValueError, OverflowError):
        raise _build_unreadable_error(path, "it is not valid YAML") from None
    if not isinstance(document, dict) or not all(isinstance(key, str) for key in document):
        raise _build_unreadable_error(path, "its top level is not a mapping with text keys")
    return document


def _build_unreadable_error(path: Path, reason: str) -> ConfigurationError:
    return ConfigurationError(
        f"Cannot read the configuration file {path}: {reason}.", next_action="check the path and the file"
    )


@dataclass(frozen=True, slots=True)
class LoadedConfiguration:
    """A configuration file with its overrides.

    ``document`` is the input of ``config_version``. It may contain credentials, so ``repr()`` omits it. In ``config``,
    credentials are ``SecretStr``.
    """

    config: SyncConfiguration
    path: Path
    config_version: str
    source_settings: Mapping[str, str] = field(default_factory=dict)
    warnings: tuple[str, ...] = ()
    document: Mapping[str, Any] = field(default_factory=dict, repr=False)

    @property
    def base_directory(self) -> Path:
        """The directory against which relative paths in settings are resolved."""
        return self.path.parent


def load_configuration(path: Path, *, source_settings: Mapping[str, str] | None = None) -> LoadedConfiguration:
    """Read and validate a configuration file, and compute its version.

    Args:
        path: The YAML file.
        source_settings: Overrides of ``source.settings``. They are part of ``config_version`` and are
            recorded in ``run.json``, so they must not include credentials.

    Raises:
        ConfigurationError: The file cannot be parsed, or an override is a credential.
        PlanRefusedError: The content is invalid. Lists every problem.
    """
    overrides = dict(source_settings or {})
    _require_no_secret_override(overrides)
    document = read_yaml_document(path)
    versioned = {**document, OVERRIDES_KEY: {"source_settings": overrides}} if overrides else document
    config = _validate(_apply_overrides(document, overrides), path)
    findings = check_configuration(document, config)
    if findings:
        from producers.sources import require_source  # The sources are slow to import.

        require_source(config)  # A missing plug-in explains other errors, such as an unknown filter.
        raise _build_invalid_error(path, findings)
    return LoadedConfiguration(
        config=config,
        path=path.resolve(),
        config_version=config_version(versioned),
        source_settings=overrides,
        warnings=tuple(collect_warnings(document, config)),
        document=versioned,
    )


def find_configuration(directory: Path, name: str) -> Path:
    """Return the ``config.yml`` below ``directory`` that has the given ``name``.

    Raises:
        UsageError: No file has that name, or several do.
    """
    paths = [path for path, document in _read_documents(directory) if document.get("name") == name]
    next_action = "pass the file with --config-file"
    if not paths:
        raise UsageError(
            f"Found no sync named {name!r} in the config.yml files of {directory.absolute()}.", next_action=next_action
        )
    if len(paths) > 1:
        listed = ", ".join(map(str, paths))
        raise UsageError(f"Found {len(paths)} configurations named {name!r}: {listed}.", next_action=next_action)
    return paths[0]


def _read_documents(directory: Path) -> Iterator[tuple[Path, Mapping[str, Any]]]:
    for path in sorted(directory.rglob("config.yml")):
        try:
            yield path, read_yaml_document(path)
        except ApplyLedgerError:
            continue  # An error in an unrelated file must not stop the search.


def _require_no_secret_override(overrides: Mapping[str, str]) -> None:
    urls = {name for name, value in overrides.items() if _URL_WITH_CREDENTIALS.search(value)}
    secrets = sorted(find_secret_settings(overrides) | urls)
    if secrets:
        raise ConfigurationError(
            f"The credential {', '.join(secrets)} cannot be passed with --source-setting, which run.json records.",
            next_action="pass credentials through the environment",
        )


def _apply_overrides(document: Mapping[str, Any], overrides: Mapping[str, str]) -> dict[str, Any]:
    """Return the document with overrides applied and credentials wrapped in ``SecretStr``."""
    merged = dict(document)
    for side in ("source", "destination"):
        table = merged.get(side)
        if isinstance(table, Mapping):
            settings = table.get("settings") or {}
            if not isinstance(settings, Mapping):
                continue  # Model validation reports this.
            extra = overrides if side == "source" else {}
            merged[side] = {**table, "settings": protect_settings({**settings, **extra})}
    return merged


def _validate(document: Mapping[str, Any], path: Path) -> SyncConfiguration:
    try:
        return SyncConfiguration.model_validate(document)
    except ValidationError as exc:
        unknown = find_unknown_keys(document)
        findings = [_build_finding(error["loc"], error["msg"], unknown) for error in exc.errors(include_input=False)]
    raise _build_invalid_error(path, findings)


def _build_invalid_error(path: Path, findings: Sequence[Finding]) -> PlanRefusedError:
    return PlanRefusedError(
        f"The configuration {path.name} is invalid.",
        findings=findings,
        next_action="correct the file and plan again",
    )


def _build_finding(location: Sequence[int | str], message: str, unknown: Sequence[UnknownKey]) -> Finding:
    table = ".".join(map(str, location[:-1]))
    key = ".".join(map(str, location))
    return Finding(
        code=ConfigurationError.code,
        message=f"The configuration key {key} is invalid: {message}{format_unknown_keys(unknown, table)}.",
        next_action="correct this key",
    )


# Errors and warnings that the pydantic models do not cover


@dataclass(frozen=True, slots=True)
class UnknownKey:
    """An unknown key: the dotted path of its table, and its name with a spelling suggestion."""

    table: str
    label: str

    def __str__(self) -> str:
        return f"{self.table}.{self.label}" if self.table else self.label


def find_unknown_keys(document: Mapping[str, Any]) -> list[UnknownKey]:
    """Return the unknown keys of a possibly invalid file. Keys inside ``settings`` are not checked."""
    return list(_scan_document(document))


def format_unknown_keys(unknown: Iterable[UnknownKey], table: str) -> str:
    """Return a suffix for an error that lists the unknown keys of ``table``, or an empty string."""
    labels = [key.label for key in unknown if key.table == table]
    return f"; unknown keys: {', '.join(labels)}" if labels else ""


def _scan_document(document: Mapping[str, Any]) -> Iterator[UnknownKey]:
    yield from _scan_table("", document, SyncConfiguration)
    for side in ("source", "destination"):
        yield from _scan_table(side, document.get(side), AdapterTable)
    yield from _scan_table("store", document.get("store"), StoreTable)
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
                yield UnknownKey(path, with_close_match(str(key), model.model_fields))


def _as_list(value: object) -> list[Any]:
    return value if isinstance(value, list) else []


def check_configuration(document: Mapping[str, Any], config: SyncConfiguration) -> list[Finding]:
    """Return every error in a configuration, in file order."""
    unknown = find_unknown_keys(document)
    errors = [*_check_supported_keys(config), *_check_flags(config), *_check_order(config)]
    if not config.uses_adapter:  # An adapter has its own rules for entries, and its own Jinja filters.
        for index, entry in enumerate(config.schema_mapping):
            errors += _check_entry(index, entry, unknown)
    return [finding for error in errors for finding in error.findings]


def _check_supported_keys(config: SyncConfiguration) -> Iterator[ConfigurationError]:
    if config.store is not None and config.store.type != LOCAL_STORE:
        yield _unsupported_key_error("store.type", f"only {LOCAL_STORE!r} exists, found {config.store.type!r}")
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
    return ConfigurationError(
        f"The configuration key {key} is not supported: {reason}.",
        next_action="remove the key from the file",
    )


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
        # infrahub-sync silently skips these kinds.
        yield _key_error("order", f"does not list {', '.join(missing)}", "list every mapped kind, or remove order")


def _check_entry(index: int, entry: EntryTable, unknown: list[UnknownKey]) -> Iterator[ConfigurationError]:
    table = f"schema_mapping.{index}"
    location = f"{table} ({entry.name})"
    hint = format_unknown_keys(unknown, table)  # A key that is missing is often misspelt.
    if entry.mapping is None:
        yield _key_error(f"{location}.mapping", f"is missing{hint}", "name a source endpoint")
    if not entry.fields:
        yield _key_error(f"{location}.fields", f"is missing or empty{hint}", "map at least one field")
    for position, mapped in enumerate(entry.fields):
        if mapped.mapping is None and not mapped.has_static:
            hint = format_unknown_keys(unknown, f"{table}.fields.{position}")
            yield _key_error(
                f"{location}.fields.{mapped.name}", f"needs 'mapping' or 'static'{hint}", "add one of them"
            )
    for condition in entry.filters:
        try:
            compile_filter(condition)
        except ConfigurationError as exc:
            yield exc
    for transform in entry.transforms:
        try:
            compile_transform(transform)
        except ConfigurationError as exc:
            yield exc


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
    for name in sorted(find_secret_settings(config.destination.settings)):
        yield (
            f"destination.settings.{name} holds a credential: it is accepted and never stored or shown; "
            f"set {TOKEN_VARIABLE} instead"
        )
    for name in sorted(name for name, value in config.source.settings.items() if has_literal_secret(value)):
        yield (
            f"source.settings.{name} holds a credential: it is accepted and never stored or shown; "
            "use a ${NAME} reference to the environment instead"
        )


def _warn_about_ignored_settings(config: SyncConfiguration) -> Iterator[str]:
    if config.destination.settings.get("verify_ssl") is False:
        yield "destination.settings.verify_ssl turns off TLS checks, unless apply-ledger.toml declares the destination"
    for name in sorted(set(config.destination.settings) - KNOWN_DESTINATION_SETTINGS):
        if name not in find_secret_settings(config.destination.settings):
            yield f"unknown key destination.settings.{name}: ignored"
    for name, reason in INEFFECTIVE_FLAGS.items():
        if name in config.diffsync_flags:
            yield f"diffsync_flags {name} has no effect: {reason}"


def _warn_about_mapping(config: SyncConfiguration) -> Iterator[str]:
    for kind in config.order:
        if kind not in config.kinds:
            yield f"order names {kind}, which is not mapped"
    first_identifiers: dict[str, list[str]] = {}
    for index, entry in enumerate(config.schema_mapping):
        names = [field.name for field in entry.fields]
        for name in sorted({name for name in names if names.count(name) > 1}):
            yield f"schema_mapping.{index} ({entry.name}) lists the field {name!r} more than once: the last one is used"
        if not entry.identifiers:
            continue
        used = first_identifiers.setdefault(entry.name, entry.identifiers)
        if used != entry.identifiers:
            yield (
                f"schema_mapping.{index} ({entry.name}).identifiers differ from those of the kind's first entry, "
                f"which are used: {', '.join(used)}"
            )
