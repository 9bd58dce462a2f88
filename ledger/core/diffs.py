"""Find the places where two long texts differ.

Truncating a long value for display would hide any change near its end. A long value is therefore shown as *excerpts*.
Each excerpt contains one change, with some unchanged text on both sides. For example, suppose that a value has a
hundred rules followed by a syslog address, and only the address changes. The old and new excerpts are::

    …{"permit": "192.0.2.99"}], "syslog": "198.51.100.14"}
    …{"permit": "192.0.2.99"}], "syslog": "198.51.100.66"}

This module does not escape control characters or mask secrets.
"""

import re
from collections.abc import Iterator, Sequence
from difflib import SequenceMatcher
from itertools import accumulate
from typing import NamedTuple

_CONTEXT_LENGTH = 40
"""The number of equal characters before and after a change."""

_WINDOW = 500
"""The number of lines or words that are compared at once. Comparing whole texts can take quadratic time."""

_WORD = re.compile(r"\w{1,32}\W?|\W")


class Hunk(NamedTuple):
    """A stretch of the old sequence, and the stretch of the new one that replaces it. The ends are exclusive."""

    old_start: int
    old_end: int
    new_start: int
    new_end: int


def list_hunks(old: Sequence[str], new: Sequence[str], *, gap: int = 0) -> list[Hunk]:
    """Return where two sequences differ, in order. Changes with at most ``gap`` equal items between them are merged."""
    hunks: list[Hunk] = []
    for hunk in _iter_hunks(old, new):
        if hunks and hunk.old_start - hunks[-1].old_end <= gap:
            hunks[-1] = hunks[-1]._replace(old_end=hunk.old_end, new_end=hunk.new_end)
        else:
            hunks.append(hunk)
    return hunks


def list_excerpts(old: str, new: str) -> list[tuple[str, str]]:
    """Return the old and the new text around each change. An ellipsis marks where equal text is left out."""
    old_words, new_words = _WORD.findall(old), _WORD.findall(new)
    old_offsets = [0, *accumulate(map(len, old_words))]
    new_offsets = [0, *accumulate(map(len, new_words))]
    excerpts = []
    for hunk in list_hunks(old_words, new_words, gap=10):
        old_excerpt = _cut(old, old_offsets[hunk.old_start], old_offsets[hunk.old_end])
        new_excerpt = _cut(new, new_offsets[hunk.new_start], new_offsets[hunk.new_end])
        excerpts.append((old_excerpt, new_excerpt))
    return excerpts


def _cut(text: str, start: int, end: int) -> str:
    start, end = max(start - _CONTEXT_LENGTH, 0), end + _CONTEXT_LENGTH
    before = "…" if start > 0 else ""
    after = "…" if end < len(text) else ""
    return before + text[start:end] + after


def _iter_hunks(old: Sequence[str], new: Sequence[str]) -> Iterator[Hunk]:
    old_at = new_at = 0
    while old_at < len(old) or new_at < len(new):
        if old_at < len(old) and new_at < len(new) and old[old_at] == new[new_at]:
            old_at += 1
            new_at += 1
            continue
        old_window, new_window = old[old_at : old_at + _WINDOW], new[new_at : new_at + _WINDOW]
        opcodes = SequenceMatcher(None, old_window, new_window, autojunk=False).get_opcodes()
        if len(opcodes) > 1 and opcodes[-1][0] != "equal":
            opcodes.pop()  # This may only be the edge of the window, so the next one starts there.
        for tag, old_start, old_end, new_start, new_end in opcodes:
            if tag != "equal":
                yield Hunk(old_at + old_start, old_at + old_end, new_at + new_start, new_at + new_end)
        _, _, old_compared, _, new_compared = opcodes[-1]
        old_at += old_compared
        new_at += new_compared
