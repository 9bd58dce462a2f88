"""The worker's outcome, run and restart counters."""

from __future__ import annotations

import asyncio
import uuid
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from consumers.intake.errors import BrokerUnavailableError
from consumers.service import service
from consumers.service.metrics import ServiceMetrics
from consumers.service.supervisor import Component, run_components
from ledger.app import service as serving
from ledger.cli import service as commands
from ledger.core.binding import DestinationBinding
from ledger.events.catalog import BODIES, NewEvent
from ledger.metrics import catalog

BINDING = DestinationBinding(url="http://infrahub.example", branch="main")


def _event(kind: str) -> NewEvent:
    return NewEvent(event_id=uuid.uuid4(), kind=kind, schema_version=1, body=b"{}")


def value(registry: CollectorRegistry, name: str, **labels: str) -> float | None:
    return registry.get_sample_value(name, {"url": BINDING.url, "branch": BINDING.branch, **labels})


def test_outcomes_and_run_ends_are_counted() -> None:
    metrics = ServiceMetrics()
    count = metrics.create_append_observer(BINDING)
    assert value(metrics.registry, "apply_ledger_runs_total", ending="interrupted") == 0
    count([_event("run.started"), _event("operation.applied"), _event("operation.applied")])
    count([_event("operation.unknown"), _event("run.interrupted")])
    counts = {
        outcome: value(metrics.registry, "apply_ledger_operations_total", outcome=outcome)
        for outcome in catalog.OPERATION_OUTCOME.values
    }
    assert counts == {"applied": 2, "skipped": 0, "failed": 0, "unknown": 1}
    assert value(metrics.registry, "apply_ledger_runs_total", ending="interrupted") == 1
    assert value(metrics.registry, "apply_ledger_runs_total", ending="applied") == 0


def test_every_outcome_and_terminal_kind_has_counter() -> None:
    metrics = ServiceMetrics()
    count = metrics.create_append_observer(BINDING)
    count([_event(kind) for kind in BODIES])
    for outcome in (kind.removeprefix("operation.") for kind in BODIES if kind.startswith("operation.")):
        assert value(metrics.registry, "apply_ledger_operations_total", outcome=outcome) == 1, outcome
    endings = {kind.removeprefix("run.") for kind in BODIES if kind.startswith("run.")} - {"started", "resumed"}
    for ending in endings | {"refused"}:
        assert value(metrics.registry, "apply_ledger_runs_total", ending=ending) == 1, ending


async def test_component_restarts_are_counted() -> None:
    metrics, stop = ServiceMetrics(), asyncio.Event()
    attempts = 0

    async def run(stopped: asyncio.Event) -> None:
        nonlocal attempts
        attempts += 1
        if attempts < 3:
            raise BrokerUnavailableError("localhost:1", 1.0, "connection refused")
        stop.set()
        await stopped.wait()

    await run_components([Component("relay", run)], stop, retry_wait=0, on_restart=metrics.count_restart)
    assert metrics.registry.get_sample_value("apply_ledger_part_restarts_total", {"part": "relay"}) == 2
    assert metrics.registry.get_sample_value("apply_ledger_part_restarts_total", {"part": "intake"}) == 0


@pytest.mark.parametrize("name", catalog.PART.values)
def test_part_labels_match_component_names(name: str) -> None:
    text = "".join(Path(str(module.__file__)).read_text(encoding="utf-8") for module in (service, serving, commands))
    assert f'Component("{name}"' in text or f'components["{name}"]' in text
