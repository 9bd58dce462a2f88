"""Load a configuration file in the infrahub-sync 2.0 format: read the YAML, apply overrides, and validate it."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import yaml
from pydantic import TypeAdapter, ValidationError
from yaml.reader import ReaderError

from ledger.core.decoding import UndecodableTextError, read_text_file
from ledger.core.errors import ConfigurationError, Finding, UsageError
from ledger.core.secret_names import is_secret_name
from ledger.events.commit import SourceName
from ledger.plan.canonical import config_version
from producers.config.checks import (
    UnknownKey,
    check_configuration,
    collect_warnings,
    find_unknown_keys,
    format_unknown_keys,
)
from producers.config.model import LoadedConfiguration, SyncConfiguration
from producers.config.settings import find_secret_settings, protect_settings
from producers.config.yaml_loader import describe_control_character, parse_yaml
from producers.errors import PlanRefusedError

OVERRIDES_KEY = "apply_ledger"
"""The key under which overrides are added to the document before ``config_version`` is computed."""

_URL_WITH_CREDENTIALS = re.compile(r"://([^/]*@|.*\?)")
"""A URL with user information or a query, either of which may hold a credential."""

_NAME_LINE = re.compile(r"^name: +[\w\"'].*", re.MULTILINE)


def read_yaml_document(path: Path) -> dict[str, Any]:
    """Return the top-level mapping of a YAML file. Other callers share it, so do not change it.

    Raises:
        ConfigurationError: The file is missing, unreadable, invalid YAML, or not a mapping with string keys.
    """
    try:
        text = read_text_file(path)
        document = parse_yaml(text)
    except OSError as exc:
        raise _build_unreadable_error(path, exc.strerror or type(exc).__name__) from exc
    except UndecodableTextError as exc:
        raise _build_unreadable_error(path, str(exc), "save the file as UTF-8") from exc
    except ReaderError:
        raise _build_unreadable_error(path, describe_control_character(text)) from None
    except yaml.MarkedYAMLError as exc:
        raise _build_unreadable_error(path, _describe_yaml_error(exc)) from None
    except yaml.YAMLError, ValueError:
        raise _build_unreadable_error(path, "it is not valid YAML") from None
    if not isinstance(document, dict) or not all(isinstance(key, str) for key in document):
        raise _build_unreadable_error(path, "its top level is not a mapping with text keys")
    return document


def _describe_yaml_error(error: yaml.MarkedYAMLError) -> str:
    """Return only the problem and its line. The exception quotes the file, which may contain a credential (G12)."""
    mark = error.problem_mark
    if mark is None:
        return str(error.problem)
    # YAML reads a password that starts with ! or * as a tag or an alias, and quotes it in the problem's text.
    pointer = mark.pointer or 0
    line_start = (mark.buffer or "")[pointer - mark.column : pointer]
    if is_secret_name(line_start):
        return f"it has invalid YAML at line {mark.line + 1}, column {mark.column + 1}, where a value may need quotes"
    return f"{error.problem} in line {mark.line + 1}"


def _build_unreadable_error(
    path: Path, reason: str, next_action: str = "check the path and the file"
) -> ConfigurationError:
    return ConfigurationError(f"Cannot read the configuration file {path}: {reason}.", next_action=next_action)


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


def read_sync_name(path: Path) -> str | None:
    """Return the ``name`` in a configuration file, or None if the file is unreadable or has no valid name.

    If the name is on its own line, only that line is parsed. This is fast, and works despite errors further down.
    """
    try:
        if not path.is_file():  # Reading a pipe would block.
            return None
        line = _NAME_LINE.search(read_text_file(path))
        document = yaml.safe_load(line[0]) if line else read_yaml_document(path)
        return TypeAdapter(SourceName).validate_python(document.get("name"))
    except OSError, ValueError, yaml.YAMLError, ConfigurationError:
        return None


def list_configurations(directory: Path) -> dict[Path, str]:
    """Return the name of the sync in each configuration file of a folder, and in each ``config.yml`` below it."""
    paths = {*directory.glob("*.yml"), *directory.glob("*.yaml"), *directory.rglob("config.yml")}
    names = {}
    for path in sorted(paths):
        name = read_sync_name(path)
        if name is not None and (path.name == "config.yml" or _has_mapping(path)):
            names[path] = name
    return names


def _has_mapping(path: Path) -> bool:
    """Tell a configuration from other files with a ``name``, such as that of Compose, even if it has a mistake."""
    return "schema_mapping" in read_text_file(path)


def find_configuration(directory: Path, name: str) -> Path:
    """Return the configuration file with the given ``name``, among the files of :func:`list_configurations`.

    Raises:
        UsageError: No file has that name, or several do.
    """
    paths = [path for path, other in list_configurations(directory).items() if other == name]
    next_action = "pass the file with --config-file"
    if not paths:
        raise UsageError(f"Found no sync named {name!r} in {directory.absolute()}.", next_action=next_action)
    if len(paths) > 1:
        listed = ", ".join(map(str, paths))
        raise UsageError(f"Found {len(paths)} configurations named {name!r}: {listed}.", next_action=next_action)
    return paths[0]


def _require_no_secret_override(overrides: Mapping[str, str]) -> None:
    urls = {name for name, value in overrides.items() if _URL_WITH_CREDENTIALS.search(value)}
    secrets = sorted(find_secret_settings(overrides) | urls)
    if secrets:
        raise ConfigurationError(
            f"The credential {', '.join(secrets)} cannot be passed with --source-setting, "
            "because that option is saved in run.json.",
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
        unknown = list(find_unknown_keys(document))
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
    message = message.removeprefix("Value error, ")  # pydantic adds this to the message of a validator.
    return Finding(
        code=ConfigurationError.code,
        message=f"The configuration key {key} is invalid: {message}{format_unknown_keys(unknown, table)}.",
        next_action="correct this key",
    )
