"""The month: each day, something happens to one source, its pass runs, and the person may look at the result."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta

from ledger.lifecycle.held_changes import HeldChange
from scripts.servers.sandbox.model.errors import ResolverError
from tests.schedules.month.actions import Scene, act, correct_source
from tests.schedules.month.checks import Checks, Writes
from tests.schedules.month.delivery import Delivery, PassReport
from tests.schedules.month.model import SOURCES, Model
from tests.schedules.month.person import Person, describe_change
from tests.schedules.month.servers import Nodes, Servers

DAYS = 30
MAX_CLOSING_ROUNDS = 6
"""One source can wait for another, which waits for a rejection to be lifted and then for an approval."""


@dataclass
class Clock:
    """A clock that starts in the past, and moves on by a second whenever it is read."""

    time: datetime = field(default_factory=lambda: datetime.now(UTC) - timedelta(days=DAYS + 1))

    def read(self) -> datetime:
        self.time += timedelta(seconds=1)
        return self.time


@dataclass
class Month:
    """One simulation. ``log`` receives a line for everything that happens."""

    rng: random.Random
    model: Model
    servers: Servers
    delivery: Delivery
    person: Person
    checks: Checks
    clock: Clock
    log: list[str]

    async def run(self) -> None:
        """Run the month, and raise ``AssertionError`` at the first invariant that does not hold."""
        self.log += [str(source) for source in self.model.sources.values()]
        for source in SOURCES:
            await self._deliver(source)
        for day in range(1, DAYS + 1):
            self.clock.time += timedelta(days=1)
            self.log.append(f"Day {day}")
            await self._run_day(self.rng.choice(SOURCES))
        self.log.append("The end of the month")
        await self._close()

    async def _run_day(self, source: str) -> None:
        events = [act(self._build_scene(source))]
        if not events[0].needs_review and self.rng.random() < 0.5:
            events.append(act(self._build_scene(source)))
        self.log += [f"  {event.description}" for event in events]

        sources = sorted({source, *(event.other_source for event in events if event.other_source)})
        self.rng.shuffle(sources)
        for name in sources:
            await self._run_pass(name)

        if any(event.needs_review for event in events):
            await self._review(source)
            await self._deliver(source)
        elif self.rng.random() < 0.4:
            if self.rng.random() < 0.3:
                await self.person.lift_rejections(source, self.servers.read_nodes())
            await self._review(source, is_hesitant=self.rng.random() < 0.4)

    async def _close(self) -> None:
        """Correct all problems and decide on all held changes. Infrahub must then equal the model."""
        for source in SOURCES:
            if event := correct_source(self._build_scene(source)):
                self.log.append(f"  {event.description}")
        for _ in range(MAX_CLOSING_ROUNDS):
            self._take_back_edits()
            states = [await self._settle(source) for source in SOURCES]
            differences = self.checks.compare_with_model(self.servers.read_nodes())
            if not differences and set(states) == {"in_sync"}:
                return
        raise AssertionError("\n".join([f"The syncs end as {states}.", *differences]))

    async def _settle(self, source: str) -> str:
        """Run a pass with the person's full attention, and return the state in which it left the sync."""
        await self.person.lift_rejections(source, self.servers.read_nodes())
        await self.person.trigger(source)
        report = await self._run_pass(source)
        await self._review(source)
        self._separate_objects(report)
        return report.status.state

    def _separate_objects(self, report: PassReport) -> None:
        """Follow the advice for two real objects that share a node, because their sources reused a name."""
        serials = {item.serial for item in self.model.items}
        for line in report.coverage:
            owners = {conflict.field: conflict.owner_value for conflict in line.conflicts if conflict.status == "open"}
            node = self.servers.read_nodes().get(line.destination_id or "")
            if node is not None and "name" in owners and owners.get("serial") in serials:
                self.servers.infrahub.store.delete(node.id)
                self.log.append(f"  somebody deletes {node}, which stands for two objects")

    def _take_back_edits(self) -> None:
        """Undo the manual edits that no sync may undo."""
        for edit in self.checks.edits:
            node = self.servers.read_nodes().get(edit.node_id)
            item = self.model.find(node.identity) if node and node.values[edit.field] == edit.value else None
            if item is not None and self.model.sources[item.source].on_drift == "keep":
                with suppress(ResolverError):  # Another node still has the name.
                    self.servers.infrahub.store.update(edit.node_id, {edit.field: item.values[edit.field]})
                    self.log.append(f"  somebody takes back the edit of {node}")

    async def _deliver(self, source: str) -> None:
        """Bring a source's safe changes into Infrahub before anything else happens."""
        await self._run_pass(source)

    async def _run_pass(self, source: str) -> PassReport:
        self.servers.publish(self.model, source)
        async with self._checking_writes(source):
            report = await self.delivery.run_pass(source)
            held = await self._list_held(source)
            self.log.append(f"  pass of {source}: {report.status.state}")
            self.log += [f"    {change.approval.state}: {describe_change(change)}" for change in held]
            self.log += [f"    problem: {problem.message} {problem.extent}" for problem in report.status.problems]
        self.checks.check_pass(source, self.servers.read_nodes(), report, held)
        return report

    async def _review(self, source: str, *, is_hesitant: bool = False) -> None:
        """Let the person decide. If she is hesitant, she also rejects one change that may be right."""
        waiting = await self.person.list_waiting(source)
        if not waiting:
            return
        # To reject a doubted rename is to say that the row ids are wrong, which is more than hesitation.
        targets = [change.target for change in waiting if not change.is_doubted_rename]
        doubted = [self.rng.choice(targets)] if is_hesitant and targets else []
        self.log.append(f"  review of {source}")
        async with self._checking_writes(source):
            await self.person.review(source, self.servers.read_nodes(), doubted=doubted)
            await self.delivery.apply_queued_runs()

    @asynccontextmanager
    async def _checking_writes(self, source: str) -> AsyncIterator[None]:
        before, held = self.servers.read_nodes(), await self._list_held(source)
        self.person.approved.clear()
        yield
        await self._check_writes(Writes(source, before, self.servers.read_nodes(), held, list(self.person.approved)))

    async def _check_writes(self, writes: Writes) -> None:
        self._log_changes(writes.before, writes.after)
        self.checks.check_writes(writes)

    def _log_changes(self, before: Nodes, after: Nodes) -> None:
        self.log += [f"    - {node} {node.values}" for node in before.values() if after.get(node.id) != node]
        self.log += [f"    + {node} {node.values}" for node in after.values() if before.get(node.id) != node]

    async def _list_held(self, source: str) -> list[HeldChange]:
        return [*await self.person.list_waiting(source), *await self.person.list_rejected(source)]

    def _build_scene(self, source: str) -> Scene:
        return Scene(self.rng, self.model, self.servers, self.delivery, self.checks.edits, source)
