"""Comparison respects types and list order, and ignores absent fields."""

from __future__ import annotations

from typing import Any

import pytest
from diffsync.enum import DiffSyncFlags

from ledger.plan.canonical import canonical_json_text
from producers.diff.compare import ObjectDiff, Side, compare


def _compare(
    source: dict[str, dict[str, Any]], destination: dict[str, dict[str, Any]], flags: DiffSyncFlags = DiffSyncFlags.NONE
) -> list[ObjectDiff]:
    def make_side(name: str, objects: dict[str, dict[str, Any]]) -> Side:
        texts = {
            key: {field: canonical_json_text(value) for field, value in item.items()} for key, item in objects.items()
        }
        return Side(name, {"K": texts})

    return sorted(
        compare(make_side("s", source), make_side("d", destination), kinds=["K"], flags=flags),
        key=lambda item: item.handle,
    )


@pytest.mark.parametrize(
    ("desired", "observed"),
    [
        (True, 1),
        (1, 1.0),
        (0, False),
        ({"a": True}, {"a": 1}),
        ("\u00e9", "e\u0301"),
        (None, ""),
        ([1, 2], [2, 1]),
        ("1", 1),
    ],
)
def test_ff16_loosely_equal_values_produce_update(desired: Any, observed: Any) -> None:
    assert _compare({"x": {"f": desired}}, {"x": {"f": observed}}) == [ObjectDiff("K", "x", "update", ("f",))]


@pytest.mark.parametrize("value", [None, "", 0, False, [], {"b": 1, "a": 2}, 2**53 + 1])
def test_equal_values_produce_no_change(value: Any) -> None:
    assert _compare({"x": {"f": value}}, {"x": {"f": value}})[0].change == "none"


def test_field_missing_on_one_side_is_ignored() -> None:
    assert _compare({"x": {}}, {"x": {"f": 1}})[0].change == "none"
    assert _compare({"x": {"f": 1}}, {"x": {}})[0].change == "none"


@pytest.mark.rules("H5", "H11")
def test_each_object_has_exactly_one_result() -> None:
    diffs = _compare({"a": {"f": 1}, "b": {"f": 1}, "c": {"f": 1}}, {"b": {"f": 2}, "c": {"f": 1}, "d": {}})
    assert [(item.handle, item.change) for item in diffs] == [
        ("a", "create"),
        ("b", "update"),
        ("c", "none"),
        ("d", "delete"),
    ]


def test_ff09_identities_with_same_joined_text_stay_distinct() -> None:
    first, second = canonical_json_text(["x__y", "z"]), canonical_json_text(["x", "y__z"])
    assert len(_compare({first: {}, second: {}}, {})) == 2


@pytest.mark.parametrize(
    ("flag", "expected"),
    [
        (DiffSyncFlags.SKIP_UNMATCHED_SRC, ["delete", "none"]),
        (DiffSyncFlags.SKIP_UNMATCHED_DST, ["create", "none"]),
        (DiffSyncFlags.SKIP_UNMATCHED_BOTH, ["none"]),
    ],
)
def test_flags_skip_unmatched_objects(flag: DiffSyncFlags, expected: list[str]) -> None:
    diffs = _compare({"a": {}, "b": {}}, {"b": {}, "c": {}}, flag)
    assert sorted(item.change for item in diffs) == expected
