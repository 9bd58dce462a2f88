"""A real writer with an in-memory ledger, a scripted destination and a manual clock."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from consumers.writer.failpoints import Failpoint
from consumers.writer.progress import WriterProgress
from consumers.writer.runs import RunOutcome
from consumers.writer.settings import WriterSettings
from consumers.writer.writer import BindingWriter
from ledger.core.binding import DestinationBinding
from ledger.events.catalog import NewEvent
from ledger.events.commit import PlanCommit, Policy
from ledger.plan.model import PlannedOperation
from tests.support.fakes.memory_ledger import MemoryLedger
from tests.support.fakes.scripted_destination import ScriptedDestination
from tests.support.plans.committed import BINDING, commit_of, in_order, save


@dataclass
class ScriptedFailpoints:
    """A failpoint hook that runs a test's actions and records the points reached."""

    actions: dict[Failpoint, Callable[[], Awaitable[None]]] = field(default_factory=dict)
    at_guard: Callable[[], None] | None = None
    seen: list[Failpoint] = field(default_factory=list)

    async def reached(self, point: Failpoint) -> None:
        self.seen.append(point)
        action = self.actions.get(point)
        if action is not None:
            await action()

    def reached_guard(self) -> None:
        if self.at_guard is not None:
            self.at_guard()


@dataclass
class WriterHarness:
    """Commits and applies plans, and exposes the ledger and the destination."""

    root: Path
    ledger: MemoryLedger = field(default_factory=MemoryLedger)
    destination: ScriptedDestination = field(default_factory=ScriptedDestination)
    failpoints: ScriptedFailpoints = field(default_factory=ScriptedFailpoints)
    changes: dict[str, Any] = field(default_factory=dict)
    aliases: list[DestinationBinding] = field(default_factory=list)
    shown: list[WriterProgress] = field(default_factory=list)
    recorded: list[NewEvent] = field(default_factory=list)

    def commit(
        self,
        operations: Sequence[PlannedOperation],
        *,
        run_id: str = "run-1",
        policy: Policy | None = None,
        commit: dict[str, Any] | None = None,
        **manifest: Any,
    ) -> list[PlannedOperation]:
        """Save and commit a plan; returns its operations in stored order."""
        ordered = in_order(operations)
        run_dir = save(self.root, run_id, ordered, **manifest)
        self.ledger.commit(commit_of(self.root, run_dir, policy=policy, **(commit or {})))
        return ordered

    def get_commit(self, run_id: str = "run-1") -> PlanCommit:
        """Return the stored commit of a run."""
        body = next(o.body for o in self.ledger.commands if o.kind == "commit" and o.run_id == run_id)
        return PlanCommit.model_validate(dict(body))

    @property
    def settings(self) -> WriterSettings:
        """Realistic timeouts, which take no real time with the manual clock."""
        values: dict[str, Any] = {
            "artifact_root": self.root,
            "lease_ttl": 60.0,
            "request_timeout": 20.0,
            "margin": 5.0,
            "settle_seconds": 30.0,
            "poll_interval": 0.001,
            "stop_poll_interval": 0.0,
            "open_attempts": 1,
        }
        return WriterSettings(**(values | self.changes))

    def writer(self) -> BindingWriter:
        """Create a writer, as a new process would."""
        return BindingWriter(
            "memory",
            BINDING,
            self.destination,
            self.settings,
            aliases=self.aliases,
            connect=self.ledger,
            failpoints=self.failpoints,
            observe=self._observe,
            on_append=self.recorded.extend,
            clock=self.ledger.clock,
        )

    async def drain(self, run_id: str = "run-1", **signals: asyncio.Event) -> RunOutcome:
        """Execute commands until the run has ended."""
        return await self.writer().drain(run_id, by="ada", **signals)

    def _observe(self, progress: WriterProgress) -> None:
        self.shown.append(progress)
        if progress.phase == "settling":
            self.ledger.clock.now += progress.seconds
