"""The row count guard keeps a truncated source from causing mass deletes."""

from __future__ import annotations

from pathlib import Path

import pytest

from producers.errors import PlanRefusedError, RunDirectoryError
from producers.planner.row_counts import count_snapshot_rows, require_no_rowcount_drop
from producers.run_directory import ROWCOUNTS_FILE, read_rowcounts, write_rowcounts
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import Rows, entry, mapped, plan, write_config

TAGS = entry("BuiltinTag", "tags", ["name"], mapped("name"))


def _make_rows(count: int) -> Rows:
    return {"tags": [{"id": n, "name": f"t{n}"} for n in range(count)]}


@pytest.mark.rules("C55", "G11")
@pytest.mark.parametrize(
    ("current", "before", "blocked"),
    [(0, 1, True), (4, 10, True), (5, 10, False), (7, 14, False), (6, 14, True), (0, 0, False)],
)
def test_ff02_drop_below_half_blocks_planning(current: int, before: int, blocked: bool) -> None:
    if blocked:
        with pytest.raises(PlanRefusedError, match="--allow-rowcount-drop"):
            require_no_rowcount_drop({"BuiltinTag": current}, {"BuiltinTag": before})
    else:
        require_no_rowcount_drop({"BuiltinTag": current}, {"BuiltinTag": before})


def test_error_lists_each_mapped_kind_that_dropped() -> None:
    with pytest.raises(PlanRefusedError) as caught:
        require_no_rowcount_drop({"A": 1, "B": 9, "C": 2}, {"A": 10, "B": 10, "C": 10, "D": 10})
    assert [finding.checked for finding in caught.value.findings] == ["the rows of A", "the rows of C"]
    require_no_rowcount_drop({"A": 1}, None)


def test_drop_can_be_allowed_per_kind() -> None:
    rows, before = {"A": 1, "B": 1}, {"A": 10, "B": 10}
    with pytest.raises(PlanRefusedError) as caught:
        require_no_rowcount_drop(rows, before, allowed={"A"})
    assert [finding.checked for finding in caught.value.findings] == ["the rows of B"]
    require_no_rowcount_drop(rows, before, allowed={"A", "B"})


def test_g11_drop_error_has_single_next_action() -> None:
    with pytest.raises(PlanRefusedError) as caught:
        require_no_rowcount_drop({"A": 1}, {"A": 10})
    assert {finding.next_action for finding in caught.value.findings} == {caught.value.next_action}
    assert "--allow-rowcount-drop-of KIND" in caught.value.next_action


@pytest.mark.rules("C3", "C55", "A61")
async def test_ff02_previous_manifest_provides_baseline(tmp_path: Path) -> None:
    first = await plan(write_config(tmp_path, _make_rows(10), [TAGS]), FakeDestination(), tmp_path)
    baseline = count_snapshot_rows(first.manifest.source_snapshot)
    assert baseline == {"BuiltinTag": 10}
    dropped = write_config(tmp_path, _make_rows(4), [TAGS])
    with pytest.raises(PlanRefusedError) as caught:
        await plan(dropped, FakeDestination(), tmp_path, baseline=baseline)
    assert [finding.code for finding in caught.value.findings] == ["RowCountDropError"]
    assert len(list(tmp_path.glob("small/*/plan"))) == 1
    allowed = await plan(dropped, FakeDestination(), tmp_path, baseline=baseline, allow_rowcount_drop=True)
    assert allowed.counts["create"] == 4


@pytest.mark.rules("C3", "C50")
async def test_rowcounts_file_is_fallback_baseline(tmp_path: Path) -> None:
    sync_dir = tmp_path / "small"
    sync_dir.mkdir()
    write_rowcounts(sync_dir, {"BuiltinTag": 10})
    assert read_rowcounts(sync_dir) == {"BuiltinTag": 10}
    loaded = write_config(tmp_path, _make_rows(4), [TAGS])
    with pytest.raises(PlanRefusedError):
        await plan(loaded, FakeDestination(), tmp_path)
    # The ledger's baseline takes precedence over the file.
    assert (await plan(loaded, FakeDestination(), tmp_path, baseline={"BuiltinTag": 4})).counts["create"] == 4


@pytest.mark.parametrize("data", [b"{", b"[1]", b'{"A": "10"}', b'{"A": true}'])
def test_g11_corrupt_baseline_raises_error(tmp_path: Path, data: bytes) -> None:
    assert read_rowcounts(tmp_path) is None
    (tmp_path / ROWCOUNTS_FILE).write_bytes(data)
    with pytest.raises(RunDirectoryError):
        read_rowcounts(tmp_path)
