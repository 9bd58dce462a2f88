"""Reads request bodies within limits and rejects ambiguous input."""

from __future__ import annotations

import asyncio
import json
import re
from collections import Counter
from collections.abc import Iterable
from contextlib import suppress

from starlette.datastructures import Headers
from starlette.types import Message, Receive

from ledger.app.tokens import redact_tokens
from ledger.settings.api import ApiLimits
from ledger.web.errors import InvalidRequestError, MediaTypeError, RequestTooLargeError
from ledger.web.limits import MAX_NESTING

JSON = "application/json"
FORM = "application/x-www-form-urlencoded"
_STRING = re.compile(rb'"(?:[^"\\]++|\\.)*+(?:"|\\?\Z)', re.DOTALL)
"""Matches a JSON string. It also matches an unterminated one, which keeps the scan linear."""
_BRACKETS = re.compile(rb"[\[\]{}]")


async def read_body(headers: Headers, receive: Receive, limits: ApiLimits, media_type: str) -> Receive:
    """Read and check the whole body. Return a ``receive`` callable that replays it.

    Raises:
        RequestTooLargeError: The body exceeds the size limit.
        MediaTypeError: The content type is not ``media_type``.
        InvalidRequestError: The body timed out, is nested too deeply or repeats a key.
    """
    max_size = limits.max_body_bytes
    declared = headers.get("content-length", "0")
    if not declared.isascii() or not declared.isdigit() or int(declared) > max_size:
        raise _build_size_error(max_size)
    data = bytearray()
    more = True
    try:
        async with asyncio.timeout(limits.body_seconds):
            while more:
                message = await receive()
                if message["type"] == "http.disconnect":
                    break
                data += message.get("body", b"")
                more = message.get("more_body", False)
                if len(data) > max_size:
                    raise _build_size_error(max_size)
    except TimeoutError:
        raise InvalidRequestError(
            f"The request body was not received within {limits.body_seconds:g} s.",
            checked="the body",
            expected="a complete body",
            found="a timeout",
            next_action="send the request again",
        ) from None
    if data and headers.get("content-type", "").partition(";")[0].strip().lower() != media_type:
        raise MediaTypeError(
            f"The request body must have the content type {media_type}.",
            checked="the Content-Type header",
            expected=media_type,
            found=headers.get("content-type", "none"),
            next_action=f"set Content-Type to {media_type}",
        )
    if media_type == JSON:
        _check_nesting(bytes(data))
        reject_duplicate_keys(bytes(data))
    return _replay_body(bytes(data), receive)


def reject_duplicates(pairs: Iterable[tuple[str, object]], kind: str) -> None:
    """Raise ``InvalidRequestError`` if a name is repeated. ``kind`` describes the names, such as ``header``.

    Parsers disagree on which value wins, so a proxy or a reviewer could see a different one than this server.
    """
    for name, count in Counter(name for name, _ in pairs).items():
        if count > 1:
            safe_name = redact_tokens(name)[:64]
            raise InvalidRequestError(
                f"The {kind} '{safe_name}' occurs {count} times.",
                checked=f"the {kind} '{safe_name}'",
                expected="one value",
                found=f"{count} values",
                next_action="send it only once",
            )


def reject_duplicate_keys(document: bytes | str) -> None:
    """Raise ``InvalidRequestError`` if any JSON object repeats a key. Syntax errors are left to the caller."""
    with suppress(ValueError, RecursionError):
        json.loads(document, object_pairs_hook=lambda pairs: reject_duplicates(pairs, "JSON key"))


def _check_nesting(data: bytes) -> None:
    depth = 0
    for bracket in _BRACKETS.finditer(_STRING.sub(b"", data)):
        depth += 1 if bracket[0] in b"[{" else -1
        if depth > MAX_NESTING:
            raise InvalidRequestError(
                f"The request body is nested more than {MAX_NESTING} levels deep.",
                checked="the body",
                expected=f"at most {MAX_NESTING} levels of nesting",
                found="deeper nesting",
                next_action="correct the request",
            )


def _replay_body(data: bytes, receive: Receive) -> Receive:
    sent = False

    async def replay() -> Message:
        nonlocal sent
        if sent:
            return await receive()
        sent = True
        return {"type": "http.request", "body": data, "more_body": False}

    return replay


def _build_size_error(max_size: int) -> RequestTooLargeError:
    return RequestTooLargeError(
        f"The request body exceeds {max_size:,} bytes.",
        checked="the body",
        expected=f"at most {max_size} bytes",
        found="a larger body, or an invalid Content-Length",
        next_action="send a smaller body, or raise `api.max_body_bytes`",
    )
