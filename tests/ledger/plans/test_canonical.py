"""Canonical JSON, and the ids and digests that are derived from it."""

import hashlib
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from enum import StrEnum
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.plan.canonical import (
    MAX_VALUE_NESTING,
    canonical_json_bytes,
    canonical_operation_id,
    canonical_value,
    config_version,
    parse_json,
    same_bytes,
)
from ledger.plan.errors import UnserializablePayloadValueError

TEXT = st.text(st.characters(codec="utf-8", min_codepoint=1), max_size=5)
VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | TEXT,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TEXT, inner, max_size=3),
    max_leaves=6,
)


class Colour(StrEnum):
    RED = "red"


def encode(value: Any) -> bytes:
    return canonical_json_bytes(canonical_value(value, kind="Device", field="note"))


def nest(depth: int) -> Any:
    return [nest(depth - 1)] if depth else 0


@pytest.mark.rules("A14", "A17", "A18", "A19", "A22")
@pytest.mark.parametrize(
    ("value", "text"),
    [
        ([None, True, 1, 1.0, -0.0, "é\u2028"], '[null,true,1,1.0,-0.0,"é\u2028"]'),
        ({"b": (2, 1), "a": {"d": 1, "c": 2}}, '{"a":{"c":2,"d":1},"b":[2,1]}'),
        (date(2026, 1, 2), '"2026-01-02"'),
        (datetime(2026, 1, 2, 3, tzinfo=timezone(timedelta(hours=2))), '"2026-01-02T03:00:00+02:00"'),
        (Decimal("1.10"), '"1.10"'),
        (Colour.RED, '"red"'),
    ],
)
def test_value_has_one_encoding(value: Any, text: str) -> None:
    assert encode(value) == text.encode()


@pytest.mark.rules("A20", "G12")
@pytest.mark.parametrize(
    ("value", "type_name"),
    [
        (b"hunter2", "bytes"),
        ({"a": [{"hunter2"}]}, "set"),
        (float("nan"), "float"),
        (Decimal("Infinity"), "Decimal"),
        pytest.param(10**640, "int", id="long integer"),
        ({1: "hunter2"}, "int"),
        ("hunter2\x00", "str"),
        pytest.param("hunter2\ud800", "str", id="surrogate"),
        (nest(MAX_VALUE_NESTING + 1), "list"),
    ],
)
def test_value_without_canonical_form_is_refused_by_kind_field_and_type(value: Any, type_name: str) -> None:
    with pytest.raises(UnserializablePayloadValueError, match=f"{type_name} value of Device.note") as caught:
        encode(value)
    assert "hunter2" not in str(caught.value)


@given(VALUES, VALUES)
@pytest.mark.slow
def test_values_round_trip_and_are_the_same_only_if_their_bytes_are(left: Any, right: Any) -> None:
    assert same_bytes(parse_json(encode(left)), left)
    assert same_bytes(left, right) == (encode(left) == encode(right))


UNUSABLE = {
    "empty": b"",
    "truncated": b'{"hunter2":',
    "byte order mark": b"\xef\xbb\xbf{}",
    "UTF-16": "{}".encode("utf-16"),
    "NaN": b"[NaN]",
    "overflowing float": b"1e999",
    "huge integer": b"1" * 100_000,
    "surrogate": b'"hunter2\\ud800"',
    "escaped zero": b'{"\\u0000":1}',
    "nested beyond the limit": b"[" * 101 + b"]" * 101,
    "nested beyond the stack": b"[" * 100_000 + b"]" * 100_000,
}


@pytest.mark.rules("G12")
@pytest.mark.parametrize("data", UNUSABLE.values(), ids=UNUSABLE)
def test_unusable_json_is_a_short_error_that_quotes_nothing(data: bytes) -> None:
    with pytest.raises(ValueError, match=r"^.{10,100}$") as caught:
        parse_json(data)
    assert "hunter2" not in str(caught.value)


@pytest.mark.rules("A14")
@pytest.mark.parametrize("data", [b'{"a": 1}', b'{"b":1,"a":2}', b'{"a":1,"a":1}', b'"\\u0061"', b"1.50", b"1\n"])
def test_other_spellings_are_json_but_not_canonical(data: bytes) -> None:
    assert canonical_json_bytes(parse_json(data)) != data


@pytest.mark.rules("A23", "A26", "A48", "A53")
def test_operation_id_is_derived_from_action_kind_and_sorted_identity() -> None:
    digest = hashlib.sha256(b'["create","Tag",{"a":"x__y","b":1}]').hexdigest()
    assert canonical_operation_id("create", "Tag", {"b": 1, "a": "x__y"}) == f"op_{digest[:16]}"


@pytest.mark.rules("A71", "A72", "A73")
def test_config_version_covers_credentials_but_not_the_directory() -> None:
    configuration = {"name": "a", "directory": "/ci", "source": {"token": "hunter2", "directory": "data"}}
    version = config_version(configuration)

    assert len(bytes.fromhex(version)) == 32
    assert config_version(configuration | {"directory": "/checkout"}) == version
    assert config_version(configuration | {"source": {"token": "rotated", "directory": "data"}}) != version
    assert config_version(configuration | {"source": {"token": "hunter2", "directory": "other"}}) != version
