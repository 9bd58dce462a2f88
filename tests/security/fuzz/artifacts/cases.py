# mypy: ignore-errors
"""Running one fuzz case through admission and review, and checking the results."""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import dataclass
from random import Random

from ledger.events.commit import PlanCommit
from ledger.plan.verify import GATED_CHECKS
from tests.security.fuzz.artifacts.checker import (
    CANARY,
    Checker,
    Review,
    Verdict,
    check_findings,
    check_text,
    review,
)
from tests.security.fuzz.artifacts.files import Artifact
from tests.security.fuzz.artifacts.mutations import mutate
from tests.security.fuzz.artifacts.oracle import find_violations
from tests.security.fuzz.artifacts.plans import CONFIG_VERSION, RUN_ID, seeds

RENDERED = 0.05
"""The fraction of cases whose review is rendered, which is slow."""

REVIEWED = 0.3
"""The fraction of refused cases that are also reviewed."""

WITH_SNAPSHOTS = 0.002
"""The fraction of cases with a snapshot. Each needs a subprocess."""


@dataclass(frozen=True, slots=True)
class Case:
    """The result of a case. ``violations`` is empty if it passed."""

    steps: str
    verdict: Verdict
    violations: tuple[str, ...]


def run_case(checker: Checker, seed: int, number: int) -> Case:
    """Generate and run the case for this seed and number."""
    rng = Random(f"{seed}:{number}")
    with_snapshots = rng.random() < WITH_SNAPSHOTS
    start = rng.choice(seeds(with_snapshots=with_snapshots))
    artifact, steps = mutate(start, rng)
    committed = artifact if rng.random() < 0.9 else start
    depth = rng.random()
    artifact.write(checker.run_dir)
    commit = checker.commit(committed)
    case = check_artifact(checker, artifact, commit, reviewed=depth < REVIEWED, rendered=depth < RENDERED)
    return Case(steps, case.verdict, case.violations)


def check_artifact(checker: Checker, artifact: Artifact, commit: PlanCommit, *, reviewed: bool, rendered: bool) -> Case:
    """Run admission on a saved artifact and collect violations. Admitted artifacts are always reviewed too."""
    before = _list_files(checker)
    verdict = checker.admit(commit)
    violations = [*_check_verdict(verdict, artifact)]
    if reviewed or verdict.admitted:
        violations += _check_review(verdict, review(checker.run_dir, rendered=rendered))
    violations += _check_side_effects(checker, before)
    return Case("", verdict, tuple(violations))


def _check_verdict(verdict: Verdict, artifact: Artifact) -> Iterator[str]:
    if verdict.admitted:
        yield from find_violations(artifact, run_id=RUN_ID, config_version=CONFIG_VERSION)
        if CANARY.encode() in (artifact.operations or b""):
            yield "a secret in an admitted plan"
        return
    yield from check_findings(verdict.findings)
    if verdict.exit_code != 3:
        yield f"exit code {verdict.exit_code}"


def _check_review(verdict: Verdict, result: Review) -> Iterator[str]:
    if verdict.admitted and (result.refusal or result.findings):
        yield f"admitted, and the review refuses it: {result.refusal or result.findings[0]}"
    if verdict.names & _DAMAGE and not (result.refusal or result.findings):
        yield f"refused as damaged, but the review finds nothing: {sorted(verdict.names)}"
    if result.refusal or result.findings:
        yield from (f"review: {fault}" for fault in check_findings(result.findings))
        if verdict.admitted is False and result.refusal and result.refusal not in _REVIEW_REFUSALS:
            yield f"the review refuses with {result.refusal}"
    for text in result.texts:
        yield from (f"printed: {fault}" for fault in check_text(text))


_DAMAGE = {*GATED_CHECKS, "format_version", "CoverageInvalidError"} - {"config_version"}
"""Findings that depend only on the files, so that a review must report them too."""

_REVIEW_REFUSALS = frozenset(
    {
        "TornPlanArtifactError",
        "UnrecognisedPlanFormatError",
        "UnsupportedOperationActionError",
        "PlanArtifactAbsentError",
        "PlanArtifactUnreadableError",
        "PathOutsideRunError",
    }
)


def _check_side_effects(checker: Checker, before: tuple[frozenset[str], ...]) -> Iterator[str]:
    if checker.wrote_anything():
        yield "something was written to the ledger or sent to the destination"
    if _list_files(checker) != before:
        yield "a file was made or removed"


def _list_files(checker: Checker) -> tuple[frozenset[str], ...]:
    folders = (checker.root, checker.run_dir, checker.run_dir / "plan")
    return tuple(frozenset(os.listdir(folder)) if folder.is_dir() else frozenset() for folder in folders)
