"""``show`` and ``apply`` both refuse a damaged run directory."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.harness.cli import CommandLine, InProcessCli

pytestmark = pytest.mark.integration


def delete_snapshot(run_dir: Path) -> None:
    (run_dir / "A/BuiltinTag.parquet").unlink()


def reformat_manifest(run_dir: Path) -> None:
    path = run_dir / "plan/manifest.json"
    path.write_text(json.dumps(json.loads(path.read_bytes()), indent=2))


def change_run_id(run_dir: Path) -> None:
    path = run_dir / "plan/manifest.json"
    path.write_text(path.read_text().replace(run_dir.name, "20260101T0000-00000000"))


def corrupt_run_file(run_dir: Path) -> None:
    (run_dir / "run.json").write_text("{")


@pytest.mark.rules("G1")
@pytest.mark.parametrize(
    ("damage", "apply_status"),
    [(delete_snapshot, 3), (reformat_manifest, 3), (change_run_id, 3), (corrupt_run_file, 1)],
)
def test_g01_show_and_apply_refuse_damaged_run(
    cli: CommandLine, here: InProcessCli, damage: Callable[[Path], None], apply_status: int
) -> None:
    cli.source({"name": "a"})
    plan = json.loads(here.run("plan", "--config-file", "config.yml", "--output", "json").stdout)
    damage(Path(plan["run_dir"]))

    review = here.run("show", plan["run"])
    result = here.run("apply", plan["run"], "--expected-checksum", plan["plan_checksum"])

    assert (review.returncode, result.returncode) == (3, apply_status), result.stderr
    assert "This plan will be refused" in review.stdout
    assert '+ name="a"' in review.stdout
    assert cli.mutations() == 0
