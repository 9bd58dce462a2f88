"""A real writer and ledger, with a scripted destination or with a sandbox."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import pytest

from consumers.writer.lease import LeaseLostError
from consumers.writer.run import RunOutcome
from consumers.writer.settings import Failpoint, WriterHooks, WriterProgress
from consumers.writer.worker import Worker
from consumers.writer.writer import BindingWriter
from ledger.database.log import BindingRow
from ledger.events.commit import Policy
from ledger.plan.model import PlannedOperation
from ledger.store.ledger import Ledger
from tests.support.fakes.scripted_destination import Answer, ScriptedDestination
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.real_writer import WriterOnLedger
from tests.support.plans.committed import SOURCE, commit_of, in_order, save
from tests.support.waiting import until_true

RUN = "run-1"


class Clock:
    """Stands in for the ``time`` module of the lease. It can jump ahead, as after a suspension of the machine."""

    def __init__(self) -> None:
        self.offset = 0.0

    def clock_gettime(self, clock_id: int) -> float:
        return time.clock_gettime(clock_id) + self.offset


@dataclass
class CheckClock:
    """The time by which freshness checks expire. It moves only when a test says so."""

    now: float = 0.0

    def advance(self, seconds: float) -> None:
        self.now += seconds


def install_check_clock(monkeypatch: pytest.MonkeyPatch) -> CheckClock:
    clock = CheckClock()
    for module in ("expiry", "monitor"):
        monkeypatch.setattr(f"consumers.writer.admission.freshness.{module}.read_clock", lambda: clock.now)
    return clock


@dataclass(kw_only=True)
class Harness(WriterOnLedger):
    """Commits and applies hand-made plans. The default run is :data:`RUN`."""

    ledger: Ledger
    clock: Clock
    scripted: ScriptedDestination = field(default_factory=ScriptedDestination)
    at_failpoint: dict[Failpoint, Callable[[], object]] = field(default_factory=dict)
    progress: list[WriterProgress] = field(default_factory=list)
    appends: list[list[str]] = field(default_factory=list)
    """The kinds of the events in each append."""

    async def plan(
        self,
        *operations: PlannedOperation,
        run_id: str = RUN,
        policy: Policy | None = None,
        commit: dict[str, Any] | None = None,
        **manifest: Any,
    ) -> list[str]:
        """Save and commit a plan, and return its operation ids. ``commit`` overrides fields of the commit."""
        manifest.setdefault("binding", self.binding)
        binding_id = await self.ledger.bindings.register(self.binding)
        revision = await self.ledger.sources.get_revision(binding_id, manifest.get("source") or SOURCE)
        manifest.setdefault("source_revision", revision)
        run_dir = save(self.root, run_id, in_order(operations), **manifest)
        fields = {"ledger_position": await self.head()} | (commit or {})
        await self.submit(commit_of(self.root, run_dir, binding=self.binding, policy=policy, **fields))
        return [operation.operation_id for operation in operations]

    def answer(self, operation_id: str, *answers: Answer | Exception | str) -> None:
        """Script the next attempts at an operation."""
        self.scripted.answers[operation_id] = list(answers)

    def during(self, operation_id: str, action: Callable[[], Awaitable[object]]) -> None:
        """Await ``action`` during the next attempt at an operation, which then succeeds."""

        async def write(operation: PlannedOperation) -> str:
            await action()
            return self.scripted.write(operation)

        self.answer(operation_id, write)

    def create_writer(self) -> BindingWriter:
        """Create a writer, as a new process would."""
        hooks = WriterHooks(
            on_progress=self.progress.append,
            on_append=lambda events: self.appends.append([event.kind for event in events]),
            on_failpoint=self._reach,
        )
        return self.writer(self.scripted, hooks=hooks)

    async def drain(self, run_id: str = RUN, **signals: Any) -> RunOutcome:
        """Execute commands until the run has ended."""
        return await self.create_writer().drain(run_id, actor="ada", **signals)

    async def die_after_writing(self, operation_id: str) -> None:
        """Drain until the operation is written, and leave it in flight as a killed writer would."""

        async def write_and_die(operation: PlannedOperation) -> str:
            self.scripted.write(operation)
            raise LeaseLostError("Simulated death.", next_action="wait")

        self.answer(operation_id, write_and_die)
        try:
            await self.drain()
        except LeaseLostError:
            return
        raise AssertionError("the writer never reached the operation")

    async def stop(self, run_id: str = RUN) -> None:
        """Submit a stop command, by default for :data:`RUN`."""
        await super().stop(run_id)

    async def steps(self, run_id: str = RUN) -> list[str]:
        """Return the kinds of the events that a writer has appended for a run."""
        return [kind for kind in await self.kinds(run_id) if kind != "plan.committed"]

    async def last(self, kind: str) -> dict[str, Any]:
        """Return the body of the default run's last event of a kind."""
        return await self.body(RUN, kind)

    async def row(self) -> BindingRow:
        """Return the binding's state."""
        row = await self.ledger.bindings.get(self.binding)
        assert row is not None
        return row

    async def open_commands(self) -> Sequence[str]:
        """Return the kinds of the open commands."""
        return [command.kind for command in await self.ledger.inbox.list_open_commands(await self.binding_id())]

    def _reach(self, point: Failpoint) -> None:
        if point in self.at_failpoint:
            self.at_failpoint.pop(point)()


def get_id(lab: Pipeline, name: str) -> str:
    """Return the node id of the object with this name."""
    nodes = lab.sandbox.store.branches[lab.branch].nodes
    return next(node_id for node_id, node in nodes.items() if node.values["name"] == name)


def edit(lab: Pipeline, name: str, /, **fields: Any) -> None:
    """Change an object by hand."""
    lab.sandbox.store.update(get_id(lab, name), fields, branch=lab.branch)


@asynccontextmanager
async def serving(harness: Harness, writers: Sequence[BindingWriter] = ()) -> AsyncIterator[Worker]:
    worker, stop = Worker(harness.dsn, writers or [harness.create_writer()]), asyncio.Event()
    task = asyncio.create_task(worker.run_until(harness.ledger, stop))
    try:
        yield worker
    finally:
        stop.set()
        await task


async def wait_until_applied(harness: Harness, run_id: str = RUN) -> None:
    async def is_applied() -> bool:
        return "run.applied" in await harness.kinds(run_id)

    await until_true(is_applied)


async def wait_until_idle(harness: Harness) -> None:
    async def is_idle() -> bool:
        row = await harness.ledger.bindings.get(harness.binding)
        return row is not None and row.writer_epoch > 0 and row.lease_owner is None

    await until_true(is_idle)
