"""The schema of a branch, fetched once per apply through infrahub-sdk; not at all where it is known and unchanged."""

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
from infrahub_sdk.schema import GenericSchemaAPI, NodeSchemaAPI
from infrahub_sdk.schema.main import BranchSchema

from consumers.infrahub.client.errors import DestinationReadError
from consumers.infrahub.client.exchange import Event, FailedExchange
from consumers.infrahub.client.gateway import InfrahubGateway
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.core.schema import DestinationSchema, parse_schema
from ledger.plan.storage.files import open_regular, write_durably

FORMAT = 1
"""Of the kept document. To be raised with every change of what is kept of a schema: older files are then left alone."""

_IN_MEMORY = 4
_IN_FOLDER = 16
"""Files that are kept, the youngest: a server's schema changes seldom, and one takes a megabyte."""

_MAX_BYTES = 64 * 1024 * 1024
_DIGEST = 64
"""Characters of the digest that a file begins with."""

_OTHERS_MAY_WRITE = stat.S_IWGRP | stat.S_IWOTH


@dataclass
class KnownSchemas:
    """Schemas by server and hash; ``folder`` is made when the first one is kept, None keeps them in this process only.

    One object may serve any number of destinations, in one event loop.
    """

    folder: Path | None = None
    _memory: OrderedDict[str, DestinationSchema] = field(default_factory=OrderedDict)

    def find(self, url: str, version: str) -> DestinationSchema | None:
        """The schema of that server with that hash, where it is known."""
        name = _name(url, version)
        found = self._memory.get(name) or self._read(name, version)
        if found is not None:
            self._remember(name, found)
        return found

    def keep(self, url: str, document: Mapping[str, Any], schema: DestinationSchema) -> None:
        """Remember a schema that was fetched just now, under the hash that it carries; one without is not kept."""
        if not schema.hash:
            return
        name = _name(url, schema.hash)
        self._remember(name, schema)
        folder = self.folder
        if folder is None:
            return
        body = json.dumps(document, ensure_ascii=False, separators=(",", ":")).encode()
        with suppress(ApplyLedgerError, OSError):  # a full disk, a folder that may not be written: it is fetched again
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            if _is_ours(folder):
                write_durably(folder / name, _digest(body).encode() + body)
                (folder / name).chmod(0o600)  # whatever the umask: one that others may write is not read
                _tidy(folder)

    def _remember(self, name: str, schema: DestinationSchema) -> None:
        self._memory[name] = schema
        self._memory.move_to_end(name)
        while len(self._memory) > _IN_MEMORY:
            self._memory.popitem(last=False)

    def _read(self, name: str, version: str) -> DestinationSchema | None:
        if self.folder is None:
            return None
        try:
            content = _own_content(self.folder / name) if _is_ours(self.folder) else None
            if content is None or content[:_DIGEST] != _digest(content[_DIGEST:]).encode():
                return None
            schema = parse_schema(json.loads(content[_DIGEST:]))
        except (ApplyLedgerError, OSError, ValueError, RecursionError):
            return None
        return schema if schema.hash == version else None


def _is_ours(folder: Path) -> bool:
    """Whether nobody else can put a schema into the folder: the checks of a plan follow what it says."""
    found = os.lstat(folder)
    return stat.S_ISDIR(found.st_mode) and _only_we_write(found)


def _own_content(path: Path) -> bytes | None:
    """What is in the file, if nobody else could have written it: the folder may have been open to others once."""
    file = open_regular(path)
    if file is None:
        return None
    with file:
        found = os.fstat(file.fileno())
        return file.read() if _only_we_write(found) and found.st_size <= _MAX_BYTES else None


def _only_we_write(found: os.stat_result) -> bool:
    return found.st_uid == os.geteuid() and not found.st_mode & _OTHERS_MAY_WRITE


def _tidy(folder: Path) -> None:
    by_age = sorted(folder.iterdir(), key=lambda path: path.stat().st_mtime, reverse=True)
    for path in by_age[_IN_FOLDER:]:
        path.unlink(missing_ok=True)


def _name(url: str, version: str) -> str:
    return _digest(f"{FORMAT}\n{installed_version('infrahub-sdk')}\n{url}\n{version}".encode())


def _digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


async def fetch_schema(gateway: InfrahubGateway, known: KnownSchemas | None = None) -> DestinationSchema:
    """Every kind of the branch. Profiles and templates are left out: they are never written.

    With ``known`` the server is asked for the hash of its schema first.

    Raises:
        DestinationReadError: it could not be fetched, or is no schema that infrahub-sdk can read;
            DestinationNotAnsweringError where it may be fetched later.
    """
    if known is None:
        return (await _fetch(gateway))[1]
    url = gateway.settings.binding.url
    version = await _live_version(gateway)
    found = None if version is None else known.find(url, version)
    if found is None:
        document, found = await _fetch(gateway)
        known.keep(url, document, found)
    return found


async def _live_version(gateway: InfrahubGateway) -> str | None:
    """The server's hash of the branch's schema; None where it says none, whatever the reason: then all is fetched."""
    query = urlencode({"branch": gateway.settings.branch})
    try:
        summary = (await gateway.get(f"/api/schema/summary?{query}")).json()
    except FailedExchange as failed:
        if failed.exchange.event is Event.ANSWERED and not failed.exchange.may_pass:
            return None
        raise gateway.not_read(failed.exchange, **_checked(gateway)) from None  # foreign text is not masked
    version = summary.get("main") if isinstance(summary, dict) else None
    return version if isinstance(version, str) and version else None


async def fetch_schema_document(gateway: InfrahubGateway) -> Mapping[str, Any]:
    """The same as a document in the shape of ``GET /api/schema``: what a sandbox is made from.

    Raises:
        DestinationReadError: see :func:`fetch_schema`.
    """
    document, _ = await _fetch(gateway)
    return document


async def _fetch(gateway: InfrahubGateway) -> tuple[Mapping[str, Any], DestinationSchema]:
    branch = gateway.settings.branch
    client = gateway.client
    try:
        await gateway.reading(client.schema.all, branch, True)
        document = _document(client.schema.cache[branch])
        return document, parse_schema(document)
    except FailedExchange as failed:
        raise gateway.not_read(failed.exchange, **_checked(gateway)) from None  # foreign text is not masked
    except ConfigurationError as exc:
        raise _unread(gateway, gateway.shown(exc.found), exc.next_action) from None  # likewise
    except _UNREADABLE as exc:
        found = f"a document that infrahub-sdk cannot read ({type(exc).__name__})"
        raise _unread(gateway, found, _VERSION) from None  # likewise


_UNREADABLE = (Error, LookupError, TypeError, ValueError, AttributeError, ArithmeticError, RecursionError)
"""The SDK checks little of what the server sends: an odd document ends in any of these (pydantic's are ValueErrors)."""


def _document(fetched: BranchSchema) -> dict[str, Any]:
    kinds = list(fetched.nodes.values())
    document = {
        "main": fetched.hash or None,
        "nodes": [kind.model_dump(mode="json") for kind in kinds if isinstance(kind, NodeSchemaAPI)],
        "generics": [kind.model_dump(mode="json") for kind in kinds if isinstance(kind, GenericSchemaAPI)],
    }
    json.dumps(document, ensure_ascii=False).encode()  # halves of surrogate pairs could be neither sent nor recorded
    return document


_VERSION = "check that the address is an Infrahub server of version 1.x"


def _unread(gateway: InfrahubGateway, found: str, next_action: str) -> DestinationReadError:
    return DestinationReadError(**_checked(gateway), found=found, next_action=next_action)


def _checked(gateway: InfrahubGateway) -> dict[str, str]:
    return {"checked": f"the schema of {gateway.settings.binding}", "expected": "the schema document of the branch"}
