"""The pooled HTTP transport under infrahub-sdk.

The SDK's own transport opens a connection per request, and raises the same error whether or not the request was sent.
This replacement tells the two cases apart, and passes only successful responses of limited size to the SDK.

A connection is reused only when that is safe. Infrahub silently closes it after a 5xx response or a large write, which
would lose the next request. Unread or trailing bytes would be mistaken for the next response.

Requests go directly to the httpx transport. ``httpx.AsyncClient`` would add redirects, cookies, and proxies and
credentials from the environment.
"""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from functools import lru_cache
from typing import Any

import httpx
from infrahub_sdk.types import HTTPMethod

from ledger.core import spans
from ledger.core.errors import ConfigurationError
from ledger.core.tls import create_tls_context
from ledger.infrahub.bodies import BodyTooLarge, BodyUndecodable, has_trailing_data, read_body
from ledger.infrahub.destination import DispatchGuard
from ledger.infrahub.exchange import Event, Exchange, FailedExchange, classify_http_error
from ledger.infrahub.redaction import Redactor
from ledger.infrahub.responses import Shape, parse_body
from ledger.infrahub.settings import InfrahubSettings

KEEPALIVE_SECONDS = 1.5
"""Shorter than the two seconds after which Infrahub closes an idle connection."""

LARGE_REQUEST = 256 * 1024
"""Request size in bytes above which the connection is not reused.

Infrahub closes the connection after a write whose change event exceeds 1.5 MB. The event contains the old and new
values twice, so this limit is much lower. A small request can also replace a large value. The write surface handles
that case with :meth:`PooledTransport.reset_connections`.
"""

_MAX_CONNECTIONS = 4
_SUCCESS_SHAPES = {HTTPMethod.POST: frozenset({Shape.DATA}), HTTPMethod.GET: frozenset({Shape.NEITHER, Shape.DATA})}

_HEADERS = {"accept": "*/*", "accept-encoding": "gzip", "user-agent": "apply-ledger"}
_FRAMING = frozenset({b"content-encoding", b"content-length", b"transfer-encoding"})
"""Headers that no longer apply once the body is decoded."""
_parse_url = lru_cache(maxsize=64)(httpx.URL)

TransportFactory = Callable[[], httpx.AsyncBaseTransport]


class _Pool:
    """A connection pool and its number of active requests."""

    def __init__(self, transport: httpx.AsyncBaseTransport) -> None:
        self.transport = transport
        self.in_use = 0
        self.retired = False


class PooledTransport:
    """The requester passed to infrahub-sdk. An instance belongs to one run and one event loop.

    Args:
        settings: The destination's settings.
        guard: Checked immediately before each request is sent (G2). Its errors propagate unchanged.
        deadline: The time limit of a whole request, in seconds.
        factory: Creates the httpx transport. Tests use it to inject a fake server.
    """

    def __init__(
        self,
        settings: InfrahubSettings,
        *,
        guard: DispatchGuard,
        deadline: float,
        factory: TransportFactory | None = None,
    ) -> None:
        self._guard = guard
        self._deadline = deadline
        self._redactor = Redactor(settings.secrets)
        self._timeout = httpx.Timeout(deadline, connect=min(settings.connect_timeout, deadline)).as_dict()
        tls = create_destination_tls_context(settings)
        limits = httpx.Limits(max_connections=_MAX_CONNECTIONS, keepalive_expiry=KEEPALIVE_SECONDS)
        self._factory = factory or (lambda: httpx.AsyncHTTPTransport(verify=tls, limits=limits, trust_env=False))
        self._pool = _Pool(self._factory())

    async def __call__(
        self,
        url: str,
        method: HTTPMethod,
        headers: dict[str, Any],
        timeout: int,  # noqa: ARG002 - part of the SDK's contract for requesters
        payload: dict[str, Any] | None = None,
    ) -> httpx.Response:
        """Send a request for the SDK. ``timeout`` is ignored in favor of the transport's total deadline.

        Raises:
            FailedExchange: The result is not HTTP 200 with a JSON object that is free of errors.
        """
        if not spans.is_enabled():
            return await self._request(url, method, headers, payload)
        attributes = {"http.request.method": method.value.upper(), "server.address": _parse_url(url).host}
        with spans.span("request", kind="client", attributes=attributes) as span:
            return await self._request(url, method, headers | span.headers(), payload)

    async def _request(
        self, url: str, method: HTTPMethod, headers: dict[str, Any], payload: dict[str, Any] | None
    ) -> httpx.Response:
        tracker = _SendTracker()
        request = httpx.Request(
            method.value.upper(),
            _parse_url(url),
            headers=_HEADERS | headers,
            content=None if payload is None else _encode(payload),
            extensions={"trace": tracker.trace, "timeout": self._timeout},
        )
        async with self._acquire() as transport:
            self._guard.before_send(write=_may_write(method, payload))
            response = await self._send(transport, request, tracker)
            if _is_unsafe_to_reuse(transport, request, response):
                await self.reset_connections()
        exchange = Exchange(Event.RESPONDED, response.status_code, response.headers, response.content)
        if exchange.status != 200:
            raise FailedExchange(exchange)
        body = parse_body(exchange)
        if body.shape not in _SUCCESS_SHAPES[method]:
            raise FailedExchange(exchange)
        if self._redactor.is_echoed_in(exchange.body):
            raise FailedExchange(Exchange(Event.CREDENTIAL_ECHOED))
        response.document = body.document
        return response

    async def reset_connections(self) -> None:
        """Stop using the current connections, and close them when their last request ends."""
        await self._retire()

    async def aclose(self) -> None:
        """Close every connection."""
        await self._retire(replace=False)

    async def _send(
        self, transport: httpx.AsyncBaseTransport, request: httpx.Request, tracker: _SendTracker
    ) -> _ParsedResponse:
        """Send a request and read the response. If that fails after sending, discard the connections."""
        try:
            return await self._send_with_deadline(transport, request, tracker)
        except FailedExchange as exc:
            if exc.exchange.sent:
                await self.reset_connections()
            raise

    async def _send_with_deadline(
        self, transport: httpx.AsyncBaseTransport, request: httpx.Request, tracker: _SendTracker
    ) -> _ParsedResponse:
        try:
            async with asyncio.timeout(self._deadline):
                return await _exchange(transport, request)
        except TimeoutError as exc:
            event = Event.DEADLINE_UNSENT if tracker.provably_unsent else Event.TIMED_OUT
            raise FailedExchange(Exchange(event=event, detail=f"after {self._deadline:g} s")) from exc
        except BodyTooLarge as exc:
            raise FailedExchange(Exchange(Event.TOO_LARGE, detail=str(exc))) from None
        except BodyUndecodable as exc:
            raise FailedExchange(Exchange(Event.UNDECODABLE, detail=str(exc))) from None
        except httpx.RequestError as exc:
            raise FailedExchange(
                Exchange(event=classify_http_error(exc), detail=f"{type(exc).__name__}: {exc}")
            ) from exc

    @asynccontextmanager
    async def _acquire(self) -> AsyncIterator[httpx.AsyncBaseTransport]:
        pool = self._pool
        pool.in_use += 1
        try:
            yield pool.transport
        finally:
            pool.in_use -= 1
            if pool.retired and pool.in_use == 0:
                await pool.transport.aclose()

    async def _retire(self, *, replace: bool = True) -> None:
        old = self._pool
        old.retired = True
        if replace:
            self._pool = _Pool(self._factory())
        if old.in_use == 0:
            await old.transport.aclose()


class _ParsedResponse(httpx.Response):
    """A response that is already parsed, so that the SDK does not parse it again."""

    document: Mapping[str, Any]

    def json(self, **_options: Any) -> Any:
        """Return the parsed body."""
        return self.document


def _is_unsafe_to_reuse(transport: httpx.AsyncBaseTransport, request: httpx.Request, response: httpx.Response) -> bool:
    """Return whether the connection may be closed by the server or holds trailing data."""
    return response.status_code >= 500 or len(request.content) > LARGE_REQUEST or has_trailing_data(transport)


async def _exchange(transport: httpx.AsyncBaseTransport, request: httpx.Request) -> _ParsedResponse:
    """Send a request and return the decoded response. A partly read connection is closed."""
    response = await transport.handle_async_request(request)
    try:
        body = await read_body(response)
    except (BodyTooLarge, BodyUndecodable):
        if response.status_code == 200:
            raise
        body = b""  # The status is enough to classify the response.
    finally:
        await response.aclose()
    headers = [(name, value) for name, value in response.headers.raw if name.lower() not in _FRAMING]
    return _ParsedResponse(response.status_code, headers=headers, content=body, request=request)


class _SendTracker:
    """Uses httpcore's trace events to detect whether sending has started."""

    def __init__(self) -> None:
        self._traced = False
        self._started = False

    async def trace(self, name: str, info: object) -> None:  # noqa: ARG002 - httpcore calls it with both
        self._traced = True
        if name.endswith(".send_request_headers.started"):
            self._started = True

    @property
    def provably_unsent(self) -> bool:
        """Whether tracing was active and sending had not started."""
        return self._traced and not self._started


def _may_write(method: HTTPMethod, payload: dict[str, Any] | None) -> bool:
    """Return True unless the request is a GET or a GraphQL query."""
    return method is not HTTPMethod.GET and not (payload is not None and is_query(payload.get("query")))


def is_query(document: object) -> bool:
    """Return whether a GraphQL document starts with the ``query`` keyword."""
    return isinstance(document, str) and document.startswith("query ")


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
    except OSError as exc:  # Includes ssl.SSLError.
        raise ConfigurationError(
            f"Could not load the CA file {settings.ca_file}: {exc.strerror or exc}.",
            checked=f"the CA file for {settings.binding}",
            expected="a readable file of PEM certificates",
            found=f"{settings.ca_file}: {exc.strerror or exc}",
            next_action="correct ca_file in the destination's settings",
        ) from exc
    if not settings.verify_tls:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return context
