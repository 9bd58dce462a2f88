"""Unusual input: a plan without ``run.json``, and arguments that are not UTF-8."""

from __future__ import annotations

import json
import subprocess

import pytest

from tests.support.harness.cli import PROGRAM, CommandLine

pytestmark = pytest.mark.integration


@pytest.mark.rules("P122", "G6")
def test_g06_missing_run_record_does_not_change_result(cli: CommandLine) -> None:
    cli.source({"name": "a"})
    planned = cli.plan()
    (cli.folder / "runs" / planned["run"] / "run.json").unlink()
    result = cli.apply(planned, "--config-file", "config.yml")
    assert result.returncode == 0, result.stderr
    assert json.loads(result.stdout)["state"] == "applied"
    assert "could not be updated" in result.stderr


@pytest.mark.rules("G11")
@pytest.mark.slow
def test_reason_and_actor_must_be_utf8(cli: CommandLine) -> None:
    for command, option in (("stop", "--reason"), ("resume", "--actor"), ("commit", "--reason")):
        result = subprocess.run(
            [*PROGRAM, command, "20260101T0000-00000000", option, b"gr\xfc\xdfe"],
            cwd=cli.folder,
            env=cli.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
            timeout=60,
        )
        assert result.returncode == 64, result.stderr
        assert b"UTF-8" in result.stderr
        assert b"Traceback" not in result.stderr
