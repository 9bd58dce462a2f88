"""What the tests of the shared dashboards need: their event loop, a copy of their ledger, and a writable one."""

from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from ledger.store.inbox import RunCommand
from tests.support.ledgers.recorded_runs import Recorder, make_plan
from tests.support.web.api import Served
from tests.support.web.scenario import create_dashboard_database

SHARED_LOOP = pytest.mark.asyncio(loop_scope="session")
copy_database = contextmanager(create_dashboard_database)


@dataclass
class WritableSite:
    """A server that accepts commands, and a recorder that plays the writer. Each test records runs of its own."""

    server: Served
    recording: Recorder
    dsns: dict[str, str]

    async def record_interrupted_run(self, run_id: str) -> str:
        """Record a run that can be resumed, and return the path of its page."""
        plan = make_plan(run_id)
        await self.recording.commit(plan)
        await self.recording.started(plan)
        await self.recording.outcome(plan, 0, "unknown")
        await self.recording.ended(plan, "run.interrupted")
        return f"/bindings/1/runs/{run_id}"

    async def record_queued_run(self, run_id: str) -> str:
        """Record a run that can be stopped, and return the path of its page."""
        await self.recording.commit(make_plan(run_id))
        return f"/bindings/1/runs/{run_id}"

    async def list_commands(self, run_id: str, kind: str) -> list[RunCommand]:
        """Return the open commands of one kind for a run."""
        commands = await self.recording.ledger.inbox.list_open_commands(1)
        return [command for command in commands if (command.run_id, command.kind) == (run_id, kind)]
