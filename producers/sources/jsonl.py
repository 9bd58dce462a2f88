"""A source that reads one JSON Lines file per endpoint: ``<directory>/<endpoint>.jsonl``.

Only a line feed ends a line. Byte order marks, blank lines, duplicate keys and invalid UTF-8 are errors. NaN and
infinities are passed on, so that the planner can report their kind and field.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import IO, Any

from producers.errors import SourceUnreadableError
from producers.sources.files import FileSource

MAX_LISTED_LINES = 100
"""Number of invalid lines that one error lists."""

MAX_LINE_BYTES = 16 * 1024 * 1024
_CHUNK_SIZE = 1 << 20
_EXPECTED = "one JSON object in UTF-8"


class JsonLinesSource(FileSource):
    """Rows from JSON Lines files."""

    SUFFIX = ".jsonl"

    def count(self, endpoint: str) -> int:
        """Return the number of lines in the endpoint's file."""
        path = self._resolve_path(endpoint)
        lines, last = 0, b"\n"
        try:
            with path.open("rb") as file:
                while chunk := file.read(_CHUNK_SIZE):
                    lines += chunk.count(b"\n")
                    last = chunk[-1:]
        except OSError as exc:
            raise self._unreadable_error(endpoint, exc) from exc
        return lines + (last != b"\n")

    def rows(self, endpoint: str) -> Iterator[Mapping[str, Any]]:
        """Yield the rows of the endpoint's file.

        Raises:
            SourceUnreadableError: Some lines are invalid. Raised at the end of the file.
        """
        path = self._resolve_path(endpoint)
        errors = _LineErrors(path.name)
        try:
            with path.open("rb") as file:
                for number, line in enumerate(_read_lines(file), start=1):
                    try:
                        record = _parse_row(line, f"{path.name} line {number}")
                    except SourceUnreadableError as exc:
                        errors.add(exc)
                        continue
                    if not errors.total:
                        yield record
        except OSError as exc:
            raise self._unreadable_error(endpoint, exc) from exc
        errors.raise_if_any()


class _LineErrors:
    """A collector that counts invalid lines and keeps the first errors."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._kept: list[SourceUnreadableError] = []
        self.total = 0

    def add(self, error: SourceUnreadableError) -> None:
        self.total += 1
        if len(self._kept) < MAX_LISTED_LINES:
            self._kept.append(error)

    def raise_if_any(self) -> None:
        """Raise the collected errors, if there are any."""
        if self.total == 1:
            raise self._kept[0]
        if self.total:
            raise SourceUnreadableError(
                f"{self._name} has {self.total:,} invalid lines.",
                checked=self._name,
                expected=_EXPECTED,
                found=f"{self.total:,} invalid lines, the first of them in {self._kept[0].checked}",
                next_action="correct these lines of the source",
                findings=[finding for error in self._kept for finding in error.findings],
            )


def _read_lines(file: IO[bytes]) -> Iterator[bytes]:
    """Yield lines with their endings, truncating overlong lines to just above the limit."""
    while line := file.readline(MAX_LINE_BYTES + 2):
        yield line
        while len(line) > MAX_LINE_BYTES + 1 and not line.endswith(b"\n"):
            line = file.readline(_CHUNK_SIZE) or b"\n"


def _build_object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    row = dict(pairs)
    if len(row) != len(pairs):
        raise ValueError("repeated key")
    return row


def _parse_row(line: bytes, position: str) -> Mapping[str, Any]:
    if len(line.rstrip(b"\n")) > MAX_LINE_BYTES:
        raise _invalid_line_error(position, f"more than {MAX_LINE_BYTES:,} bytes")
    if not line.strip():
        raise _invalid_line_error(position, "a blank line")
    try:
        # NaN and text that a plan cannot store are accepted here, and reported later with their field.
        value = json.loads(line.decode("utf-8"), object_pairs_hook=_build_object)
    except json.JSONDecodeError as exc:
        raise _invalid_line_error(position, f"invalid JSON at column {exc.colno}") from None
    except UnicodeDecodeError:
        raise _invalid_line_error(position, "bytes that are not UTF-8") from None
    except RecursionError:
        raise _invalid_line_error(position, "too many levels of nesting") from None
    except ValueError:
        raise _invalid_line_error(position, "a repeated key or a number with too many digits") from None
    if not isinstance(value, dict):
        raise _invalid_line_error(position, f"a {type(value).__name__}")
    return value


def _invalid_line_error(position: str, found: str) -> SourceUnreadableError:
    return SourceUnreadableError(
        f"{position} is not a valid JSON object.",
        checked=position,
        expected=_EXPECTED,
        found=found,
        next_action="correct this line of the source",
    )
