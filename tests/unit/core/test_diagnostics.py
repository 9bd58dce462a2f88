"""The runner of doctor checks, and the clock check."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from ledger.core.diagnostics import (
    Check,
    CheckResult,
    Diagnosis,
    Verdict,
    check_clock,
    failure,
    good,
    run_checks,
    warning,
)
from ledger.core.errors import ConfigurationError, ErrorGroup, Finding

NOON = datetime(2026, 11, 30, 12, tzinfo=UTC)


def _fixed_check(*result: Diagnosis) -> Check:
    async def run() -> list[Diagnosis]:
        return list(result)

    return Check(result[0].found, run)


def _dependent_check(name: str, *needs: str) -> Check:
    async def run() -> Diagnosis:
        return good("looked")

    return Check(name, run, needs=needs)


async def _run(*checks: Check) -> list[CheckResult]:
    return [result async for result in run_checks("it", checks)]


async def test_dependent_checks_are_skipped_with_root_cause() -> None:
    results = await _run(
        _fixed_check(failure("one", "fix it")),
        _dependent_check("two", "one"),
        _dependent_check("three", "two"),
        _dependent_check("four"),
    )
    assert [(result.check, result.diagnosis.verdict) for result in results] == [
        ("one", Verdict.FAILURE),
        ("two", Verdict.SKIPPED),
        ("three", Verdict.SKIPPED),
        ("four", Verdict.GOOD),
    ]
    assert results[2].diagnosis.found == "skipped because the one check failed"


async def test_warning_does_not_skip_dependent_checks() -> None:
    results = await _run(_fixed_check(warning("one", "look")), _dependent_check("two", "one"))
    assert results[1].diagnosis.verdict is Verdict.GOOD


async def test_one_failed_diagnosis_fails_the_check() -> None:
    results = await _run(_fixed_check(good("one"), failure("worse", "fix it")), _dependent_check("two", "one"))
    assert [result.diagnosis.verdict for result in results] == [Verdict.GOOD, Verdict.FAILURE, Verdict.SKIPPED]


@pytest.mark.rules("G11")
async def test_error_group_gives_one_failure_per_finding() -> None:
    findings = [
        Finding(
            code="Fault", message="Invalid.", checked=name, expected="none", found="some", next_action=f"fix {name}"
        )
        for name in ("first", "second")
    ]

    async def run() -> Diagnosis:
        raise ErrorGroup("Invalid.", checked="a mapping", findings=findings, next_action="fix both")

    results = await _run(Check("mapping", run))
    assert [(result.diagnosis.found, result.diagnosis.next_action) for result in results] == [
        ("first: some", "fix first"),
        ("second: some", "fix second"),
    ]


async def test_error_becomes_failure_with_next_action() -> None:
    async def run() -> Diagnosis:
        raise ConfigurationError("Empty.", checked="a file", expected="text", found="nothing", next_action="write it")

    ((result,),) = [await _run(Check("file", run))]
    assert result.to_dict() == {
        "subject": "it",
        "check": "file",
        "verdict": "failure",
        "found": "a file: nothing",
        "next_action": "write it",
        "facts": {},
    }


@pytest.mark.rules("P140")
async def test_unexpected_exception_propagates() -> None:
    async def run() -> Diagnosis:
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        await _run(Check("broken", run))


@pytest.mark.parametrize(
    ("skew", "resolution", "verdict"),
    [
        (0, 0, Verdict.GOOD),
        (4.9, 0, Verdict.GOOD),
        (6, 0, Verdict.WARNING),
        (-6, 0, Verdict.WARNING),
        (-5.5, 1, Verdict.GOOD),
        (-7, 1, Verdict.WARNING),
    ],
)
def test_small_clock_skew_is_tolerated(skew: float, resolution: float, verdict: Verdict) -> None:
    remote = NOON + timedelta(seconds=skew)
    assert check_clock(remote, NOON, NOON, label="it", resolution=resolution).verdict is verdict


def test_slow_response_is_not_clock_skew() -> None:
    result = check_clock(NOON, NOON - timedelta(seconds=20), NOON + timedelta(seconds=20), label="it")
    assert result.verdict is Verdict.GOOD
