"""Do a costly conversion once for each distinct value of a column.

The rows of an inventory repeat themselves: a thousand ports have three states, two MTUs and twenty devices.
"""

import marshal
from collections.abc import Callable, Hashable
from types import NoneType
from typing import Any

MAX_VALUES = 2_000
"""Limits the memory for a column in which nothing repeats. Rows with equal values are usually close to each other."""

MAX_KEY_LENGTH = 4_000
"""Limits the memory for a column of large objects, such as the configuration of each device."""

_PLAIN_TYPES = frozenset({str, int, NoneType})
"""The values that can be their own keys, because no value of one type equals a value of another."""


def once_per_value[Result](
    convert: Callable[[Any], Result], *, can_share: Callable[[Result], bool] | None = None
) -> Callable[[Any], Result]:
    """Return a function that repeats its result for an equal value. Nobody may therefore change a result.

    ``convert`` must depend only on its argument. Unlike in ``functools.cache``, that can be a list or a mapping, and
    1, 1.0 and True differ at any depth. An error is not remembered. Neither is the result for a value that is large,
    or that has anything but Python's basic types in it, or a result that ``can_share`` refuses.
    """
    results: dict[Hashable, Result] = {}

    def convert_once(value: Any) -> Result:
        key: Hashable = value
        if type(value) not in _PLAIN_TYPES:
            try:
                key = marshal.dumps(value)  # It keeps the exact types and the order of keys, and is never loaded.
            except ValueError:
                return convert(value)
        if isinstance(key, str | bytes) and len(key) > MAX_KEY_LENGTH:
            return convert(value)
        if key in results:
            return results[key]

        result = convert(value)
        if can_share is None or can_share(result):
            if len(results) >= MAX_VALUES:
                results.clear()
            results[key] = result
        return result

    return convert_once
