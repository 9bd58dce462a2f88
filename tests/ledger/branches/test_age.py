"""Finished runs and ended branches cost everyday queries nothing."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import timedelta
from pathlib import Path
from typing import cast

import pytest

from ledger.app.lookup import select_bindings_in_use
from ledger.app.reports.bindings import list_bindings
from ledger.app.reports.headlines import describe_runs
from ledger.audit.integrity.projections import verify_projections
from ledger.audit.integrity.verify import verify_binding
from ledger.audit.integrity.witness import Witness
from ledger.database.connections import PinnedSession, PooledSession
from ledger.database.queries import load_queries
from ledger.plan.manifest import SourceRevision
from ledger.store.ledger import Ledger
from tests.support.harness.delivery import DeliveryLab, hosts
from tests.support.harness.lab import SCHEMA
from tests.support.harness.pipeline import Pipeline
from tests.support.ledgers.store import connection_to
from tests.support.ledgers.tampering import edit
from tests.support.plans.committed import save
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

ROWS_READ = """select sum(pg_stat_get_xact_tuples_returned(oid))::bigint from pg_class
               where relnamespace = 'ledger'::regnamespace"""
# On tables this small, reading or sorting everything would otherwise be the best plan.
PREFER_INDEXES = """set enable_seqscan = off; set enable_bitmapscan = off; set jit = off;
                    set random_page_cost = 0; set seq_page_cost = 0; set plan_cache_mode = force_custom_plan"""


@pytest.fixture
async def lab(
    tmp_path: Path, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[DeliveryLab]:
    """Yield a lab whose ledger has nothing from other tests."""
    monkeypatch.setattr("tests.support.harness.pipeline.get_shared_dsns", lambda: private_dsns)
    with RunningSandbox(SCHEMA, token="delivery-token") as sandbox:
        yield DeliveryLab(Pipeline(tmp_path, sandbox, "main"))


async def merge_proposals(lab: DeliveryLab, count: int) -> None:
    """Merge some proposals. A direct run follows each, and records the merge."""
    for _ in range(count):
        outcome = await lab.propose(hosts(a=str(len(lab.changes))))
        assert outcome.ending == "run.proposed"
        lab.merge()
        await lab.admit_anything()


async def describe_latest_runs(ledger: Ledger) -> None:
    await describe_runs(ledger, await ledger.runs.list_all(limit=2))


async def count_rows_read(lab: DeliveryLab, dsn: str) -> dict[str, int]:
    binding_id, url = lab.pipeline.binding_id, lab.pipeline.binding.url
    async with connection_to(dsn) as connection:
        await connection.execute("vacuum analyze")
        await connection.execute(PREFER_INDEXES)
        ledger = Ledger(cast("PooledSession", PinnedSession(connection)), is_projector=True)
        reads: dict[str, Callable[[], Awaitable[object]]] = {
            "status": ledger.syncs.list_all,
            "view of the syncs": lambda: connection.fetch("select * from ledger.sync"),
            "runs": lambda: ledger.runs.list_all(limit=2),
            "headlines": lambda: describe_latest_runs(ledger),
            "number of runs": ledger.runs.count,
            "destinations": lambda: list_bindings(ledger),
            "destinations in use": lambda: select_bindings_in_use(ledger, None, None),
            "conflicts": ledger.ownership.count_open_conflicts,
            "open branches": lambda: ledger.branches.list_open_lives(url),
            "unserved branches": lambda: ledger.branches.list_unserved(url),
            "open proposals": lambda: ledger.proposals.list_open(url),
            "ownership": lambda: ledger.ownership.read(binding_id),
            "last manifest": lambda: ledger.sources.get_last_applied_manifest(binding_id, "netbox"),
            "revision": lambda: ledger.sources.get_revision(binding_id, "netbox"),
            # With a period of zero, every run is too old to count.
            "allowances": lambda: connection.fetch(load_queries()["recent_unapproved"], binding_id, timedelta(0)),
            "witness": lambda: Witness().check_changed_logs(ledger),
        }
        counts = {}
        for name, read in reads.items():
            async with connection.transaction():
                before = await connection.fetchval(ROWS_READ)
                await read()
                counts[name] = await connection.fetchval(ROWS_READ) - before
    return counts


async def list_active_branches(lab: DeliveryLab) -> list[str]:
    async with lab.pipeline.open_ledger() as ledger:
        return [row.branch for row in await ledger.bindings.list_active()]


@pytest.mark.long
async def test_rows_read_do_not_grow_with_merged_proposals(lab: DeliveryLab, private_dsns: dict[str, str]) -> None:
    added = 8
    await merge_proposals(lab, 4)
    young = await count_rows_read(lab, private_dsns["admin"])
    await merge_proposals(lab, added)
    old = await count_rows_read(lab, private_dsns["admin"])

    assert all(young.values())
    assert {name: (young[name], old[name]) for name in young if old[name] - young[name] >= added} == {}


async def test_ended_branch_is_active_whenever_its_tables_are_behind(
    lab: DeliveryLab, private_dsns: dict[str, str]
) -> None:
    await merge_proposals(lab, 1)
    assert await list_active_branches(lab) == ["main"]

    append = """select ledger.insert_event(b, null, gen_random_uuid(), e.kind, null, e.body)
                from ledger.binding b join ledger.event e on e.binding_id = b.id and e.kind = 'writer.opened'
                where b.branch <> 'main' limit 1"""
    empty = """truncate ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write,
               ledger.ownership, ledger.projection_cursor"""
    for statement in (append, empty):
        async with connection_to(private_dsns["admin"]) as admin:
            await admin.execute(statement)
        assert await list_active_branches(lab) == ["main", *lab.branches]
        async with lab.pipeline.open_ledger("projector") as ledger:
            await ledger.projections.catch_up()
        assert await list_active_branches(lab) == ["main"]


async def test_command_that_arrives_while_a_branch_becomes_dormant_keeps_it_active(
    lab: DeliveryLab, private_dsns: dict[str, str]
) -> None:
    await merge_proposals(lab, 1)
    move_cursor = "update ledger.projection_cursor set position = position + $2 where binding_id = $1"
    add_command = "select ledger.insert_command($1, gen_random_uuid(), 'resume', 'run', '{}', 0)"
    is_blocking = "select exists (select from pg_locks where pg_backend_pid() = any(pg_blocking_pids(pid)))"

    async with connection_to(private_dsns["admin"]) as committer, connection_to(private_dsns["projector"]) as projector:
        branch_id = await projector.fetchval("select id from ledger.binding where is_dormant")
        await projector.execute(move_cursor, branch_id, -1)
        async with committer.transaction():
            await committer.execute("select ledger.lock_binding($1)", branch_id)
            await committer.execute(add_command, branch_id)
            catching_up = asyncio.create_task(projector.execute(move_cursor, branch_id, 1))
            while not catching_up.done() and not await committer.fetchval(is_blocking):
                pass
        await catching_up

    assert await list_active_branches(lab) == ["main", *lab.branches]


@pytest.mark.long
async def test_plan_of_an_earlier_release_is_judged_by_its_number_of_merges(lab: DeliveryLab) -> None:
    await merge_proposals(lab, 2)
    pipeline = lab.pipeline

    endings = []
    for merges in (0, 1, 2):
        revision = SourceRevision(merges=merges)
        plan = save(
            pipeline.root, f"old-{merges}", [], source="netbox", binding=pipeline.binding, source_revision=revision
        )
        endings.append((await pipeline.apply(plan)).ending)

    assert endings == ["plan.refused", "plan.refused", "run.applied"]


async def test_verify_notices_an_open_branch_that_was_made_dormant(
    lab: DeliveryLab, private_dsns: dict[str, str]
) -> None:
    await lab.propose(hosts(a="1"))
    await edit(private_dsns, "update ledger.binding set is_dormant = true where branch <> 'main'")

    async with lab.pipeline.open_ledger() as ledger:
        report = await verify_binding(ledger, lab.pipeline.binding)
        await verify_projections(ledger, [report])

    [problem] = report.problems
    assert "ledger.open_binding" in problem.message
