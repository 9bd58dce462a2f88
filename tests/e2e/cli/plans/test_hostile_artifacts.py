"""`show` and `apply` on malicious plans."""

from __future__ import annotations

import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from ledger.core.exit_codes import ExitCode
from tests.security.fuzz.artifacts.checker import CANARY, check_text
from tests.security.fuzz.artifacts.corpus.catalog import CORPUS
from tests.support.harness.cli import CommandLine

pytestmark = [pytest.mark.integration, pytest.mark.slow]

SHOW_EXIT_CODES = {
    "an escaped U+0000": ExitCode.REFUSED,
    "100 000 lists": ExitCode.REFUSED,
    "a manifest in UTF-16": ExitCode.REFUSED,
    "a future format": ExitCode.REFUSED,
    "an address with a password": ExitCode.REFUSED,
    "an unknown action": ExitCode.REFUSED,
    "a pipe in the place of plan/operations.jsonl": ExitCode.REFUSED,
    "no plan at all": ExitCode.REFUSED,
    "a line twice": ExitCode.REFUSED,
    "half a snapshot": ExitCode.REFUSED,
    # Detecting these needs the schema of the destination, which a review does not read.
    "a kind that is unknown": ExitCode.DONE,
    "a password": ExitCode.DONE,
}
"""A varied sample of the corpus, with the exit code of `show`. `apply` refuses every case."""


def _corrupt_copy(cli: CommandLine, planned: str, number: int, name: str) -> tuple[str, str]:
    """Corrupt a copy of a run, and return its name and checksum."""
    source = cli.folder / "runs" / planned
    run_dir = source.with_name(f"20260101T0000-{number:08x}")
    shutil.copytree(source, run_dir)
    manifest = run_dir / "plan" / "manifest.json"
    document = json.loads(manifest.read_bytes()) | {"run_id": run_dir.name}
    manifest.write_bytes(json.dumps(document, sort_keys=True, separators=(",", ":")).encode())
    CORPUS[name].damage(run_dir)
    return f"{run_dir.parent.name}/{run_dir.name}", _read_checksum(manifest, document["plan_checksum"])


def _read_checksum(manifest: Path, default: str) -> str:
    try:
        return str(json.loads(manifest.read_bytes())["plan_checksum"])
    except (OSError, ValueError, KeyError):
        return default


def _create_corrupt_runs(cli: CommandLine) -> list[tuple[str, str]]:
    cli.source({"name": "a"}, {"name": "b"})
    planned = cli.plan()["run"]
    return [_corrupt_copy(cli, planned, number, name) for number, name in enumerate(SHOW_EXIT_CODES)]


def _assert_safe_output(results: dict[str, tuple[int, str]]) -> None:
    for name, (_, text) in results.items():
        assert list(check_text(text)) == [], name
        assert CANARY not in text


@pytest.mark.timeout(300)
@pytest.mark.rules("A85", "C39", "G11", "G12")
def test_ff37_show_handles_hostile_plans(cli: CommandLine) -> None:
    def show(run: tuple[str, str]) -> tuple[int, str]:
        result = cli.run("show", run[0], "--detail")
        return result.returncode, result.stdout + result.stderr

    with ThreadPoolExecutor(2) as pool:  # for two processors
        results = dict(zip(SHOW_EXIT_CODES, pool.map(show, _create_corrupt_runs(cli)), strict=True))
    assert {name: code for name, (code, _) in results.items()} == SHOW_EXIT_CODES
    _assert_safe_output(results)


@pytest.mark.timeout(300)
@pytest.mark.rules("P65", "P105", "P119", "G11", "G12")
def test_ff37_apply_refuses_hostile_plans(cli: CommandLine) -> None:
    def apply(run: tuple[str, str]) -> tuple[int, str]:
        result = cli.run("apply", run[0], "--expected-checksum", run[1], "--config-file", "config.yml")
        return result.returncode, result.stdout + result.stderr

    with ThreadPoolExecutor(2) as pool:
        results = dict(zip(SHOW_EXIT_CODES, pool.map(apply, _create_corrupt_runs(cli)), strict=True))
    assert {name: code for name, (code, _) in results.items()} == dict.fromkeys(SHOW_EXIT_CODES, ExitCode.REFUSED)
    _assert_safe_output(results)
    assert cli.mutations() == 0
