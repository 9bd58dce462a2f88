"""Prometheus metrics of the worker process."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from importlib.metadata import version

from consumers.writer.progress import AppendObserver, WriterObserver, WriterProgress
from ledger.core.binding import DestinationBinding
from ledger.events.catalog import NewEvent, OperationApplied
from ledger.metrics import catalog as table
from ledger.metrics.catalog import get_metrics
from ledger.metrics.declarations import Meters, Process
from ledger.metrics.ledger_state import LedgerStateMetrics

_OUTCOMES = {f"operation.{outcome}": outcome for outcome in table.OPERATION_OUTCOME.values}
_ENDINGS = {"plan.refused": "refused"} | {
    f"run.{ending}": ending for ending in table.ENDING.values if ending != "refused"
}


class ServiceMetrics:
    """The metrics of one process, in their own registry."""

    def __init__(self) -> None:
        meters = Meters(get_metrics(Process.WORK))
        self.registry = meters.registry
        self.ledger_state = LedgerStateMetrics(meters)
        self.messages = meters.counter(table.INTAKE_MESSAGES)
        self.relayed = meters.counter(table.RELAY_EVENTS)
        self.relay_position = meters.gauge(table.RELAY_POSITION)
        self.lease_held = meters.gauge(table.LEASE_HELD)
        self.run_operations = meters.gauge(table.RUN_OPERATIONS)
        self.settling = meters.gauge(table.SETTLING)
        self.operations = meters.counter(table.OPERATIONS)
        self.deleted_objects = meters.counter(table.DELETED_OBJECTS)
        self.runs = meters.counter(table.RUNS)
        self.part_up = meters.gauge(table.PART_UP)
        self.part_restarts = meters.counter(table.PART_RESTARTS)
        meters.gauge(table.BUILD_INFO).labels(version("apply-ledger")).set(1)

    def create_progress_observer(self, binding: DestinationBinding) -> WriterObserver:
        """Return an observer that exports the progress of a binding's writer."""
        label_values = (binding.url, binding.branch)
        self.settling.labels(*label_values).set(0)

        def observe(progress: WriterProgress) -> None:
            if progress.phase in ("applying", "ended"):
                self.run_operations.labels(*label_values, "done").set(progress.done)
                self.run_operations.labels(*label_values, "total").set(progress.total)
            self.settling.labels(*label_values).set(
                progress.seconds if progress.phase in ("settling", "taking_over") else 0
            )

        return observe

    def create_append_observer(self, binding: DestinationBinding) -> AppendObserver:
        """Return an observer that counts the operations and runs that a binding's writer records."""
        label_values = (binding.url, binding.branch)
        outcomes = {kind: self.operations.labels(*label_values, outcome) for kind, outcome in _OUTCOMES.items()}
        endings = {kind: self.runs.labels(*label_values, ending) for kind, ending in _ENDINGS.items()}
        counters = outcomes | endings
        deleted = self.deleted_objects.labels(*label_values)

        def count(events: Sequence[NewEvent]) -> None:
            for event in events:
                counter = counters.get(event.kind)
                if counter is not None:
                    counter.inc()
                if event.kind == "operation.applied" and b'"removed":' in event.body:
                    deleted.inc(OperationApplied.model_validate_json(event.body).removed)

        return count

    def count_relayed_batch(self, url: str, branch: str, count: int, position: int) -> None:
        """Count a batch that the relay has published."""
        self.relayed.labels(url, branch).inc(count)
        self.relay_position.labels(url, branch).set(position)

    def count_restart(self, part: str) -> None:
        """Count a restart of a service component."""
        self.part_restarts.labels(part).inc()

    def set_held_leases(self, serves: Iterable[DestinationBinding], held: Iterable[DestinationBinding]) -> None:
        """Export which of the served bindings this process holds."""
        leased = set(held)
        for binding in serves:
            self.lease_held.labels(binding.url, binding.branch).set(binding in leased)
