# mypy: ignore-errors
"""Line-level parsing of the operations file."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from ledger.plan.artifact.operations import parse_operations

from ledger.plan import canonical as decode
from ledger.plan.canonical import MAX_COUNTED, MAX_FAULTS
from ledger.plan.errors import InvalidPlanError
from ledger.plan.files import OPERATIONS_FILE
from ledger.plan.model import PlannedOperation
from ledger.plan.read import load_plan_artifact
from tests.support.plans.artifacts import line, manifest_document, operation, raw_run, record, tags, write_plan
from tests.support.plans.lines import A, B, load_faults


@pytest.mark.rules("A92", "G11")
def test_parsing_stops_after_too_many_errors(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    decoded: list[bytes] = []

    def spy(line: bytes, *, label: str) -> Any:
        decoded.append(line)
        return decode.decode_canonical_line(line, label=label)

    monkeypatch.setattr("ledger.plan.artifact.operations.decode_canonical_line", spy)
    data = b"{}\n" * (2 * MAX_COUNTED)
    with pytest.raises(InvalidPlanError, match="the rest of the file was not checked") as caught:
        load_plan_artifact(raw_run(tmp_path, data, manifest_document(data)))
    assert caught.value.checked == f"the {2 * MAX_COUNTED} lines of plan/operations.jsonl"
    assert MAX_COUNTED <= len(decoded) < MAX_COUNTED + 1_000


@pytest.mark.rules("A41", "A44", "P52")
@pytest.mark.parametrize(("version", "with_id"), [(3, False), (2, True)])
def test_update_has_destination_id_only_in_format_3(tmp_path: Path, version: int, with_id: bool) -> None:
    values = record("update")
    if not with_id:
        del values["destination_id"]

    assert load_faults(tmp_path, line(values), format_version=version) == ["PlanOperationInvalidError"]


LINE_FAULTS: dict[str, tuple[bytes, list[str]]] = {
    "a carriage return": (A[:-1] + b"\r\n", ["carriage-return"]),
    "a blank line first": (b"\n" + A, ["blank-line"]),
    "a blank line last": (A + b"\n", ["blank-line"]),
    "a line of blanks": (A + b"  \n", ["blank-line"]),
    "a missing last newline": (A + B[:-1], ["unterminated-line"]),
    "a cut last line": (A + B[:40], ["unterminated-line"]),
    "a byte order mark": (b"\xef\xbb\xbf" + A, ["byte-order-mark"]),
    "a byte order mark in the middle": (A + b"\xef\xbb\xbf" + B, ["byte-order-mark"]),
    "another order": (B + A, ["OperationOrderError"]),
    "one operation twice": (A + A, ["DuplicateOperationIdError"]),
    "one operation twice, apart": (A + B + A, ["DuplicateOperationIdError"]),
    "one operation in two tiers": (A + line(record(identity={"name": "a"}, tier=1))
                                   + line(record(identity={"name": "b"}, tier=1))
                                   + line(record(identity={"name": "c"}, tier=1)), ["DuplicateOperationIdError"]),
    "a lower tier after a higher": (line(record(identity={"name": "x"}, tier=1)) + A, ["OperationOrderError"]),
    "no object": (b"[]\n", ["PlanOperationInvalidError"]),
    "null": (b"null\n", ["PlanOperationInvalidError"]),
    "an unknown key": (line(record(comment="x")), ["PlanOperationInvalidError"]),
    "a coerced tier": (line(record(tier="0")), ["PlanOperationInvalidError"]),
    "a blank in the line": (A.replace(b":", b": ", 1), ["NonCanonicalLineError"]),
    "a duplicate key": (A.replace(b'{"action"', b'{"action":"create","action"', 1), ["duplicate-json-key"]),
    "deep nesting": (line(record(payload={"name": "prod", "x": []})).replace(b"[]", b"[" * 100_000 + b"]" * 100_000),
                     ["nesting-too-deep"]),
    "a long integer": (line(record(payload={"name": "prod", "x": 1})).replace(b'"x":1', b'"x":' + b"1" * 5000),
                       ["integer-too-long"]),
    "NaN": (line(record(payload={"name": "prod", "x": 1})).replace(b'"x":1', b'"x":NaN'), ["non-finite-number"]),
    "several faults": (b"\n" + A[:-1] + b"\r\n" + b"{}\n" + b"nonsense\n",
                       ["blank-line", "carriage-return", "PlanOperationInvalidError", "malformed-json"]),
}  # fmt: skip


@pytest.mark.rules("A14", "A15", "A30", "A55", "C13", "C14", "C15", "C31", "P104", "G11")
@pytest.mark.parametrize(("operations", "names"), LINE_FAULTS.values(), ids=LINE_FAULTS)
def test_g11_every_invalid_line_is_reported(tmp_path: Path, operations: bytes, names: list[str]) -> None:
    count = len(operations.split(b"\n")) - (1 if operations.endswith(b"\n") else 0)

    assert load_faults(tmp_path, operations, operations_count=count) == names


@pytest.mark.rules("A55", "C15", "G11")
def test_duplicate_across_tiers_is_reported(tmp_path: Path) -> None:
    again = sorted((planned.line() for planned in tags("a", "x", "y", tier=1)), key=lambda item: item.split(b"op_")[1])
    (repeated,) = (number for number, item in enumerate(again, start=2) if b'"name":"a"' in item)
    operations = tags("a")[0].line() + b"".join(again)
    run_dir = raw_run(tmp_path, operations)

    with pytest.raises(InvalidPlanError) as caught:
        load_plan_artifact(run_dir)
    (finding,) = caught.value.findings
    assert (finding.code, finding.checked) == ("DuplicateOperationIdError", f"line {repeated} of {OPERATIONS_FILE}")


@pytest.mark.rules("A15", "C13")
def test_only_the_line_feed_ends_a_line(tmp_path: Path) -> None:
    text = "a\u2028b\u2029c\x85d\x0be\x0cf\rg\x1ch\x1di\x1ej"
    planned = operation(payload={"name": "prod", "description": text})
    run_dir = raw_run(tmp_path, planned.line())

    artifact = load_plan_artifact(run_dir)
    assert artifact.operations == (planned,)
    assert artifact.lines == (planned.line(),)


@pytest.mark.rules("A24", "C16", "P105", "P119")
def test_unknown_action_takes_precedence(tmp_path: Path) -> None:
    operations = line(record(comment=1)) + line({**record(), "action": "purge"})
    run_dir = raw_run(tmp_path, operations)

    with pytest.raises(InvalidPlanError, match="'purge'") as caught:
        load_plan_artifact(run_dir)
    assert [item.code for item in caught.value.findings] == [
        "PlanOperationInvalidError",
        "InvalidPlanError",
    ]


def test_findings_are_capped(tmp_path: Path) -> None:
    operations = b"{}\n" * (MAX_FAULTS * 3)
    run_dir = raw_run(tmp_path, operations)

    with pytest.raises(InvalidPlanError) as caught:
        load_plan_artifact(run_dir)
    assert len(caught.value.findings) == MAX_FAULTS
    assert f"and {MAX_FAULTS * 3 - 3} more" in str(caught.value)


@pytest.mark.rules("A30", "C14", "P120")
def test_operations_keep_stored_order(tmp_path: Path) -> None:
    operations = [*tags("x", "y", "z", tier=1), *tags("a", "b", tier=0), *tags("m", tier=10)]
    run_dir, _ = write_plan(tmp_path, operations)

    artifact = load_plan_artifact(run_dir)
    stored = [(item.tier, item.operation_id) for item in artifact.operations]
    assert stored == sorted((item.tier, item.operation_id) for item in operations)
    assert artifact.lines == tuple(item.line() for item in artifact.operations)
    assert b"".join(artifact.lines) == artifact.raw.operations.read()


PLAIN_TEXT = st.text(st.characters(exclude_categories=["Cs"], exclude_characters="\x00"), max_size=8)


VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False, allow_infinity=False) | PLAIN_TEXT,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(PLAIN_TEXT, inner, max_size=3),
    max_leaves=8,
)


@pytest.mark.rules("A14", "A17", "A19", "A22", "A30", "A53", "A77")
@given(
    st.lists(
        st.tuples(st.dictionaries(PLAIN_TEXT, VALUES, min_size=1, max_size=3), VALUES, st.integers(0, 3)), max_size=6
    )
)
def test_operations_round_trip(drawn: list[tuple[dict[str, Any], Any, int]]) -> None:
    planned: dict[str, PlannedOperation] = {}
    for identity, extra, tier in drawn:
        payload = {"an extra field": extra, **identity}
        item = operation(identity=identity, payload=payload, tier=tier)
        planned.setdefault(item.operation_id, item)
    ordered = sorted(planned.values(), key=lambda item: (item.tier, item.operation_id))

    operations, lines = parse_operations(b"".join(item.line() for item in ordered), format_version=3)
    assert list(operations) == ordered
    assert list(lines) == [item.line() for item in ordered]


@pytest.mark.rules("G12")
def test_g12_error_hides_values(tmp_path: Path) -> None:
    bad = line(record(payload={"name": "prod", "password": "hunter2"}, tier="hunter2", extra="hunter2"))
    run_dir = raw_run(tmp_path, bad + b'{"password":"hunter2"\n')

    with pytest.raises(InvalidPlanError) as caught:
        load_plan_artifact(run_dir)
    error: BaseException | None = caught.value
    while error is not None:
        assert "hunter2" not in str(error)
        error = error.__cause__ or error.__context__
    assert all("hunter2" not in str(item) for item in caught.value.findings)
