"""Review and admission detect the same damage to a run directory."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from ledger.plan.read import load_plan_artifact
from tests.security.fuzz.artifacts.checker import Checker, review
from tests.security.fuzz.artifacts.files import COVERAGE, MANIFEST, OPERATIONS, Artifact
from tests.security.fuzz.artifacts.plans import SNAPSHOT, plan_with_coverage, plan_with_snapshot
from tests.support.plans.artifacts import write_snapshot
from tests.support.plans.reviewed import render_text


def reverse_keys(data: bytes) -> bytes:
    first, newline, rest = data.partition(b"\n")
    reordered = dict(reversed(json.loads(first).items()))
    return json.dumps(reordered, separators=(",", ":"), ensure_ascii=False).encode() + newline + rest


REFORMATS: dict[str, Callable[[bytes], bytes]] = {
    "inner space": lambda data: data.replace(b'":', b'": ', 1),
    "leading space": lambda data: b" " + data,
    "trailing newline": lambda data: data + b"\n",
    "trailing space": lambda data: data + b" ",
    "escape": lambda data: data.replace(b"c", b"\\u0063", 1),
    "key order": reverse_keys,
}

SNAPSHOT_DAMAGE: dict[str, Callable[[Path], object]] = {
    "deleted": lambda run_dir: (run_dir / SNAPSHOT).unlink(),
    "edited": lambda run_dir: write_snapshot(run_dir, {"0": "prod", "1": "edited"}),
    "emptied": lambda run_dir: (run_dir / SNAPSHOT).write_bytes(b""),
}


@pytest.fixture
def checker(tmp_path: Path) -> Iterator[Checker]:
    with closing(Checker(tmp_path)) as checker:
        yield checker


@pytest.mark.rules("G1", "A14")
@pytest.mark.parametrize("name", [MANIFEST, OPERATIONS, COVERAGE])
@pytest.mark.parametrize("reformat", REFORMATS.values(), ids=REFORMATS)
def test_g01_file_reformatted_before_commit_is_refused(
    checker: Checker, name: str, reformat: Callable[[bytes], bytes]
) -> None:
    plan_with_coverage().write(checker.run_dir)
    path = checker.run_dir / name
    path.write_bytes(reformat(path.read_bytes()))

    assert not checker.admit(checker.commit(Artifact.load(checker.run_dir))).admitted
    assert review(checker.run_dir).findings


def test_reformatted_manifest_stays_readable(run_dir: Path) -> None:
    manifest = load_plan_artifact(run_dir).manifest
    path = run_dir / MANIFEST
    path.write_text(json.dumps(json.loads(path.read_bytes()), indent=2))

    assert load_plan_artifact(run_dir).manifest == manifest
    assert "plan/manifest.json was reformatted" in render_text(run_dir)


@pytest.mark.rules("A76")
@pytest.mark.parametrize("damage", SNAPSHOT_DAMAGE.values(), ids=SNAPSHOT_DAMAGE)
def test_damaged_snapshot_is_reported_above_the_plan(checker: Checker, damage: Callable[[Path], object]) -> None:
    plan_with_snapshot().write(checker.run_dir)
    damage(checker.run_dir)

    result = review(checker.run_dir)

    assert [finding.code for finding in result.findings] == ["source_snapshot"]
    assert result.findings == checker.admit(checker.commit(plan_with_snapshot())).findings
    assert result.texts[0].index(SNAPSHOT) < result.texts[0].index('+ name="prod"')
