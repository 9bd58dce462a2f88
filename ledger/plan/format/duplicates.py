"""Finding duplicates among millions of integers in bounded memory."""

from __future__ import annotations

from array import array
from collections import Counter
from typing import Final

_BATCH_SIZE: Final = 250_000


def new_uint64_array() -> array[int]:
    """Return an empty array of unsigned 64-bit integers."""
    return array("Q")


def find_duplicates(values: array[int], *, batch_size: int = _BATCH_SIZE) -> set[int]:
    """Return the values that occur more than once, processing about ``batch_size`` of them at a time."""
    parts = len(values) // batch_size + 1
    duplicates: set[int] = set()
    for part in range(parts):
        batch = [value for value in values if value % parts == part] if parts > 1 else values
        if len(set(batch)) < len(batch):
            duplicates.update(value for value, count in Counter(batch).items() if count > 1)
    return duplicates
