"""Comparison of transcripts. ``known_differences`` lists the accepted differences."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from tests.real_servers.contract.harness.known_differences import KNOWN_DIFFERENCES, KnownDifference

_ABSENT = "(nothing)"


@dataclass(frozen=True, slots=True)
class Difference:
    """A position at which the transcripts of the server and the sandbox differ."""

    case: str
    where: str
    server: str
    sandbox: str

    def __str__(self) -> str:
        return f"{self.case} {self.where}\n     server: {self.server}\n    sandbox: {self.sandbox}"


def find_differences(case: str, server: Any, sandbox: Any) -> list[Difference]:
    """Return all differences between two transcripts."""
    return list(_walk(case, "", server, sandbox))


def find_unexpected(actual: list[Difference]) -> list[Difference]:
    """Return the differences that are not listed as known."""
    return [item for item in actual if not any(entry.covers(item.case, item.where) for entry in KNOWN_DIFFERENCES)]


def find_obsolete(case: str, actual: list[Difference]) -> list[KnownDifference]:
    """Return the known differences of a case that no longer occur."""
    return [
        entry
        for entry in KNOWN_DIFFERENCES
        if entry.case == case and not any(entry.covers(item.case, item.where) for item in actual)
    ]


def _walk(case: str, where: str, server: Any, sandbox: Any) -> Iterator[Difference]:
    if isinstance(server, dict) and isinstance(sandbox, dict):
        for name in sorted({*server, *sandbox}):
            yield from _walk(case, f"{where}/{name}", server.get(name, _ABSENT), sandbox.get(name, _ABSENT))
    elif isinstance(server, list) and isinstance(sandbox, list) and len(server) == len(sandbox):
        for position, pair in enumerate(zip(server, sandbox, strict=True)):
            yield from _walk(case, f"{where}/{position}", *pair)
    elif _text(server) != _text(sandbox):
        yield Difference(case, where, _text(server), _text(sandbox))


def _text(value: Any) -> str:
    """Serialize a value, so that 1, 1.0 and true compare as different."""
    return json.dumps(value, sort_keys=True)
