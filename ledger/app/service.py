"""The long-running service and its Kafka topics."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import partial

from consumers.service.checkpoints import CheckpointPolicy
from consumers.service.metrics import ServiceMetrics
from consumers.service.sampler import LedgerSampler
from consumers.service.service import Service
from consumers.service.status import StatusServer
from consumers.service.supervisor import Component, Run
from consumers.service.topics import TopicState, create_topics
from consumers.writer.balancing import LoadBalancer
from ledger.app.apply import create_writer
from ledger.app.context import Context
from ledger.app.notifications import Notifier
from ledger.app.projector import OwnershipProjector
from ledger.audit.checkpoints.keys import KeyFolder
from ledger.store.notifications import CommandListener


class ServiceRunner:
    """Runs the service and creates its topics. Available as ``app.service``."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._settings = context.settings

    async def run(
        self,
        stop: asyncio.Event,
        *,
        intake: bool = True,
        writers: bool = True,
        relay: bool = True,
        metrics_port: int | None = None,
        metrics_host: str = "127.0.0.1",
        components: Mapping[str, Run] | None = None,
    ) -> None:
        """Serve every declared destination until ``stop`` is set. Unfinished runs stay open for the next writer.

        Args:
            stop: Ends the service after the operations in flight.
            intake: Consume commits from Kafka, if it is configured.
            writers: Apply committed plans.
            relay: Publish events to Kafka, if it is configured.
            metrics_port: Serve metrics and health checks on this port. 0 picks a free one.
            metrics_host: The address for ``metrics_port``.
            components: Further tasks by name, such as those of ``Scheduler.build_components``. Each receives ``stop``.

        Raises:
            ApplyLedgerError: The settings are incomplete, or a component failed for a reason that a restart cannot fix.
        """
        if writers or intake:
            self._settings.require_destinations()
        projector = OwnershipProjector()
        service = await self._build_service(projector, intake=intake, writers=writers, relay=relay)
        parts = service.build_components() + [Component(*item) for item in (components or {}).items()]
        auxiliary = []
        for receiver in self._settings.notification:
            notifier = Notifier(receiver, self._settings.dashboard_url)
            auxiliary.append(Component("notifications", partial(notifier.run_until, service.dsn)))
        if writers:
            dsns = await self._context.get_dsns()
            auxiliary.append(Component("ownership", partial(projector.run_until, dsns.projector)))
        async with LedgerSampler(service.dsn) as sampler:
            if metrics_port is not None:
                status = StatusServer(
                    metrics_host,
                    metrics_port,
                    service.metrics,
                    parts,
                    liveness=service.check_liveness,
                    readiness=lambda: service.check_readiness(parts),
                    refresh=partial(service.refresh_metrics, sampler),
                )
                auxiliary.append(Component("status", status.run_until))
                self._context.reporter.info(f"Exposing metrics and health at {status.address}")
            self._report_startup(service)
            await service.run_until(stop, parts, *auxiliary)

    async def create_topics(
        self, *, partitions: int | None = None, replication: int | None = None, commit_retention_days: int | None = None
    ) -> list[TopicState]:
        """Create the missing Kafka topics and return the state of all. Existing topics are checked but not changed."""
        settings = self._settings.kafka.build_topic_settings(
            partitions=partitions, replication=replication, commit_retention_days=commit_retention_days
        )
        return await create_topics(settings)

    async def _build_service(
        self, projector: OwnershipProjector, *, intake: bool, writers: bool, relay: bool
    ) -> Service:
        dsns = await self._context.get_dsns()
        kafka = self._settings.kafka
        bindings = [destination.binding for destination in self._settings.destination]
        metrics, balancer, listener = ServiceMetrics(), LoadBalancer(bindings), CommandListener(dsns.writer)
        return Service(
            dsn=dsns.writer,
            declared=bindings,
            writers=[
                create_writer(
                    self._context,
                    dsns.writer,
                    binding,
                    balancer=balancer,
                    listener=listener,
                    observe=metrics.create_progress_observer(binding),
                    on_append=projector.watch(metrics.create_append_observer(binding)),
                )
                for binding in bindings
                if writers
            ],
            balancer=balancer,
            listener=listener if writers else None,
            intake=kafka.build_intake_settings() if intake and kafka.is_configured else None,
            relay=kafka.build_relay_settings() if relay and kafka.is_configured else None,
            metrics=metrics,
            checkpoints=self._build_checkpoint_policy() if writers else None,
        )

    def _build_checkpoint_policy(self) -> CheckpointPolicy | None:
        settings = self._settings
        if settings.checkpoint_events is None and settings.checkpoint_seconds is None:
            return None
        keys = KeyFolder(settings.checkpoint_keys)
        keys.load_signing_keys()  # Report a missing key at startup instead of at the first checkpoint.
        return CheckpointPolicy(
            settings.checkpoint_events,
            settings.checkpoint_seconds,
            keys.load_signing_keys,
            settings.checkpoint_dir,
            known=keys.load_public_keys,
        )

    def _report_startup(self, service: Service) -> None:
        reporter, brokers = self._context.reporter, self._settings.kafka.brokers
        for writer in service.writers:
            reporter.info(f"Serving {writer.binding}")
        for receiver in self._settings.notification:
            reporter.info(f"Sending notifications to {receiver.name}")
        if service.intake is not None:
            reporter.info(f"Consuming commits from topic {service.intake.topic} at {brokers}")
        if service.checkpoints is not None:
            reporter.info(f"Publishing checkpoints to {self._settings.checkpoint_dir}")
        if service.relay is not None:
            reporter.info(f"Relaying events to topic {service.relay.topic} at {brokers}")
