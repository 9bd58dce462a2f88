"""A run directory from end to end: what ``plan`` writes, and how ``show`` and ``apply`` treat a damaged one."""

import json
import shutil
from collections.abc import Callable
from pathlib import Path

import pyarrow.parquet as pq
import pytest

from ledger.core.exit_codes import ExitCode
from ledger.plan.files import MANIFEST_FILE, OPERATIONS_FILE
from tests.support.harness.cli import CommandLine

SEPARATORS = "\u2028\u2029\u0085\x0b\x0c\r\x1c\x1d\x1e"
"""Every separator of ``str.splitlines`` except the line feed."""


@pytest.mark.rules("A4", "A15", "C4", "C13", "H4")
@pytest.mark.slow
def test_saved_run_has_its_layout_and_line_separators_are_data(cli: CommandLine) -> None:
    cli.source({"name": "plain"}, {"name": f"a{SEPARATORS}b", "description": "two\nlines"})
    preview = cli.plan()
    run_dir = Path(preview["run_dir"])

    assert {"A", "plan", "plan.parquet", "run.json"} <= {path.name for path in run_dir.iterdir()}
    assert (run_dir / OPERATIONS_FILE).read_bytes().count(b"\n") == 2
    assert pq.read_table(run_dir / "A/BuiltinTag.parquet")["description"].to_pylist() == [None, "two\nlines"]

    synced = cli.run("sync", "--config-file", "config.yml", "--yes")

    assert (synced.returncode, cli.mutations()) == (ExitCode.DONE, 2), synced.stderr
    manifests = [json.loads(path.read_bytes()) for path in run_dir.parent.glob(f"*/{MANIFEST_FILE}")]
    assert [manifest["plan_checksum"] for manifest in manifests] == [preview["plan_checksum"]] * 2
    repeated = cli.plan("--full-extract")
    assert repeated["counts"]["none"] == pq.read_table(Path(repeated["run_dir"], "B/BuiltinTag.parquet")).num_rows == 2


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.rules("G1", "A78")
def test_editing_unchecksummed_data_does_not_hide_that_a_plan_is_stale(cli: CommandLine) -> None:
    cli.source({"name": "old"})
    older = cli.plan()
    cli.source({"name": "new"})
    assert cli.apply(cli.plan()).returncode == ExitCode.DONE
    first, second = cli.plan(), cli.plan()
    assert first["plan_checksum"] == second["plan_checksum"]

    run_dir = Path(older["run_dir"])
    shutil.copy(Path(second["run_dir"], "run.json"), run_dir)  # It has the current position of the ledger.
    edit(MANIFEST_FILE, b'"created_at":"2', b'"created_at":"3')(run_dir)

    assert "This plan is stale" in cli.run("show", older["run"]).stdout
    assert (cli.apply(older).returncode, cli.mutations()) == (ExitCode.STALE, 1)


def edit(name: str, old: bytes, new: bytes) -> Callable[[Path], object]:
    return lambda run_dir: (run_dir / name).write_bytes((run_dir / name).read_bytes().replace(old, new))


DAMAGE: dict[str, Callable[[Path], object]] = {
    "has no saved plan": lambda run_dir: shutil.rmtree(run_dir / "plan"),
    "incomplete or damaged": lambda run_dir: (run_dir / MANIFEST_FILE).write_bytes(bytes(100)),
    "Plan format 4 is not supported": edit(MANIFEST_FILE, b'"format_version":3', b'"format_version":4'),
    "was reformatted": edit(MANIFEST_FILE, b'":', b'": '),
    "belongs to run": edit(MANIFEST_FILE, b'"run_id":"', b'"run_id":"x'),
    "was modified": edit(OPERATIONS_FILE, b'"one"', b'"two"'),
    "too many levels of nesting": edit(OPERATIONS_FILE, b'"one"', b"[" * 100_000),
    "action: Input should be": edit(OPERATIONS_FILE, b'"create"', b'"\\u001b[2J"'),
    # Only the writer reads the snapshots, and its refusal is final, so this comes last.
    "source snapshot": lambda run_dir: shutil.rmtree(run_dir / "A"),
}


@pytest.mark.slow
@pytest.mark.rules("G1", "G11", "A85", "P105")
def test_show_and_apply_refuse_a_damaged_run(cli: CommandLine, tmp_path: Path) -> None:
    cli.source({"name": "a", "description": "one"})
    planned = cli.plan()
    run_dir = Path(planned["run_dir"])
    backup = shutil.copytree(run_dir, tmp_path / "backup")

    for problem, damage in DAMAGE.items():
        shutil.copytree(backup, run_dir, dirs_exist_ok=True)
        damage(run_dir)
        for result in (cli.run("show", planned["run"]), cli.apply(planned)):
            output = " ".join((result.stdout + result.stderr).split())
            assert (result.returncode, problem in output) == (ExitCode.REFUSED, True), (problem, output)
            assert "\x1b" not in output

    assert cli.mutations() == 0
