"""The table of JSON and NDJSON fields in ``docs/reference/output.md``."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from scripts.paths import ROOT

PAGE = ROOT / "docs/reference/output.md"
SAME = "the same"
_ROW = re.compile(
    r"^\| `(?P<command>[^|`]+)` \| (?P<json>[^|]*) \| `(?P<stream>[^|`]*)` \| (?P<records>[^|]*) \|$", re.MULTILINE
)


@dataclass(frozen=True)
class Shape:
    """The structure of a command's output.

    Attributes:
        form: ``object`` or ``array of``.
        fields: The keys in the JSON document.
        stream: The name in the NDJSON header.
        records: The keys in the NDJSON records.
    """

    form: str
    fields: tuple[str, ...]
    stream: str
    records: tuple[str, ...]

    def format_row(self, command: str) -> str:
        """Return the command's row of the table."""
        records = SAME if self.records == self.fields else _format_names(self.records)
        return f"| `{command}` | {self.form}: {_format_names(self.fields)} | `{self.stream}` | {records} |"


def _format_names(fields: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in fields)


def parse_shape(printed_json: str, printed_ndjson: str) -> Shape:
    """Return the shape of a command's JSON and NDJSON output."""
    document: Any = json.loads(printed_json)
    head, *lines = [json.loads(line) for line in printed_ndjson.splitlines()]
    objects: list[Mapping[str, Any]] = document if isinstance(document, list) else [document]
    return Shape(
        form="array of" if isinstance(document, list) else "object",
        fields=_collect_keys(objects),
        stream=head["stream"],
        records=_collect_keys(lines),
    )


def _collect_keys(objects: Iterable[Mapping[str, Any]]) -> tuple[str, ...]:
    """Return the keys of all objects in order of first appearance."""
    keys = tuple(dict.fromkeys(name for item in objects for name in item))
    if not keys:
        raise LookupError("the command printed no fields")
    return keys


def read_documented_rows() -> dict[str, re.Match[str]]:
    """Return the page's rows by command, with the groups ``json``, ``stream`` and ``records``."""
    return {match["command"]: match for match in _ROW.finditer(PAGE.read_text(encoding="utf-8"))}
