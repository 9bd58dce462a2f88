"""How a source's rows reach Infrahub. This is the only module that knows about schedules."""

import itertools
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from typing import Any

import pytest

from consumers.writer import parts
from consumers.writer.settings import Failpoint
from consumers.writer.writer import BindingWriter
from ledger import Application, PlanOptions
from ledger.app.context import Context
from ledger.app.planning import plans
from ledger.app.planning.inputs import ResolvedSource
from ledger.app.planning.plans import plan_source
from ledger.app.runs import local_writer
from ledger.app.settings import SyncSettings
from ledger.app.sync.shortcut import Shortcut
from ledger.app.sync.status import get_sync
from ledger.app.worker.scheduler import PassEnd, run_pass
from ledger.database.errors import LedgerUnavailableError
from ledger.events.commit import Policy
from ledger.lifecycle.held_changes import HeldChange
from ledger.lifecycle.run import Run
from ledger.lifecycle.sync_status import SyncStatus
from ledger.plan.coverage import CoverageLine
from producers import run_directory
from producers.planner.result import Plan
from tests.simulations.month.database import Database, Outage
from tests.simulations.month.model import Model, Source
from tests.support.plans.artifacts import read_coverage
from tests.support.plans.shortcuts import require_same_as_full_plan

BINDING_ID = 1
"""The id of the default branch's binding."""

_FAILPOINTS = (
    Failpoint.BEFORE_ADMISSION,
    Failpoint.BEFORE_RUN_STARTED,
    Failpoint.AFTER_RUN_STARTED,
    Failpoint.BEFORE_DISPATCH,
    Failpoint.AFTER_WRITE_BEFORE_APPEND,
    Failpoint.BEFORE_TERMINAL,
    Failpoint.AFTER_TERMINAL,
)
_PROPOSAL_FAILPOINTS = (
    Failpoint.BEFORE_PROPOSAL_CLOSED,
    Failpoint.AFTER_PROPOSAL_CLOSED,
    Failpoint.BEFORE_BRANCH_CREATED,
    Failpoint.AFTER_BRANCH_CREATED,
    Failpoint.AFTER_BRANCH_COMMIT,
    Failpoint.BEFORE_PROPOSAL_OPENED,
    Failpoint.AFTER_PROPOSAL_OPENED,
)


@dataclass(frozen=True)
class PassReport:
    """What a pass tells the operator: its sync's status, its last plan's coverage, and what the open proposal has."""

    status: SyncStatus
    coverage: Sequence[CoverageLine]
    proposed: Sequence[HeldChange]
    took_shortcut: bool


def build_schedules(model: Model, deliver: str) -> str:
    """Return the settings that schedule the model's sources."""
    lines = []
    for source in model.sources.values():
        lines += ["[[sync]]", f'name = "{source.name}"', f'config_file = "{source.name}.yml"', 'schedule = "@daily"']
        lines += [f"deletes_need_approval = {str(source.deletes_need_approval).lower()}"]
        lines.append(f'deliver = "{deliver}"')
    return "\n".join(lines)


class _Crash(BaseException):
    """The death of the worker, which no handler of the product may survive."""


class Delivery:
    """Runs scheduled passes and their writer in this process.

    Attributes:
        outage: What the next pass will meet, if anything.
    """

    def __init__(self, context: Context, admin_dsn: str, monkeypatch: pytest.MonkeyPatch) -> None:
        self.failpoints: Sequence[Failpoint] = _FAILPOINTS
        if any(entry.deliver == "proposed_change" for entry in context.settings.sync):
            self.failpoints = _FAILPOINTS + _PROPOSAL_FAILPOINTS
        self.outage: Outage | None = None
        self._context = context
        self._app = Application(context)
        self._database = Database(admin_dsn)
        self._policy = Policy(deliver=context.settings.sync[0].deliver)
        self._coverage: dict[str, list[CoverageLine]] = {}  # Of the last plan of each source.
        self._shortcut: tuple[Shortcut, Plan] | None = None  # What the last pass has repeated instead of planning.
        self._failpoint: Failpoint | None = None
        self._is_dead = False
        self._create_writer = local_writer.create_writer
        monkeypatch.setattr(plans, "plan_source", self._plan_and_read_coverage)
        monkeypatch.setattr(local_writer, "create_writer", self._create_mortal_writer)
        self._observe_shortcuts(monkeypatch)
        numbers = itertools.count(1)
        for module in (run_directory, parts):  # Random run ids would make a seed unrepeatable.
            monkeypatch.setattr(module, "generate_run_id", lambda now: f"20260101T0000-{next(numbers):08x}")

    async def run_pass(self, source: Source) -> PassReport:
        """Run a complete pass, and repeat it if it crashes."""
        entry = self._build_entry(source)
        is_complete = False
        while not is_complete:
            self._shortcut = None
            async with self._restarting_after_crash():
                assert await run_pass(self._context, entry) is not PassEnd.REPEAT, "The pass found its source busy."
                is_complete = True
        status = await get_sync(self._context, source.name)
        if self._shortcut is not None:
            self._read_coverage(source.sync_name, await require_same_as_full_plan(*self._shortcut))
        coverage = self._coverage.get(source.sync_name, [])
        return PassReport(status, coverage, await self._list_proposed(status), self._shortcut is not None)

    async def run_pass_into_outage(self, source: Source) -> bool:
        """Run a pass that may end anywhere, and let the worker recover. Return whether it has met the ``outage``."""
        outage, self.outage = self.outage, None
        assert outage is not None
        async with self._restarting_after_crash():
            with suppress(LedgerUnavailableError), self._database.suffer(outage):
                await run_pass(self._context, self._build_entry(source))
        await self._restart()
        return self._database.failures > 0

    async def list_writing_runs(self) -> set[str]:
        """Return the ids of the runs that may have written something."""
        return {run.run_id for run in await self._app.list_runs() if run.applied or run.unknown}

    async def revert(self, run_id: str) -> Run:
        """Plan the revert of a run and apply it. Return the new run, which may wait for an approval."""
        plan = await self._app.revert(run_id)
        policy = self._policy.model_copy(update={"allow_deletes": True})
        async with self._restarting_after_crash():
            await self._app.apply(plan.run, expected_checksum=plan.plan_checksum, reason="A mistake.", policy=policy)
        return await self._app.get_run(plan.run_id)

    async def force_conflicts(self, source: Source) -> None:
        """Sync by hand with ``--force-conflicts``."""
        options = PlanOptions(prune=source.prune, continue_on_error=True, force_conflicts=True)
        async with self._restarting_after_crash():
            await self._app.sync(f"{source.name}.yml", options, policy=self._policy)

    async def apply_queued_runs(self) -> None:
        ledger = await self._context.get_ledger()
        async with self._restarting_after_crash():
            for command in await ledger.inbox.list_open_commands(BINDING_ID):
                await self._app.wait(command.run_id)

    def crash_at(self, failpoint: Failpoint) -> None:
        """Make the writer die when it next reaches a failpoint."""
        self._failpoint = failpoint

    def _build_entry(self, source: Source) -> SyncSettings:
        [entry] = [entry for entry in self._context.settings.sync if entry.name == source.name]
        return entry.model_copy(update={"prune": source.prune})

    async def _list_proposed(self, status: SyncStatus) -> list[HeldChange]:
        if status.proposal is None:
            return []
        ledger = await self._context.get_ledger()
        return await ledger.approvals.list_proposed_changes(await self._app.get_run(status.proposal.run_id))

    async def _plan_and_read_coverage(
        self, context: Context, source: ResolvedSource, *arguments: Any, **options: Any
    ) -> Plan:
        """Read the coverage at once, because a pass removes the files of the plans that it does not commit."""
        plan = await plan_source(context, source, *arguments, **options)
        self._read_coverage(source.name, plan)
        return plan

    def _read_coverage(self, sync_name: str, plan: Plan) -> None:
        self._coverage[sync_name] = []
        for part in plan.parts:
            self._coverage[sync_name] += read_coverage(part.run_dir)

    def _observe_shortcuts(self, monkeypatch: pytest.MonkeyPatch) -> None:
        original = Shortcut.check

        async def check(shortcut: Shortcut) -> object:
            found = await original(shortcut)
            self._shortcut = (shortcut, found) if isinstance(found, Plan) else None
            return found

        monkeypatch.setattr(Shortcut, "check", check)

    def _create_mortal_writer(self, *arguments: Any) -> BindingWriter:
        writer = self._create_writer(*arguments)
        writer.hooks = replace(writer.hooks, on_failpoint=self._reach)
        return writer

    def _reach(self, failpoint: Failpoint) -> None:
        self._database.note_failpoint(failpoint)
        # Every append and the release of the lease have failpoints, so a dead writer cannot clean up.
        if self._is_dead or failpoint is self._failpoint:
            self._is_dead = True
            raise _Crash

    @asynccontextmanager
    async def _restarting_after_crash(self) -> AsyncIterator[None]:
        try:
            yield
        except _Crash:
            self._is_dead, self._failpoint = False, None
            await self._restart()

    async def _restart(self) -> None:
        await self._database.expire_leases()
        await self.apply_queued_runs()
