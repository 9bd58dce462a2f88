"""An HTTP server that pages through recorded rows as NetBox and Nautobot do."""

import json
import lzma
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

import httpx

from scripts.paths import ROOT

RECORDINGS = ROOT / "tests/data/sources"
CERTIFICATE = ROOT / "tests/data/localhost.pem"
TOKEN = "canary-source-token"


def load_recording(name: str) -> dict[str, list[dict[str, Any]]]:
    """Return the recorded rows of ``netbox`` or ``nautobot`` by endpoint."""
    paths = (RECORDINGS / name).glob("*.jsonl")
    return {path.stem: [json.loads(line) for line in path.read_bytes().splitlines()] for path in paths}


def load_inventory(name: str) -> dict[str, list[dict[str, Any]]]:
    """Return the rows of all endpoints of the demo inventory, as ``live.sh sources`` has recorded them."""
    rows: dict[str, list[dict[str, Any]]] = json.loads(lzma.decompress((RECORDINGS / f"{name}.json.xz").read_bytes()))
    return rows


@dataclass
class RestServer:
    """The server's state. Pages are silently capped at ``max_page_size``, and ``next`` links name another host.

    Attributes:
        responses: Sent first, one per request, instead of pages.
        edit_page: Changes each page before it is sent.
    """

    rows: dict[str, list[dict[str, Any]]]
    url: str = ""
    token: str = TOKEN
    version: str = "3.2"
    filters_by_id: bool = True
    max_page_size: int = 3
    requests: list[httpx.Request] = field(default_factory=list)
    responses: list[httpx.Response] = field(default_factory=list)
    edit_page: Callable[[dict[str, Any]], object] = lambda page: None

    def respond(self, request: httpx.Request) -> httpx.Response:
        self.requests.append(request)
        if self.responses:
            return self.responses.pop(0)
        if request.headers.get("authorization") != f"Token {self.token}":
            return httpx.Response(403, json={"detail": "Invalid token"})
        endpoint = request.url.path.removeprefix("/api/").strip("/").replace("/", ".")
        rows = self.rows.get(endpoint)
        if rows is None:
            return self._list_names(f"{endpoint}.".lstrip("."))
        query = request.url.params
        if "id__gt" in query and self.filters_by_id:
            rows = [row for row in rows if row["id"] > int(query["id__gt"])]
        if "fields" in query:
            rows = [{name: row[name] for name in query["fields"].split(",") if name in row} for row in rows]
        start = int(query.get("offset", 0))
        end = start + min(int(query.get("limit", 50)), self.max_page_size)
        link = f"http://other.invalid{request.url.path}?{query.set('offset', end)}" if end < len(rows) else None
        page = {"count": len(rows), "next": link, "results": rows[start:end]}
        self.edit_page(page)
        return httpx.Response(200, json=page, headers={"API-Version": self.version})

    def _list_names(self, prefix: str) -> httpx.Response:
        """Answer as the root of the API, or of one of its apps, does."""
        names = [name.removeprefix(prefix).partition(".")[0] for name in self.rows if name.startswith(prefix)]
        if not names:
            return httpx.Response(404, html="<!DOCTYPE html>")
        return httpx.Response(200, json={name: f"http://other.invalid/{name}/" for name in names})


def serve_recording(name: str, *, tls: bool = False) -> AbstractContextManager[RestServer]:
    """Serve the recording of ``netbox`` or ``nautobot`` in a thread."""
    return serve_rows(RestServer(load_recording(name)), tls=tls)


@contextmanager
def serve_rows(state: RestServer, *, tls: bool = False, poll_interval: float = 0.01) -> Iterator[RestServer]:
    """Run a server in a thread. It takes up to ``poll_interval`` seconds to stop."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            response = state.respond(httpx.Request("GET", state.url + self.path, headers=self.headers.items()))
            if response is None:  # Close the connection without an answer.
                return
            self.send_response_only(response.status_code)
            for header in response.headers.items():
                self.send_header(*header)
            self.end_headers()
            self.wfile.write(response.content)

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        if tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain(CERTIFICATE)
            server.socket = context.wrap_socket(server.socket, server_side=True)
        state.url = f"{'https' if tls else 'http'}://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(poll_interval,), daemon=True).start()
        try:
            yield state
        finally:
            server.shutdown()
