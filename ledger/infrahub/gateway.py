"""Requests to one Infrahub branch, with retries and redaction.

Each request holds one operation, with a constant document and all values in variables. Mutations and the schema go
through infrahub-sdk, on top of :class:`Transport`. Queries do not, because importing the SDK would take a third of a
pass that finds nothing to write.
"""

from __future__ import annotations

import json
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import quote

import httpx
import tenacity

from ledger.core.errors import format_sentence
from ledger.core.text import shorten_text
from ledger.infrahub.classification import classify
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError
from ledger.infrahub.responses import Ending, Exchange, FailedExchange, ResponseBody, Shape
from ledger.infrahub.settings import InfrahubSettings
from ledger.infrahub.transport import DispatchGuard, Transport, TransportFactory, is_query

if TYPE_CHECKING:
    from ledger.infrahub.sdk import SdkClient

MASK = "[redacted]"

_MAX_EXCERPT = 400
"""Length of an excerpt of server text, in characters. Enough to recognize a proxy's error page."""

T = TypeVar("T")


class InfrahubGateway:
    """Sends requests to one branch. Create it with :func:`open_gateway`.

    A write is retried only if it provably never ran. A read is also retried after a transient failure, for at most
    ``retry_timeout`` seconds.
    """

    def __init__(self, settings: InfrahubSettings, transport: Transport, *, retry_timeout: float) -> None:
        self.settings = settings
        self.transport = transport
        self._graphql_url = httpx.URL(f"{settings.url}/graphql/{quote(settings.branch, safe='')}")
        self._retry_timeout = retry_timeout
        self._sdk: SdkClient | None = None

    async def write(self, mutation: str, variables: Mapping[str, Any]) -> Exchange:
        """Send a mutation and return the outcome of the last attempt, whether or not it succeeded."""
        sdk = self.load_sdk()
        try:
            data = await self._retry(lambda: sdk.execute(mutation, variables), when=lambda failed: failed.never_ran)
        except FailedExchange as failure:
            return failure.exchange
        return Exchange(Ending.RESPONDED, status=200, body=ResponseBody(Shape.DATA, data))

    async def read(self, query: str, variables: Mapping[str, Any]) -> Mapping[str, Any]:
        """Send a query and return its ``data``, or raise ``FailedExchange``."""
        if not is_query(query):
            raise ValueError("read() cannot send a document that may write")
        return await self._retry_read(lambda: self._send_query(query, variables))

    async def fetch(self, query: str, variables: Mapping[str, Any], subject: str) -> Mapping[str, Any]:
        """Send a query and return its ``data``, or raise a ``DestinationReadError`` about ``subject``."""
        try:
            return await self.read(query, variables)
        except FailedExchange as failure:
            raise self.build_read_error(failure.exchange, subject) from None

    async def get(self, path: str) -> httpx.Response:
        """Get a JSON object from the REST API, or raise ``FailedExchange``."""
        url, headers = f"{self.settings.url}{path}", self._build_headers()
        return await self._retry_read(lambda: self.transport(url, "GET", headers))

    async def post(self, path: str, payload: dict[str, Any]) -> Exchange:
        """Send JSON to a path of the REST API that changes nothing, and return the outcome of the last attempt."""
        url, headers = f"{self.settings.url}{path}", self._build_headers()
        try:
            await self._retry_read(lambda: self.transport.send("POST", url, headers, payload))
        except FailedExchange as failure:  # Also on success, because the transport expects GraphQL data from a POST.
            return failure.exchange
        return Exchange(Ending.RESPONDED, status=200)

    def load_sdk(self) -> SdkClient:
        """Return the SDK client. The first call in a process blocks for about half a second."""
        if self._sdk is None:
            from ledger.infrahub.sdk import SdkClient

            self._sdk = SdkClient(self.settings, self.transport)
        return self._sdk

    async def _send_query(self, query: str, variables: Mapping[str, Any]) -> Mapping[str, Any]:
        payload: dict[str, Any] = {"query": query}
        if variables:
            payload["variables"] = dict(variables)
        body = await self.transport.send("POST", self._graphql_url, self._build_headers(), payload)
        data: Mapping[str, Any] = body.data
        return data

    def _build_headers(self) -> dict[str, str]:
        token = self.settings.token
        return {} if token is None else {"X-INFRAHUB-KEY": token.get_secret_value()}

    async def fetch_schema_document(self) -> Mapping[str, Any]:
        """Fetch the schema in the format of ``GET /api/schema``, or raise ``DestinationReadError``."""
        sdk = self.load_sdk()
        try:
            with self.parsing("the schema"):
                return await self._retry_read(sdk.fetch_schema_document)
        except FailedExchange as failure:
            raise self.build_read_error(failure.exchange, "the schema") from None

    async def _retry_read(self, send: Callable[[], Awaitable[T]]) -> T:
        return await self._retry(send, when=lambda exchange: exchange.is_transient, timeout=self._retry_timeout)

    async def _retry(
        self, send: Callable[[], Awaitable[T]], *, when: Callable[[Exchange], bool], timeout: float = math.inf
    ) -> T:
        """Repeat ``send`` until it succeeds, fails permanently or runs out of attempts or time."""
        any_sent = False

        async def attempt() -> T:
            nonlocal any_sent
            try:
                return await send()
            except FailedExchange as failure:
                failure.exchange = replace(failure.exchange, earlier_sent=any_sent)
                any_sent = failure.exchange.sent  # Includes the earlier attempts.
                raise

        retrying = tenacity.AsyncRetrying(
            retry=tenacity.retry_if_exception(lambda error: isinstance(error, FailedExchange) and when(error.exchange)),
            stop=tenacity.stop_after_attempt(self.settings.attempts) | tenacity.stop_after_delay(timeout),
            wait=self._compute_delay,
            reraise=True,
        )
        return await retrying(attempt)

    def _compute_delay(self, state: tenacity.RetryCallState) -> float:
        """Return the seconds before the next attempt: Retry-After or jittered backoff, up to the maximum."""
        max_delay = self.settings.retry_wait_max
        delay = tenacity.wait_random_exponential(multiplier=self.settings.retry_wait, max=max_delay)(state)
        failure = state.outcome.exception() if state.outcome else None
        if isinstance(failure, FailedExchange):
            retry_after = failure.exchange.headers.get("retry-after", "").strip()
            if retry_after.isdecimal():
                delay = max(delay, float(retry_after))
        return min(delay, max_delay)

    def redact(self, text: str) -> str:
        """Return a short excerpt of server text that is safe to store (G12).

        The token is masked first, because truncation could leave a part of it that no longer matches.
        """
        for secret in self.settings.secrets:
            text = text.replace(secret, MASK)
        return shorten_text(text, _MAX_EXCERPT)

    def describe(self, exchange: Exchange) -> str:
        """Return the reason for a failed request, redacted and safe to store (G12)."""
        body = exchange.body
        if exchange.status is None:
            reason = f"{exchange.ending} ({exchange.detail})" if exchange.detail else str(exchange.ending)
        elif body.errors:
            reason = "; ".join(str(error) for error in body.errors)
        elif body.shape is Shape.DATA:
            reason = f"unexpected response: {json.dumps(body.data)}"
        else:
            reason = f"{body.shape}: {body.content.decode(errors='backslashreplace')}"
        if exchange.status not in (None, 200):
            reason = f"HTTP {exchange.status}: {reason}"
        return self.redact(reason)

    def build_read_error(self, exchange: Exchange, subject: str) -> DestinationReadError:
        """Build the error for a failed read of ``subject``, for example "the schema"."""
        message = format_sentence(f"Could not read {subject} of {self.settings.binding}: {self.describe(exchange)}")
        if exchange.is_transient:
            next_action = "check that the server is up and reachable, then try again"
            return DestinationUnavailableError(message, next_action=next_action)
        return DestinationReadError(message, next_action=f"{classify(exchange).advice}, then try again")

    @contextmanager
    def parsing(self, subject: str) -> Iterator[None]:
        """Convert the errors that a malformed response causes in the block to a ``DestinationReadError``."""
        try:
            yield
        except (LookupError, TypeError, ValueError, AttributeError):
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
    # A hung server must not stall a run, so the writer does not retry a read that used up its time limit.
    retry_timeout = math.inf if guard is None else timeout
    try:
        gateway = InfrahubGateway(settings, transport, retry_timeout=retry_timeout)
        if guard is not None:
            gateway.load_sdk()  # A writer must not pause for this once an operation is marked as in flight.
        yield gateway
    finally:
        await transport.aclose()
