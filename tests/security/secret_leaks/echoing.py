"""A proxy for the sandbox that echoes the client's token in its responses."""

from __future__ import annotations

import base64
import json
import threading
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from types import TracebackType
from typing import Any, Self
from urllib.parse import quote

import httpx

Echo = Callable[[str], tuple[int, bytes]]
"""Maps a token to the status and body of a response."""


def _respond_with_messages(*messages: str) -> tuple[int, bytes]:
    return _respond_with_errors(*({"message": message} for message in messages))


def _respond_with_errors(*errors: dict[str, Any]) -> tuple[int, bytes]:
    return 200, json.dumps({"data": None, "errors": errors}).encode()


def _echo_all_encodings(token: str) -> tuple[int, bytes]:
    basic = base64.b64encode(f"admin:{token}".encode()).decode()
    messages = [
        f"headers were {{'X-INFRAHUB-KEY': '{token}', 'accept': '*/*'}}",
        f"Authorization: Basic {basic}",
        f"GET /graphql?token={quote(token, safe='')}",
        f"https://u:{token}@host/",
        json.dumps(json.dumps({"key": token})),
        "".join(f"&#{ord(letter)};" for letter in token),
    ]
    return _respond_with_errors(*({"message": message, "extensions": {"code": token}} for message in messages))


def _echo_as_node_id(token: str) -> tuple[int, bytes]:
    return 200, json.dumps({"data": {"LabTagUpsert": {"ok": True, "object": {"id": token}}}}).encode()


def _echo_in_traceback(token: str) -> tuple[int, bytes]:
    return 500, f"Traceback (most recent call last):\n  key = '{token}'\nKeyError: {token!r}".encode()


ECHOES: dict[str, Echo] = {
    "every spelling": _echo_all_encodings,
    "across the cut": lambda token: _respond_with_messages("x" * 1990 + token + "y" * 900),
    "traceback": _echo_in_traceback,
    "node id": _echo_as_node_id,
}


class EchoingDestination:
    """Forwards requests. ``echo`` replaces the response to mutations, and ``hold`` blocks them until it is set.

    Attributes:
        tokens: The credentials received.
        answered: The number of echoed responses.
    """

    def __init__(self, sandbox_url: str) -> None:
        self.echo: Echo | None = None
        self.held = threading.Event()
        self.hold: threading.Event | None = None
        self.tokens: set[str] = set()
        self.answered = 0
        self._client = httpx.Client(base_url=sandbox_url, trust_env=False, timeout=60)
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), self._handler())
        self._server.daemon_threads = True
        self._thread = threading.Thread(target=self._server.serve_forever, daemon=True)

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self._server.server_port}"

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, exc: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self.hold is not None:
            self.hold.set()
        self._server.shutdown()
        self._server.server_close()
        self._thread.join()
        self._client.close()

    def respond(self, method: str, path: str, headers: dict[str, str], body: bytes) -> tuple[int, bytes]:
        """Serve one request."""
        token = headers.get("x-infrahub-key", "")
        self.tokens.add(token)
        is_mutation = b'"query":"mutation' in body
        if is_mutation and self.hold is not None:
            self.held.set()
            self.hold.wait(60)
        if is_mutation and self.echo is not None:
            self.answered += 1
            return self.echo(token)
        forwarded = {name: value for name, value in headers.items() if name in ("content-type", "x-infrahub-key")}
        response = self._client.request(method, path, headers=forwarded, content=body)
        return response.status_code, response.content

    def _handler(self) -> type[BaseHTTPRequestHandler]:
        destination = self

        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                self._serve("GET")

            def do_POST(self) -> None:
                self._serve("POST")

            def _serve(self, method: str) -> None:
                body = self.rfile.read(int(self.headers.get("content-length", "0")))
                headers = {name.lower(): value for name, value in self.headers.items()}
                try:
                    status, content = destination.respond(method, self.path, headers, body)
                    self.send_response(status)
                    self.send_header("content-length", str(len(content)))
                    self.end_headers()
                    self.wfile.write(content)
                except (httpx.HTTPError, ConnectionError, RuntimeError):
                    self.close_connection = True  # The client disconnected, or the test has ended.

            def log_message(self, *arguments: Any) -> None:
                """Suppress the access log."""

        return Handler
