"""Serve an ASGI application on the running event loop."""

import asyncio
import ipaddress
import socket
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import uvicorn

from ledger.core.errors import ConfigurationError

_BACKLOG = 1024


@dataclass(frozen=True, slots=True)
class Certificate:
    """Paths of a TLS certificate and its private key.

    Raises:
        ConfigurationError: A file cannot be read, or the key does not match the certificate.
    """

    certificate: Path
    key: Path

    def __post_init__(self) -> None:
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(self.certificate, self.key)
        except OSError as exc:
            raise ConfigurationError(
                f"Cannot load the certificate {self.certificate} with the key {self.key}: {exc.strerror or exc}.",
                next_action="pass a readable certificate chain and its private key, both in PEM format",
            ) from exc


def open_listener(host: str, port: int) -> socket.socket:
    """Return a socket that listens on a host name or an IPv4 or IPv6 address. Port 0 selects a free port.

    Raises:
        ConfigurationError: The address cannot be resolved or bound.
    """
    listener: socket.socket | None = None
    try:
        family, kind, protocol, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        # asyncio disables Nagle's algorithm only if the protocol is explicit. Otherwise each response waits 40 ms.
        listener = socket.socket(family, kind, protocol)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(address)
        listener.listen(_BACKLOG)
    except OSError as exc:
        if listener is not None:
            listener.close()
        raise ConfigurationError(
            f"Cannot listen on {host} port {port}: {exc.strerror or exc}.",
            next_action="choose another port, or 0 for a free one",
        ) from exc
    return listener


def listen(host: str, port: int, *, local: bool) -> socket.socket:
    """Open a listening socket. A ``local`` server has no authentication, so it must use a loopback address.

    Raises:
        ConfigurationError: The address is unavailable, or local mode is requested on a non-loopback address.
    """
    if local and not is_loopback(host):
        raise ConfigurationError(
            f"--local disables authentication and cannot be used with the host '{host}'.",
            next_action="listen on a loopback address, or omit --local and run `apply-ledger token create`",
        )
    return open_listener(host, port)


def is_loopback(host: str) -> bool:
    """Return whether ``host`` is ``localhost`` or a loopback address. Names are not resolved, as DNS can change."""
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def get_listener_url(listener: socket.socket, *, tls: bool = False) -> str:
    """Return the base URL of a listening socket."""
    host, port = listener.getsockname()[:2]
    scheme = "https" if tls else "http"
    if ":" in host:
        host = f"[{host}]"
    return f"{scheme}://{host}:{port}"


async def serve_until(
    stop: asyncio.Event,
    app: Any,
    listener: socket.socket,
    *,
    shutdown_timeout: int,
    certificate: Certificate | None = None,
) -> None:
    """Serve until ``stop`` is set or the server exits.

    Args:
        stop: Starts a graceful shutdown.
        app: The ASGI application.
        listener: The listening socket, which is closed on shutdown.
        shutdown_timeout: Seconds to wait for running requests.
        certificate: Enables TLS.
    """
    server = _Server(
        uvicorn.Config(
            app,
            lifespan="off",
            ws="none",
            log_config=None,
            access_log=False,
            server_header=False,
            proxy_headers=False,
            timeout_graceful_shutdown=shutdown_timeout,
            ssl_certfile=certificate.certificate if certificate else None,
            ssl_keyfile=certificate.key if certificate else None,
        )
    )
    server_task = asyncio.create_task(server.serve(sockets=[listener]))
    stop_task = asyncio.create_task(stop.wait())
    await asyncio.wait([server_task, stop_task], return_when=asyncio.FIRST_COMPLETED)
    stop_task.cancel()
    server.should_exit = True
    await server_task


class _Server(uvicorn.Server):
    """A server without signal handlers, so that the caller controls the order of shutdown."""

    @contextmanager
    def capture_signals(self) -> Iterator[None]:
        yield
