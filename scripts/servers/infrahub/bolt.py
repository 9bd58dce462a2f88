"""Neo4j readiness check using the Bolt handshake. It needs only the standard library."""

from __future__ import annotations

import socket
import time

_MAGIC = bytes.fromhex("6060b017")
_VERSIONS = bytes.fromhex("00020405000000050000000400000003")
"""Four protocol version ranges. The server responds with its choice, or with zeros."""
_POLL_INTERVAL = 0.2


def is_ready(port: int) -> bool:
    """Return whether the local server completes the handshake."""
    try:
        with socket.create_connection(("127.0.0.1", port), 1) as connection:
            connection.sendall(_MAGIC + _VERSIONS)
            return connection.recv(4) not in (b"", b"\0\0\0\0")
    except OSError:
        return False


def wait_for_bolt(port: int, *, seconds: float) -> None:
    """Wait until the server is ready, or raise ``TimeoutError``."""
    deadline = time.monotonic() + seconds
    while not is_ready(port):
        if time.monotonic() > deadline:
            raise TimeoutError(f"no Neo4j on port {port} after {seconds:g} s")
        time.sleep(_POLL_INTERVAL)
