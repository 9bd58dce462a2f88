"""``--allow-deletes`` and ``max_deletes``."""

from __future__ import annotations

from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from producers import commit
from tests.support.harness.cli import InProcessCli

pytestmark = pytest.mark.integration

SYNC = ("sync", "--config-file", "config.yml", "--yes")
TAGS = [{"name": name, "description": "a colour"} for name in ("red", "green", "blue")]


@pytest.fixture
def planned(here: InProcessCli) -> dict[str, Any]:
    """Create three tags, and return a plan that prunes one."""
    here.cli.source(*TAGS)
    assert here.run(*SYNC).returncode == 0
    here.cli.source(*TAGS[:2])
    result = here.run("plan", "--config-file", "config.yml", "--prune", "--detailed-exitcode", "--output", "json")
    assert "--allow-deletes" in result.stderr
    return here.cli.summary(result, ExitCode.CHANGES_PRESENT)


def test_deletes_need_flag_and_room_in_limit(here: InProcessCli, planned: dict[str, Any]) -> None:
    apply = ("apply", planned["run"], "--expected-checksum", planned["plan_checksum"])
    for command in (apply, (*SYNC, "--prune")):
        result = here.run(*command)
        assert (result.returncode, "repeat with --allow-deletes" in result.stderr) == (3, True)
    settings = here.cli.folder / "apply-ledger.toml"
    settings.write_text(
        f'[[destination]]\nurl = "{here.cli.sandbox.url}"\nbranch = "{here.cli.branch}"\nmax_deletes = 0'
    )
    result = here.run(*apply, "--allow-deletes")
    assert (result.returncode, "max_deletes" in result.stderr, here.cli.mutations()) == (3, True, 3)
    assert "config.yml --prune" in result.stderr
    assert "than max_deletes allows (0)" in here.run("plan", "--config-file", "config.yml", "--prune").stderr
    settings.write_text(settings.read_text().replace("max_deletes = 0", "max_deletes = 1"))
    run = here.cli.summary(here.run("resume", planned["run"], "--freshness", "replan", "--output", "json"), 0)
    assert (run["applied"], run["skipped_delete_count"], here.cli.mutations()) == (1, 0, 4)


def test_commit_that_writer_refused_can_be_repeated_with_flag(
    here: InProcessCli, planned: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(commit, "collect_removed", lambda _: {})  # Another client does not check before it commits.
    apply = ("apply", planned["run"], "--expected-checksum", planned["plan_checksum"], "--output", "json")
    assert here.cli.summary(here.run(*apply), 3)["state"] == "refused"
    assert here.cli.summary(here.run(*apply, "--allow-deletes"), 0)["applied"] == 1
