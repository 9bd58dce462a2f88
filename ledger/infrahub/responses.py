"""Strict parsing of untrusted response bodies.

A lenient parser could read an ambiguous body as a success. The JSON must therefore be UTF-8 without a byte order mark,
with unique keys and finite numbers. Nesting is limited so that later processing cannot overflow the stack.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, NoReturn

from ledger.infrahub.exchange import Exchange

_CODE = re.compile(r"[A-Z][A-Z0-9_]{0,63}")
"""Error codes are stored verbatim, so anything else is discarded."""

_NODE_ID = re.compile(r"[!-~]{1,128}")
"""Printable ASCII without spaces. Other ids could not be stored and sent back reliably."""

MAX_NESTING = 100
"""Maximum depth of a response. A page needs ten levels, and an attribute value up to 64 more."""


class Shape(StrEnum):
    """The overall structure of a response body."""

    NOT_JSON = "invalid JSON"
    NOT_AN_OBJECT = "not a JSON object"
    NEITHER = "neither data nor errors"
    DATA = "data and no errors"
    DATA_UNUSABLE = "data that is not an object"
    EMPTY_ERRORS = "an empty list of errors"
    MALFORMED_ERRORS = "malformed errors"
    ERRORS = "errors"


@dataclass(frozen=True, slots=True)
class ServerError:
    """An item of ``errors``. Missing or malformed parts are left empty."""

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
    """A parsed response body.

    ``malformed_data`` is True if ``data`` is neither an object nor null. ``document`` is the complete JSON object, and
    is set only if there are no errors.
    """

    shape: Shape
    data: Mapping[str, Any] = field(default_factory=dict)
    errors: tuple[ServerError, ...] = ()
    malformed_data: bool = False
    document: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class WriteResult:
    """The exchange of a mutation and its parsed response body."""

    exchange: Exchange
    body: ResponseBody


def parse_body(exchange: Exchange) -> ResponseBody:
    """Parse the body of an exchange. Invalid input is reported through the shape, never by raising."""
    try:
        document = _parse_json(exchange.body)
    except (ValueError, RecursionError):
        return ResponseBody(Shape.NOT_JSON)
    if not isinstance(document, dict):
        return ResponseBody(Shape.NOT_AN_OBJECT)
    data = document.get("data")
    fields = data if isinstance(data, dict) else {}
    malformed = data is not None and not isinstance(data, dict)
    if "errors" in document:
        shape, errors = _read_errors(document["errors"])
        return ResponseBody(shape, data=fields, errors=errors, malformed_data=malformed)
    if "data" not in document:
        return ResponseBody(Shape.NEITHER, document=document)
    shape = Shape.DATA if isinstance(data, dict) else Shape.DATA_UNUSABLE
    return ResponseBody(shape, data=fields, malformed_data=malformed, document=document)


def is_node_id(value: object) -> bool:
    """Return whether ``value`` is a valid node id."""
    return isinstance(value, str) and _NODE_ID.fullmatch(value) is not None


def _parse_json(body: bytes) -> Any:
    document = json.loads(
        body.decode("utf-8"),
        object_pairs_hook=_reject_duplicate_keys,
        parse_float=_parse_finite,
        parse_constant=_reject_constant,
    )
    if body.count(b"[") + body.count(b"{") > MAX_NESTING and _is_too_deep(document):
        raise ValueError("nested too deeply")
    return document


def _reject_duplicate_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    mapping = dict(pairs)
    if len(mapping) != len(pairs):
        raise ValueError("duplicate key")
    return mapping


def _parse_finite(text: str) -> float:
    number = float(text)
    if not math.isfinite(number):
        raise ValueError("number out of range")
    return number


def _reject_constant(text: str) -> NoReturn:
    raise ValueError(f"{text} is not valid JSON")


def _is_too_deep(document: Any) -> bool:
    level = [document]
    for _ in range(MAX_NESTING):
        items = (
            item for container in level for item in (container.values() if isinstance(container, dict) else container)
        )
        level = [item for item in items if isinstance(item, (dict, list))]
        if not level:
            return False
    return True


def _read_errors(errors: object) -> tuple[Shape, tuple[ServerError, ...]]:
    if errors is None or errors == []:
        return Shape.EMPTY_ERRORS, ()
    if isinstance(errors, list) and all(isinstance(item, dict) for item in errors):
        return Shape.ERRORS, tuple(_read_error(item) for item in errors)
    items = errors if isinstance(errors, list) else [errors]
    return Shape.MALFORMED_ERRORS, tuple(ServerError(message=_extract_message(item)) for item in items)


def _read_error(item: dict[str, Any]) -> ServerError:
    extensions = item.get("extensions")
    details = extensions if isinstance(extensions, dict) else {}
    code, status, path, data = details.get("code"), details.get("http_status"), item.get("path"), details.get("data")
    return ServerError(
        message=_extract_message(item.get("message")),
        code=code if isinstance(code, str) and _CODE.fullmatch(code) else None,
        http_status=status if isinstance(status, int) and not isinstance(status, bool) else None,
        path=tuple(path) if isinstance(path, list) else (),
        data=data if isinstance(data, dict) else {},
    )


def _extract_message(value: object) -> str:
    if isinstance(value, dict) and isinstance(value.get("message"), str):
        return str(value["message"])
    return value if isinstance(value, str) else json.dumps(value, default=str)
