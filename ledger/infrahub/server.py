"""Fetch an Infrahub server's version and the schemas of its branches, and cache the schemas.

A request that fails raises ``DestinationReadError``.
"""

import hashlib
import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from ledger.core.errors import ConfigurationError, format_sentence
from ledger.core.schema import DestinationSchema, parse_schema
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.gateway import InfrahubGateway

_CACHE_FORMAT = 3
"""Increase this whenever the cached document changes, so that old files are ignored."""

_MAX_FILES = 16
"""Number of cache files to keep. Schemas rarely change, and each takes about a megabyte."""


class SchemaCache:
    """Caches schemas by server and schema hash: the latest of each server in memory, and others in ``folder``.

    The folder is created on first use. A file that cannot be read or written only means that the schema is fetched.
    """

    def __init__(self, folder: Path | None = None) -> None:
        self.folder = folder
        self._latest: dict[str, DestinationSchema] = {}

    def find(self, url: str, schema_hash: str) -> DestinationSchema | None:
        """Return the cached schema of a server with this hash, or None."""
        latest = self._latest.get(url)
        if latest is not None and latest.hash == schema_hash:
            return latest
        if self.folder is None:
            return None
        try:
            content = (self.folder / _get_file_name(url, schema_hash)).read_bytes()
            self._latest[url] = parse_schema(json.loads(content))
        except ConfigurationError, OSError, ValueError:  # Includes a file that is only partly written.
            return None
        return self._latest[url]

    def add(self, url: str, document: Mapping[str, Any], schema: DestinationSchema) -> None:
        """Cache a schema under its hash. A schema without a hash is ignored."""
        if not schema.hash:
            return
        self._latest[url] = schema
        if self.folder is None:
            return
        with suppress(OSError):
            self.folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            (self.folder / _get_file_name(url, schema.hash)).write_text(json.dumps(document))
            newest_first = sorted(self.folder.iterdir(), key=lambda path: path.stat().st_mtime, reverse=True)
            for path in newest_first[_MAX_FILES:]:
                path.unlink()


def _get_file_name(url: str, schema_hash: str) -> str:
    key = json.dumps([_CACHE_FORMAT, url, schema_hash])
    return f"{hashlib.sha256(key.encode()).hexdigest()}.json"


async def fetch_schema(gateway: InfrahubGateway, cache: SchemaCache | None = None) -> DestinationSchema:
    """Return the schema of the branch. With a ``cache``, only the hash is fetched unless the schema has changed.

    Raises:
        DestinationReadError: The schema could not be fetched or parsed.
    """
    binding = gateway.settings.binding
    if cache is not None:
        schema_hash = await _fetch_hash(gateway)
        cached = cache.find(binding.url, schema_hash) if schema_hash else None
        if cached is not None:
            return cached

    document = await gateway.fetch_schema_document()
    try:
        schema = parse_schema(document)
    except ConfigurationError as error:
        message = f"Could not read the schema of {binding}. {gateway.redact(error.message)}"
        raise DestinationReadError(message, next_action=error.next_action) from None
    if cache is not None:
        cache.add(binding.url, document, schema)
    return schema


async def check_schema_file(gateway: InfrahubGateway, content: Mapping[str, Any]) -> bool:
    """Ask whether the branch would accept a schema file. Return False if the server or the account cannot tell.

    Raises:
        ConfigurationError: The server would refuse the file.
        DestinationReadError: The request failed.
    """
    query = urlencode({"branch": gateway.settings.branch})
    exchange = await gateway.post(f"/api/schema/check?{query}", {"schemas": [content]})
    if exchange.status == 422:
        raise ConfigurationError(
            format_sentence(f"Infrahub would refuse the schema extension: {gateway.describe(exchange)}"),
            next_action="run init with --no-extension, which uses the existing schema unchanged",
        )
    if exchange.status in (200, 202):
        return True
    if exchange.status in (401, 403, 404):  # The account may not ask, or the server has no such check.
        return False
    error = gateway.build_read_error(exchange, "the schema check")
    if isinstance(error, DestinationUnavailableError):  # A large file can take minutes, and loading it checks again.
        return False
    raise error


async def _fetch_hash(gateway: InfrahubGateway) -> str | None:
    """Fetch the hash of the branch's schema. Return None if the server does not provide one."""
    query = urlencode({"branch": gateway.settings.branch})
    try:
        summary = await gateway.get(f"/api/schema/summary?{query}", "the schema")
    except DestinationUnavailableError:
        raise
    except DestinationReadError:
        return None
    schema_hash = summary.get("main")
    return schema_hash if isinstance(schema_hash, str) else None


async def read_version(gateway: InfrahubGateway) -> str:
    """Return the server's version, such as ``1.11.9``."""
    info = await gateway.get("/api/info", "the version")
    with gateway.parsing("the version"):
        return gateway.redact(str(info["version"]))


async def is_sandbox(gateway: InfrahubGateway) -> bool:
    """Return whether the server was started by ``make sandbox``. This only affects advice, so errors are ignored."""
    try:
        info = await gateway.get("/api/info", "the version")
    except DestinationReadError:
        return False
    return info.get("sandbox") is True
