"""The ``require_reason`` setting."""

from __future__ import annotations

import pytest

from ledger.cli.main import main
from ledger.core.exit_codes import ExitCode


@pytest.mark.rules("G11")
@pytest.mark.parametrize("command", ["commit", "apply", "resume", "stop"])
@pytest.mark.parametrize("reason", [[], ["--reason", " "]], ids=["none", "a blank"])
def test_g11_missing_reason_is_reported_first(
    command: str, reason: list[str], monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("APPLY_LEDGER_REQUIRE_REASON", "true")
    assert main([command, "sync/20261129T1900-0a1b2c3d", *reason]) == ExitCode.USAGE
    stderr = capfd.readouterr().err
    assert "ReasonRequiredError" in stderr
    assert "--reason" in stderr
