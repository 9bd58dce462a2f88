# mypy: ignore-errors
"""Plan files are read once, so later changes cannot affect what is applied."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from ledger.plan.files import COVERAGE_FILE, MANIFEST_FILE, OPERATIONS_FILE
from ledger.plan.read import load_plan_artifact, parse_artifact, read_raw_artifact
from ledger.plan.verify import verify_plan
from tests.support.plans.artifacts import CONFIG_VERSION, RUN_ID, tags, write_plan

COVERAGE = b'{"action":"none"}\n'
COUNTS = {"create": 0, "update": 0, "remove": 0, "skip": 0, "none": 1}

# An audit hook sees every open() but cannot be removed, so this runs in a subprocess.
READ_VERIFY_PARSE = """
import sys
from pathlib import Path
from ledger.plan.artifact.reader import parse_artifact, read_raw_artifact, require_applicable
from ledger.plan.artifact.verify import verify_plan

opened = []
sys.addaudithook(lambda event, arguments: opened.append(str(arguments[0])) if event == "open" else None)
raw = read_raw_artifact(Path(sys.argv[1]))
assert verify_plan(artifact=raw, run_id=sys.argv[2], config_version=sys.argv[3]) == []
require_applicable(parse_artifact(raw))
print("\\n".join(opened))
"""


def _plan(root: Path) -> Path:
    run_dir, _ = write_plan(root, tags("a", "b", "c"), coverage_lines=[COVERAGE], coverage_counts=COUNTS)
    return run_dir


@pytest.mark.rules("G1", "P100", "P102", "A84")
def test_g01_each_plan_file_is_opened_once(tmp_path: Path) -> None:
    run_dir = _plan(tmp_path)

    command = [sys.executable, "-c", READ_VERIFY_PARSE, str(run_dir), RUN_ID, CONFIG_VERSION]
    opened = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()

    for file in (MANIFEST_FILE, OPERATIONS_FILE, COVERAGE_FILE):
        assert opened.count(str(run_dir / file)) == 1, file


@pytest.mark.rules("G1", "P102", "A84")
def test_g01_files_replaced_after_the_read_change_nothing(tmp_path: Path) -> None:
    run_dir = _plan(tmp_path)
    other, _ = write_plan(tmp_path / "other", tags("intruder"))
    raw = read_raw_artifact(run_dir)
    expected = raw.operations.read()

    for file in (MANIFEST_FILE, OPERATIONS_FILE):
        (run_dir / file).write_bytes((other / file).read_bytes())
    (run_dir / COVERAGE_FILE).write_bytes(b"")
    assert verify_plan(artifact=raw, run_id=RUN_ID, config_version=CONFIG_VERSION) == []
    for file in (MANIFEST_FILE, OPERATIONS_FILE, COVERAGE_FILE):
        (run_dir / file).unlink()
    artifact = parse_artifact(raw)

    assert b"".join(artifact.lines) == expected
    assert b"".join(operation.line() for operation in artifact.operations) == expected
    assert {operation.identity["name"] for operation in artifact.operations} == {"a", "b", "c"}


@pytest.mark.rules("G1", "A30", "C14", "P120")
def test_g01_parsing_preserves_order_and_bytes(tmp_path: Path) -> None:
    artifact = load_plan_artifact(_plan(tmp_path))

    assert artifact.lines == tuple(artifact.raw.operations.read().splitlines(keepends=True))
    assert [operation.line() for operation in artifact.operations] == list(artifact.lines)


@pytest.mark.rules("G1")
def test_g01_artifact_digest_covers_raw_bytes(tmp_path: Path) -> None:
    run_dir = _plan(tmp_path)
    digest = read_raw_artifact(run_dir).artifact_digest
    manifest = (run_dir / MANIFEST_FILE).read_bytes()

    (run_dir / MANIFEST_FILE).write_bytes(manifest + b"\n")
    raw = read_raw_artifact(run_dir)
    assert raw.artifact_digest != digest
