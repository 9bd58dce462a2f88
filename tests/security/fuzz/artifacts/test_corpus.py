"""Every damaged plan in the corpus is refused with the expected finding and without side effects."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.security.fuzz.artifacts.cases import check_artifact
from tests.security.fuzz.artifacts.checker import Checker, review
from tests.security.fuzz.artifacts.corpus.catalog import CORPUS, get_base_plan
from tests.security.fuzz.artifacts.corpus.files import SIZES
from tests.security.fuzz.artifacts.corpus.snapshots import SNAPSHOTS
from tests.security.fuzz.artifacts.files import Artifact
from tests.security.fuzz.artifacts.plans import golden_plan, plan_with_coverage, plan_with_snapshot
from tests.support.plans.artifacts import GOLDEN_NAMES


@pytest.fixture
def checker(tmp_path: Path) -> Iterator[Checker]:
    checker = Checker(tmp_path / "root")
    yield checker
    checker.close()


@pytest.mark.rules("G1", "A87", "A91")
@pytest.mark.parametrize("name", ["accounted", "covered", *GOLDEN_NAMES])
def test_base_plans_are_valid(checker: Checker, name: str) -> None:
    builders = {"accounted": plan_with_coverage, "covered": plan_with_snapshot}
    artifact = builders[name]() if name in builders else golden_plan(name)
    artifact.write(checker.run_dir)
    case = check_artifact(checker, artifact, checker.commit(artifact), reviewed=True, rendered=True)
    assert (case.verdict.refusal, case.verdict.findings, case.violations) == ("", (), ())


@pytest.mark.rules("A8", "A9", "A10", "A12", "A14", "A15", "A83", "C16", "C31", "G11", "G12", "P105", "P119")
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(name, marks=[pytest.mark.slow] if case in SNAPSHOTS else [])
        for name, case in CORPUS.items()
        if case not in SIZES
    ],
)
def test_ff35_damaged_plan_is_refused(checker: Checker, name: str) -> None:
    case = CORPUS[name]
    start = get_base_plan(case)
    start.write(checker.run_dir)
    case.damage(checker.run_dir)
    damaged = Artifact.load(checker.run_dir) if case.refusal == "RunRefusedError" else start
    commit = checker.commit(start if "committed" in name else damaged)
    result = check_artifact(checker, damaged, commit, reviewed=True, rendered=True)
    assert result.violations == ()
    assert result.verdict.refusal == case.refusal
    assert case.finding in result.verdict.names, result.verdict.findings
    assert result.verdict.exit_code == 3


@pytest.mark.rules("A12", "G11")
def test_control_characters_in_path_are_escaped(tmp_path: Path) -> None:
    checker = Checker(tmp_path / "a\x1b[31m\u202eb\u2028c\nd")
    plan_with_coverage().write(checker.run_dir)
    CORPUS["a pipe in the place of plan/manifest.json"].damage(checker.run_dir)
    case = check_artifact(
        checker, plan_with_coverage(), checker.commit(plan_with_coverage()), reviewed=True, rendered=True
    )
    checker.close()
    assert case.violations == ()
    assert case.verdict.refusal == review(checker.run_dir).refusal == "PlanArtifactUnreadableError"
