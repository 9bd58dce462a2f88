"""Finding a saved plan by name."""

from __future__ import annotations

from pathlib import Path

import pytest

from ledger.app.lookup import MAX_SUGGESTIONS, find_run_directory, get_replan_command
from ledger.core.errors import NotFoundError
from ledger.core.exit_codes import ExitCode

KNOWN = [f"20261130T15{minute:02}-{minute:08x}" for minute in range(8)]


@pytest.fixture
def root(tmp_path: Path) -> Path:
    for run_id in KNOWN:
        (tmp_path / "tags" / run_id / "plan").mkdir(parents=True)
    (tmp_path / "tags" / "20261130T1700-ffffffff").mkdir()  # a run that never got a plan
    return tmp_path


def test_run_id_alone_must_be_unique(root: Path) -> None:
    assert find_run_directory(root, KNOWN[0]) == find_run_directory(root, f"tags/{KNOWN[0]}")
    (root / "other" / KNOWN[0] / "plan").mkdir(parents=True)
    with pytest.raises(NotFoundError) as caught:
        find_run_directory(root, KNOWN[0])
    assert caught.value.found == f"other/{KNOWN[0]}, tags/{KNOWN[0]}"


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("name", "suggestion"),
    [
        (KNOWN[3][:-1] + "x", KNOWN[3]),
        (f"tags/{KNOWN[3][:-1]}x", f"tags/{KNOWN[3]}"),
        ("20261130T1503", KNOWN[3]),  # A prefix is not accepted.
    ],
)
def test_g11_unknown_run_suggests_close_match(root: Path, name: str, suggestion: str) -> None:
    with pytest.raises(NotFoundError) as caught:
        find_run_directory(root, name)
    assert f"(did you mean {suggestion}?)" in caught.value.message
    assert caught.value.exit_code is ExitCode.ERROR


@pytest.mark.rules("G11")
def test_g11_unknown_run_lists_recent_plans(root: Path) -> None:
    with pytest.raises(NotFoundError) as caught:
        find_run_directory(root, "elsewhere/run-1")
    assert caught.value.found == "none"
    newest = ", ".join(f"tags/{run_id}" for run_id in reversed(KNOWN[-MAX_SUGGESTIONS:]))
    assert caught.value.next_action.endswith(f"recent plan: {newest}")
    with pytest.raises(NotFoundError) as caught:
        find_run_directory(root / "empty", "run-1")
    assert "`apply-ledger plan` first" in caught.value.next_action


def test_replan_command_keeps_file_and_settings(root: Path) -> None:
    assert get_replan_command(root, KNOWN[0]) == "apply-ledger plan --config-file FILE"
    assert get_replan_command(root, "no-such-run") == "apply-ledger plan --config-file FILE"
    record = '{"status": "planned", "configuration": "my tags.yml", "source_settings": {"directory": "day0"}}'
    (root / "tags" / KNOWN[0] / "run.json").write_text(record, encoding="utf-8")
    expected = "apply-ledger plan --config-file 'my tags.yml' --source-setting directory=day0"
    assert get_replan_command(root, KNOWN[0]) == expected
