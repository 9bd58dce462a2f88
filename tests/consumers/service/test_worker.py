"""The worker process: health, metrics, tracing and supervision."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import NoReturn

import httpx
import pytest
from pydantic import SecretStr

from ledger.app.context import Context
from ledger.app.settings import Settings
from ledger.app.worker.monitoring import Component, Monitor, run_components
from ledger.app.worker.service import ServiceOptions, run_service
from ledger.core.errors import ConfigurationError, UnavailableError
from ledger.store.ledger import Ledger
from ledger.store.syncs import SyncQueries
from scripts.servers.kafka_broker import free_ports
from tests.consumers.service.span_collector import span_collector
from tests.support.harness.cli import CommandLine
from tests.support.harness.workers import run_worker
from tests.support.ledgers.ended_runs import record_runs
from tests.support.ledgers.recorded_runs import copy_scenario
from tests.support.ledgers.store import BINDING, make_commit
from tests.support.servers.postgres import PostgresServer
from tests.support.waiting import until_true

OUTAGE = UnavailableError("The database is down.", next_action="wait")


@pytest.fixture(scope="module")
def dsns(postgres: PostgresServer) -> Iterator[dict[str, str]]:
    yield from copy_scenario(postgres, record_runs)


@pytest.fixture
async def ledger(dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(dsns["writer"], allow_unsafe_fsync=True) as opened:
        yield opened


@pytest.mark.long
@pytest.mark.slow
def test_worker_applies_and_counts_while_it_reports_unreachable_brokers(
    cli: CommandLine, private_cli_database: Path
) -> None:
    cli.data_dir = private_cli_database
    cli.source({"name": "a"}, {"name": "b"})
    planned = cli.plan()
    cli.variables["APPLY_LEDGER_KAFKA__BROKERS"] = f"127.0.0.1:{free_ports(1)[0]}"
    with run_worker(cli) as worker:
        cli.variables.clear()
        worker.wait_until(lambda: worker.read_metric("database_up"))
        assert cli.run("commit", planned["run"], "--expected-checksum", planned["plan_checksum"]).returncode == 0
        worker.wait_until(lambda: worker.read_metric("runs", branch=cli.branch, status="applied"))

        assert worker.read_metric("operations", branch=cli.branch, outcome="applied") == 2
        assert worker.read_metric("open_commands", branch=cli.branch) == 0
        assert worker.read_metric("component_up", component="intake") == 0
        worker.wait_until(lambda: "Could not connect" in worker.get("/readyz").json()["components"]["relay"])
        assert worker.get("/readyz").status_code == 503


async def test_worker_projects_what_another_process_has_appended(private_dsns: dict[str, str], tmp_path: Path) -> None:
    async with await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True) as ledger:
        binding_id = await ledger.bindings.register(BINDING)
        await ledger.inbox.submit_commit(binding_id, make_commit())

        async def is_projected() -> bool:
            return await ledger.projections.get_position(binding_id) == 1

        context = Context(Settings(dsn=SecretStr(private_dsns["writer"]), cache_dir=tmp_path), ledger=ledger)
        stop = asyncio.Event()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(run_service(context, ServiceOptions(writers=False, intake=False), stop))
            await until_true(is_projected)
            stop.set()


def test_worker_without_components_says_so(cli: CommandLine) -> None:
    result = cli.run("work", "--no-writers", "--no-schedules")
    assert result.returncode == 1
    assert "nothing to run" in result.stderr


async def test_database_outage_is_a_metric() -> None:
    async def fail() -> Ledger:
        raise OUTAGE

    transport = httpx.ASGITransport(Monitor(fail, []).build_app())
    async with httpx.AsyncClient(transport=transport) as client:
        response = await client.get("http://worker/metrics")
    samples = [line for line in response.text.splitlines() if not line.startswith("#")]
    assert samples == ["apply_ledger_database_up 0.0"]


async def scrape(ledger: Ledger) -> list[str]:
    async def get_ledger() -> Ledger:
        return ledger

    async with httpx.AsyncClient(transport=httpx.ASGITransport(Monitor(get_ledger, []).build_app())) as client:
        response = await client.get("http://worker/metrics")
    return [line for line in response.text.splitlines() if not line.startswith("#")]


async def test_each_series_has_one_sample(ledger: Ledger) -> None:
    samples = await scrape(ledger)
    series = [sample.rpartition(" ")[0] for sample in samples]
    assert "apply_ledger_scrape_complete 1.0" in samples
    assert any(name.startswith("apply_ledger_runs{") for name in series)
    assert len(series) == len(set(series))


async def test_slow_query_is_not_an_outage(ledger: Ledger, monkeypatch: pytest.MonkeyPatch) -> None:
    async def time_out(_syncs: SyncQueries) -> NoReturn:
        raise TimeoutError

    monkeypatch.setattr(SyncQueries, "list_all", time_out)
    assert {"apply_ledger_database_up 1.0", "apply_ledger_scrape_complete 0.0"} <= set(await scrape(ledger))


async def test_outage_restarts_a_component_and_any_other_error_stops_all(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ledger.app.worker.monitoring._RESTART_DELAY", 0)
    errors = [OUTAGE, OUTAGE, ConfigurationError("The login is wrong.", next_action="correct it")]
    finished: list[bool] = []

    async def fail(_stop: asyncio.Event) -> None:
        raise errors.pop(0)

    async def finish_work(stop: asyncio.Event) -> None:
        await stop.wait()
        finished.append(True)

    with pytest.raises(ConfigurationError):
        await run_components([Component("failing", fail), Component("writer", finish_work)], asyncio.Event())
    assert finished == [True]


@pytest.mark.rules("G12")
@pytest.mark.slow
def test_one_trace_covers_commit_run_operations_and_requests(cli: CommandLine) -> None:
    cli.source({"name": "a", "description": "canary-of-a-row"})
    planned = cli.plan()
    with span_collector() as collector:
        cli.variables |= {"OTEL_EXPORTER_OTLP_ENDPOINT": collector.url, "TRACEPARENT": f"00-{'c' * 32}-{'d' * 16}-01"}
        assert cli.apply(planned).returncode == 0

    (commit,), (run,), (operation,) = (collector.named(name) for name in ("commit", "apply", "create"))
    assert (commit.parent_id, run.parent_id, operation.parent_id) == ("d" * 16, commit.span_id, run.span_id)
    assert operation.span_id in [request.parent_id for request in collector.named("request")]
    assert "canary" not in repr(collector.spans)


@pytest.mark.slow
def test_invalid_tracing_variable_does_not_prevent_writes(cli: CommandLine) -> None:
    cli.source({"name": "a"})
    cli.variables |= {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://127.0.0.1:9", "OTEL_BSP_MAX_QUEUE_SIZE": "-1"}
    assert cli.summary(cli.apply(cli.plan()), 0)["applied"] == 1
