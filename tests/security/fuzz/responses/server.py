"""Generated responses, and the httpx transport that serves them."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass, field

import httpx

Raise = Callable[[], BaseException]


@dataclass(frozen=True)
class FuzzResponse:
    """The result of one request.

    Attributes:
        name: The category that it was drawn from.
        status: The HTTP status.
        headers: The raw headers.
        chunks: The raw body.
        fault: Creates an exception to raise instead of responding.
        stream_error: Creates an exception to raise after the last chunk.
        decoded: The correctly decoded body, or None if the response is incomplete.
        sent: Whether the request may have been sent.
    """

    name: str
    status: int = 200
    headers: tuple[tuple[bytes, bytes], ...] = ()
    chunks: tuple[bytes, ...] = ()
    fault: Raise | None = None
    stream_error: Raise | None = None
    decoded: bytes | None = None
    sent: bool = True

    @property
    def size(self) -> int:
        return sum(map(len, self.chunks))


class _Body(httpx.AsyncByteStream):
    def __init__(self, served: FuzzResponse) -> None:
        self._served = served

    async def __aiter__(self) -> AsyncIterator[bytes]:
        for chunk in self._served.chunks:
            yield chunk
        if self._served.stream_error is not None:
            raise self._served.stream_error()


@dataclass
class FuzzTransport(httpx.AsyncBaseTransport):
    """Serves the response that a callback returns for each request."""

    response: Callable[[httpx.Request], FuzzResponse]
    requests: list[httpx.Request] = field(default_factory=list)

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        served = self.response(request)
        self.requests.append(request)
        trace = request.extensions["trace"]
        await trace("connection.connect_tcp.started", {})
        if served.sent:
            await trace("http11.send_request_headers.started", {})
        if served.fault is not None:
            raise served.fault()
        return httpx.Response(served.status, headers=list(served.headers), stream=_Body(served))
