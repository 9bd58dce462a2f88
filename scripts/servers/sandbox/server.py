"""Running a sandbox as an HTTP server."""

import json
import signal
import socket
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import deepcopy
from pathlib import Path
from typing import Any

import uvicorn
from starlette.types import ASGIApp

from ledger.core.errors import ConfigurationError
from ledger.core.http_server import get_listener_url, open_listener
from producers.config_loader import read_yaml_document
from producers.scaffold.schema import apply_extension
from scripts.servers.sandbox.app import create_app

_KEEP_ALIVE_SECONDS = 5


def load_schema_document(path: Path) -> Mapping[str, Any]:
    """Read a schema document from a file.

    Raises:
        ConfigurationError: The file is unreadable or does not contain a JSON object.
    """
    try:
        document = json.loads(path.read_bytes())
    except OSError as exc:
        raise _build_document_error(path, exc.strerror or str(exc)) from exc
    except ValueError as exc:
        raise _build_document_error(path, f"invalid JSON ({exc})") from exc
    if not isinstance(document, dict):
        raise _build_document_error(path, "not a JSON object")
    return document


def add_schema_ids(document: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a copy of a schema document in which the kinds without an id, and their fields, have ids.

    A real Infrahub gives every kind an id. The ledger records the relationships of a kind only if the kind has one.
    """
    result = deepcopy(dict(document))
    for kind in result.get("nodes", ()):
        if kind.get("id"):
            continue
        kind_id = uuid.uuid5(uuid.NAMESPACE_OID, f"{kind.get('namespace')}{kind.get('name')}")
        kind["id"] = str(kind_id)
        for field in [*kind.get("attributes", ()), *kind.get("relationships", ())]:
            field["id"] = str(uuid.uuid5(kind_id, field["name"]))
    return result


def serve(
    host: str,
    port: int,
    schema_path: Path,
    token: str,
    *,
    seed: str | None = None,
    extensions: Sequence[Path] = (),
    is_announced: bool = False,
    further_token: str | None = None,
    middleware: Callable[[ASGIApp], ASGIApp] | None = None,
    started: Callable[[str], None] = lambda _url: None,
) -> None:
    """Serve a sandbox until SIGINT or SIGTERM, calling ``started`` with its URL once it accepts requests.

    ``middleware`` wraps the application. With ``is_announced``, ``/api/info`` says that this is the sandbox.
    A ``further_token`` may write, like ``token``.

    Raises:
        ConfigurationError: The schema document is invalid, or the address is not available.
    """
    document = load_schema_document(schema_path)
    for extension in extensions:
        document = apply_extension(document, read_yaml_document(extension))
    sandbox = create_app(add_schema_ids(document), token=token, seed=seed)
    if is_announced:
        sandbox.more_info = {"sandbox": True}
    if further_token:
        sandbox.auth.add_writer(further_token)
    listener = open_listener(host, port)
    app = sandbox if middleware is None else middleware(sandbox)
    _ForegroundServer(app, lambda: started(get_listener_url(listener))).run(sockets=[listener])


class SandboxServer(uvicorn.Server):
    """A uvicorn server that logs nothing and calls ``ready`` after startup."""

    def __init__(self, sandbox: ASGIApp, ready: Callable[[], None]) -> None:
        super().__init__(
            uvicorn.Config(
                sandbox,
                http="h11",
                ws="none",
                lifespan="off",
                log_config=None,
                access_log=False,
                date_header=False,
                server_header=False,
                proxy_headers=False,
                timeout_keep_alive=_KEEP_ALIVE_SECONDS,
            )
        )
        self._ready = ready

    async def startup(self, sockets: list[socket.socket] | None = None) -> None:
        """Start serving, then call ``ready``."""
        await super().startup(sockets)
        self._ready()


class _ForegroundServer(SandboxServer):
    """Exits normally on SIGINT and SIGTERM, which uvicorn would otherwise raise again."""

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        previous = {number: signal.signal(number, self.handle_exit) for number in (signal.SIGINT, signal.SIGTERM)}
        try:
            yield
        finally:
            for number, handler in previous.items():
                signal.signal(number, handler)


def _build_document_error(path: Path, reason: str) -> ConfigurationError:
    return ConfigurationError(
        f"Could not load the schema document {path}: {reason}.",
        next_action="pass a file that contains the response of Infrahub's GET /api/schema",
    )
