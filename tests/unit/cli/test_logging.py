"""Log formats. A traceback never shows the values of variables."""

from __future__ import annotations

import io
import json
import sys

import pytest
import structlog

from ledger.core.logs import configure_logging

SECRET = "canary-9a41-token"


class _Screen(io.StringIO):
    """A stream that can pretend to be a terminal."""

    def __init__(self, *, terminal: bool) -> None:
        super().__init__()
        self._terminal = terminal

    def isatty(self) -> bool:
        return self._terminal


def _fail_holding(token: str) -> None:
    headers = {"X-INFRAHUB-KEY": token}
    raise TypeError(f"a defect with {len(headers)} header")


def _log_exception(monkeypatch: pytest.MonkeyPatch, *, terminal: bool, structured: bool = True) -> str:
    screen = _Screen(terminal=terminal)
    monkeypatch.setattr(sys, "stderr", screen)
    configure_logging("info", structured=structured)
    try:
        _fail_holding(SECRET)
    except TypeError:
        structlog.get_logger("test").exception("a writer ended")
    return screen.getvalue()


@pytest.mark.rules("G12", "P142")
@pytest.mark.parametrize(("terminal", "structured"), [(True, True), (False, True), (False, False)])
def test_g12_traceback_hides_variables(monkeypatch: pytest.MonkeyPatch, terminal: bool, structured: bool) -> None:
    text = _log_exception(monkeypatch, terminal=terminal, structured=structured)
    assert "Traceback (most recent call last)" in text
    assert "_fail_holding" in text
    assert "TypeError: a defect with 1 header" in text
    assert SECRET not in text


def test_redirected_service_log_is_json(monkeypatch: pytest.MonkeyPatch) -> None:
    (line,) = _log_exception(monkeypatch, terminal=False).splitlines()
    assert json.loads(line)["event"] == "a writer ended"


def test_command_log_is_plain_text(monkeypatch: pytest.MonkeyPatch) -> None:
    assert _log_exception(monkeypatch, terminal=False, structured=False).startswith("error: a writer ended\n")
