"""Output streams, including closed and full ones."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.harness.cli import CommandLine

pytestmark = pytest.mark.integration

TAGS = ({"name": "prod", "description": "Production"}, {"name": "lab", "description": None})


@pytest.mark.slow
def test_full_stdout_exits_1_without_traceback(cli: CommandLine) -> None:
    cli.source(*TAGS)
    planned = cli.plan()
    for options in ([], ["--output", "json"]):
        with open("/dev/full", "wb") as full:
            result = subprocess.run(
                [sys.executable, "-m", "ledger.cli.main", "show", planned["run"], *options],
                cwd=cli.folder,
                env=cli.environment,
                stdout=full,
                stderr=subprocess.PIPE,
                text=True,
                check=False,
            )
        assert result.returncode == 1, result.stderr
        assert "could not be written" in result.stderr
        assert "Traceback" not in result.stderr


def test_verify_writes_ndjson(cli: CommandLine) -> None:
    cli.source(*TAGS)
    assert cli.apply(cli.plan()).returncode == 0
    lines = cli.run("verify", "--branch", cli.branch, "--output", "ndjson").stdout.splitlines()
    assert json.loads(lines[0])["stream"] == "verify"
    assert [json.loads(line)["holds"] for line in lines[1:]] == [True]


@pytest.mark.slow
def test_closed_or_ascii_stdout_is_tolerated(cli: CommandLine) -> None:
    cli.source(*TAGS)
    planned = cli.plan()
    assert cli.run("show", planned["run"], PYTHONIOENCODING="ascii").returncode == 0
    closed = subprocess.run(
        ["/bin/sh", "-c", f'"{sys.executable}" -m ledger.cli.main show {planned["run"]} >&-'],
        cwd=cli.folder,
        env=cli.environment,
        capture_output=True,
        text=True,
        check=False,
    )
    assert (closed.returncode, "Traceback" in closed.stderr) == (0, False)


@pytest.mark.rules("A85", "C49")
def test_show_writes_nothing(cli: CommandLine, tmp_path: Path) -> None:
    cli.source(*TAGS)
    planned = cli.plan()
    before = {path: path.stat().st_mtime_ns for path in sorted(cli.folder.rglob("*"))}
    requests = cli.mutations()
    result = cli.run("show", planned["run"], "--detail", APPLY_LEDGER_DATA_DIR=str(tmp_path / "no-ledger"))
    assert result.returncode == 0, result.stderr
    assert result.stdout.splitlines()[-1] == "2 create · 0 update · 0 remove · 0 skip · 0 none"
    assert {path: path.stat().st_mtime_ns for path in sorted(cli.folder.rglob("*"))} == before
    assert cli.mutations() == requests
    assert not (tmp_path / "no-ledger").exists()


@pytest.mark.rules("C57")
def test_concurrent_and_sequential_load_give_same_plan(cli: CommandLine) -> None:
    cli.source(*TAGS)
    concurrent, sequential = cli.plan(), cli.plan("--no-concurrent-load")
    assert concurrent["plan_checksum"] == sequential["plan_checksum"]
