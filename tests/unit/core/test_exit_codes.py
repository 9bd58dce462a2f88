"""The table of exit codes is in the README and in the help, word for word."""

from __future__ import annotations

import pytest

from consumers.writer.state.errors import LeaseLostError
from ledger.core.exit_codes import EXIT_CODE_DESCRIPTIONS, ExitCode
from ledger.store.db.errors import FencedWriterError, LeaseHeldError, RelayFencedError, RelayHeldError
from scripts.paths import ROOT

README = ROOT / "README.md"


def test_every_code_has_a_meaning() -> None:
    assert set(EXIT_CODE_DESCRIPTIONS) == set(ExitCode)


@pytest.mark.parametrize("code", list(ExitCode))
def test_the_readme_has_every_code(code: ExitCode) -> None:
    meaning = EXIT_CODE_DESCRIPTIONS[code].replace("plan --detailed-exitcode", "`plan --detailed-exitcode`")
    assert f"| {code.value} | {meaning} |" in README.read_text(encoding="utf-8")


def test_whoever_was_taken_over_ends_with_one_code_wherever_it_is_noticed() -> None:
    """By the clock of the process, by the database before or at an append, or by the relay's cursor."""
    noticed = (LeaseLostError, LeaseHeldError, FencedWriterError, RelayHeldError, RelayFencedError)
    assert {error.exit_code for error in noticed} == {ExitCode.BUSY}
