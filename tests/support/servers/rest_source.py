"""An HTTP server that pages through recorded rows as NetBox and Nautobot do."""

from __future__ import annotations

import json
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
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


@dataclass
class RestServer:
    """The server's state. Pages are silently capped at three rows, and ``next`` links name another host.

    Attributes:
        responses: Sent first, one per request, instead of pages.
        edit_page: Changes each page before it is sent.
    """

    rows: dict[str, list[dict[str, Any]]]
    url: str = ""
    version: str = "3.2"
    filters_by_id: bool = True
    requests: list[httpx.Request] = field(default_factory=list)
    responses: list[httpx.Response] = field(default_factory=list)
    edit_page: Callable[[dict[str, Any]], object] = lambda page: None

    def respond(self, request: httpx.Request) -> httpx.Response:
        self.requests.append(request)
        if self.responses:
            return self.responses.pop(0)
        if request.headers.get("authorization") != f"Token {TOKEN}":
            return httpx.Response(403, json={"detail": "Invalid token"})
        rows = self.rows.get(request.url.path.removeprefix("/api/").strip("/").replace("/", "."))
        if rows is None:
            return httpx.Response(404, html="<!DOCTYPE html>")
        query = request.url.params
        if "id__gt" in query and self.filters_by_id:
            rows = [row for row in rows if row["id"] > int(query["id__gt"])]
        if "fields" in query:
            rows = [{name: row[name] for name in query["fields"].split(",") if name in row} for row in rows]
        start = int(query.get("offset", 0))
        end = start + min(int(query.get("limit", 50)), 3)
        link = f"http://other.invalid{request.url.path}?{query.set('offset', end)}" if end < len(rows) else None
        page = {"count": len(rows), "next": link, "results": rows[start:end]}
        self.edit_page(page)
        return httpx.Response(200, json=page, headers={"API-Version": self.version})


@contextmanager
def serve_recording(name: str, *, tls: bool = False) -> Iterator[RestServer]:
    """Serve the recording of ``netbox`` or ``nautobot`` in a thread."""
    state = RestServer(load_recording(name))

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            response = state.respond(httpx.Request("GET", state.url + self.path, headers=self.headers.items()))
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
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield state
        finally:
            server.shutdown()
