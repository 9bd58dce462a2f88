"""Digesting snapshots in a subprocess with resource limits."""

from __future__ import annotations

import resource
import sys
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from ledger.core.resources import ResourceExhaustedError
from ledger.plan.storage.snapshot import ColumnType, SnapshotWriter
from ledger.plan.storage.snapshot_process import DigestResult, digest_in_process, digest_in_subprocess, digest_snapshots
from tests.support.plans.artifacts import GOLDEN

TOO_LARGE = "a table that cannot be read with 2,048 MiB of memory in 300 seconds"
TAGS = GOLDEN / "every-shape" / "A" / "BuiltinTag.parquet"


def bomb(path: Path) -> Path:
    """Write a 512-byte file that expands to 8 GiB."""
    text = pa.array(["x" * (8 * 1024 * 1024)])
    rows = pa.DictionaryArray.from_arrays(pa.array([0] * 1_000, pa.int32()), text)
    pq.write_table(
        pa.table({"a": rows}),
        path,
        compression="zstd",
        dictionary_pagesize_limit=64 * 1024 * 1024,
        store_schema=False,
        write_statistics=False,
    )
    return path


@pytest.mark.rules("A74", "A76")
def test_results_follow_path_order(tmp_path: Path) -> None:
    (tmp_path / "torn").write_bytes(TAGS.read_bytes()[:100])
    paths = [TAGS, tmp_path / "torn", tmp_path / "gone", TAGS]
    good, torn, gone, again = digest_in_subprocess(paths)
    assert good == again == digest_in_process(TAGS)
    assert (good.rows, good.problem) == (3, "")
    assert torn == DigestResult(problem="bytes that are not a Parquet table (ArrowInvalid)")
    assert (gone.problem, gone.unreadable) == ("no such file", True)
    assert digest_in_subprocess([]) == []


@pytest.mark.rules("A76", "A92")
@pytest.mark.slow
def test_decompression_bomb_is_reported(tmp_path: Path) -> None:
    assert bomb(tmp_path / "bomb").stat().st_size < 2_000
    big, good = digest_in_subprocess([tmp_path / "bomb", TAGS])
    assert big.problem == TOO_LARGE
    assert good.rows == 3


@pytest.mark.rules("A76", "A92")
def test_crash_blames_current_file_and_skips_the_rest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    dying = tmp_path / "python"
    # Reports the first file, then crashes on the second.
    dying.write_text('#!/bin/sh\necho ready\necho \'{"digest": "d", "rows": 1}\'\nkill -SEGV $$\n', encoding="utf-8")
    dying.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(dying))
    first, second, third = digest_in_subprocess([TAGS, TAGS, TAGS])
    assert first == DigestResult("d", 1)
    assert second.problem == TOO_LARGE
    assert "another snapshot" in third.problem


def test_startup_failure_is_resource_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "executable", str(tmp_path / "no python"))
    with pytest.raises(ResourceExhaustedError, match="No such file"):
        digest_in_subprocess([TAGS])
    monkeypatch.setattr(sys, "executable", "/bin/false")
    with pytest.raises(ResourceExhaustedError, match="during startup"):
        digest_in_subprocess([TAGS])


@pytest.mark.rules("G12")
def test_g12_subprocess_is_isolated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "json.py").write_text("raise SystemExit('imported from the working folder')", encoding="utf-8")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("INFRAHUB_API_TOKEN", "canary")
    assert digest_in_subprocess([TAGS])[0].rows == 3
    spy = tmp_path / "spy"
    spy.write_text(f"#!/bin/sh\nenv > {tmp_path}/seen\necho ready\n", encoding="utf-8")
    spy.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(spy))
    digest_in_subprocess([TAGS])
    assert "canary" not in (tmp_path / "seen").read_text(encoding="utf-8")


@pytest.mark.parametrize(
    ("table", "problem"),
    [
        (pa.table({"a": pa.nulls(20_000_001, pa.int8())}), "20,000,001 rows (the limit is 20,000,000)"),
        (pa.Table.from_arrays([pa.array([1])] * 2, names=["a", "a"]), "duplicate column names"),
        (pa.table({"a": pa.array([2**62], pa.timestamp("us"))}), "columns that cannot be read (OverflowError)"),
    ],
    ids=["rows", "names", "times"],
)
def test_invalid_table_is_described(tmp_path: Path, table: pa.Table, problem: str) -> None:
    pq.write_table(table, tmp_path / "x.parquet")
    assert digest_in_process(tmp_path / "x.parquet") == DigestResult(problem=problem)


def test_limits_do_not_affect_parent() -> None:
    before = resource.getrlimit(resource.RLIMIT_AS), resource.getrlimit(resource.RLIMIT_CPU)
    digest_in_subprocess([TAGS])
    assert (resource.getrlimit(resource.RLIMIT_AS), resource.getrlimit(resource.RLIMIT_CPU)) == before


@pytest.mark.rules("A76")
def test_own_snapshot_needs_no_subprocess_until_it_changes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "executable", "/bin/false")
    path = tmp_path / "BuiltinTag.parquet"
    with SnapshotWriter(path, kind="BuiltinTag", columns={"name": ColumnType.TEXT}) as writer:
        writer.write("1", {"name": "red"})
        writer.close()
    assert digest_snapshots([path]) == [digest_in_process(path)]

    path.write_bytes(path.read_bytes().replace(b"red", b"tan"))
    with pytest.raises(ResourceExhaustedError, match="during startup"):
        digest_snapshots([path])
