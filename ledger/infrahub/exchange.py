"""The outcome of one HTTP request."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum

import httpx


class Event(StrEnum):
    """How a request ended, as seen by the client."""

    REFUSED = "connection refused or host not found"
    CONNECT_TIMEOUT = "timed out while connecting"
    NO_FREE_CONNECTION = "timed out waiting for a pooled connection"
    DEADLINE_UNSENT = "timed out before the request was sent"
    TIMED_OUT = "timed out waiting for the response"
    CONNECTION_LOST = "the connection closed before the response was complete"
    UNDECODABLE = "the response has an invalid content encoding"
    TOO_LARGE = "the response is too large"
    CREDENTIAL_ECHOED = "the response contains the API token"
    OTHER_FAULT = "unexpected HTTP client error"
    RESPONDED = "response received"


NEVER_SENT = frozenset({Event.REFUSED, Event.CONNECT_TIMEOUT, Event.NO_FREE_CONNECTION, Event.DEADLINE_UNSENT})
"""Events that prove that no part of the request was sent."""

TRANSIENT_EVENTS = frozenset(Event) - {Event.RESPONDED, Event.TOO_LARGE, Event.CREDENTIAL_ECHOED}
"""Events after which a read is worth retrying."""

_BY_EXCEPTION: tuple[tuple[type[Exception], Event], ...] = (
    (httpx.ConnectTimeout, Event.CONNECT_TIMEOUT),
    (httpx.PoolTimeout, Event.NO_FREE_CONNECTION),
    (httpx.ConnectError, Event.REFUSED),
    (httpx.TimeoutException, Event.TIMED_OUT),
    (httpx.NetworkError, Event.CONNECTION_LOST),
    (httpx.RemoteProtocolError, Event.CONNECTION_LOST),
    (httpx.DecodingError, Event.UNDECODABLE),
    (httpx.RequestError, Event.OTHER_FAULT),
)
"""The first match wins, so specific exceptions come before their base classes."""


def classify_http_error(error: httpx.RequestError) -> Event:
    """Return the event that corresponds to an httpx error."""
    return next(event for kind, event in _BY_EXCEPTION if isinstance(error, kind))


@dataclass(frozen=True, slots=True)
class Exchange:
    """The outcome of one request.

    Attributes:
        event: How the request ended.
        status: The HTTP status, or None without a response.
        headers: The response headers, with lower-case names.
        body: The decoded response body.
        detail: The HTTP client's error message if there is no response. Not yet redacted.
        earlier_sent: Whether an earlier attempt of the same call reached the server.
    """

    event: Event
    status: int | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes = b""
    detail: str = ""
    earlier_sent: bool = False

    @property
    def sent(self) -> bool:
        """Whether any attempt may have been sent."""
        return self.earlier_sent or self.event not in NEVER_SENT

    @property
    def shed(self) -> bool:
        """Whether the server's admission control rejected the request without running it."""
        return self.status == 429 and self.headers.get("x-infrahub-admission", "").strip().lower() == "shed"

    @property
    def never_ran(self) -> bool:
        """Whether the server provably did not run the request, which makes it safe to retry a write."""
        return self.event is Event.REFUSED or self.shed

    @property
    def is_transient(self) -> bool:
        """Whether a read is worth retrying: no response, a server error or a rate limit."""
        status = self.status or 0
        return self.event in TRANSIENT_EVENTS or status >= 500 or status == 429


CLEAN = Exchange(Event.RESPONDED, status=200)
"""Stands in for an exchange that reached the SDK, since the transport passes on only successful responses."""


class FailedExchange(Exception):
    """A request did not get a successful response.

    Callers of the gateway convert this to an ``ApplyLedgerError``. They raise it ``from None``, because the chained
    exceptions contain unredacted text (G12).
    """

    def __init__(self, exchange: Exchange) -> None:
        super().__init__(str(exchange.event))
        self.exchange = exchange
