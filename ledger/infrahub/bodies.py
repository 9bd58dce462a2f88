"""Size-limited reading of response bodies.

httpx would decode nested encodings, compression bombs and truncated streams. This module accepts only a plain body or
one complete gzip stream, up to a fixed size, so that a server cannot exhaust the memory of the process.
"""

from __future__ import annotations

import zlib

import h11
import httpcore
import httpx

MAX_BYTES = 32 * 1024 * 1024
"""Limit on the decoded size of a response. A schema is about 500 kB, a page of 200 objects about 100 kB."""

MAX_ITEMS = 2_000_000
"""Limit on commas and opening brackets, because a few bytes of JSON can take a hundred bytes once parsed."""


class BodyTooLarge(Exception):
    """The body exceeds the limit on bytes or items."""


class BodyUndecodable(Exception):
    """The body does not match its content encoding."""


async def read_body(response: httpx.Response) -> bytes:
    """Read and decode the raw stream of ``response``. The caller must close the response.

    Raises:
        BodyTooLarge: The body exceeds :data:`MAX_BYTES` or :data:`MAX_ITEMS`. The rest is not read.
        BodyUndecodable: The encoding is not gzip, or the gzip stream is incomplete.
        httpx.RequestError: The connection failed.
    """
    if not isinstance(response.stream, httpx.AsyncByteStream):
        raise TypeError("the response body must be an asynchronous stream")
    decoder = _create_decoder(response.headers.get("content-encoding", ""))
    parts: list[bytes] = []
    remaining = MAX_BYTES
    async for chunk in response.stream:
        part = decoder.feed(chunk, remaining + 1)
        remaining -= len(part)
        if remaining < 0:
            raise BodyTooLarge(f"more than {MAX_BYTES:,} bytes")
        parts.append(part)
    decoder.finish()
    body = b"".join(parts)
    if sum(map(body.count, (b",", b"[", b"{"))) > MAX_ITEMS:
        raise BodyTooLarge(f"more than {MAX_ITEMS:,} items")
    return body


class _IdentityDecoder:
    def feed(self, chunk: bytes, limit: int) -> bytes:
        return chunk[:limit]

    def finish(self) -> None:
        """Do nothing: HTTP framing already detects a truncated plain body."""


class _GzipDecoder:
    def __init__(self) -> None:
        self._inflate = zlib.decompressobj(wbits=zlib.MAX_WBITS | 16)
        self._started = False

    def feed(self, chunk: bytes, limit: int) -> bytes:
        if self._inflate.eof and chunk:
            raise BodyUndecodable("bytes after the end of the gzip stream")
        self._started = self._started or bool(chunk)
        try:
            return self._inflate.decompress(chunk, limit)
        except zlib.error as exc:
            raise BodyUndecodable(str(exc)) from None

    def finish(self) -> None:
        if self._started and (not self._inflate.eof or self._inflate.unused_data):
            raise BodyUndecodable("the gzip stream is truncated or followed by other data")


def _create_decoder(encoding: str) -> _IdentityDecoder | _GzipDecoder:
    match encoding.strip().lower():
        case "" | "identity":
            return _IdentityDecoder()
        case "gzip" | "x-gzip":
            return _GzipDecoder()
        case _:
            raise BodyUndecodable("unsupported content encoding")


def has_trailing_data(transport: httpx.AsyncBaseTransport) -> bool:
    """Return whether an idle connection holds bytes that would be mistaken for the next response.

    This inspects private attributes of httpx and httpcore. If they disappear, the result is True: connections are then
    never reused, which is slow but safe, and the connection reuse test fails.
    """
    if not isinstance(transport, httpx.AsyncHTTPTransport):
        return False  # A mock transport has no connections.
    pool = getattr(transport, "_pool", None)
    if not isinstance(pool, httpcore.AsyncConnectionPool):
        return True
    return any(connection.is_idle() and not _is_clean(connection) for connection in pool.connections)


def _is_clean(connection: httpcore.AsyncConnectionInterface) -> bool:
    state = getattr(getattr(connection, "_connection", None), "_h11_state", None)
    return isinstance(state, h11.Connection) and not state.trailing_data[0]
