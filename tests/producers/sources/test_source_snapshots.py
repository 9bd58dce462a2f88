"""Snapshots preserve every column and value, or the plan is refused."""

import json
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any
from unittest import mock

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from ledger.core.exit_codes import ExitCode
from ledger.plan.report import list_occurrences
from producers.errors import PlanRefusedError
from producers.planner.result import Plan
from tests.support.fakes.memory_source import MemorySource
from tests.support.harness.pipeline import Pipeline, operations
from tests.support.plans.planning import Rows, entry, mapped, write_config

TAGS = entry("LabTag", "tags", ["name"], mapped("name"))
PARTS = entry("LabPart", "parts", ["first", "second"], mapped("first"), mapped("second"), mapped("notes"))
DEVICES = entry(
    "LabDevice",
    "devices",
    ["name"],
    *map(mapped, ("name", "settings", "labels", "height", "enabled", "since", "notes")),
    {"name": "site", "static": "dc1", "reference": "LabSite"},
)
METADATA_COLUMNS = {"_source_id", "_tombstone", "_extract_ts"}


def read_snapshot_rows(run: Plan, kind: str, side: str = "A") -> list[dict[str, Any]]:
    """Return a snapshot's rows without the metadata columns."""
    rows = pq.read_table(run.run_dir / side / f"{kind}.parquet").to_pylist()
    return [{name: value for name, value in row.items() if name not in METADATA_COLUMNS} for row in rows]


def devices(*rows: dict[str, Any]) -> Rows:
    return {"devices": [{"id": number, "name": f"d{number}", **row} for number, row in enumerate(rows)]}


@pytest.mark.rules("A61", "A74", "C4")
@pytest.mark.parametrize("order", [1, -1])
async def test_snapshot_has_columns_from_all_rows(pipeline: Pipeline, order: int) -> None:
    pipeline.add("LabSite", name="dc1")
    rows = devices({}, {"height": 10}, {"notes": "n"}, {"settings": {"a": 1}}, {"labels": []}, {"enabled": False})
    run = await pipeline.plan({"devices": rows["devices"][::order]}, [DEVICES])
    by_name = {row["name"]: row for row in read_snapshot_rows(run, "LabDevice")}
    assert {frozenset(row) for row in by_name.values()} == {frozenset(field["name"] for field in DEVICES["fields"])}
    assert [by_name["d1"]["height"], by_name["d2"]["notes"], by_name["d3"]["settings"]] == [10, "n", '{"a":1}']
    assert [by_name["d4"]["labels"], by_name["d5"]["enabled"], by_name["d0"]["height"]] == ["[]", False, None]


@pytest.mark.rules("A61", "A74", "C4")
async def test_empty_row_and_empty_kind_keep_all_columns(pipeline: Pipeline) -> None:
    loaded = write_config(pipeline.folder, {"parts": [], "tags": [{}, {"id": 1, "name": "t"}]}, [TAGS, PARTS])
    run = await pipeline.plan_loaded(loaded, continue_on_error=True)
    assert read_snapshot_rows(run, "LabTag") == [{"name": None}, {"name": "t"}]
    empty = pq.read_table(run.run_dir / "A" / "LabPart.parquet")
    assert empty.num_rows == 0
    assert set(empty.column_names) == {"first", "second", "notes"} | METADATA_COLUMNS
    assert [record.row_count for record in run.manifest.source_snapshot] == [0, 2]


@pytest.mark.rules("A74", "C4", "G11")
@pytest.mark.parametrize("loss", ["a column", "a value", "a row"])
async def test_plan_with_a_lossy_snapshot_is_not_applied(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch, loss: str
) -> None:
    class LossyWriter(pq.ParquetWriter):  # type: ignore[misc]  # pyarrow has no types
        """A Parquet writer that silently drops data."""

        def __init__(self, where: Any, schema: Any) -> None:
            self.kept = schema.remove(schema.get_field_index("notes")) if loss == "a column" else schema
            super().__init__(where, self.kept)

        def write_batch(self, batch: Any) -> None:
            table = pa.Table.from_batches([batch])
            if loss == "a row":
                table = table.slice(1)
            if loss == "a value":
                index = table.schema.get_field_index("notes")
                table = table.set_column(index, "notes", pa.nulls(table.num_rows, pa.string()))
            super().write_table(table.select(self.kept.names))

    # Only the snapshots get it. The table of the plan has a Parquet writer too.
    monkeypatch.setattr("ledger.plan.snapshots.pq", mock.Mock(wraps=pq, ParquetWriter=LossyWriter))
    rows = {"parts": [{"id": n, "first": str(n), "second": "x", "notes": "kept"} for n in range(3)]}
    run = await pipeline.plan(rows, [PARTS])
    assert (await pipeline.apply(run)).exit_code is ExitCode.REFUSED
    assert pipeline.content() == []


VALUES: dict[str, tuple[str, list[Any], list[Any]]] = {
    "keys of nested objects": ("settings", [{"x": 1}, {"y": 2}, {}], ['{"x":1}', '{"y":2}', "{}"]),
    "numbers of two types": ("settings", [[1], [2.5], [1.0]], ["[1]", "[2.5]", "[1.0]"]),
    "numbers beside null": ("height", [2**53 + 1, None, 2**63 - 1, 0], [2**53 + 1, None, 2**63 - 1, 0]),
    "true and one": ("labels", [[True], [1], ["1"]], ["[true]", "[1]", '["1"]']),
    "dates and times": (
        "since",
        [date(2026, 1, 1), datetime(2026, 1, 1, 10, tzinfo=UTC), datetime(2026, 1, 1, 10), "2026-01-01T10:00Z"],
        ["2026-01-01", "2026-01-01T10:00:00+00:00", "2026-01-01T10:00:00", "2026-01-01T10:00Z"],
    ),
    "texts": ("notes", ["", None, "NaN", "null", "a\u2028", "é"], [None, None, "NaN", "null", "a\u2028", "é"]),
    "exact decimals": ("notes", [Decimal("1.10"), Decimal("1E+2")], ["1.10", "1E+2"]),
    "flags beside null": ("enabled", [None, False, True], [True, False, True]),
}


@pytest.mark.rules("A20", "A74", "A76")
async def test_mixed_values_round_trip(pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch) -> None:
    pipeline.add("LabSite", name="dc1")
    cases = [(field, value, kept[n]) for field, inputs, kept in VALUES.values() for n, value in enumerate(inputs)]
    MemorySource(devices(*({field: value} for field, value, _ in cases))).install(monkeypatch)
    run = await pipeline.plan({}, [DEVICES])
    expected = [kept for _, _, kept in cases]
    assert _get_cells(read_snapshot_rows(run, "LabDevice"), cases) == expected
    # The plan, the destination and its next snapshot all have the same values.
    planned = {op.identity["name"]: op.payload or {} for op in operations(run)}
    assert (await pipeline.apply(run)).exit_code is ExitCode.DONE
    for number, (field, _, _) in enumerate(cases):
        stored = pipeline.values("LabDevice", name=f"d{number}")[field]
        default = True if field == "enabled" else None
        assert json.dumps(stored) == json.dumps(planned[f"d{number}"].get(field, default))
    second_run = await pipeline.plan({}, [DEVICES])
    assert operations(second_run) == []
    assert _get_cells(read_snapshot_rows(second_run, "LabDevice", "B"), cases) == expected


def _get_cells(rows: list[dict[str, Any]], cases: list[tuple[str, Any, Any]]) -> list[Any]:
    """Return the snapshot value of each case, in order."""
    by_name = {row["name"]: row for row in rows}
    return [by_name[f"d{number}"][field] for number, (field, _, _) in enumerate(cases)]


INVALID_VALUES = [
    ("height", 2.5, "2.5"),
    ("height", "ten", "text"),
    ("height", True, "boolean"),
    ("height", 2**63, "64 bits"),
    ("notes", b"x", "bytes"),
    ("notes", 1.5, "fraction"),
    ("notes", ["x"], "list"),
    ("notes", object(), "object"),
    ("notes", 1j, "complex"),
    ("enabled", 2, "whole number"),
    ("settings", "{", "text"),
    ("settings", {"a": b"x"}, "bytes"),
    ("settings", {"a": {1, 2}}, "set"),
    ("labels", [float("nan")], "float"),
    ("labels", {"0": "x"}, "mapping"),
    ("since", 1767225600, "whole number"),
]


@pytest.mark.rules("A20", "A74", "G11")
async def test_unsupported_value_error_names_kind_and_field(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch
) -> None:
    pipeline.add("LabSite", name="dc1")
    MemorySource(devices({}, *({field: value} for field, value, _ in INVALID_VALUES), {})).install(monkeypatch)
    with pytest.raises(PlanRefusedError) as caught:
        await pipeline.plan({}, [DEVICES])
    assert caught.value.exit_code is ExitCode.REFUSED
    findings = list_occurrences(caught.value.findings)
    messages = {number: str(f) for f in findings for number in range(18) if f"id {number})" in str(f)}
    messages |= {number: str(f) for f in findings for number in range(18) if f"'d{number}'" in str(f)}
    assert len(findings) == len(INVALID_VALUES)
    for number, (field, _, detail) in enumerate(INVALID_VALUES, start=1):
        assert all(fragment in messages[number] for fragment in ("LabDevice", field, detail)), messages[number]
    assert pipeline.saved_plans() == []
    # With continue_on_error, the valid rows are still planned.
    run = await pipeline.plan({}, [DEVICES], continue_on_error=True)
    assert (run.counts["create"], run.counts["skip"]) == (2, len(INVALID_VALUES))
