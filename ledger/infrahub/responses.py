"""The outcome of one HTTP request, and the parsing of its response body."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, TypeGuard

_ERROR_CODE = re.compile(r"[A-Z][A-Z0-9_]{0,63}")
"""Error codes are stored in events, so anything else is discarded."""

_NODE_ID = re.compile(r"[!-~]{1,128}")
"""Printable ASCII without spaces. Other ids could not be stored and sent back reliably."""


class Ending(StrEnum):
    """How a request ended, as seen by the client."""

    REFUSED = "connection refused or host not found"
    CONNECT_TIMEOUT = "timed out before the request was sent"
    TIMED_OUT = "timed out waiting for the response"
    CONNECTION_LOST = "the connection closed before the response was complete"
    UNDECODABLE = "the response has an invalid content encoding"
    TOO_LARGE = "the response is too large"
    RESPONDED = "response received"


NEVER_SENT = frozenset({Ending.REFUSED, Ending.CONNECT_TIMEOUT})
"""Endings that prove that no part of the request was sent."""


class Shape(StrEnum):
    """The overall structure of a response body."""

    NOT_JSON = "not a JSON object"
    NOT_GRAPHQL = "neither data nor errors"
    MALFORMED = "malformed data or errors"
    ERRORS = "errors"
    DATA = "data and no errors"


@dataclass(frozen=True, slots=True)
class ServerError:
    """An item of a response's ``errors``. Missing or malformed parts are left empty."""

    message: str
    code: str | None = None
    http_status: int | None = None
    path: tuple[Any, ...] = ()
    data: Mapping[str, Any] = field(default_factory=dict)

    def __str__(self) -> str:
        details = [str(detail) for detail in (self.code, self.http_status) if detail is not None]
        return f"{self.message} ({', '.join(details)})" if details else self.message


@dataclass(frozen=True, slots=True)
class ResponseBody:
    """A parsed response body. ``data`` is always an object if the shape is ``DATA``, and otherwise any JSON value."""

    shape: Shape
    data: Any = None
    errors: tuple[ServerError, ...] = ()
    content: bytes = b""


@dataclass(frozen=True, slots=True)
class Exchange:
    """The outcome of one request. None of its text is redacted yet.

    Attributes:
        ending: How the request ended.
        status: The HTTP status, or None without a response.
        headers: The response headers, with lower-case names.
        body: The response body.
        detail: The HTTP client's error message if there is no response.
        earlier_sent: Whether an earlier attempt of the same call reached the server.
    """

    ending: Ending
    status: int | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    body: ResponseBody = ResponseBody(Shape.NOT_JSON)
    detail: str = ""
    earlier_sent: bool = False

    @property
    def sent(self) -> bool:
        """Whether any attempt may have been sent."""
        return self.earlier_sent or self.ending not in NEVER_SENT

    @property
    def shed(self) -> bool:
        """Whether the server's admission control rejected the request without running it."""
        return self.status == 429 and self.headers.get("x-infrahub-admission", "").strip().lower() == "shed"

    @property
    def never_ran(self) -> bool:
        """Whether the request was refused or shed. Only then does the gateway send a write again."""
        return self.ending is Ending.REFUSED or self.shed

    @property
    def is_transient(self) -> bool:
        """Whether a read is worth retrying: no response, a server error or a rate limit."""
        if self.status is None:
            return self.ending is not Ending.TOO_LARGE
        return self.status >= 500 or self.status == 429

    @property
    def server_code(self) -> str | None:
        """The code of the first error in the response, such as ``NODE_NOT_FOUND``."""
        return self.body.errors[0].code if self.body.errors else None


class FailedExchange(Exception):
    """A request did not get a successful response.

    Callers of the gateway convert this to an ``ApplyLedgerError``. They raise it ``from None``, because the chained
    exceptions contain unredacted text (G12).
    """

    def __init__(self, exchange: Exchange) -> None:
        super().__init__(str(exchange.ending))
        self.exchange = exchange


def is_node_id(value: object) -> TypeGuard[str]:
    """Return whether ``value`` is a valid node id."""
    return isinstance(value, str) and _NODE_ID.fullmatch(value) is not None


def parse_body(content: bytes) -> ResponseBody:
    """Parse a response body. Invalid input is reported through the shape, never by raising."""
    try:
        document = json.loads(content)
    except (ValueError, RecursionError):
        document = None
    if not isinstance(document, dict):
        return ResponseBody(Shape.NOT_JSON, content=content)

    data = document.get("data")
    if "errors" in document:
        errors = _parse_errors(document["errors"])
        return ResponseBody(Shape.ERRORS if errors else Shape.MALFORMED, data, errors, content)
    if "data" not in document:
        return ResponseBody(Shape.NOT_GRAPHQL, content=content)
    return ResponseBody(Shape.DATA if isinstance(data, dict) else Shape.MALFORMED, data, content=content)


def _parse_errors(errors: object) -> tuple[ServerError, ...]:
    """Return the errors of a response, or none unless they are a list of objects."""
    if isinstance(errors, list) and all(isinstance(item, dict) for item in errors):
        return tuple(_parse_error(item) for item in errors)
    return ()


def _parse_error(item: dict[str, Any]) -> ServerError:
    extensions = item.get("extensions")
    if not isinstance(extensions, dict):
        extensions = {}
    code = extensions.get("code")
    status = extensions.get("http_status")
    data = extensions.get("data")
    path = item.get("path")
    return ServerError(
        message=str(item.get("message", "")),
        code=code if isinstance(code, str) and _ERROR_CODE.fullmatch(code) else None,
        http_status=status if type(status) is int else None,
        path=tuple(path) if isinstance(path, list) else (),
        data=data if isinstance(data, dict) else {},
    )
