"""Types and runner for the checks of ``apply-ledger doctor``.

The checks themselves live next to the component that they examine.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from enum import StrEnum
from typing import Any

from ledger.core.errors import ApplyLedgerError
from ledger.core.text import shorten_text

MAX_CLOCK_SKEW = 5.0
"""Clock difference in seconds that causes a warning. Leases and event order do not depend on it."""

CHECK_TIMEOUT = 60.0
"""Time limit for one check, in seconds."""


class Verdict(StrEnum):
    """The status of a check. Only a failure makes ``doctor`` fail."""

    GOOD = "good"
    WARNING = "warning"
    FAILURE = "failure"
    SKIPPED = "skipped"


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """One observation made by a check.

    Attributes:
        verdict: The status.
        found: What the check observed, for display.
        next_action: What the user should do, if anything.
        facts: Details as JSON values.
    """

    verdict: Verdict
    found: str
    next_action: str = ""
    facts: Mapping[str, Any] = field(default_factory=dict)


def good(found: str, **facts: Any) -> Diagnosis:
    """Return a passing diagnosis."""
    return Diagnosis(Verdict.GOOD, found, facts=facts)


def warning(found: str, next_action: str, **facts: Any) -> Diagnosis:
    """Return a diagnosis that needs attention but does not fail the check."""
    return Diagnosis(Verdict.WARNING, found, next_action, facts)


def failure(found: str, next_action: str, **facts: Any) -> Diagnosis:
    """Return a failing diagnosis."""
    return Diagnosis(Verdict.FAILURE, found, next_action, facts)


def skipped(found: str, **facts: Any) -> Diagnosis:
    """Return the diagnosis of a check that did not run; ``found`` gives the reason."""
    return Diagnosis(Verdict.SKIPPED, found, facts=facts)


@dataclass(frozen=True, slots=True)
class Check:
    """A named check. It is skipped if one of the checks in ``needs`` failed."""

    name: str
    run: Callable[[], Awaitable[Diagnosis | Sequence[Diagnosis]]]
    needs: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class CheckResult:
    """A diagnosis, with its check and its subject (a destination or the ledger)."""

    subject: str
    check: str
    diagnosis: Diagnosis

    def to_dict(self) -> dict[str, Any]:
        """Return the result as a JSON object."""
        return {
            "subject": self.subject,
            "check": self.check,
            "verdict": str(self.diagnosis.verdict),
            "found": self.diagnosis.found,
            "next_action": self.diagnosis.next_action,
            "facts": dict(self.diagnosis.facts),
        }


async def run_checks(subject: str, checks: Sequence[Check]) -> AsyncGenerator[CheckResult, None]:
    """Run checks in order. An ``ApplyLedgerError`` fails its check; other exceptions propagate."""
    causes: dict[str, str] = {}
    for check in checks:
        cause = next((causes[name] for name in check.needs if name in causes), None)
        diagnoses = (
            [skipped(f"skipped because the {cause} check failed")] if cause is not None else await _run_check(check)
        )
        if cause is not None or any(diagnosis.verdict is Verdict.FAILURE for diagnosis in diagnoses):
            causes[check.name] = cause or check.name
        for diagnosis in diagnoses:
            yield CheckResult(subject, check.name, diagnosis)


async def _run_check(check: Check) -> Sequence[Diagnosis]:
    try:
        async with asyncio.timeout(CHECK_TIMEOUT):
            result = await check.run()
    except TimeoutError:
        return [failure(f"timed out after {CHECK_TIMEOUT:.0f} s", "check that the service responds, then try again")]
    except ApplyLedgerError as exc:
        return [
            failure(shorten_text(f"{finding.checked}: {finding.found}"), finding.next_action)
            for finding in exc.findings
        ]
    return [result] if isinstance(result, Diagnosis) else result


def check_clock(
    remote: datetime, before: datetime, after: datetime, *, label: str, resolution: float = 0.0
) -> Diagnosis:
    """Compare a remote clock with the local one.

    Args:
        remote: The time that the remote clock reported.
        before: The local time before the request.
        after: The local time after the response.
        label: The name of the remote clock, for display.
        resolution: The resolution of ``remote``, in seconds.
    """
    min_skew, max_skew = (remote - after).total_seconds(), (remote - before).total_seconds() + resolution
    skew = 0.0 if min_skew <= 0 <= max_skew else (min_skew if min_skew > 0 else max_skew)
    if abs(skew) < MAX_CLOCK_SKEW:
        tolerance = max(abs(skew), (after - before).total_seconds(), resolution, 0.001)
        return good(f"{label} matches the local clock within {tolerance:.2g} s", seconds=round(skew, 3))
    direction = "ahead of" if skew > 0 else "behind"
    return warning(
        f"{label} is {abs(skew):,.1f} s {direction} the local clock",
        "synchronise both clocks with NTP; events use the database's clock and plans use the local one",
        seconds=round(skew, 3),
    )
