# mypy: ignore-errors
"""Encoding, decoding and verification of the coverage report."""

from __future__ import annotations

from datetime import date
from decimal import Decimal
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from pydantic import ValidationError

from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.coverage import (
    COVERAGE_ACTIONS,
    CoverageLine,
    Difference,
    MappingEntry,
    Providers,
    compare_coverage,
    count_by_action,
    encode_coverage,
    read_coverage,
)
from ledger.plan.errors import InvalidPlanError
from ledger.plan.model import PlannedOperation
from tests.support.plans.validation import coverage_line as line
from tests.support.plans.validation import create, operation, update

CHANGED = {"description": Difference(observed=None, desired="")}


def sample_lines() -> list[CoverageLine]:
    lines = [line("none", "BuiltinTag", {"name": f"same-{number}"}) for number in range(34)]
    lines += [line("create", "BuiltinTag", {"name": f"new-{number}"}, tier=number) for number in range(3)]
    lines += [line("update", "BuiltinTag", {"name": "changed"}, differences=CHANGED)]
    lines += [line("remove", "BuiltinTag", {"name": "gone"})]
    lines += [line("skip", "BuiltinTag", {"name": "left"}, reason="its parent was skipped")]
    return lines


def encode(lines: list[CoverageLine]) -> bytes:
    return b"".join(encode_coverage(lines))


@pytest.mark.rules("H5", "H11", "H12", "H14")
def test_counts_include_all_five_actions() -> None:
    read = read_coverage(encode(sample_lines()))
    assert len(read) == 40
    assert count_by_action(read) == {"create": 3, "update": 1, "remove": 1, "skip": 1, "none": 34}
    assert count_by_action([]) == dict.fromkeys(COVERAGE_ACTIONS, 0)


@pytest.mark.rules("H14")
def test_unknown_action_is_rejected() -> None:
    assert set(COVERAGE_ACTIONS) == {"create", "update", "remove", "skip", "none"}
    with pytest.raises(ValidationError):
        line("restart", "Service", {"name": "nginx"})


@pytest.mark.rules("H15", "H16", "H17", "H18", "H19")
def test_line_round_trips_all_fields() -> None:
    original = line(
        "update",
        "DcimDevice",
        {"name": "sw1"},
        tier=2,
        differences={"mtu": Difference(observed=9000, desired=None)},
        entry=MappingEntry(index=12, name="dcim.devices"),
        filters=[{"field": "name", "operation": "is_not_empty"}],
        providers=Providers(source="jsonl", destination="infrahub"),
        reason="primary_address left out to break a cycle",
    )
    (read,) = read_coverage(encode([original]))
    assert read == original
    assert read.record()["differences"] == {"mtu": {"desired": None, "observed": 9000}}


@pytest.mark.rules("H23", "H24", "H25", "A77")
@given(order=st.permutations(range(40)))
def test_encoding_ignores_input_order(order: list[int]) -> None:
    lines = sample_lines()
    assert encode([lines[index] for index in order]) == encode(lines)


@pytest.mark.rules("A14", "A15", "H24")
def test_lines_are_canonical_and_ordered_by_tier_and_operation() -> None:
    text = encode(sample_lines())
    read = read_coverage(text)
    assert [item.tier for item in read] == sorted(item.tier for item in read)
    written = [item.operation_id for item in read if item.operation_id and item.tier == 0]
    assert written == sorted(str(name) for name in written)
    assert text == b"".join(canonical_json_bytes(item.record()) + b"\n" for item in read)


@pytest.mark.rules("H5")
def test_resource_with_two_actions_is_rejected() -> None:
    twice = [line("none", "BuiltinTag", {"name": "a"}), line("skip", "BuiltinTag", {"name": "a"}, reason="why")]
    with pytest.raises(InvalidPlanError) as caught:
        encode_coverage(twice)
    assert 'BuiltinTag(name="a")' in caught.value.findings[0].checked
    text = b"".join(item.line() for item in sorted(twice, key=lambda item: item.order))
    with pytest.raises(InvalidPlanError):
        read_coverage(text)


def test_object_may_appear_once_per_mapping_entry() -> None:
    other = MappingEntry(index=1, name="other")
    both = [line("none", "BuiltinTag", {"name": "a"}), line("none", "BuiltinTag", {"name": "a"}, entry=other)]
    assert len(read_coverage(encode(both))) == 2


@pytest.mark.rules("H6", "H7", "H8", "H9", "H10", "H18", "H19", "A56")
@pytest.mark.parametrize(
    ("action", "fields", "problem"),
    [
        ("create", {"operation_id": None}, "requires an operation_id"),
        ("create", {"operation_id": "op_0000000000000000"}, "does not match"),
        ("create", {"destination_id": "x"}, "must not have a destination_id"),
        ("update", {"operation_id": None, "differences": CHANGED}, "requires an operation_id"),
        ("update", {"destination_id": " ", "differences": CHANGED}, "requires a destination_id"),
        ("update", {"differences": {}}, "at least one difference"),
        ("remove", {"destination_id": None}, "requires a destination_id"),
        ("none", {"operation_id": "op_0000000000000000"}, "does not match"),
        ("none", {"differences": CHANGED}, "must not have differences"),
        ("none", {"destination_id": None}, "requires a destination_id"),
        ("skip", {}, "requires a reason"),
        ("skip", {"reason": "  "}, "requires a reason"),
        ("none", {"entry": None}, "mapping entry"),
        ("none", {"identity": {}}, "identity is empty"),
        ("none", {"tier": -1}, "greater than or equal"),
        ("none", {"unknown": 1}, "Extra inputs"),
    ],
)
def test_fields_must_match_action(action: str, fields: dict[str, Any], problem: str) -> None:
    with pytest.raises(ValidationError, match=problem):
        line(action, "BuiltinTag", fields.pop("identity", {"name": "a"}), **fields)


def test_identity_is_canonicalised() -> None:
    assert line("none", "A", {"b": Decimal("1.50"), "a": date(2026, 1, 1)}).identity == {"a": "2026-01-01", "b": "1.50"}


def test_remove_may_omit_entry() -> None:
    assert line("remove", "BuiltinTag", {"name": "a"}, entry=None).entry is None


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("text", "word"),
    [
        (b'{"a":1}', "line feed"),
        (b"\n", "coverage.jsonl line 1"),
        (b"[]\n", "record"),
        (b'{"kind": "BuiltinTag"}\n', "canonical"),
        (b'{"kind":"a","kind":"b"}\n', "key"),
        (b"\xff\n", "UTF-8"),
    ],
)
def test_malformed_line_is_rejected(text: bytes, word: str) -> None:
    with pytest.raises(InvalidPlanError) as caught:
        read_coverage(text)
    assert any(word in str(finding) for finding in caught.value.findings)


def test_empty_fields_and_wrong_order_are_rejected() -> None:
    record = line("none", "BuiltinTag", {"name": "a"}).record()
    others = [record | {"differences": {}}, record | {"filters": []}, record | {"reason": None}]
    others.append({name: value for name, value in record.items() if name != "tier"})
    for other in others:
        with pytest.raises(InvalidPlanError, match="non-canonical record"):
            read_coverage(canonical_json_bytes(other) + b"\n")
    reordered = b"".join(reversed(encode(sample_lines()).splitlines(keepends=True)))
    with pytest.raises(InvalidPlanError, match="another order"):
        read_coverage(reordered)


@pytest.mark.rules("G12")
def test_g12_error_hides_values() -> None:
    with pytest.raises(InvalidPlanError) as caught:
        read_coverage(b'{"kind":"a","tier":"hunter2"}\n')
    assert "hunter2" not in str(caught.value) + "".join(map(str, caught.value.findings))


@pytest.mark.rules("H4", "H11")
def test_coverage_must_match_operations() -> None:
    operations: list[PlannedOperation] = [
        create("BuiltinTag", {"name": "a"}),
        update("BuiltinTag", {"name": "b"}, {"description": ""}),
        operation("delete", "BuiltinTag", {"name": "c"}),
    ]
    lines = [
        line("create", "BuiltinTag", {"name": "a"}),
        line("update", "BuiltinTag", {"name": "b"}, differences=CHANGED),
        line("remove", "BuiltinTag", {"name": "c"}),
        line("none", "BuiltinTag", {"name": "d"}),
    ]
    assert compare_coverage(lines, operations) == ()
    (missing,) = compare_coverage(lines[1:], operations)
    assert operations[0].operation_id in missing.checked
    (surplus,) = compare_coverage(lines, operations[1:])
    assert operations[0].operation_id in surplus.checked


@pytest.mark.rules("H16")
@given(value=st.recursive(st.none() | st.booleans() | st.integers() | st.text(), st.lists, max_leaves=5))
def test_difference_values_round_trip(value: Any) -> None:
    text = canonical_json_bytes(value)
    if b"\\u0000" in text:
        return
    original = line("update", "A", {"name": "a"}, differences={"field": Difference(observed=value, desired=value)})
    (read,) = read_coverage(encode([original]))
    assert canonical_json_bytes(read.differences["field"].observed) == text
