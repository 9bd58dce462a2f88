"""Normalization of the ids, timestamps, names and orderings that vary between runs."""

import ipaddress
import json
import re
from typing import Any

_ID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")
_TIMES = frozenset({"updated_at", "created_at", "branched_from"})
_UNORDERED = frozenset({"edges", "errors", "answers"})
"""Lists whose order varies. A case that depends on the order of edges records it separately."""
_IGNORED = frozenset({"locations"})
"""Ignored, because error locations depend only on the text of the request."""

_CREATED_AT = re.compile(r"(?<=created at ')[^']*")
"""The creation time of a branch in an error message."""

_VIOLATION = " constraint violation on schema "
"""Marks a merge error, which lists violations in arbitrary order."""

_LIST_OF_PERMISSIONS = "one of the following permissions: "
"""The permissions after this text are in arbitrary order."""

_MAPPED_IPV4 = re.compile(r"(?<=^::ffff:)\d+\.\d+\.\d+\.\d+")
"""The server stores ``::ffff:10.0.0.1`` or ``::ffff:a00:1``, depending on the patch release of its Python."""


class Placeholders:
    """Maps variable strings to stable placeholders."""

    def __init__(self, prefix: str) -> None:
        self._prefix = prefix
        self._labels: dict[str, str] = {}
        self._appeared: dict[str, int] = {}

    def add(self, text: str, label: str) -> None:
        """Write ``<label>`` for ``text``."""
        self._labels[text] = f"<{label}>"

    def track_ids(self, text: str) -> None:
        """Record the order in which ids first appear, which is usually their creation order."""
        for result in _ID.findall(text):
            self._appeared.setdefault(result, len(self._appeared))

    def get_sort_key(self, text: str) -> tuple[str, list[int]]:
        """Return a key that sorts by normalized text, then by the ids in it."""
        return self.text(text, number=False), [self._appeared.get(result, 0) for result in _ID.findall(text)]

    def text(self, text: str, *, number: bool) -> str:
        """Replace known strings with their placeholders. With ``number``, other ids are numbered."""
        for known in sorted(self._labels, key=len, reverse=True):
            text = text.replace(known, self._labels[known])
        text = text.replace(self._prefix, "~")
        return _ID.sub(self._numbered if number else "<id>", text)

    def _numbered(self, match: re.Match[str]) -> str:
        return self._labels.setdefault(match[0], f"<id {len(self._labels) + 1}>")


def normalize_transcript(steps: list[dict[str, Any]], names: Placeholders) -> list[dict[str, Any]]:
    """Normalize the steps, numbering ids in order of appearance."""
    names.track_ids(json.dumps(steps))
    ordered = [_sort(step, names) for step in steps]
    return [_substitute(step, names) for step in ordered]


def _sort(value: Any, names: Placeholders) -> Any:
    """Sort keys and unordered lists recursively."""
    if isinstance(value, dict):
        return {name: _normalize_field(name, value[name], names) for name in sorted(value) if name not in _IGNORED}
    return [_sort(item, names) for item in value] if isinstance(value, list) else value


def _normalize_field(name: str, value: Any, names: Placeholders) -> Any:
    if name in _TIMES and isinstance(value, str):
        return "<time>"
    if name == "value" and isinstance(value, str):
        return _MAPPED_IPV4.sub(_spell_in_hex, value)
    result = _sort(value, names)
    if name == "message" and isinstance(result, str):
        if _VIOLATION in result:
            return ",\n".join(sorted(result.split(",\n"), key=names.get_sort_key))
        before, listed, permissions = _CREATED_AT.sub("<time>", result).partition(_LIST_OF_PERMISSIONS)
        return before + listed + " | ".join(sorted(permissions.split(" | ")))
    if name in _UNORDERED and isinstance(result, list):
        result.sort(key=lambda item: names.get_sort_key(json.dumps(item, sort_keys=True)))
    return result


def _spell_in_hex(match: re.Match[str]) -> str:
    high, low = divmod(int(ipaddress.IPv4Address(match[0])), 0x10000)
    return f"{high:x}:{low:x}"


def _substitute(value: Any, names: Placeholders) -> Any:
    match value:
        case dict():
            return {names.text(name, number=True): _substitute(item, names) for name, item in value.items()}
        case list():
            return [_substitute(item, names) for item in value]
        case str():
            return names.text(value, number=True)
        case _:
            return value
