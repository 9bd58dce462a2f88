"""Assembly of the worker process from its enabled components."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from consumers.intake.consumer import Heartbeat, Intake
from consumers.intake.handler import MessageHandler, ReceivedMessage
from consumers.intake.settings import IntakeSettings
from consumers.relay.relay import Relay
from consumers.relay.sender import EventSender
from consumers.relay.settings import RelaySettings
from consumers.service.checkpoints import CheckpointPolicy, CheckpointScheduler
from consumers.service.metrics import ServiceMetrics
from consumers.service.sampler import LedgerSampler
from consumers.service.supervisor import Component, run_components
from consumers.writer.balancing import LoadBalancer
from consumers.writer.worker import Worker
from consumers.writer.writer import BindingWriter
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError
from ledger.store.ledger import Ledger
from ledger.store.notifications import CommandListener

_MAX_HEARTBEAT_AGE = 10.0
"""Seconds without a successful heartbeat after which the process is not ready."""


@dataclass
class Service:
    """The components of one worker process.

    Attributes:
        dsn: The ledger's connection string, with the writer role.
        declared: The destinations whose commits the intake accepts.
        writers: One writer for each destination that this process serves.
        balancer: The load balancer that the writers share.
        listener: Notifies the writers of new commands.
        intake: The intake's settings, or None to disable it.
        relay: The relay's settings, or None to disable it.
        metrics: The process's metrics.
        checkpoints: When to publish checkpoints, or None to disable them.
        allow_unsafe_fsync: Lets tests use a server without fsync.
    """

    dsn: str
    declared: Sequence[DestinationBinding] = ()
    writers: Sequence[BindingWriter] = ()
    balancer: LoadBalancer | None = None
    listener: CommandListener | None = None
    intake: IntakeSettings | None = None
    relay: RelaySettings | None = None
    metrics: ServiceMetrics = field(default_factory=ServiceMetrics)
    checkpoints: CheckpointPolicy | None = None
    allow_unsafe_fsync: bool = False
    _running_intake: Intake | None = None
    _running_relay: Relay | None = None
    _scheduler: CheckpointScheduler | None = None

    def build_components(self) -> list[Component]:
        """Return the enabled components.

        Raises:
            ConfigurationError: No component is enabled.
        """
        components = []
        if self.writers:
            components.append(Component("writers", Worker(self.writers).run_until))
            components.append(Component("sharing", self._run_balancer))
        if self.writers and self.checkpoints is not None:
            components.append(Component("checkpoints", self._run_checkpoints))
        if self.intake is not None:
            components.append(Component("intake", self._run_intake))
        if self.relay is not None:
            components.append(Component("relay", self._run_relay))
        if not components:
            raise ConfigurationError(
                "The worker has nothing to run.",
                checked="the worker's components",
                expected="writers, intake or relay",
                found="all disabled or without brokers",
                next_action="remove one of the --no-* options, or set APPLY_LEDGER_KAFKA__BROKERS",
            )
        return components

    async def run_until(self, stop: asyncio.Event, components: Sequence[Component], *extra: Component) -> None:
        """Run the components until ``stop`` is set or one of them raises a permanent error."""
        await run_components([*components, *extra], stop, on_restart=self.metrics.count_restart)

    def check_liveness(self) -> dict[str, str]:
        """Return the problems that only a restart can fix, by component."""
        running = self._running_intake
        if running is None or self.intake is None or running.seconds_since_poll <= self.intake.stuck_after:
            return {}
        return {"intake": f"no poll has returned for {running.seconds_since_poll:.0f} s"}

    async def refresh_metrics(self, sampler: LedgerSampler) -> None:
        """Update the metrics that are sampled at scrape time."""
        await sampler.refresh(self.metrics.ledger_state)
        if self.balancer is not None:
            self.metrics.set_held_leases((writer.binding for writer in self.writers), self.balancer.held)

    def check_readiness(self, components: Sequence[Component]) -> dict[str, str]:
        """Return the problems that currently prevent work, by component."""
        problems = self.check_liveness() | {
            component.name: component.problem for component in components if component.problem
        }
        if self.balancer is not None and self.writers:
            last_heartbeat = self.balancer.last_heartbeat
            if last_heartbeat is None or time.monotonic() - last_heartbeat > _MAX_HEARTBEAT_AGE:
                problems["sharing"] = "the ledger is not responding"
        if self.intake is not None and (self._running_intake is None or not self._running_intake.is_member):
            problems.setdefault("intake", "not a member of its group yet")
        if self._running_relay is not None and self._running_relay.problem:
            problems.setdefault("relay", self._running_relay.problem)
        if self._scheduler is not None and self._scheduler.problem:
            problems.setdefault("checkpoints", self._scheduler.problem)
        return problems

    async def _open_ledger(self, name: str, **options: Any) -> Ledger:
        return await Ledger.open(
            self.dsn, application_name=f"apply-ledger {name}", allow_unsafe_fsync=self.allow_unsafe_fsync, **options
        )

    async def _run_balancer(self, stop: asyncio.Event) -> None:
        if self.balancer is None:
            await stop.wait()
            return
        async with await self._open_ledger("worker", connections=1) as ledger:
            listeners = [] if self.listener is None else [self.listener.run_until(stop)]
            await asyncio.gather(self.balancer.run_until(ledger, stop), *listeners)

    async def _run_checkpoints(self, stop: asyncio.Event) -> None:
        if self.checkpoints is None or self.balancer is None:
            await stop.wait()
            return
        balancer = self.balancer
        self._scheduler = CheckpointScheduler(self.checkpoints, lambda: balancer.held)
        async with await self._open_ledger("checkpoints", connections=1) as ledger:
            try:
                await self._scheduler.run_until(ledger, stop)
            finally:
                self._scheduler = None

    async def _run_intake(self, stop: asyncio.Event) -> None:
        if self.intake is None:
            return
        async with await self._open_ledger("intake") as ledger:
            handler = MessageHandler(ledger, self.declared)

            async def handle_and_count(messages: Sequence[ReceivedMessage], heartbeat: Heartbeat) -> None:
                for receipt in await handler.handle_batch(messages, heartbeat=heartbeat):
                    outcome = "refused" if receipt is None else ("taken" if receipt.first else "repeated")
                    self.metrics.messages.labels(outcome).inc()

            self._running_intake = Intake(self.intake, handle_and_count)
            try:
                await self._running_intake.run_until(stop)
            finally:
                self._running_intake = None

    async def _run_relay(self, stop: asyncio.Event) -> None:
        if self.relay is None:
            return
        sender = EventSender(self.relay)
        async with await self._open_ledger("relay") as ledger:
            self._running_relay = Relay(self.relay, ledger, sender, on_batch=self.metrics.count_relayed_batch)
            try:
                await self._running_relay.run_until(stop)
            finally:
                self._running_relay = None
                await sender.close()
