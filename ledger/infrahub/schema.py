"""Fetching and caching of branch schemas."""

from __future__ import annotations

import hashlib
import json
import os
import stat
from collections import OrderedDict
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from importlib.metadata import version as installed_version
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from infrahub_sdk.exceptions import Error
from infrahub_sdk.schema import GenericSchemaAPI, NodeSchemaAPI, ProfileSchemaAPI, TemplateSchemaAPI
from infrahub_sdk.schema.main import BranchSchema

from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.core.schema import DestinationSchema, parse_schema
from ledger.infrahub.errors import DestinationReadError
from ledger.infrahub.exchange import Event, FailedExchange
from ledger.infrahub.gateway import InfrahubGateway
from ledger.plan.storage.files import open_regular, write_durably

FORMAT = 2
"""Version of the cache format. Increase it whenever the cached document changes, so that old files are ignored."""

_MAX_MEMORY_ENTRIES = 4
_MAX_FILES = 16
"""Number of cache files to keep. Schemas rarely change, and each takes about a megabyte."""

_MAX_BYTES = 64 * 1024 * 1024
_DIGEST_LENGTH = 64
"""Length of the hexadecimal SHA-256 digest at the start of a cache file."""

_GROUP_OR_OTHER_WRITABLE = stat.S_IWGRP | stat.S_IWOTH


@dataclass
class SchemaCache:
    """Caches schemas by server and schema hash, in memory and optionally in ``folder``.

    The folder is created on first use. Destinations in the same event loop can share an instance.
    """

    folder: Path | None = None
    _memory: OrderedDict[str, DestinationSchema] = field(default_factory=OrderedDict)

    def find(self, url: str, version: str) -> DestinationSchema | None:
        """Return the cached schema of a server with the hash ``version``, or None."""
        name = _make_cache_key(url, version)
        schema = self._memory.get(name) or self._read(name, version)
        if schema is not None:
            self._remember(name, schema)
        return schema

    def add(self, url: str, document: Mapping[str, Any], schema: DestinationSchema) -> None:
        """Cache a schema under its hash. A schema without a hash is ignored."""
        if not schema.hash:
            return
        name = _make_cache_key(url, schema.hash)
        self._remember(name, schema)
        folder = self.folder
        if folder is None:
            return
        body = json.dumps(document, ensure_ascii=False, separators=(",", ":")).encode()
        with suppress(ApplyLedgerError, OSError):  # If the cache is not writable, the schema is fetched again.
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            if _is_private_folder(folder):
                write_durably(folder / name, _hash(body).encode() + body)
                (folder / name).chmod(0o600)  # A file that others can write would be ignored.
                _prune(folder)

    def _remember(self, name: str, schema: DestinationSchema) -> None:
        self._memory[name] = schema
        self._memory.move_to_end(name)
        while len(self._memory) > _MAX_MEMORY_ENTRIES:
            self._memory.popitem(last=False)

    def _read(self, name: str, version: str) -> DestinationSchema | None:
        if self.folder is None:
            return None
        try:
            content = _read_private_file(self.folder / name) if _is_private_folder(self.folder) else None
            if content is None or content[:_DIGEST_LENGTH] != _hash(content[_DIGEST_LENGTH:]).encode():
                return None
            schema = parse_schema(json.loads(content[_DIGEST_LENGTH:]))
        except (ApplyLedgerError, OSError, ValueError, RecursionError):
            return None
        return schema if schema.hash == version else None


def _is_private_folder(folder: Path) -> bool:
    """Return whether only this user can write to the folder. Plan validation trusts the cached schemas."""
    status = os.lstat(folder)
    return stat.S_ISDIR(status.st_mode) and _is_private(status)


def _read_private_file(path: Path) -> bytes | None:
    """Read a file if only this user can write to it. The folder's permissions may have been wider before."""
    file = open_regular(path)
    if file is None:
        return None
    with file:
        status = os.fstat(file.fileno())
        return file.read() if _is_private(status) and status.st_size <= _MAX_BYTES else None


def _is_private(status: os.stat_result) -> bool:
    return status.st_uid == os.geteuid() and not status.st_mode & _GROUP_OR_OTHER_WRITABLE


def _prune(folder: Path) -> None:
    by_age = sorted(folder.iterdir(), key=lambda path: path.stat().st_mtime, reverse=True)
    for path in by_age[_MAX_FILES:]:
        path.unlink(missing_ok=True)


def _make_cache_key(url: str, version: str) -> str:
    return _hash(f"{FORMAT}\n{installed_version('infrahub-sdk')}\n{url}\n{version}".encode())


def _hash(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


async def fetch_schema(gateway: InfrahubGateway, cache: SchemaCache | None = None) -> DestinationSchema:
    """Return the schema of the branch.

    With a ``cache``, only the hash is fetched unless the schema has changed.

    Raises:
        DestinationReadError: The schema could not be fetched or parsed. ``TransientReadError`` if a retry may help.
    """
    if cache is None:
        return (await _fetch(gateway))[1]
    url = gateway.settings.binding.url
    version = await _fetch_hash(gateway)
    schema = None if version is None else cache.find(url, version)
    if schema is None:
        document, schema = await _fetch(gateway)
        cache.add(url, document, schema)
    return schema


async def _fetch_hash(gateway: InfrahubGateway) -> str | None:
    """Fetch the hash of the branch's schema. Return None if the server does not provide one."""
    query = urlencode({"branch": gateway.settings.branch})
    try:
        summary = (await gateway.get(f"/api/schema/summary?{query}")).json()
    except FailedExchange as error:
        if error.exchange.event is Event.RESPONDED and not error.exchange.is_transient:
            return None
        raise gateway.build_read_error(error.exchange, "the schema") from None
    version = summary.get("main") if isinstance(summary, dict) else None
    return version if isinstance(version, str) and version else None


async def fetch_schema_document(gateway: InfrahubGateway) -> Mapping[str, Any]:
    """Fetch the schema in the format of ``GET /api/schema``.

    Raises:
        DestinationReadError: The schema could not be fetched or parsed.
    """
    document, _ = await _fetch(gateway)
    return document


async def _fetch(gateway: InfrahubGateway) -> tuple[Mapping[str, Any], DestinationSchema]:
    branch = gateway.settings.branch
    client = gateway.client
    try:
        await gateway.retry_read(client.schema.all, branch, True)
        document = _serialize(client.schema.cache[branch])
        return document, parse_schema(document)
    except FailedExchange as error:
        raise gateway.build_read_error(error.exchange, "the schema") from None
    except ConfigurationError as exc:
        reason, next_action = f"the document is invalid ({gateway.redact(exc.found)})", exc.next_action
    except _PARSE_ERRORS as exc:
        reason = f"infrahub-sdk cannot parse the document ({type(exc).__name__})"
        next_action = "check that the address is an Infrahub server of version 1.x"
    raise DestinationReadError.from_reason(gateway.settings.binding, "the schema", reason, next_action)


_PARSE_ERRORS = (Error, LookupError, TypeError, ValueError, AttributeError, ArithmeticError, RecursionError)
"""The SDK does little validation, so a malformed document can raise any of these."""


def _serialize(fetched: BranchSchema) -> dict[str, Any]:
    kinds = list(fetched.nodes.values())
    document = {
        "main": fetched.hash or None,
        "nodes": [kind.model_dump(mode="json") for kind in kinds if isinstance(kind, NodeSchemaAPI)],
        "generics": [kind.model_dump(mode="json") for kind in kinds if isinstance(kind, GenericSchemaAPI)],
        "profiles": [kind.model_dump(mode="json") for kind in kinds if isinstance(kind, ProfileSchemaAPI)],
        "templates": [kind.model_dump(mode="json") for kind in kinds if isinstance(kind, TemplateSchemaAPI)],
    }
    json.dumps(document, ensure_ascii=False).encode()  # Rejects lone surrogates, which cannot be sent or stored.
    return document
