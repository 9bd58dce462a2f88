"""Start and shutdown of the HTTP server."""

import asyncio
import signal
import socket
from typing import Any

import httpx
import pytest

from ledger.core.errors import ConfigurationError
from ledger.core.http_server import get_listener_url, open_listener, serve_until


async def _echo_path(scope: Any, receive: Any, send: Any) -> None:
    assert scope["type"] == "http"
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": scope["path"].encode()})


@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
async def test_serves_until_stopped_then_closes_socket(host: str) -> None:
    stop = asyncio.Event()
    listener = open_listener(host, 0)
    address = get_listener_url(listener)
    before = signal.getsignal(signal.SIGTERM)

    serving = asyncio.create_task(serve_until(stop, _echo_path, listener, shutdown_timeout=60))
    async with httpx.AsyncClient(trust_env=False) as client:
        response = await client.get(f"{address}/a/path")
    assert (response.status_code, response.text) == (200, "/a/path")
    assert "server" not in response.headers
    assert signal.getsignal(signal.SIGTERM) is before
    stop.set()
    await serving
    assert listener.fileno() == -1


async def test_port_in_use_raises() -> None:
    with open_listener("127.0.0.1", 0) as taken, pytest.raises(ConfigurationError, match="in use"):
        open_listener("127.0.0.1", taken.getsockname()[1])


@pytest.mark.parametrize(
    ("host", "tls", "prefix"), [("127.0.0.1", False, "http://127.0.0.1:"), ("::1", True, "https://[::1]:")]
)
def test_listener_url_supports_ipv4_and_ipv6(host: str, tls: bool, prefix: str) -> None:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM) as listener:
        listener.bind((host, 0))
        assert get_listener_url(listener, tls=tls) == f"{prefix}{listener.getsockname()[1]}"
