"""Corpus cases for invalid operation lines."""

from __future__ import annotations

import json

from tests.security.fuzz.artifacts.checker import CANARY
from tests.security.fuzz.artifacts.corpus.damage import (
    TAG_LINE,
    DamageCase,
    with_changes,
    with_line,
    with_operations,
    with_records,
    with_value,
)
from tests.security.fuzz.artifacts.files import encode, encode_lines
from tests.security.fuzz.artifacts.plans import record, reference

_A, _B = (record("create", "BuiltinTag", {"name": name}) for name in "ab")
_FIRST, _SECOND = sorted((_A, _B), key=lambda item: str(item["operation_id"]))

JSON_TEXTS = (
    DamageCase("a byte order mark", with_operations(b"\xef\xbb\xbf" + encode(_A) + b"\n"), "byte-order-mark"),
    DamageCase(
        "carriage returns",
        with_operations(encode_lines([_FIRST, _SECOND]).replace(b"\n", b"\r\n")),
        "carriage-return",
    ),
    DamageCase("UTF-16", with_operations(encode(_A).decode().encode("utf-16-le") + b"\n"), "null-character"),
    DamageCase("no last newline", with_operations(encode(_A), operations_count=1), "unterminated-line"),
    DamageCase("a blank line", with_operations(encode(_FIRST) + b"\n\n" + encode(_SECOND) + b"\n"), "blank-line"),
    DamageCase("zeros", with_operations(b"\x00" * 4096, operations_count=1), "unterminated-line"),
    DamageCase("an invalid byte", with_value(b'"\xff"'), "invalid-utf8"),
    DamageCase("a raw surrogate", with_value(b'"\xed\xa0\x80"'), "invalid-utf8"),
    DamageCase("an escaped surrogate", with_value(b'"\\ud800"'), "lone-surrogate"),
    DamageCase("a raw U+0000", with_value(b'"a\x00b"'), "null-character"),
    DamageCase("an escaped U+0000", with_value(b'"a\\u0000b"'), "null-character"),
    DamageCase("NaN", with_value(b"NaN"), "non-finite-number"),
    DamageCase("minus infinity", with_value(b"-Infinity"), "non-finite-number"),
    DamageCase("1e400", with_value(b"1e400"), "non-finite-number"),
    DamageCase("5 000 digits", with_value(b"9" * 5000), "integer-too-long"),
    DamageCase("one digit too many", with_value(b"9" * 641), "integer-too-long"),
    DamageCase("10^400", with_value(b"1" + b"0" * 400), "SchemaMismatchError"),
    DamageCase("100 000 lists", with_value(b"[" * 100_000 + b"]" * 100_000), "nesting-too-deep"),
    DamageCase("100 000 objects", with_value(b'{"a":' * 100_000 + b"1" + b"}" * 100_000), "nesting-too-deep"),
    DamageCase("66 levels", with_value(b"[" * 66 + b"]" * 66), "UnserializablePayloadValueError"),
    DamageCase("a key twice at depth", with_value(b'{"a":[{"b":1,"b":1}]}'), "duplicate-json-key"),
    DamageCase("a key twice", with_line(TAG_LINE[:-1] + b',"tier":0}'), "duplicate-json-key"),
    DamageCase("half a record", with_line(TAG_LINE[:40]), "malformed-json"),
    DamageCase("two records", with_line(encode(_FIRST) + encode(_SECOND)), "malformed-json"),
    DamageCase("a comment", with_line(encode(_A) + b" // really"), "malformed-json"),
    DamageCase("blanks between", with_line(json.dumps(_A, sort_keys=True).encode()), "NonCanonicalLineError"),
    DamageCase("unsorted keys", with_line(json.dumps(_A, separators=(",", ":")).encode()), "NonCanonicalLineError"),
    DamageCase("an escaped letter", with_value(b'"\\u0061"'), "NonCanonicalLineError"),
    DamageCase("1E2", with_value(b"1E2"), "NonCanonicalLineError"),
    DamageCase("minus zero", with_value(b"-0"), "NonCanonicalLineError"),
)

RECORDS = (
    DamageCase("no record but a list", with_records([]), "PlanOperationInvalidError"),
    DamageCase("no record but null", with_records(None), "PlanOperationInvalidError"),
    DamageCase("nothing in a record", with_records({}), "PlanOperationInvalidError"),
    DamageCase("an unknown key", with_records({**_A, "comment": "x"}), "PlanOperationInvalidError"),
    DamageCase(
        "a thousand unknown keys",
        with_records({**_A, **{f"k{n}": n for n in range(1000)}}),
        "PlanOperationInvalidError",
    ),
    DamageCase("an unknown action", with_changes(0, action="upsert"), "UnsupportedOperationActionError"),
    DamageCase("an action of coverage alone", with_changes(0, action="none"), "UnsupportedOperationActionError"),
    DamageCase("a tier of text", with_changes(0, tier="0"), "PlanOperationInvalidError"),
    DamageCase("a tier of true", with_changes(0, tier=True), "PlanOperationInvalidError"),
    DamageCase("a tier of 1.0", with_changes(0, tier=1.0), "PlanOperationInvalidError"),
    DamageCase("a negative tier", with_changes(0, tier=-1), "PlanOperationInvalidError"),
    DamageCase("no identity", with_changes(0, identity={}), "PlanOperationInvalidError"),
    DamageCase("an identity that is not written", with_changes(0, identity={"name": "x"}), "PlanOperationInvalidError"),
    DamageCase(
        "an identity of another type",
        with_changes(0, identity={"name": 1}, payload={"name": True}),
        "PlanOperationInvalidError",
    ),
    DamageCase("an empty kind", with_changes(0, kind=""), "PlanOperationInvalidError"),
    DamageCase(
        "an id of something else", with_records({**_A, "operation_id": _B["operation_id"]}), "PlanOperationInvalidError"
    ),
    DamageCase(
        "an id in capitals", with_records({**_A, "operation_id": "op_" + "F" * 16}), "PlanOperationInvalidError"
    ),
    DamageCase(
        "an id with a newline",
        with_records({**_A, "operation_id": f"{_A['operation_id']}\n"}),
        "PlanOperationInvalidError",
    ),
    DamageCase("one operation twice", with_records(_A, _A), "DuplicateOperationIdError"),
    DamageCase("one operation in two tiers", with_records(_A, {**_A, "tier": 1}), "DuplicateOperationIdError"),
    DamageCase("the wrong order", with_records(_SECOND, _FIRST), "OperationOrderError"),
    DamageCase("a tier before a lower one", with_records({**_FIRST, "tier": 1}, _SECOND), "OperationOrderError"),
    DamageCase("a create with a recorded id", with_changes(0, destination_id="x"), "PlanOperationInvalidError"),
    DamageCase("an update without one", with_changes(4, destination_id=...), "PlanOperationInvalidError"),
    DamageCase("an update with a blank one", with_changes(4, destination_id="\u2003"), "PlanOperationInvalidError"),
    DamageCase("a null in place of nothing", with_changes(4, relationships=None), "PlanOperationInvalidError"),
    DamageCase("a delete that writes", with_changes(5, payload={"name": "old"}), "PlanOperationInvalidError"),
    DamageCase("a create without a payload", with_changes(0, payload=...), "PlanOperationInvalidError"),
    DamageCase("an empty list of relationships", with_changes(0, relationships=[]), "PlanOperationInvalidError"),
    DamageCase(
        "a relationship twice",
        with_changes(3, relationships=[reference("rack", "LabRack", {"name": "r"})] * 2),
        "PlanOperationInvalidError",
    ),
    DamageCase(
        "two peers for one",
        with_changes(3, relationships=[{**reference("site", "LabSite"), "peers": [{"name": "a"}, {"name": "b"}]}]),
        "PlanOperationInvalidError",
    ),
    DamageCase(
        "peers out of order",
        with_changes(3, relationships=[reference("tags", "BuiltinTag", {"name": "b"}, {"name": "a"}, many=True)]),
        "PlanOperationInvalidError",
    ),
    DamageCase(
        "a peer without identity",
        with_changes(3, relationships=[reference("tags", "BuiltinTag", {}, many=True)]),
        "PlanOperationInvalidError",
    ),
    DamageCase(
        "a field with two sources", with_changes(3, payload={"name": "sw1", "site": "dc1"}), "PlanOperationInvalidError"
    ),
    DamageCase("a kind that is unknown", with_changes(0, kind="\u202eNoKind\x1b[2J"), "SchemaMismatchError"),
    DamageCase("a kind of 100 000 letters", with_changes(0, kind="K" * 100_000), "SchemaMismatchError"),
    DamageCase("a generic", with_changes(0, kind="LabPlace"), "SchemaMismatchError"),
    DamageCase(
        "a field that is unknown", with_changes(0, payload={"name": "prod", "\x1b]0;x\x07": 1}), "SchemaMismatchError"
    ),
    DamageCase("a password", with_changes(3, payload={"name": "sw1", "secret": CANARY}), "SecretValueRefusedError"),
    DamageCase(
        "a value from a pool",
        with_changes(3, payload={"name": "sw1", "mtu": {"from_pool": "p"}}),
        "SchemaMismatchError",
    ),
    DamageCase(
        "a create without a key",
        with_changes(0, kind="LabNote", identity={"text": "x"}, payload={"text": "x"}),
        "UnkeyedCreateRefusedError",
    ),
    DamageCase(
        "a blank key",
        with_changes(0, identity={"name": " "}, payload={"name": " "}),
        "UnaccountedIdentityComponentError",
    ),
    DamageCase(
        "two spellings of one address",
        with_records(
            *sorted(
                (record("create", "LabAddress", {"address": text}) for text in ("10.0.0.1", "10.0.0.1/32")),
                key=lambda item: str(item["operation_id"]),
            )
        ),
        "DestinationIdentityCollisionError",
    ),
)
