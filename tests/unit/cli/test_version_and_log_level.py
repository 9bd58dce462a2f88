"""``--version``, ``--verbose`` and the ``log_level`` setting."""

from __future__ import annotations

import json
from importlib.metadata import version

import pytest
import structlog

from ledger.cli.invocation import Invocation
from ledger.cli.main import main
from ledger.core.errors import ConfigurationError
from ledger.core.exit_codes import ExitCode
from ledger.store.sql_files import load_migrations


def test_version_includes_schema(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--version"]) == ExitCode.DONE
    shown = capsys.readouterr().out
    assert shown.startswith(
        f"apply-ledger {version('apply-ledger')} (schema {load_migrations()[-1].version}, Python 3."
    )


def _get_logged_levels(capsys: pytest.CaptureFixture[str], *, verbose: bool = False) -> list[str]:
    assert Invocation(config=None, verbose=verbose, command="work").settings is not None
    log = structlog.get_logger("a test")
    for level in ("debug", "info", "warning", "error"):
        getattr(log, level)("something happened")
    return [json.loads(line)["level"] for line in capsys.readouterr().err.splitlines()]


@pytest.mark.parametrize(
    ("level", "expected"),
    [
        ("", ["warning", "error"]),
        ("error", ["error"]),
        ("warning", ["warning", "error"]),
        ("info", ["info", "warning", "error"]),
    ],
)
def test_log_level_setting(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], level: str, expected: list[str]
) -> None:
    monkeypatch.setenv("APPLY_LEDGER_LOG_LEVEL", level)
    assert _get_logged_levels(capsys) == expected


def test_verbose_overrides_log_level(monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
    monkeypatch.setenv("APPLY_LEDGER_LOG_LEVEL", "error")
    assert _get_logged_levels(capsys, verbose=True) == ["info", "warning", "error"]


def test_invalid_log_level_lists_choices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("APPLY_LEDGER_LOG_LEVEL", "chatty")
    with pytest.raises(ConfigurationError, match=r"log_level.*'error', 'warning' or 'info'"):
        _ = Invocation(config=None, verbose=False).settings
