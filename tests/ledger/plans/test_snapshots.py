"""Snapshots keep every column and value, and their digest depends only on the logical rows."""

import hashlib
import io
import threading
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from ledger.plan import snapshots
from ledger.plan.errors import InvalidPlanError, SchemaMismatchError
from ledger.plan.manifest import SourceSnapshotRecord
from ledger.plan.saved import read_saved_plan
from ledger.plan.snapshots import ColumnType, SnapshotWriter, snapshot_digest
from tests.support.plans.artifacts import write_plan

COLUMNS = {column_type.name.lower(): column_type for column_type in ColumnType}


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "Device.parquet"


def write_rows(
    path: Path, rows: list[dict[str, Any]], columns: dict[str, ColumnType] = COLUMNS
) -> SourceSnapshotRecord:
    with SnapshotWriter(path, columns=columns) as writer:
        for number, row in enumerate(rows):
            writer.write(str(number), row)
        return writer.close()


@pytest.mark.rules("A74")
def test_digest_covers_rows_in_order_with_id_and_tombstone_but_not_the_time(path: Path) -> None:
    record = write_rows(path, [{"text": "b"}, {}], {"text": ColumnType.TEXT})

    rows = b'{"_source_id":"0","_tombstone":false,"text":"b"}\n{"_source_id":"1","_tombstone":false,"text":null}'
    assert (record.digest, record.row_count) == snapshot_digest(path) == (hashlib.sha256(rows).hexdigest(), 2)


@pytest.mark.parametrize(
    ("column", "values", "stored"),
    [
        ("json", [{"x": 1}, {"y": 2}, {}, [1], [1.0], [True]], ['{"x":1}', '{"y":2}', "{}", "[1]", "[1.0]", "[true]"]),
        ("integer", [2**53 + 1, None, 2**63 - 1, 0], [2**53 + 1, None, 2**63 - 1, 0]),
        ("text", ["", None, "NaN"], ["", None, "NaN"]),
        ("boolean", [None, False, True], [None, False, True]),
        ("text", [], []),
    ],
)
def test_mixed_values_and_empty_kinds_keep_every_value_and_column(
    path: Path, monkeypatch: pytest.MonkeyPatch, column: str, values: list[Any], stored: list[Any]
) -> None:
    monkeypatch.setattr(snapshots, "BATCH_ROWS", 2)
    record = write_rows(path, [{column: value} for value in values])

    table = pq.read_table(path)
    assert table.column_names == [*COLUMNS, "_source_id", "_tombstone", "_extract_ts"]
    assert table[column].to_pylist() == stored
    assert snapshot_digest(path) == (record.digest, len(values))


@pytest.mark.parametrize(("column", "value"), [("integer", 2.5), ("integer", True), ("integer", 2**63), ("text", 1)])
def test_value_that_a_column_would_alter_is_a_misfit(path: Path, column: str, value: Any) -> None:
    with SnapshotWriter(path, columns=COLUMNS) as writer:
        assert writer.list_invalid_fields({"json": value, "boolean": None, column: value}) == [column]

    assert list(path.parent.iterdir()) == []  # The writer was not closed.


def test_snapshot_is_read_without_threads_that_could_abort_the_exit(
    path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_rows(path, [{"text": "a"}])
    readers = set()

    class RecordingFile(io.BytesIO):
        def read(self, size: int | None = -1) -> bytes:
            readers.add(threading.get_ident())
            return super().read(size)

    monkeypatch.setattr(snapshots, "open_regular", lambda _: RecordingFile(path.read_bytes()))
    snapshot_digest(path)

    assert readers == {threading.get_ident()}


def test_field_cannot_have_a_reserved_name(path: Path) -> None:
    with pytest.raises(SchemaMismatchError, match="_tombstone"):
        write_rows(path, [], {"_tombstone": ColumnType.TEXT})


@pytest.mark.rules("A76")
def test_plan_whose_snapshot_lost_a_row_while_it_was_written_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write_batch = pq.ParquetWriter.write_batch
    monkeypatch.setattr(pq.ParquetWriter, "write_batch", lambda self, batch: write_batch(self, batch.slice(1)))

    run_dir, _ = write_plan(tmp_path, [], snapshot_rows={"0": "lost", "1": "kept"})

    assert [problem.code for problem in read_saved_plan(run_dir).problems] == ["source_snapshot"]


@pytest.mark.rules("A18", "A74")
def test_native_types_of_other_tools_are_digested_in_canonical_form(path: Path) -> None:
    pq.write_table(pa.table({"at": [datetime(2026, 1, 1, tzinfo=UTC)], "list": [[Decimal("1.10")]]}), path)

    row = b'{"at":"2026-01-01T00:00:00+00:00","list":["1.10"]}'
    assert snapshot_digest(path) == (hashlib.sha256(row).hexdigest(), 1)


@pytest.mark.parametrize(
    "table",
    [
        pa.table({"a": [b"bytes"]}),
        pa.table({"a": [float("nan")]}),
        pa.table([[1], [2]], names=["a", "a"]),
        pa.table({"a": pa.nulls(snapshots.MAX_ROWS + 1)}),
    ],
)
def test_hostile_table_is_refused(path: Path, table: pa.Table) -> None:
    pq.write_table(table, path)
    with pytest.raises(InvalidPlanError, match="Cannot use the snapshot"):
        snapshot_digest(path)


def test_small_file_that_expands_beyond_the_limit_is_invalid(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ledger.plan.snapshots.MAX_EXPANDED_BYTES", 100_000)
    pq.write_table(pa.table({"name": ["x" * 1000] * 1000}), tmp_path / "repeats.parquet")
    with pytest.raises(InvalidPlanError, match="more than 100,000 bytes"):
        snapshot_digest(tmp_path / "repeats.parquet")


@pytest.mark.parametrize(
    "table",
    [pa.table({"name": pa.array(["x" * 1000] * 1000).dictionary_encode()}), pa.table({"x" * 1000: pa.nulls(1000)})],
    ids=["dictionary", "column name"],
)
def test_limit_covers_text_that_a_batch_holds_only_once(
    path: Path, table: pa.Table, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ledger.plan.snapshots.MAX_EXPANDED_BYTES", 100_000)
    pq.write_table(table, path)
    with pytest.raises(InvalidPlanError, match="more than 100,000 bytes"):
        snapshot_digest(path)


def build_list(item: Any, count: int) -> pa.Array:
    """Return one row that repeats an item, without expanding it."""
    items = pa.DictionaryArray.from_arrays(pa.repeat(pa.scalar(0, pa.int8()), count), [item])
    return pa.ListArray.from_arrays([0, count], items)


@pytest.mark.parametrize(
    ("columns", "found"),
    [
        ({"a": build_list(1, 2_000_000)}, "lists that may take"),
        ({"a": build_list("x" * 100_000, 3000)}, "lists that may take"),
        ({"a": pa.array([[1]], pa.list_(pa.int8(), 1))}, "fixed size"),
        ({str(index): [1] for index in range(2001)}, "2,001 columns"),
    ],
)
def test_table_with_huge_rows_is_refused_before_they_are_read(
    path: Path, columns: dict[str, Any], found: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    pq.write_table(pa.table(columns), path, store_schema=found == "fixed size")
    monkeypatch.delattr(pq.ParquetFile, "iter_batches")
    with pytest.raises(InvalidPlanError, match=found):
        snapshot_digest(path)


def test_ordinary_lists_of_other_tools_are_valid(path: Path) -> None:
    rows = [{"tags": [f"{row:0200}", None], "peers": [{"id": row, "name": "a"}], "none": []} for row in range(2000)]
    pq.write_table(pa.Table.from_pylist(rows), path, row_group_size=1500)
    assert snapshot_digest(path)[1] == 2000
