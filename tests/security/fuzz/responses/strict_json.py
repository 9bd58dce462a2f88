"""A strict JSON parser, independent of the product's."""

from __future__ import annotations

import json
import math
from typing import Any

MAX_DEPTH = 100


def read_strictly(body: bytes) -> Any:
    """Parse UTF-8 JSON with unique keys, finite numbers and at most 100 levels. Return None if invalid."""
    try:
        return _check_depth(
            json.loads(
                str(body, "utf-8"),
                object_pairs_hook=_reject_duplicates,
                parse_constant=_reject_constant,
                parse_float=_parse_finite,
            )
        )
    except (ValueError, RecursionError):
        return None


def _reject_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    names = [name for name, _ in pairs]
    if len(set(names)) < len(names):
        raise ValueError("twice")
    return dict(pairs)


def _reject_constant(text: str) -> Any:
    raise ValueError(text)


def _parse_finite(text: str) -> float:
    if math.isinf(float(text)):
        raise ValueError(text)
    return float(text)


def _check_depth(document: Any) -> Any:
    def depth(item: Any) -> int:
        inner = item.values() if isinstance(item, dict) else item if isinstance(item, list) else None
        return 0 if inner is None else 1 + max(map(depth, inner), default=0)

    if depth(document) > MAX_DEPTH:
        raise ValueError("too deep")
    return document
