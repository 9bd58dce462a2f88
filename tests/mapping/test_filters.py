"""Filters behave as they do in infrahub-sync."""

from __future__ import annotations

from typing import Any

import pytest

from producers.config.filters import compile_filter
from producers.config.model import FilterTable
from producers.errors import InvalidRowError


def _matches(operation: str, field: Any, value: Any = None) -> bool:
    table = FilterTable.model_validate({"field": "f", "operation": operation, "value": value})
    return compile_filter(table).matches({"f": field})


@pytest.mark.parametrize(
    ("operation", "field", "value", "expected"),
    [
        ("==", 1, 1, True),
        ("==", "1", 1, False),
        ("==", True, 1, True),
        ("!=", "a", "b", True),
        (">", "5", 4, True),
        (">", 4, "5", False),
        ("<", 4, 5, True),
        (">=", 5, 5, True),
        ("<=", 6, 5, False),
        ("in", "a", ["a", "b"], True),
        ("in", "c", ["a", "b"], False),
        ("in", "a", [], False),
        ("not in", "c", ["a"], True),
        ("not in", None, ["a"], True),
        ("contains", "abc", "b", True),
        ("contains", ["x", "y"], "y", True),
        ("contains", "", "b", False),
        ("contains", None, "b", False),
        ("not contains", "abc", "x", True),
        ("not contains", "", "x", False),
        ("not contains", None, "x", False),
        ("is_empty", None, None, True),
        ("is_empty", "", None, True),
        ("is_empty", 0, None, True),
        ("is_empty", False, None, True),
        ("is_empty", [], None, True),
        ("is_empty", "a", None, False),
        ("is_not_empty", 0, None, False),
        ("is_not_empty", {"a": 1}, None, True),
        ("regex", "abc", "b", False),
        ("regex", "abc", "a", True),
        ("regex", "abc", ".*c", True),
        ("is_ip_within", "10.1.2.3", "10.0.0.0/8", True),
        ("is_ip_within", "11.1.2.3", ["10.0.0.0/8", "11.0.0.0/8"], True),
        ("is_ip_within", "12.1.2.3", ["10.0.0.0/8", "11.0.0.0/8"], False),
        ("is_ip_within", "10.0.0.0/24", "10.0.0.0/8", True),
        ("is_ip_within", "10.0.0.0/8", "10.0.0.0/24", False),
        ("is_ip_within", "10.0.0.1/24", "10.0.0.0/25", True),
        ("is_ip_within", "2001:db8::1/64", "10.0.0.0/8", False),
        ("is_ip_within", "10.0.0.1", ["2001:db8::/32", "10.0.0.1-10.0.0.9"], True),
    ],
)
def test_filter_operation_result(operation: str, field: Any, value: Any, expected: bool) -> None:
    assert _matches(operation, field, value) is expected


@pytest.mark.parametrize(
    ("operation", "field", "value"),
    [
        (">", None, 1),
        ("<", "many", 1),
        ("regex", None, "a"),
        ("is_ip_within", "no address", "10.0.0.0/8"),
        ("contains", 5, "a"),
    ],
)
def test_incompatible_operand_raises_row_error(operation: str, field: Any, value: Any) -> None:
    with pytest.raises(InvalidRowError) as caught:
        _matches(operation, field, value)
    assert operation in caught.value.message


def test_missing_path_segment_evaluates_to_none() -> None:
    condition = compile_filter(FilterTable(field="device.name", operation="is_not_empty"))
    assert condition.matches({"device": {"name": "sw1"}})
    assert not condition.matches({"device": {"name": None}})
    assert not condition.matches({"device": None})
    assert not condition.matches({"device": "text"})
    assert not condition.matches({})
