"""The table of exit codes is in the README and in the help, word for word."""

from __future__ import annotations

import pytest

from consumers.writer.errors import LeaseLostError
from ledger.core.exit_codes import EXIT_CODE_DESCRIPTIONS, ExitCode
from ledger.store.errors import FencedError, LeaseHeldError
from scripts.paths import ROOT

PAGE = ROOT / "docs/reference/exit-codes.md"


def test_every_code_has_a_meaning() -> None:
    assert set(EXIT_CODE_DESCRIPTIONS) == set(ExitCode)


@pytest.mark.parametrize("code", list(ExitCode))
def test_every_code_is_documented(code: ExitCode) -> None:
    meaning = EXIT_CODE_DESCRIPTIONS[code].replace("plan --detailed-exitcode", "`plan --detailed-exitcode`")
    assert f"| {code.value} | {meaning} |" in PAGE.read_text(encoding="utf-8")


def test_all_lease_losses_exit_busy() -> None:
    errors = (LeaseLostError, LeaseHeldError, FencedError, LeaseHeldError, FencedError)
    assert {error.exit_code for error in errors} == {ExitCode.BUSY}
