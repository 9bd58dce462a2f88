"""The queries behind the ledger state metrics."""

from __future__ import annotations

import re

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from consumers.service.metrics import ServiceMetrics
from consumers.service.sampler import LedgerSampler
from ledger.audit.checkpoints.publish import publish_checkpoint
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.core.binding import DestinationBinding
from ledger.projections.registry import PROJECTIONS
from ledger.store.ledger import Ledger
from ledger.store.projections import ProjectionStore
from ledger.store.sql_files import get_query
from scripts.paths import ROOT
from tests.support.ledgers.recorded_runs import BINDING, make_plan, recorder
from tests.support.ledgers.store import connection_to
from tests.support.web.api import served

pytestmark = pytest.mark.integration

KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))
OTHER = DestinationBinding(url="http://infrahub.example", branch="other")


async def test_binding_states_match_ledger(private_dsns: dict[str, str]) -> None:
    async with recorder(private_dsns) as recording:
        ledger = recording.ledger
        await ledger.register_binding(OTHER)
        await recording.whole_run(make_plan("run-1"))
        await recording.commit(make_plan("run-2", creates=1), store=False)
        first, second = await ledger.list_binding_states()
        row = await ledger.get_binding(BINDING)
        assert row is not None
        assert (first.binding, first.head_position, first.open_commands) == (BINDING, row.head_position, 1)
        assert 0 < first.oldest_open_command < 60
        assert (first.checkpoint_position, first.checkpoint_age) == (0, None)
        assert (second.binding, second.head_position, second.open_commands, second.oldest_open_command) == (
            OTHER,
            0,
            0,
            0,
        )

        published = await publish_checkpoint(ledger, row, (KEY,))
        [signed, _] = await ledger.list_binding_states()
        assert signed.checkpoint_position == published.event_position == signed.head_position
        assert signed.checkpoint_age is not None
        assert 0 <= signed.checkpoint_age < 60


async def test_projection_lag_counts_unprocessed_events(private_dsns: dict[str, str]) -> None:
    async with recorder(private_dsns) as recording:
        await recording.whole_run(make_plan("run-1"))
        [state] = await recording.ledger.list_binding_states()
        lags = await recording.ledger.list_projection_lags()
        assert {lag.projection: lag.events for lag in lags} == {p.name: state.head_position for p in PROJECTIONS}
        async with await ProjectionStore.open(private_dsns["projector"], allow_unsafe_fsync=True) as projections:
            await projections.catch_up()
        await recording.commit(make_plan("run-2", creates=1), store=False)
        assert {lag.events for lag in await recording.ledger.list_projection_lags()} == {1}


FILL = """
insert into ledger.binding (url, branch) select 'http://infrahub.example', 'branch-' || n from generate_series(1, 50) n;
insert into ledger.inbox (binding_id, inbox_id, command_id, kind, run_id, body, position, state, closed_at)
select 1, n, gen_random_uuid(), 'resume', 'run-' || n, '{}', n, 'done', clock_timestamp()
from generate_series(1, 3000) n;
insert into ledger.event (binding_id, position, event_id, kind, schema_version, run_id, operation_id, ordinal, attempt,
                          writer_epoch, recorded_at, body, prev_hash, hash)
select 1, n, gen_random_uuid(), 'operation.applied', 1, 'run-1', 'op_' || n, n, 1, 1, clock_timestamp(), '{}',
       sha256('a'), sha256(n::text::bytea)
from generate_series(1, 20000) n;
analyze ledger.event, ledger.binding, ledger.inbox;
"""


@pytest.mark.parametrize("filled", [False, True], ids=["young", "filled"])
async def test_binding_states_use_partial_indexes(private_dsns: dict[str, str], filled: bool) -> None:
    async with connection_to(private_dsns["admin"]) as admin:
        await admin.execute(FILL if filled else "select 1")
        await admin.execute("set enable_seqscan = off; set plan_cache_mode = force_generic_plan")
        await admin.execute(f"prepare states as {get_query('binding_states')}")
        plan = "\n".join(row[0] for row in await admin.fetch("explain (analyze, costs off, buffers) execute states"))
    for index in ("inbox_open", "event_checkpoint"):
        assert re.search(rf"using {index}( |$)", plan, re.MULTILINE), plan
    for table in ("event", "inbox"):
        assert f"Seq Scan on {table}" not in plan, plan
    if filled:
        # Each of the 50 bindings needs a few pages, despite 20,000 events and 3,000 closed commands.
        shared = re.search(r"Buffers: shared (?:hit=(\d+))?(?: ?read=(\d+))?", plan)
        assert shared is not None, plan
        assert sum(int(pages or 0) for pages in shared.groups()) < 400, plan


@pytest.mark.slow
async def test_worker_metrics_report_state_and_outage(private_dsns: dict[str, str]) -> None:
    async with recorder(private_dsns) as recording:
        await recording.whole_run(make_plan("run-1"))
        metrics = ServiceMetrics()
        async with LedgerSampler(private_dsns["reader"], allow_unsafe_fsync=True) as sampler:
            await sampler.refresh(metrics.ledger_state)
        row = await recording.ledger.get_binding(BINDING)
        assert row is not None
        labels = {"url": BINDING.url, "branch": BINDING.branch}
        assert metrics.registry.get_sample_value("apply_ledger_head_position", labels) == row.head_position
        assert metrics.registry.get_sample_value("apply_ledger_database_up") == 1
    offline_metrics = ServiceMetrics()
    unreachable_dsn = "postgresql://nobody@127.0.0.1:1/nothing"
    async with LedgerSampler(unreachable_dsn) as sampler:
        await sampler.refresh(offline_metrics.ledger_state)
    assert offline_metrics.registry.get_sample_value("apply_ledger_database_up") == 0


async def test_api_metrics_include_projection_lag(postgres18_ledger_dsns: dict[str, str]) -> None:
    async with recorder(postgres18_ledger_dsns) as recording:
        await recording.whole_run(make_plan("run-1"))
        async with served(postgres18_ledger_dsns) as api, api.client() as client:
            exposition = (await client.get("/metrics")).text
        row = await recording.ledger.get_binding(BINDING)
    assert row is not None
    labels = f'branch="{BINDING.branch}",url="{BINDING.url}"'
    assert f"apply_ledger_head_position{{{labels}}} {float(row.head_position)}" in exposition
    for projection in PROJECTIONS:
        assert (
            f'apply_ledger_projection_lag_events{{branch="{BINDING.branch}",projection="{projection.name}"'
            in exposition
        )
    assert "apply_ledger_database_up 1.0" in exposition


async def test_reader_role_can_query_states(private_dsns: dict[str, str]) -> None:
    async with await Ledger.open(private_dsns["reader"], allow_unsafe_fsync=True) as ledger:
        assert await ledger.list_binding_states() == []
        assert await ledger.list_projection_lags() == []


async def test_sizes_script_lists_all_tables(private_dsns: dict[str, str]) -> None:
    text = (ROOT / "examples/deploy/sizes.sql").read_text(encoding="utf-8")
    async with connection_to(private_dsns["admin"]) as admin:
        tables = await admin.fetch("select tablename from pg_tables where schemaname = 'ledger'")
    async with connection_to(private_dsns["reader"]) as reader:
        rows = await reader.fetch(text)
    assert {row["table"] for row in rows} == {table["tablename"] for table in tables}
    assert [row["bytes"] for row in rows] == sorted((row["bytes"] for row in rows), reverse=True)
    assert all(row["bytes"] > 0 for row in rows)
