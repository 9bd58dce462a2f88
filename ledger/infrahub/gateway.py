"""GraphQL requests to one Infrahub branch, with retries and redaction.

infrahub-sdk provides configuration, authentication, URL quoting and the schema, on top of :class:`PooledTransport`.
Each request holds one operation, with a constant document and all values in variables.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from typing import Any, TypeVar

import httpx
import tenacity
from infrahub_sdk import InfrahubClient
from infrahub_sdk.types import HTTPMethod

from ledger.infrahub.classification import classify, get_planning_advice
from ledger.infrahub.errors import DestinationReadError, TransientReadError
from ledger.infrahub.exchange import CLEAN, Exchange, FailedExchange
from ledger.infrahub.observation import observe
from ledger.infrahub.redaction import Redactor
from ledger.infrahub.responses import ResponseBody, Shape, WriteResult, parse_body
from ledger.infrahub.settings import InfrahubSettings
from ledger.infrahub.transport import PooledTransport, is_query

_MAX_ERRORS_SHOWN = 20
_MAX_EXCERPT = 300
"""Length of an excerpt of server text, in characters. Enough to recognize a proxy's error page."""

T = TypeVar("T")


class InfrahubGateway:
    """Sends GraphQL requests to one branch.

    A write is retried only if it provably never ran. A read is also retried after a transient failure. The dispatch
    guard is checked before every attempt (G2).

    Args:
        client: The SDK client.
        settings: The destination's settings.
        requester: The transport of ``client``. Required for :meth:`get` and :meth:`reset_connections`.
        planning: True if there is no run yet, so that errors do not suggest resuming one.
        retry_timeout: Seconds after which a read is no longer retried, so that a hung server cannot stall a run.
    """

    def __init__(
        self,
        client: InfrahubClient,
        settings: InfrahubSettings,
        *,
        requester: PooledTransport | None = None,
        planning: bool = False,
        retry_timeout: float = math.inf,
    ) -> None:
        self.client = client
        self._retry_timeout = retry_timeout
        self.settings = settings
        self._requester = requester
        self._planning = planning
        self._redactor = Redactor(settings.secrets)

    async def write(self, mutation: str, variables: Mapping[str, Any]) -> WriteResult:
        """Send a mutation and return the result of the last attempt, whether or not it succeeded."""
        try:
            data = await self._retry(lambda exchange: exchange.never_ran, math.inf, self._execute, mutation, variables)
        except FailedExchange as exc:
            return WriteResult(exc.exchange, parse_body(exc.exchange))
        return WriteResult(CLEAN, ResponseBody(Shape.DATA, data=data))

    async def reset_connections(self) -> None:
        """Make the next request use a new connection, because the server may be about to close this one."""
        if self._requester is not None:
            await self._requester.reset_connections()

    async def read(self, query: str, variables: Mapping[str, Any]) -> Mapping[str, Any]:
        """Send a query and return its ``data``.

        Raises:
            FailedExchange: The last attempt failed.
        """
        if not is_query(query):
            raise ValueError("read() cannot send a document that may write")
        return await self.retry_read(self._execute, query, variables)

    async def fetch(self, query: str, variables: Mapping[str, Any], subject: str) -> Mapping[str, Any]:
        """Send a query and return its ``data``, or raise a ``DestinationReadError`` about ``subject``."""
        try:
            return await self.read(query, variables)
        except FailedExchange as exc:
            raise self.build_read_error(exc.exchange, subject) from None

    async def get(self, path: str) -> httpx.Response:
        """Send an authenticated GET request.

        Raises:
            FailedExchange: The last attempt did not return HTTP 200 with a JSON object.
        """
        if self._requester is None:
            raise RuntimeError("get() needs a gateway that was created with a requester")
        token = self.settings.token
        headers = {} if token is None else {"X-INFRAHUB-KEY": token.get_secret_value()}
        url = f"{self.settings.url}{path}"
        timeout = math.ceil(self.settings.request_timeout)
        return await self.retry_read(self._requester, url, HTTPMethod.GET, headers, timeout)

    async def retry_read(self, call: Callable[..., Awaitable[T]], *arguments: Any) -> T:
        """Call a read-only client function, retrying transient failures.

        Raises:
            FailedExchange: The last attempt failed.
        """
        return await self._retry(lambda exchange: exchange.is_transient, self._retry_timeout, call, *arguments)

    async def _retry(
        self,
        should_retry: Callable[[Exchange], bool],
        retry_timeout: float,
        call: Callable[..., Awaitable[T]],
        *arguments: Any,
    ) -> T:
        """Repeat ``call`` until it succeeds, fails permanently or runs out of attempts or time."""
        started, attempt, sent = time.monotonic(), 0, False
        while True:
            attempt += 1
            try:
                return await call(*arguments)
            except FailedExchange as exc:
                exchange = replace(exc.exchange, earlier_sent=sent)
                timed_out = time.monotonic() - started >= retry_timeout
                if timed_out or attempt >= self.settings.attempts or not should_retry(exchange):
                    raise FailedExchange(exchange) from exc
            sent = exchange.sent
            await asyncio.sleep(self._compute_delay(attempt, exchange))

    async def _execute(self, query: str, variables: Mapping[str, Any]) -> Mapping[str, Any]:
        data: Mapping[str, Any] = await self.client.execute_graphql(
            query, variables=dict(variables), branch_name=self.settings.branch
        )
        return data

    def _compute_delay(self, attempt: int, exchange: Exchange) -> float:
        """Return the seconds before the next attempt: Retry-After or jittered backoff, up to the maximum."""
        state = tenacity.RetryCallState(tenacity.AsyncRetrying(), None, (), {})
        state.attempt_number = attempt
        max_delay = self.settings.retry_wait_max
        backoff = tenacity.wait_random_exponential(multiplier=self.settings.retry_wait, max=max_delay)
        return min(max(_parse_retry_after(exchange), backoff(state)), max_delay)

    def redact(self, text: str) -> str:
        """Return a short excerpt of server text that is safe to store."""
        return self._redactor.text(text, limit=_MAX_EXCERPT)

    def get_server_code(self, body: ResponseBody) -> str | None:
        """Return the code of the first error, unless it contains a secret (G12)."""
        code = body.errors[0].code if body.errors else None
        return None if code is None or self._redactor.contains_secret(code) else code

    def build_read_error(self, exchange: Exchange, subject: str) -> DestinationReadError:
        """Build the error for a failed read of ``subject``, for example "the schema"."""
        body = parse_body(exchange)
        reason = self.describe(exchange, body)
        if exchange.is_transient:
            advice = "check that the server is up and reachable, then try again"
            if not self._planning:
                advice += "; the command stays open until then"
            return TransientReadError.from_reason(self.settings.binding, subject, reason, advice)
        row = classify(observe(exchange, body, None))
        advice = get_planning_advice(row) if self._planning else row.next_action
        return DestinationReadError.from_reason(self.settings.binding, subject, reason, advice)

    def describe(self, exchange: Exchange, body: ResponseBody | None = None) -> str:
        """Return the reason for a failed request, redacted and safe to store (G12)."""
        body = body or parse_body(exchange)
        status = "" if exchange.status in (None, 200) else f"HTTP {exchange.status}"
        if exchange.status is None:
            reason = f"{exchange.event} ({exchange.detail})" if exchange.detail else str(exchange.event)
        elif body.errors:
            reason = _format_errors(body)
        elif body.shape in (Shape.NOT_JSON, Shape.NOT_AN_OBJECT, Shape.NEITHER):
            reason = f"{body.shape}: {self.redact(exchange.body.decode('utf-8', 'backslashreplace'))}"
        else:
            reason = str(body.shape)
        return self._redactor.text(": ".join(part for part in (status, reason) if part))


def _format_errors(body: ResponseBody) -> str:
    messages = "; ".join(str(error) for error in body.errors[:_MAX_ERRORS_SHOWN])
    omitted = len(body.errors) - _MAX_ERRORS_SHOWN
    return f"{messages}; and {omitted} more" if omitted > 0 else messages


def _parse_retry_after(exchange: Exchange) -> float:
    """Return the Retry-After header in seconds, or 0 if it is missing or not a number."""
    text = exchange.headers.get("retry-after", "").strip()
    return float(text) if text.isdecimal() and len(text) <= 6 else 0.0
