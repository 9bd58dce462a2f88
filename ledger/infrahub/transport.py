"""The HTTP transport of all requests to Infrahub.

That of infrahub-sdk opens a connection per request, and raises the same error whether or not the request was sent.
This one keeps its connection, tells the two cases apart, and returns only successful responses.

Requests go directly to the httpx transport. ``httpx.AsyncClient`` would add redirects, cookies, and proxies and
credentials from the environment.
"""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import Callable
from typing import Any, Protocol

import httpx

from ledger.core import tracing
from ledger.core.errors import ConfigurationError
from ledger.core.tls import create_tls_context
from ledger.infrahub.responses import Ending, Exchange, FailedExchange, ResponseBody, Shape, parse_body
from ledger.infrahub.settings import InfrahubSettings

KEEPALIVE_SECONDS = 1.5
"""Shorter than the two seconds after which Infrahub closes an idle connection."""

LARGE_REQUEST = 256 * 1024
"""Request size in bytes above which the connection is not reused.

Infrahub silently closes the connection after a write whose change event exceeds 1.5 MB. The event contains the old and
new values twice, so this limit is much lower. A small request can also replace a large value. The write surface handles
that case with :meth:`Transport.reconnect`.
"""

MAX_RESPONSE_BYTES = 32 * 1024 * 1024
"""Limit on the decoded size of a response. A schema is about 500 kB, a page of 200 objects about 100 kB."""

_HEADERS = {"accept": "*/*", "accept-encoding": "gzip", "user-agent": "apply-ledger"}

TransportFactory = Callable[[], httpx.AsyncBaseTransport]


class DispatchGuard(Protocol):
    """Blocks a request if the writer's lease is lost or about to end (G2)."""

    def before_send(self, *, write: bool = True) -> None:
        """Raise if the request must not be sent now. ``write`` is False if it cannot change the destination."""
        ...


class Transport:
    """A connection to Infrahub. It sends one request at a time, and belongs to one event loop.

    Args:
        settings: The destination's settings.
        timeout: The time limit of a whole request, in seconds.
        guard: Checked immediately before each request is sent (G2). Its errors propagate unchanged.
        factory: Creates the httpx transport. Tests use it to inject a fake server.
    """

    def __init__(
        self,
        settings: InfrahubSettings,
        *,
        timeout: float,
        guard: DispatchGuard | None = None,
        factory: TransportFactory | None = None,
    ) -> None:
        self._guard = guard
        self._timeout = timeout
        self._phase_timeouts = httpx.Timeout(timeout, connect=min(settings.connect_timeout, timeout)).as_dict()
        tls = create_destination_tls_context(settings)
        limits = httpx.Limits(keepalive_expiry=KEEPALIVE_SECONDS)
        self._factory = factory or (lambda: httpx.AsyncHTTPTransport(verify=tls, limits=limits, trust_env=False))
        self._http = self._factory()
        self._lock = asyncio.Lock()

    async def __call__(
        self,
        url: str,
        method: str,
        headers: dict[str, Any],
        timeout: int = 0,  # noqa: ARG002 - part of the SDK's contract for requesters
        payload: dict[str, Any] | None = None,
    ) -> httpx.Response:
        """Send a request as :meth:`send` does, for the SDK. ``timeout`` is ignored in favor of the transport's own."""
        body = await self.send(method.upper(), url, headers, payload)
        return httpx.Response(200, content=body.content, request=httpx.Request(method, url))

    async def send(
        self, method: str, url: httpx.URL | str, headers: dict[str, Any], payload: dict[str, Any] | None = None
    ) -> ResponseBody:
        """Send a request, with ``payload`` as JSON, and return the body of the response.

        Raises:
            FailedExchange: The result is not HTTP 200 with a JSON object that is free of errors.
        """
        headers, content = _HEADERS | headers, None
        if payload is not None:
            headers["content-type"], content = "application/json", _encode(payload)
        may_write = payload is not None and not is_query(payload.get("query", ""))
        with tracing.span("request", attributes={"http.request.method": method}) as span:
            request = httpx.Request(method, url, headers=headers | span.headers(), content=content)
            exchange = await self._exchange(request, may_write=may_write)

            shape = exchange.body.shape
            is_rest_document = method == "GET" and shape is Shape.NOT_GRAPHQL
            is_success = exchange.status == 200 and (shape is Shape.DATA or is_rest_document)
            if not is_success:
                raise FailedExchange(exchange)
        return exchange.body

    async def reconnect(self) -> None:
        """Make the next request use a new connection, because the server may be about to close this one."""
        async with self._lock:
            previous, self._http = self._http, self._factory()
            await previous.aclose()

    async def aclose(self) -> None:
        """Close the connection."""
        await self._http.aclose()

    async def _exchange(self, request: httpx.Request, *, may_write: bool) -> Exchange:
        async with self._lock:
            if self._guard is not None:
                self._guard.before_send(write=may_write)
            exchange = await self._send(request)
        # Infrahub closes the connection in both cases without saying so, which would lose the next request.
        if (exchange.status or 0) >= 500 or len(request.content) > LARGE_REQUEST:
            await self.reconnect()
        return exchange

    async def _send(self, request: httpx.Request) -> Exchange:
        tracker = _SendTracker()
        request.extensions = {"trace": tracker.trace, "timeout": self._phase_timeouts}
        try:
            async with asyncio.timeout(self._timeout):
                return await _read_response(await self._http.handle_async_request(request))
        except TimeoutError:
            ending = Ending.CONNECT_TIMEOUT if tracker.provably_unsent else Ending.TIMED_OUT
            return Exchange(ending, detail=f"after {self._timeout:g} s")
        except httpx.RequestError as error:
            return Exchange(_classify_http_error(error), detail=f"{type(error).__name__}: {error}")


class _SendTracker:
    """Uses httpcore's trace events to detect whether sending has started."""

    def __init__(self) -> None:
        self._traced = False
        self._started = False

    async def trace(self, name: str, _info: object) -> None:
        self._traced = True
        if name.endswith(".send_request_headers.started"):
            self._started = True

    @property
    def provably_unsent(self) -> bool:
        """Whether tracing was active and sending had not started."""
        return self._traced and not self._started


async def _read_response(response: httpx.Response) -> Exchange:
    content = bytearray()
    try:
        async for chunk in response.aiter_bytes():
            content += chunk
            if len(content) > MAX_RESPONSE_BYTES:
                return Exchange(Ending.TOO_LARGE, detail=f"more than {MAX_RESPONSE_BYTES:,} bytes")
    finally:
        await response.aclose()
    return Exchange(Ending.RESPONDED, response.status_code, response.headers, parse_body(bytes(content)))


def _classify_http_error(error: httpx.RequestError) -> Ending:
    if isinstance(error, httpx.ConnectError):
        return Ending.REFUSED
    if isinstance(error, httpx.ConnectTimeout | httpx.PoolTimeout):
        return Ending.CONNECT_TIMEOUT
    if isinstance(error, httpx.TimeoutException):
        return Ending.TIMED_OUT
    if isinstance(error, httpx.DecodingError):
        return Ending.UNDECODABLE
    return Ending.CONNECTION_LOST


def is_query(document: str) -> bool:
    """Return whether a GraphQL document starts with the ``query`` keyword, and therefore cannot write."""
    return document.startswith("query ")


def _encode(payload: dict[str, Any]) -> bytes:
    return json.dumps(payload, ensure_ascii=False, separators=(",", ":"), allow_nan=False).encode()


def create_destination_tls_context(settings: InfrahubSettings) -> ssl.SSLContext:
    """Create the TLS context for a destination.

    Raises:
        ConfigurationError: The CA file is unreadable or contains no certificate.
    """
    if not settings.url.lower().startswith("https:"):
        return ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # Unused, but stops httpx from loading the system CAs.
    try:
        context = create_tls_context(settings.ca_file)
    except OSError as error:  # Includes ssl.SSLError.
        raise ConfigurationError(
            f"Could not load the CA file {settings.ca_file}: {error.strerror or error}.",
            next_action="set ca_file in the destination's settings to a readable file of PEM certificates",
        ) from error
    if not settings.verify_tls:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context
