"""A revert waits briefly for the sync of its run."""

from contextlib import ExitStack
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from ledger.cli.output import TerminalReporter
from producers.run_directory import lock_sync_directory
from tests.support.harness.cli import CommandLine, make_tags, reviewed


def apply_one_tag(cli: CommandLine) -> Path:
    """Apply a run, and return its directory."""
    cli.source(*make_tags("a"))
    planned = cli.plan()
    cli.expect(0, "apply", *reviewed(planned))
    return Path(planned["run_dir"])


def test_revert_waits_for_a_pass_that_is_planning(cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    run_dir = apply_one_tag(cli)
    with ExitStack() as running_pass:
        running_pass.enter_context(lock_sync_directory(run_dir.parent))
        with monkeypatch.context() as impatient:
            impatient.setattr("ledger.app.planning.revert._SYNC_WAIT_SECONDS", 0.01)
            assert "already planning" in cli.expect(8, "revert", run_dir.name)

        # The pass ends when the revert says that it waits.
        monkeypatch.setattr(TerminalReporter, "info", lambda *_: running_pass.close())
        cli.expect(0, "revert", run_dir.name)


def test_revert_waits_for_a_worker_that_applies_its_source(cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    run_dir = apply_one_tag(cli)
    queue = AsyncMock(side_effect=[["approved-run"], []])
    monkeypatch.setattr("ledger.store.workers.WorkerQueries.is_served", AsyncMock(return_value=True))
    monkeypatch.setattr("ledger.store.inbox.InboxQueries.list_queued_runs", queue)

    cli.expect(0, "revert", run_dir.name)

    assert queue.await_count == 2
