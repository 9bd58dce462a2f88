"""Send requests to one Infrahub branch, retry them when that is safe, and remove secrets from error messages.

Each GraphQL request contains one operation. The GraphQL text is constant, and all values are passed as variables.

Every request is sent through :class:`Transport`. Mutations and the schema download also use infrahub-sdk. Queries
bypass the SDK, because it is slow to import: the import would account for a third of the time of a sync that has
nothing to write.
"""

import asyncio
import json
import math
import random
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Protocol
from urllib.parse import quote

import httpx

from ledger.core import telemetry
from ledger.core.errors import format_sentence
from ledger.core.retry_after import parse_retry_after
from ledger.core.text import shorten_text
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.responses import Exchange, FailedExchange, RequestEnd, ResponseBody, Shape, classify, parse_body
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.masking import mask_quotes

if TYPE_CHECKING:
    from ledger.infrahub.sdk import SdkClient


# The transport
#
# The SDK's own transport opens a connection per request, and raises the same error whether or not a request was sent.
# Ours keeps its connection, tells the two cases apart, and returns only successful responses.
#
# Requests go directly to the httpx transport. httpx.AsyncClient would add redirects and cookies.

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
    """Blocks a request if the writer's lease is lost or about to end (G2), and a write that would overwrite an edit."""

    async def before_write(self) -> None:
        """Raise if a mutation must not be sent now. This may read the destination, and precedes :meth:`before_send`."""
        ...

    def before_send(self, *, write: bool = True) -> None:
        """Raise if the request must not be sent now. ``write`` is False if it cannot change the destination."""
        ...

    async def wait_to_resend(self, seconds: float, *, write: bool) -> bool:
        """Wait before a request is sent again. Return False, perhaps early, if it must not be."""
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
        self._route = settings.route
        self._is_forwarded = settings.route.is_forwarded(settings.url)
        options = settings.route.build_client_options(settings.url)
        limits = httpx.Limits(keepalive_expiry=KEEPALIVE_SECONDS)
        self._factory = factory or (lambda: httpx.AsyncHTTPTransport(limits=limits, **options))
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
        request = _build_request(method, url, headers, payload)
        body = await self._fetch_body(request, may_write=_may_write(payload))
        return httpx.Response(200, content=body.content, request=request)

    async def send(
        self, method: str, url: httpx.URL | str, headers: dict[str, Any], payload: dict[str, Any] | None = None
    ) -> ResponseBody:
        """Send a request, with ``payload`` as JSON, and return the body of the response.

        Raises:
            FailedExchange: The result is not HTTP 200 with a JSON object that is free of errors.
        """
        request = _build_request(method, url, headers, payload)
        return await self._fetch_body(request, may_write=_may_write(payload))

    async def _fetch_body(self, request: httpx.Request, *, may_write: bool) -> ResponseBody:
        with telemetry.span("request", attributes={"http.request.method": request.method}) as span:
            request.headers.update(span.headers())
            exchange = await self._exchange(request, may_write=may_write)

            shape = exchange.body.shape
            is_rest_document = request.method == "GET" and shape is Shape.NOT_GRAPHQL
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
                exchange = await _read_response(await self._http.handle_async_request(request))
        except TimeoutError:
            if tracker.provably_unsent:
                return self._explain_failure(httpx.ConnectTimeout(""), tracker)
            return Exchange(RequestEnd.TIMED_OUT, detail=f"after {self._timeout:g} s")
        except (httpx.RequestError, ssl.SSLError) as error:  # httpx wraps a TLS error only during the handshake.
            return self._explain_failure(error, tracker)

        exchange = replace(exchange, is_forwarded=self._is_forwarded)
        if exchange.status is not None and exchange.is_error_page:
            return replace(exchange, diagnosis=self._route.diagnose_error_page(request.url, exchange.status))
        return exchange

    def _explain_failure(self, error: httpx.RequestError | ssl.SSLError, tracker: _SendTracker) -> Exchange:
        ending = _find_ending(error, provably_unsent=tracker.provably_unsent)
        return Exchange(ending, diagnosis=self._route.diagnose(error))


class _SendTracker:
    """Uses httpcore's trace events to detect whether sending has started."""

    def __init__(self) -> None:
        self._traced = False
        self._started = False

    async def trace(self, name: str, info: Mapping[str, Any]) -> None:
        self._traced = True
        # A CONNECT only asks the proxy for a tunnel, and contains no part of the request.
        is_for_proxy = "request" in info and info["request"].method == b"CONNECT"
        if name.endswith(".send_request_headers.started") and not is_for_proxy:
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
                return Exchange(RequestEnd.TOO_LARGE, detail=f"more than {MAX_RESPONSE_BYTES:,} bytes")
    finally:
        await response.aclose()
    return Exchange(RequestEnd.RESPONDED, response.status_code, response.headers, parse_body(bytes(content)))


def _find_ending(error: httpx.RequestError | ssl.SSLError, *, provably_unsent: bool) -> RequestEnd:
    """Return how far a request got (G5). httpx raises ``ProxyError`` only if it gets no tunnel."""
    if isinstance(error, httpx.TimeoutException):
        is_unsent = provably_unsent or isinstance(error, httpx.ConnectTimeout | httpx.PoolTimeout)
        return RequestEnd.CONNECT_TIMEOUT if is_unsent else RequestEnd.TIMED_OUT
    if provably_unsent or isinstance(error, httpx.ConnectError | httpx.ProxyError):
        return RequestEnd.REFUSED
    if isinstance(error, httpx.DecodingError):
        return RequestEnd.UNDECODABLE
    return RequestEnd.CONNECTION_LOST


def is_query(document: str) -> bool:
    """Return whether a GraphQL document starts with the ``query`` keyword, and therefore cannot write."""
    return document.startswith("query ")


def _may_write(payload: dict[str, Any] | None) -> bool:
    return payload is not None and not is_query(payload.get("query", ""))


def _build_request(
    method: str, url: httpx.URL | str, headers: dict[str, Any], payload: dict[str, Any] | None
) -> httpx.Request:
    headers = _HEADERS | headers
    content = None
    if payload is not None:
        headers["content-type"] = "application/json"
        content = _encode(payload)
    return httpx.Request(method, url, headers=headers, content=content)


def _encode(payload: dict[str, Any]) -> bytes:
    return json.dumps(payload, ensure_ascii=False, separators=(",", ":"), allow_nan=False).encode()


# The gateway

MASK = "[redacted]"

_MAX_EXCERPT = 400
"""Length of an excerpt of server text, in characters. Enough to recognize a proxy's error page."""

MAX_ADVISED_WAIT = 30.0
"""Limit on ``Retry-After``, in seconds. A busy Infrahub advises no more than this."""


class InfrahubGateway:
    """Sends requests to one branch. Create it with :func:`open_gateway`.

    A write is retried only if it provably never ran. A read is also retried after a transient failure, until its
    attempts have taken ``retry_timeout`` seconds. The waits between them do not count.
    """

    def __init__(
        self, settings: InfrahubSettings, transport: Transport, *, retry_timeout: float, guard: DispatchGuard | None
    ) -> None:
        self.settings = settings
        self.transport = transport
        self._graphql_url = self._build_graphql_url(settings.branch)
        self._retry_timeout = retry_timeout
        self._guard = guard
        self._sdk: SdkClient | None = None

    async def write(self, mutation: str, variables: Mapping[str, Any]) -> Exchange:
        """Send a mutation and return the outcome of the last attempt, whether or not it succeeded."""
        sdk = self.load_sdk()

        async def send() -> Mapping[str, Any]:
            if self._guard is not None:
                await self._guard.before_write()
            return await sdk.execute(mutation, variables)

        try:
            data = await self._retry(send, when=lambda failed: failed.never_ran, write=True)
        except FailedExchange as failure:
            return failure.exchange
        return Exchange(RequestEnd.RESPONDED, status=200, body=ResponseBody(Shape.DATA, data))

    async def read(self, query: str, variables: Mapping[str, Any], *, branch: str | None = None) -> Mapping[str, Any]:
        """Send a query and return its ``data``, or raise ``FailedExchange``. ``branch`` may name another branch."""
        if not is_query(query):
            raise ValueError("read() cannot send a document that may write")
        url = self._graphql_url if branch is None else self._build_graphql_url(branch)
        return await self._retry_read(lambda: self._send_query(url, query, variables))

    @asynccontextmanager
    async def fetch(
        self, query: str, variables: Mapping[str, Any], subject: str, *, branch: str | None = None
    ) -> AsyncIterator[Mapping[str, Any]]:
        """Send a query, and yield its ``data`` to a block that parses it.

        Raises:
            DestinationReadError: The request fails, or the block fails on malformed data. It names ``subject``.
        """
        with self._reading(subject):
            data = await self.read(query, variables, branch=branch)
        with self.parsing(subject):
            yield data

    async def get(self, path: str, subject: str) -> Mapping[str, Any]:
        """Get a JSON object from the REST API, or raise a ``DestinationReadError`` about ``subject``."""
        url, headers = f"{self.settings.url}{path}", self._build_headers()
        with self._reading(subject):
            body = await self._retry_read(lambda: self.transport.send("GET", url, headers))
        document: Mapping[str, Any] = json.loads(body.content)
        return document

    async def post(self, path: str, payload: dict[str, Any]) -> Exchange:
        """Send JSON to a path of the REST API that changes nothing, and return the outcome of the last attempt."""
        url, headers = f"{self.settings.url}{path}", self._build_headers()
        try:
            await self._retry_read(lambda: self.transport.send("POST", url, headers, payload))
        except FailedExchange as failure:  # Also on success, because the transport expects GraphQL data from a POST.
            return failure.exchange
        return Exchange(RequestEnd.RESPONDED, status=200)

    def load_sdk(self) -> SdkClient:
        """Return the SDK client. The first call in a process blocks for about half a second."""
        if self._sdk is None:
            from ledger.infrahub.sdk import SdkClient

            self._sdk = SdkClient(self.settings, self.transport)
        return self._sdk

    async def _send_query(self, url: httpx.URL, query: str, variables: Mapping[str, Any]) -> Mapping[str, Any]:
        payload: dict[str, Any] = {"query": query}
        if variables:
            payload["variables"] = dict(variables)
        body = await self.transport.send("POST", url, self._build_headers(), payload)
        data: Mapping[str, Any] = body.data
        return data

    def _build_graphql_url(self, branch: str) -> httpx.URL:
        return httpx.URL(f"{self.settings.url}/graphql/{quote(branch, safe='')}")

    def _build_headers(self) -> dict[str, str]:
        token = self.settings.token
        return {} if token is None else {"X-INFRAHUB-KEY": token.get_secret_value()}

    async def fetch_schema_document(self) -> Mapping[str, Any]:
        """Fetch the schema in the format of ``GET /api/schema``, or raise ``DestinationReadError``."""
        sdk = self.load_sdk()
        with self._reading("the schema"), self.parsing("the schema"):
            return await self._retry_read(sdk.fetch_schema_document)

    async def _retry_read[T](self, send: Callable[[], Awaitable[T]]) -> T:
        return await self._retry(send, when=lambda exchange: exchange.is_transient, write=False)

    async def _retry[T](self, send: Callable[[], Awaitable[T]], *, when: Callable[[Exchange], bool], write: bool) -> T:
        """Repeat ``send`` until it succeeds, fails permanently or runs out of attempts or time."""
        seconds_left = math.inf if write else self._retry_timeout
        any_sent = False
        attempt = 1
        while True:
            started_at = time.monotonic()
            try:
                return await send()
            except FailedExchange as failure:
                exchange = replace(failure.exchange, earlier_sent=any_sent)
            any_sent = exchange.sent  # Includes the earlier attempts.
            seconds_left -= time.monotonic() - started_at

            may_pass = when(exchange) and (exchange.diagnosis is None or exchange.diagnosis.is_transient)
            is_exhausted = attempt >= self.settings.attempts or seconds_left <= 0
            if not may_pass or is_exhausted or not await self._wait_to_resend(exchange, attempt, write=write):
                raise FailedExchange(exchange)
            attempt += 1

    async def _wait_to_resend(self, exchange: Exchange, attempt: int, *, write: bool) -> bool:
        """Wait for a jittered backoff, or for longer if the server advises it. Return False if the guard gives up."""
        longest_backoff = min(self.settings.retry_wait * 2 ** (attempt - 1), self.settings.retry_wait_max)
        backoff = random.uniform(0, longest_backoff)  # noqa: S311 - jitter is no secret
        advised = parse_retry_after(exchange.headers, limit=MAX_ADVISED_WAIT)
        seconds = max(backoff, advised or 0)
        if self._guard is not None and (write or advised is not None):
            return await self._guard.wait_to_resend(seconds, write=write)
        await asyncio.sleep(seconds)
        return True

    def redact(self, text: str, fields: Iterable[tuple[str, Any]] = ()) -> str:
        """Return a short excerpt of server text that is safe to store (G12).

        ``fields`` has the (field name, value) pairs that the text may quote. Secret values and the token are masked
        before truncation, because a truncated secret would no longer be recognized.
        """
        for secret in self.settings.secrets:
            text = text.replace(secret, MASK)
        return shorten_text(mask_quotes(text, fields), _MAX_EXCERPT)

    def describe(self, exchange: Exchange, fields: Iterable[tuple[str, Any]] = ()) -> str:
        """Return the reason for a failed request, redacted and safe to store (G12)."""
        body = exchange.body
        if exchange.diagnosis is not None:
            reason = exchange.diagnosis.reason
        elif exchange.status is None:
            reason = f"{exchange.ending} ({exchange.detail})" if exchange.detail else str(exchange.ending)
        elif body.errors:
            reason = "; ".join(str(error) for error in body.errors)
        elif body.shape is Shape.DATA:
            reason = f"unexpected response: {json.dumps(body.data)}"
        else:
            reason = f"{body.shape}: {body.content.decode(errors='backslashreplace')}"
        if exchange.status not in (None, 200):
            reason = f"HTTP {exchange.status}: {reason}"
        return self.redact(reason, fields)

    def build_read_error(self, exchange: Exchange, subject: str) -> DestinationReadError:
        """Build the error for a failed read of ``subject``, for example "the schema"."""
        message = format_sentence(f"Could not read {subject} of {self.settings.binding}: {self.describe(exchange)}")
        if exchange.diagnosis is not None:
            advice = exchange.diagnosis.advice
        elif exchange.is_transient:
            advice = "check that the server is up and reachable"
        else:
            advice = classify(exchange).advice
        error_class = DestinationUnavailableError if exchange.is_transient else DestinationReadError
        error = error_class(message, next_action=f"{advice}, then try again")
        error.cause = None if exchange.is_transient else classify(exchange)
        error.is_about_route = exchange.diagnosis is not None
        error.is_outage = exchange.is_transient
        return error

    @contextmanager
    def _reading(self, subject: str) -> Iterator[None]:
        try:
            yield
        except FailedExchange as failure:
            raise self.build_read_error(failure.exchange, subject) from None

    @contextmanager
    def parsing(self, subject: str) -> Iterator[None]:
        """Convert the errors that a malformed response causes in the block to a ``DestinationReadError``."""
        try:
            yield
        except LookupError, TypeError, ValueError, AttributeError:
            raise DestinationReadError(
                f"Could not read {subject} of {self.settings.binding}: a requested field is missing or malformed.",
                next_action="check that the address is an Infrahub server of a supported version",
            ) from None


@asynccontextmanager
async def open_gateway(
    settings: InfrahubSettings,
    *,
    timeout: float | None = None,
    guard: DispatchGuard | None = None,
    factory: TransportFactory | None = None,
) -> AsyncIterator[InfrahubGateway]:
    """Open a gateway, and close its connection on exit.

    Args:
        settings: The destination's settings.
        timeout: The time limit of a request in seconds. Defaults to ``settings.request_timeout``.
        guard: The writer's lease check, which every attempt must pass (G2).
        factory: Creates the httpx transport, for tests.
    """
    timeout = timeout or settings.request_timeout
    transport = Transport(settings, timeout=timeout, guard=guard, factory=factory)
    try:
        # A hung server must not stall a run or a pass, so a read that has used up its time limit is not retried.
        gateway = InfrahubGateway(settings, transport, retry_timeout=timeout, guard=guard)
        if guard is not None:
            gateway.load_sdk()  # A writer must not pause for this once an operation is marked as in flight.
        yield gateway
    finally:
        await transport.aclose()
