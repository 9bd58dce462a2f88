"""Strict decoding of untrusted JSON and JSON Lines.

Ambiguous or oversized input, such as duplicate keys, NaN or extreme nesting, raises an error that states the reason.
"""

from __future__ import annotations

import json
import math
import re
from collections import Counter
from collections.abc import Mapping
from typing import Any, Final

from pydantic import ValidationError

from ledger.core.errors import Finding
from ledger.plan.format.canonical import MAX_INTEGER_DIGITS, canonical_json_text
from ledger.plan.format.errors import (
    InvalidLineError,
    JsonDocumentError,
    NonCanonicalLineError,
    PlanArtifactError,
)
from ledger.plan.format.layout import REPLAN, short_repr

MAX_NESTING = 100
"""The maximum depth of a document. It is checked before parsing, so the parser cannot overflow the stack."""

MAX_LINE_BYTES = 16 * 1024 * 1024
"""The maximum size of a line, excluding its newline."""

MAX_VALUES = 500_000
"""The maximum number of values in a document. Three bytes of input, ``[],``, take about 100 bytes of memory."""

_BOM = b"\xef\xbb\xbf"
# Possessive quantifiers and the optional closing quote keep the scan linear on malicious input.
_STRUCTURE = re.compile(rb'"(?:[^"\\]++|\\.)*+"?|[\[{]|[\]}]|,', re.DOTALL)
_SURROGATE = re.compile("[\ud800-\udfff]")


_SYNTAX_ERRORS = {
    "Expecting value": "a missing value",
    "Expecting property name": "a missing or unquoted key",
    "Illegal trailing comma": "a trailing comma",
    "Expecting ':'": "a missing colon",
    "Expecting ','": "a missing comma or closing bracket",
    "Extra data": "extra data",
    "Unterminated string": "an unterminated string",
    "Invalid control character": "an unescaped control character",
    "Invalid \\": "an invalid escape",
}
"""Descriptions of syntax errors, by the start of the message of Python's parser."""


def decode_json(data: bytes, *, label: str, any_values: bool = False) -> Any:
    """Decode one JSON document.

    Args:
        data: The whole document.
        label: The name of the document in error messages, such as ``plan/manifest.json``.
        any_values: Accept NaN, infinities, lone surrogates and escaped U+0000, for callers that report them by field.

    Raises:
        JsonDocumentError: The document is malformed, ambiguous or too large.
    """
    text = _decode_utf8(data, label)
    _check_structure(data, label)
    hooks = _ParserHooks(label)
    parse_float = float if any_values else hooks.parse_float
    try:
        value = json.loads(
            text,
            object_pairs_hook=hooks.build_object,
            parse_int=hooks.parse_int,
            parse_float=parse_float,
            parse_constant=parse_float,
        )
    except json.JSONDecodeError as exc:
        raise _json_error(label, "one JSON value", _describe_syntax_error(exc)) from None
    if b"\\u" in data and not any_values:
        _check_escapes(value, label)
    return value


def decode_canonical_line(line: bytes, *, label: str) -> Any:
    """Decode a line, given without its newline, that must be canonical JSON.

    Raises:
        JsonDocumentError: The line is not valid JSON.
        InvalidLineError: The line is too long.
        NonCanonicalLineError: The line is not in the canonical encoding.
    """
    _check_length(len(line), label)
    value = decode_json(line, label=label)
    if canonical_json_text(value).encode() != line:
        raise NonCanonicalLineError(
            f"The JSON at {label} was reformatted.",
            checked=label,
            expected="canonical JSON",
            found="different whitespace, key order, escapes or number format",
            next_action=REPLAN,
        )
    return value


def strip_newline(line: bytes, label: str) -> bytes:
    """Return a line without its newline.

    Raises:
        InvalidLineError: The line is too long, is blank, or does not end with a single line feed.
    """
    _check_length(len(line) - 1, label)
    if not line.endswith(b"\n"):
        raise _line_error(label, "a line feed at the end", "an unterminated line")
    if line.endswith(b"\r\n"):
        raise _line_error(label, "an LF line ending", "a CRLF line ending")
    if line.isspace():
        raise _line_error(label, "one record", "a blank line")
    return line[:-1]


def require_bounded_line(line: bytes, label: str) -> None:
    """Check that a line about to be written is within the limits of the decoder.

    Raises:
        InvalidLineError: The line is too long.
        JsonDocumentError: The line is nested too deeply or has too many values.
    """
    _check_length(len(line), label)
    _check_structure(line, label)


def _check_length(size: int, label: str) -> None:
    if size > MAX_LINE_BYTES:
        raise InvalidLineError(
            f"The size of {label} exceeds the limit of {MAX_LINE_BYTES // 1024**2} MiB.",
            checked=label,
            expected=f"at most {MAX_LINE_BYTES} bytes",
            found="a longer line",
            next_action="remove the oversized value from the source or the mapping, and make a fresh plan",
        )


def _describe_syntax_error(exc: json.JSONDecodeError) -> str:
    if not exc.doc.strip():
        return "an empty document"
    reason = next((text for start, text in _SYNTAX_ERRORS.items() if exc.msg.startswith(start)), "a syntax error")
    return f"{reason} at line {exc.lineno}, column {exc.colno}"


def _decode_utf8(data: bytes, label: str) -> str:
    if data.startswith(_BOM):
        raise _json_error(label, "UTF-8 without a byte order mark", "a byte order mark")
    if b"\x00" in data:
        raise _json_error(label, "text without U+0000", f"a zero byte at offset {data.index(0)}")
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError as exc:
        raise _json_error(label, "UTF-8", f"bytes that are not UTF-8 at offset {exc.start}") from None


def _check_structure(data: bytes, label: str) -> None:
    """Enforce the limits on depth and number of values without building any objects."""
    openings = data.count(b"[") + data.count(b"{")
    if openings <= MAX_NESTING and openings + data.count(b",") < MAX_VALUES:
        return
    depth, values = 0, 1
    for match in _STRUCTURE.finditer(data):
        token = match.group()
        if token in (b"[", b"{"):
            depth += 1
            values += 1
            if depth > MAX_NESTING:
                raise _json_error(label, f"at most {MAX_NESTING} levels of nesting", "too many levels of nesting")
        elif token in (b"]", b"}"):
            depth -= 1
        elif token == b",":
            values += 1
        if values > MAX_VALUES:
            raise _json_error(label, f"at most {MAX_VALUES:,} values", "too many values")


def _check_escapes(value: Any, label: str) -> None:
    """Reject escaped U+0000 and lone surrogates, which PostgreSQL cannot store."""
    pending = [value]
    while pending:
        item = pending.pop()
        if isinstance(item, dict):
            pending.extend(item)
            pending.extend(item.values())
        elif isinstance(item, list):
            pending.extend(item)
        elif isinstance(item, str):
            if "\x00" in item:
                raise _json_error(label, "text without U+0000", "an escaped U+0000")
            if _SURROGATE.search(item):
                raise _json_error(label, "valid Unicode", "an escaped lone surrogate")


class _ParserHooks:
    """Callbacks for :func:`json.loads` that reject duplicate keys and out-of-range numbers."""

    def __init__(self, label: str) -> None:
        self._label = label

    def build_object(self, pairs: list[tuple[str, Any]]) -> dict[str, Any]:
        mapping = dict(pairs)
        if len(mapping) != len(pairs):
            duplicate = Counter(name for name, _ in pairs).most_common(1)[0][0]
            raise _json_error(self._label, "unique keys", f"the key {short_repr(duplicate)} twice")
        return mapping

    def parse_int(self, text: str) -> int:
        digits = len(text.lstrip("-"))
        if digits > MAX_INTEGER_DIGITS:
            raise _json_error(self._label, f"at most {MAX_INTEGER_DIGITS} digits", f"an integer of {digits} digits")
        return int(text)

    def parse_float(self, text: str) -> float:
        value = float(text)
        if not math.isfinite(value):
            raise _json_error(self._label, "finite numbers", f"the non-finite number {short_repr(text)}")
        return value


def _json_error(label: str, expected: str, found: str) -> JsonDocumentError:
    message = f"Invalid JSON in {label}: found {found}."
    return JsonDocumentError(message, checked=label, expected=expected, found=found, next_action=REPLAN)


def _line_error(label: str, expected: str, found: str) -> InvalidLineError:
    message = f"There is {found} at {label}."
    return InvalidLineError(message, checked=label, expected=expected, found=found, next_action=REPLAN)


MAX_FAULTS = 100
"""The number of errors per file that are kept. Further errors are only counted."""

MAX_COUNTED = 10_000
"""The number of errors after which reading stops, to bound the time spent on a corrupt file."""


class FindingList:
    """A bounded collection of errors by line number."""

    def __init__(self) -> None:
        self._errors: list[tuple[int, PlanArtifactError]] = []
        self.total = 0

    @property
    def limit_reached(self) -> bool:
        """Whether the reader should stop."""
        return self.total >= MAX_COUNTED

    @property
    def has_room(self) -> bool:
        """Whether the next error will be kept."""
        return len(self._errors) < MAX_FAULTS

    def add(self, error: PlanArtifactError, number: int) -> None:
        """Count an error on line ``number``, and keep it if there is room."""
        self.total += 1
        if self.has_room:
            self._errors.append((number, error))

    @property
    def findings(self) -> list[Finding]:
        """The findings of the kept errors, in line order."""
        ordered = sorted(self._errors, key=lambda item: item[0])
        return [finding for _, error in ordered for finding in error.findings]

    def summary(self) -> str:
        """Return the first three errors and the number of others, on one line."""
        first = "; ".join(f"{finding.checked}: {finding.found}" for finding in self.findings[:3])
        unread = " (the rest of the file was not checked)" if self.limit_reached else ""
        return f"{first}; and {self.total - 3} more{unread}" if self.total > 3 else first


_MAX_PROBLEMS: Final = 10
_MAX_MESSAGE_LENGTH: Final = 400

_FIELD_MESSAGES: Final[Mapping[str, str]] = {
    "missing": "is missing",
    "extra_forbidden": "is not a known key",
    "string_type": "must be a string",
    "int_type": "must be an integer",
    "bool_type": "must be true or false",
    "dict_type": "must be an object",
    "model_type": "must be an object",
    "list_type": "must be a list",
    "string_too_short": "is empty",
    "string_pattern_mismatch": "must match {pattern}",
    "literal_error": "must be {expected}",
    "greater_than_equal": "is less than {ge}",
}
"""Messages by pydantic error type. Placeholders are filled from the model, never from the input."""


def format_validation_error(exc: ValidationError) -> str:
    """Describe up to ten invalid fields and count the rest. Input values are never included (G12)."""
    errors = exc.errors(include_url=False, include_input=False)[:_MAX_PROBLEMS]
    omitted = exc.error_count() - len(errors)
    return "; ".join(map(_format_field_error, errors)) + (f"; and {omitted} more" if omitted else "")


def _format_field_error(error: Any) -> str:
    path = ".".join(short_repr(part).strip("'\"") for part in error["loc"])
    template = _FIELD_MESSAGES.get(error["type"])
    if template is not None:
        return f"{path or 'the record'} {template.format_map(error.get('ctx', {}))}"
    message: str = error["msg"].removeprefix("Value error, ")
    if len(message) > _MAX_MESSAGE_LENGTH:
        message = f"{message[:_MAX_MESSAGE_LENGTH]}..."
    return f"{path}: {message}" if path else message
