"""Use an infrahub-sync adapter, either built-in or custom, as a source.

The adapter runs in a child process, because infrahub-sync's dependencies conflict with ours. The adapter applies the
filters, transforms and field mappings itself. This source therefore has one endpoint per Infrahub kind, and the rows
are already mapped to Infrahub's fields.

Some adapters silently omit rows, so every read is treated as possibly incomplete. Some adapters also return null when
they cannot find a linked object, so a null leaves the field in Infrahub unchanged.
"""

import json
import os
import re
import subprocess
import time
from collections.abc import Iterator, Mapping, Set
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import IO, Any, cast

import structlog

from ledger.core.attribute_kinds import ValueType
from ledger.core.errors import ConfigurationError
from ledger.core.schema import Attribute, DestinationSchema, Kind, Relationship
from ledger.plan.values import is_blank
from producers.config.model import INTERPRETER_SETTING, SyncConfiguration
from producers.config.settings import list_secrets, omit_public_headers, redact_secrets, reveal
from producers.errors import SourceUnreadableError
from producers.sources.context import SourceContext, build_setting_error

INTERPRETER_ADVICE = f"set source.settings.{INTERPRETER_SETTING} to a Python interpreter that has infrahub-sync 2.0"

_RUNNER = Path(__file__).with_name("runner.py")
_WITHHELD_PREFIXES = ("INFRAHUB_", "APPLY_LEDGER_")
_ADAPTER_PATHS_VARIABLE = "INFRAHUB_SYNC_ADAPTER_PATHS"
_UNMISTAKABLE_LENGTH = 12
_HEARTBEAT_SECONDS = 0.5
_TIMEOUT_SETTING = "adapter_timeout"  # Many adapters have a ``timeout`` of their own, for one request.
_DEFAULT_TIMEOUT = 3600
_TYPE_NAMES = {
    ValueType.NUMBER: "int",
    ValueType.BOOLEAN: "bool",
    ValueType.LIST: "list",
    ValueType.JSON: "any",
    ValueType.ANY: "any",
}

_Row = dict[str, Any]
_log = structlog.get_logger()


class AdapterSource:
    """The objects that an infrahub-sync adapter loads. It runs once, when the first row is needed.

    Raises:
        ConfigurationError: The interpreter is not named, or a setting holds a credential of the destination.
    """

    incomplete_read = "an infrahub-sync adapter can leave rows out without saying so"

    def __init__(
        self,
        config: SyncConfiguration,
        settings: Mapping[str, Any],
        base_directory: Path,
        context: SourceContext,
        schema: DestinationSchema,
    ) -> None:
        self._config = config
        self._schema = schema
        self._heartbeat = context.heartbeat
        self._settings = dict(settings)
        self._python = _locate_interpreter(self._settings.pop(INTERPRETER_SETTING, None), base_directory)
        self._timeout = _parse_timeout(self._settings.pop(_TIMEOUT_SETTING, _DEFAULT_TIMEOUT))
        extra_paths = context.environ.get(_ADAPTER_PATHS_VARIABLE, "").split(os.pathsep)
        self._adapter_paths = [*filter(None, extra_paths), *(config.adapters_path or ())]
        self._spec = config.source.adapter or config.source.name
        self._directory = self._choose_directory(base_directory)

        credentials = _collect_credentials(context)
        _require_no_credential(self._settings, credentials)
        self._environ = {
            name: text
            for name, text in context.environ.items()
            if not _is_own_variable(name) and not _holds_credential(text, credentials)
        }
        self._secrets = list_secrets(omit_public_headers(self._settings)) | list_secrets(self._environ)

        self.location = f"infrahub-sync adapter {self._spec}"
        self.effective_settings = {**self._settings, "adapter": self._spec}

    def count(self, endpoint: str) -> int:
        """Return the number of objects of a kind."""
        return len(self._objects[endpoint])

    def rows(self, endpoint: str) -> Iterator[_Row]:
        """Yield the objects of a kind. Each row's id is the adapter's unique name for the object."""
        objects = self._objects[endpoint]
        fields = set().union(*objects)
        relationships = self._schema.kinds[endpoint].relationships
        loaded_peers = {name: self._list_ids(relationships[name].peer) for name in fields & relationships.keys()}
        for item in objects:
            row = dict(item)
            for name in item.keys() & loaded_peers.keys():
                if is_blank(item[name]):  # Like null, this may stand for a peer that the adapter did not find.
                    del row[name]
                else:
                    row[name] = _build_references(item[name], loaded_peers[name])
            yield row

    def _list_ids(self, peer_kind: str) -> set[str]:
        ids: set[str] = set()
        for kind in self._schema.concrete_kinds(peer_kind):
            ids.update(row["id"] for row in self._objects.get(kind, ()))
        return ids

    @cached_property
    def _objects(self) -> dict[str, list[_Row]]:
        request = json.dumps(self._build_request(), default=_encode).encode()
        try:
            process = subprocess.Popen(
                [self._python, _RUNNER],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                cwd=self._directory,
                env=self._environ,
            )
        except OSError as exc:
            problem = f"names {self._python}, which cannot be run: {exc.strerror}"
            raise build_setting_error(INTERPRETER_SETTING, problem, INTERPRETER_ADVICE) from exc
        with process:
            try:
                stdout, stderr = self._communicate(process, request)
            finally:
                process.kill()
        if output := stderr.decode(errors="replace").strip():
            _log.info("output of the adapter", exception=redact_secrets(output, self._secrets))
        try:
            reply = json.loads(stdout.splitlines()[-1])  # The interpreter's start-up may print lines too.
        except IndexError, ValueError:
            reply = {"error": f"its process ended with status {process.returncode} and no result"}
        if "error" in reply:
            raise self._build_error(reply["error"], is_import_error=reply.get("is_import_error", False))
        objects: dict[str, list[_Row]] = reply["objects"]
        return objects

    def _communicate(self, process: subprocess.Popen[bytes], request: bytes) -> tuple[bytes, bytes]:
        """Send the request, and return the process's stdout and stderr when it has ended."""
        with suppress(BrokenPipeError):  # The process has ended already, which the caller reports.
            cast("IO[bytes]", process.stdin).write(request)  # communicate() stops sending at its first timeout.
        deadline = time.monotonic() + self._timeout
        while time.monotonic() < deadline:
            try:
                return process.communicate(timeout=_HEARTBEAT_SECONDS)
            except subprocess.TimeoutExpired:
                self._heartbeat()
        raise SourceUnreadableError(
            f"The adapter of the source {self._config.source.name!r} did not finish within {self._timeout:g} seconds.",
            next_action=f"check the system that it reads, or raise source.settings.{_TIMEOUT_SETTING}",
        )

    def _build_request(self) -> dict[str, Any]:
        """Return the runner's request. It describes the mapped kinds, but not how to access the destination."""
        config = self._config
        document = {
            **config.model_dump(include={"name", "order", "schema_mapping"}),
            "source": {"name": config.source.name, "adapter": config.source.adapter, "settings": self._settings},
            "destination": {"name": config.destination.name},
            "adapters_path": self._adapter_paths,
            "directory": str(self._directory),
        }
        models = {kind: _describe_model(self._schema.kinds[kind], config) for kind in config.kinds}
        return {"config": document, "models": models}

    def _choose_directory(self, base_directory: Path) -> Path:
        """Return the folder in which the adapter's paths exist: the configuration's, or else the current one.

        infrahub-sync resolves them from the current folder, so a configuration that was written for it may need that.
        """
        paths = [self._spec.partition(":")[0], *self._adapter_paths]
        for directory in (base_directory, Path.cwd()):
            if any((directory / path).exists() for path in paths if path != self._config.source.name):
                return directory
        return base_directory

    def _build_error(self, reason: str, *, is_import_error: bool) -> SourceUnreadableError:
        advice = "check the adapter and its settings; `apply-ledger --verbose` shows its output and the traceback"
        if is_import_error:
            advice = f"check the adapter's name, and install infrahub-sync 2.0 and its dependencies for {self._python}"
        reason = " ".join(redact_secrets(reason, self._secrets).split()).rstrip(".")
        return SourceUnreadableError(
            f"The adapter of the source {self._config.source.name!r} failed: {reason}.", next_action=advice
        )


def _locate_interpreter(setting: object, base_directory: Path) -> str:
    """Return a path as seen from the configuration's folder. A bare name is left to ``PATH``."""
    if not isinstance(setting, str) or not setting:
        raise ConfigurationError(
            "The configuration uses an infrahub-sync adapter, but names no interpreter to run it.",
            next_action=f"{INTERPRETER_ADVICE}, or remove source.adapter and adapters_path",
        )
    # Links are not resolved, because that would leave the virtual environment.
    return str(base_directory / os.path.expanduser(setting)) if "/" in setting else setting


def _parse_timeout(setting: object) -> float:
    with suppress(ValueError):
        seconds = float(str(setting))
        if seconds > 0:
            return seconds
    raise build_setting_error(_TIMEOUT_SETTING, "is not a positive number of seconds")


def _build_references(peers: Any, loaded: Set[str]) -> Any:
    """Refer to loaded objects by id, because the adapter's name for an object need not be in normal form."""
    if isinstance(peers, list):
        return [_build_references(peer, loaded) for peer in peers]
    return {"id": peers} if isinstance(peers, str) and peers in loaded else peers


def _collect_credentials(context: SourceContext) -> set[str]:
    credentials = set(map(reveal, context.credentials))
    for name, text in context.environ.items():
        if _is_own_variable(name) and name.upper().endswith("TOKEN"):
            credentials.add(text.strip())
    return credentials - {""}


def _require_no_credential(settings: Mapping[str, Any], credentials: Set[str]) -> None:
    escaped = {json.dumps(credential)[1:-1] for credential in credentials}  # As they would appear in JSON.
    for name, value in settings.items():
        if _holds_credential(json.dumps(value, default=_encode), escaped):
            advice = "give the adapter a credential of its own"
            raise build_setting_error(name, "holds a credential of the destination or the ledger", advice)


def _is_own_variable(name: str) -> bool:
    return name.upper().startswith(_WITHHELD_PREFIXES)


def _holds_credential(text: str, credentials: Set[str]) -> bool:
    """Return whether a text contains a credential.

    A short credential must appear as a whole word. Otherwise, a token such as ``test`` would match file paths.
    """
    words = re.split(r"[\s\"]+", text)
    return any(secret in (text if len(secret) >= _UNMISTAKABLE_LENGTH else words) for secret in credentials)


def _encode(value: Any) -> str:
    return str(reveal(value))


def _describe_model(kind: Kind, config: SyncConfiguration) -> dict[str, Any]:
    """Return the fields of a kind's model, as ``infrahub-sync generate`` chooses them."""
    entries = [entry for entry in config.schema_mapping if entry.name == kind.kind]
    mapped = {field.name for entry in entries for field in entry.fields}
    definitions: dict[str, Attribute | Relationship] = {**kind.attributes, **kind.relationships}
    unique = [name for name, attribute in kind.attributes.items() if attribute.unique and name in mapped]
    identifiers = next((entry.identifiers for entry in entries if entry.identifiers), unique)
    # infrahub-sync never writes a list of components, so adapters do not fill it reliably.
    components = {name for name, relationship in kind.relationships.items() if relationship.kind == "Component"}
    return {
        "identifiers": identifiers,
        "attributes": sorted(mapped.difference(identifiers, components)),
        "fields": {name: _describe_field(definitions[name]) for name in sorted(mapped)},
    }


def _describe_field(field: Attribute | Relationship) -> dict[str, Any]:
    """Return the name of a field's type in the runner and, unless the field is required, its default."""
    if isinstance(field, Attribute):
        type_name, default = _TYPE_NAMES.get(field.traits.type, "str"), field.default
    elif field.cardinality == "many":
        return {"type": "peers", "default": []}
    else:
        type_name, default = "str", None
    return {"type": type_name, "default": default} if field.optional else {"type": type_name}
