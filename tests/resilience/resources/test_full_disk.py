"""A full disk gives a plain error, leaves no partial plan, and only delays queued commands."""

from __future__ import annotations

import json

import pytest

from tests.resilience.resources.program import Limits, call, plan
from tests.support.harness.cli import CommandLine
from tests.support.servers.small_disk import SmallDisk, small_disk

pytestmark = [pytest.mark.integration, pytest.mark.slow]

ROWS = tuple({"name": f"tag-{number:03}", "description": "x" * 400} for number in range(60))


def _few_pages(disk: SmallDisk) -> None:
    """Leave the 64 KiB disk empty; it holds only part of the plan."""


def _no_room(disk: SmallDisk) -> None:
    disk.fill()


def _no_inodes(disk: SmallDisk) -> None:
    disk.use_up_inodes()


def _read_only(disk: SmallDisk) -> None:
    disk.forbid_writing()


@pytest.mark.rules("A5", "C32", "G11")
@pytest.mark.parametrize("trouble", [_few_pages, _no_room, _no_inodes, _read_only], ids=lambda f: f.__name__[1:])
async def test_plan_on_full_disk_leaves_no_manifest(cli: CommandLine, trouble: object) -> None:
    cli.source(*ROWS)
    with small_disk(kibibytes=64, inodes=40) as disk:
        assert callable(trouble)
        trouble(disk)
        planned = await call(
            cli,
            "plan",
            "--config-file",
            "config.yml",
            limits=None if disk.mounted else Limits(file_size=8192),
            INFRAHUB_SYNC_CACHE_DIR=str(disk.folder),
        )
        assert planned.code in (1, 3), planned.stderr
        assert any(word in planned.stderr for word in ("space", "too large", "Read-only")), planned.stderr
        assert not list(disk.folder.rglob("manifest.json"))
    assert cli.mutations() == 0


@pytest.mark.rules("G3", "G11")
async def test_run_is_recorded_when_run_json_cannot_be_updated(cli: CommandLine) -> None:
    cli.source({"name": "a"})
    with small_disk(kibibytes=512) as disk:
        cli.variables["INFRAHUB_SYNC_CACHE_DIR"] = str(disk.folder)
        planned = await plan(cli)
        disk.fill()
        done = await call(
            cli,
            "apply",
            planned["run"],
            "--expected-checksum",
            planned["plan_checksum"],
            limits=None if disk.mounted else Limits(file_size=256),
            stdout="/dev/null",
            stderr=None if disk.mounted else "/dev/null",
        )
        assert done.code == 0, done.stderr
        assert "could not be updated" in done.stderr or not disk.mounted
        record = json.loads((disk.folder / planned["run"] / "run.json").read_text(encoding="utf-8"))
        assert record["status"] == "planned"
        shown = await call(cli, "runs", "show", planned["run_id"], "--output", "json")
    assert json.loads(shown.stdout)["state"] == "applied"
    assert cli.mutations() == 1


@pytest.mark.rules("G3", "G11")
@pytest.mark.slow
async def test_run_completes_when_output_cannot_be_written(cli: CommandLine) -> None:
    cli.source(*ROWS)
    planned = await plan(cli)
    checksum = planned["plan_checksum"]
    done = await call(
        cli, "-v", "apply", planned["run"], "--expected-checksum", checksum, stdout="/dev/full", stderr="/dev/full"
    )
    assert done.code == 1
    assert cli.mutations() == len(ROWS)
    again = await call(cli, "apply", planned["run"], "--expected-checksum", checksum, stdout="/dev/full")
    assert again.code == 1
    assert "The output could not be written" in again.stderr
    silent = await call(
        cli, "apply", planned["run"], "--expected-checksum", checksum, "--output", "json", stderr="/dev/full"
    )
    assert (silent.code, json.loads(silent.stdout)["state"]) == (0, "applied")
    assert cli.mutations() == len(ROWS)


@pytest.mark.rules("G11")
@pytest.mark.slow
async def test_embedded_database_on_full_disk_leaves_no_data_folder(cli: CommandLine) -> None:
    cli.source({"name": "a"})
    planned = await plan(cli)
    apply = ("apply", planned["run"], "--expected-checksum", planned["plan_checksum"])
    with small_disk(kibibytes=1024) as disk:
        folder = disk.folder / "ledger"
        limits = None if disk.mounted else Limits(file_size=65536)
        result = await call(cli, *apply, limits=limits, APPLY_LEDGER_DATA_DIR=str(folder))
        assert result.code == 1, result.stderr
        assert any(code in result.stderr for code in ("ServerStartError", "ResourceExhaustedError")), result.stderr
        assert not (folder / "data").exists()
    assert cli.mutations() == 0
