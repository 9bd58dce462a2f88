# mypy: ignore-errors
"""Strict JSON decoding rejects bad input with a specific reason."""

from __future__ import annotations

import json
import re
import tracemalloc
from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.plan.canonical import (
    MAX_INTEGER_DIGITS,
    MAX_LINE_BYTES,
    MAX_NESTING,
    MAX_VALUES,
    canonical_json_bytes,
    decode_canonical_line,
    decode_json,
)
from ledger.plan.errors import InvalidPlanError, PlanArtifactError
from tests.support.plans.lines import classify

HOSTILE: dict[str, tuple[bytes, str]] = {
    "a byte order mark": (b'\xef\xbb\xbf{"a":1}', "byte-order-mark"),
    "UTF-16": ('{"a":1}'.encode("utf-16-le"), "null-character"),
    "a raw surrogate": (b'{"a":"\xed\xa0\x80"}', "invalid-utf8"),
    "an overlong encoding": (b'{"a":"\xc0\x80"}', "invalid-utf8"),
    "latin-1": (b'{"a":"\xe9"}', "invalid-utf8"),
    "an escaped lone surrogate": (b'{"a":"\\ud800"}', "lone-surrogate"),
    "an escaped lone low surrogate": (b'{"a":["\\udc00"]}', "lone-surrogate"),
    "a lone surrogate in a key": (b'{"\\ud800":1}', "lone-surrogate"),
    "a raw U+0000": (b'{"a":"x\x00y"}', "null-character"),
    "an escaped U+0000": (b'{"a":"x\\u0000y"}', "null-character"),
    "U+0000 in a key at depth": (b'{"a":[{"\\u0000":1}]}', "null-character"),
    "a duplicate key": (b'{"a":1,"a":1}', "duplicate-json-key"),
    "a duplicate key at depth": (b'{"a":[{"b":{"c":1,"d":2,"c":3}}]}', "duplicate-json-key"),
    "a duplicate key, once escaped": (b'{"a":1,"\\u0061":2}', "duplicate-json-key"),
    "NaN": (b'{"a":NaN}', "non-finite-number"),
    "Infinity": (b"[Infinity]", "non-finite-number"),
    "-Infinity": (b'{"a":-Infinity}', "non-finite-number"),
    "1e400": (b'{"a":1e400}', "non-finite-number"),
    "-1e400": (b'{"a":[-1e400]}', "non-finite-number"),
    "5 000 digits": (b'{"a":' + b"9" * 5000 + b"}", "integer-too-long"),
    "one digit too many": (b'{"a":-' + b"9" * (MAX_INTEGER_DIGITS + 1) + b"}", "integer-too-long"),
    "100 000 lists": (b'{"a":' + b"[" * 100_000 + b"]" * 100_000 + b"}", "nesting-too-deep"),
    "100 000 objects": (b'{"a":' * 100_000 + b"1" + b"}" * 100_000, "nesting-too-deep"),
    "100 000 brackets that never close": (b"[" * 100_000, "nesting-too-deep"),
    "one level too many": (b"[" * (MAX_NESTING + 1) + b"]" * (MAX_NESTING + 1), "nesting-too-deep"),
    "too many values": (b'{"a":[' + b"1," * MAX_VALUES + b"1]}", "too-many-values"),
    "too many lists": (b"[" + b"[]," * MAX_VALUES + b"[]]", "too-many-values"),
    "nothing": (b"", "malformed-json"),
    "half an object": (b'{"a":', "malformed-json"),
    "two values": (b"{} {}", "malformed-json"),
    "a comment": (b'{"a":1} // one', "malformed-json"),
    "single quotes": (b"{'a':1}", "malformed-json"),
    "a raw line break in text": (b'{"a":"x\ny"}', "malformed-json"),
    "a trailing comma": (b'{"a":1,}', "malformed-json"),
    "a leading zero": (b'{"a":01}', "malformed-json"),
    "a string that never ends, after many brackets": (b"[" * 101 + b'"' + b'\\"' * 50, "nesting-too-deep"),
}


MALFORMED = {
    b"": "an empty document",
    b" \n": "an empty document",
    b'{"a":}': "a missing value at line 1, column 6",
    b'{"a":1,}': "a missing or unquoted key at line 1, column 8",
    b"{a:1}": "a missing or unquoted key at line 1, column 2",
    b'{"a" 1}': "a missing colon at line 1, column 6",
    b"[1 2]": "a missing comma or closing bracket at line 1, column 4",
    b"{}\n{}": "extra data at line 2, column 1",
    b'{"a': "an unterminated string at line 1, column 2",
    b'["\t"]': "an unescaped control character at line 1, column 3",
    b'["\\x"]': "an invalid escape at line 1, column 3",
    b'["\\u12"]': "an invalid escape at line 1, column 5",
}


@pytest.mark.rules("G11")
@pytest.mark.parametrize(("data", "found"), MALFORMED.items(), ids=map(repr, MALFORMED))
def test_g11_syntax_error_is_described(data: bytes, found: str) -> None:
    with pytest.raises(InvalidPlanError) as caught:
        decode_json(data, label="the document")
    assert re.sub(r"column \d+", "", caught.value.found) == re.sub(r"column \d+", "", found)


def test_brackets_in_strings_are_not_counted() -> None:
    text = "[,{" * MAX_VALUES
    assert decode_json(canonical_json_bytes({"a": text}), label="the document") == {"a": text}
    assert decode_canonical_line(canonical_json_bytes({"a": text}), label="the line") == {"a": text}


def test_any_values_accepts_unstorable_values() -> None:
    data = b'{"a":NaN,"b":-Infinity,"c":1e400,"d":"\\ud800","e":"\\u0000","f":12}'
    read = decode_json(data, label="the row", any_values=True)
    assert (repr(read["a"]), read["b"], read["c"]) == ("nan", float("-inf"), float("inf"))
    assert (read["d"], read["e"], read["f"]) == ("\ud800", "\x00", 12)
    for refused in (b'{"a":1,"a":2}', b"[" * 101, b"9" * 641, b"\xef\xbb\xbf1", b'"\xff"'):
        with pytest.raises(InvalidPlanError):
            decode_json(refused, label="the row", any_values=True)


@pytest.mark.rules("A8", "A14", "C31")
@pytest.mark.parametrize("decode", [decode_json, decode_canonical_line])
@pytest.mark.parametrize(("data", "error"), HOSTILE.values(), ids=HOSTILE)
def test_invalid_json_is_rejected_with_reason(data: bytes, error: str, decode: Callable[..., Any]) -> None:
    with pytest.raises(InvalidPlanError) as caught:
        decode(data, label="line 7 of plan/operations.jsonl")

    assert classify(caught.value.findings[0]) == error
    assert caught.value.checked == "line 7 of plan/operations.jsonl"
    assert len(str(caught.value)) < 600


EXPENSIVE = {
    "an endless string": b'{"a":"' + b"x" * 3_000_000 + b"[" * 200 + b'\\"' * 3_000_000,
    "quotes and backslashes": b"[" * 200 + b'"\\' * 3_000_000,
    "digit runs below the limit": (b'{"a":"' + (b"9" * MAX_INTEGER_DIGITS + b" ") * 20_000)[: MAX_LINE_BYTES - 2],
    "the last key twice": b"{" + b",".join(b'"%d":1' % n for n in range(40_000)) + b',"39999":1}',
}


@pytest.mark.parametrize("data", EXPENSIVE.values(), ids=EXPENSIVE)
def test_malicious_json_uses_bounded_memory(data: bytes) -> None:
    # A quadratic scan of these inputs would exceed the test timeout.
    tracemalloc.start()
    with pytest.raises(PlanArtifactError):
        decode_canonical_line(data, label="a line")
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert peak < 200 * 1024 * 1024


NOT_CANONICAL = {
    "a blank after the colon": b'{"a": 1}',
    "a blank at the end": b'{"a":1} ',
    "keys in another order": b'{"b":1,"a":2}',
    "an ASCII escape": b'{"a":"\\u00e9"}',
    "an escaped slash": b'{"a":"\\/"}',
    "upper-case escape digits": b'{"a":"\\u001F"}',
    "a surrogate pair": b'{"a":"\\ud83d\\ude00"}',
    "an exponent": b'{"a":1E2}',
    "a float with a zero too many": b'{"a":1.50}',
    "minus zero as an integer": b'{"a":-0}',
    "keys in another order at depth": b'{"a":[{"c":1,"b":2}]}',
}


@pytest.mark.rules("A14", "A26", "G1")
@pytest.mark.parametrize("data", NOT_CANONICAL.values(), ids=NOT_CANONICAL)
def test_g01_non_canonical_line_is_rejected(data: bytes) -> None:
    decode_json(data, label="a document")

    with pytest.raises(InvalidPlanError):
        decode_canonical_line(data, label="a line")


@pytest.mark.rules("A14", "A17")
@pytest.mark.parametrize(
    "value",
    [
        1,
        1.0,
        True,
        -0.0,
        2**53 + 1,
        2**63,
        2**64,
        10**400,
        1e-07,
        None,
        "",
        "a b",
        [],
        {},
        "a\u2028b\u2029c\x85d\x0be\rf",
    ],
)
def test_canonical_line_preserves_value_and_type(value: Any) -> None:
    decoded = decode_canonical_line(canonical_json_bytes({"a": value}), label="a line")["a"]

    assert (type(decoded), repr(decoded)) == (type(value), repr(value))


def test_suspicious_text_inside_strings_is_accepted() -> None:
    innocent = {"a": "\\u0000", "b": "[" * 500, "c": "9" * 5000, "d": "}{][", "e": 'quote " [ \\" {', "f": "NaN"}

    assert decode_canonical_line(canonical_json_bytes(innocent), label="a line") == innocent
    assert decode_json(json.dumps(innocent).encode(), label="a document") == innocent


def test_nesting_up_to_the_limit_passes() -> None:
    data = b"[" * MAX_NESTING + b"]" * MAX_NESTING

    assert decode_canonical_line(data, label="a line") == decode_json(data, label="a document")


def test_oversized_line_is_rejected() -> None:
    with pytest.raises(InvalidPlanError, match="exceeds the limit"):
        decode_canonical_line(b'"' + b"x" * MAX_LINE_BYTES + b'"', label="a line")


def test_longest_integer_is_accepted() -> None:
    longest = {"a": 10**MAX_INTEGER_DIGITS - 1}

    assert decode_canonical_line(canonical_json_bytes(longest), label="a line") == longest


@pytest.mark.rules("G12")
def test_g12_error_hides_document_text() -> None:
    for data in (
        b'{"password":"hunter2",}',
        b'{"a":"hunter2\\ud800"}',
        b'{"p":"hunter2","q":1,"q":2}',
        b'"hunter2\x00"',
    ):
        with pytest.raises(InvalidPlanError) as caught:
            decode_json(data, label="a document")
        assert "hunter2" not in str(caught.value)


JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers()
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\x00")),
    lambda inner: (
        st.lists(inner, max_size=4)
        | st.dictionaries(
            st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\x00")), inner, max_size=4
        )
    ),
    max_leaves=20,
)


@pytest.mark.rules("A14", "A17", "A19")
@given(JSON)
def test_every_canonical_value_survives_a_round_trip(value: Any) -> None:
    data = canonical_json_bytes(value)

    assert canonical_json_bytes(decode_canonical_line(data, label="a line")) == data
    assert canonical_json_bytes(decode_json(data, label="a document")) == data


@given(st.binary(max_size=60) | st.text().map(lambda text: text.encode("utf-8", "surrogatepass")))
def test_arbitrary_bytes_never_crash(data: bytes) -> None:
    for decode in (decode_json, decode_canonical_line):
        try:
            value = decode(data, label="bytes")
        except PlanArtifactError:
            continue
        assert decode_json(canonical_json_bytes(value), label="again") == value
