"""Updating and rebuilding the projection tables (G9)."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from ledger.core.binding import DestinationBinding
from ledger.core.errors import TamperingError
from ledger.projections import projector
from ledger.projections.page import Page, Transaction
from ledger.store.ledger import Ledger
from tests.support.ledgers.ended_runs import record_runs
from tests.support.ledgers.recorded_runs import copy_scenario, make_commit, make_plan
from tests.support.ledgers.store import connection_to
from tests.support.ledgers.tampering import edit
from tests.support.proxies.postgres import postgres_proxy
from tests.support.servers.postgres import PARALLEL_PLANS, PostgresServer

pytestmark = pytest.mark.rules("G9")

BINDING_ID = 1


@pytest.fixture
def dsns(postgres: PostgresServer) -> Iterator[dict[str, str]]:
    """Yield a copy of the scenario, with empty projection tables."""
    yield from copy_scenario(postgres, record_runs)


@pytest.fixture
async def ledger(dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(dsns["projector"], allow_unsafe_fsync=True) as opened:
        yield opened


async def count_applied(dsns: dict[str, str]) -> dict[str, int]:
    async with connection_to(dsns["reader"]) as reader:
        return dict(await reader.fetch("select source, sum(applied) from ledger.run group by 1"))


@pytest.mark.main_scenario
async def test_rows_do_not_depend_on_the_page_size(ledger: Ledger, dsns: dict[str, str]) -> None:
    head = await ledger.projections.update(BINDING_ID, page_size=1)
    assert await count_applied(dsns) == {"netbox": 3, "library": 2}
    for page_size in (2, 5, 1000):
        rebuild = await ledger.projections.rebuild(BINDING_ID, page_size=page_size)
        assert (rebuild.events, rebuild.changed_tables) == (head, [])


@pytest.mark.long
@pytest.mark.slow
async def test_rebuild_finds_no_difference_with_parallel_query_plans(dsns: dict[str, str]) -> None:
    database = PostgresServer.get_database_name(dsns["admin"])
    async with connection_to(dsns["admin"]) as admin:
        for name, value in PARALLEL_PLANS.items():
            await admin.execute(f"alter database {database} set {name} = {value}")
        await admin.execute(f"alter database {database} set parallel_leader_participation = off")
    async with await Ledger.open(dsns["projector"], allow_unsafe_fsync=True) as ledger:
        await ledger.projections.update(BINDING_ID)
        for _ in range(20):  # The workers finish in another order each time.
            assert (await ledger.projections.rebuild(BINDING_ID)).changed_tables == []


async def test_rebuild_includes_events_after_the_cursor(ledger: Ledger, dsns: dict[str, str]) -> None:
    assert (await ledger.projections.rebuild(BINDING_ID)).changed_tables == []
    assert await count_applied(dsns) == {"netbox": 3, "library": 2}
    assert await ledger.projections.get_lags() == {BINDING_ID: 0}


async def test_readers_see_the_old_rows_until_a_rebuild_is_complete(
    ledger: Ledger, dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    await ledger.projections.update(BINDING_ID)
    await edit(dsns, "update ledger.run set applied = 99 where source = 'library'")
    seen: list[object] = []

    async def look(_tx: Transaction, _page: Page) -> None:
        run = await ledger.runs.get(BINDING_ID, "run-rejected")
        seen.append(((await count_applied(dsns))["library"], run and run.applied))

    monkeypatch.setattr(projector, "fold_nodes", look)
    rebuild = await ledger.projections.rebuild(BINDING_ID, page_size=10)

    assert seen == [(99, 99)] * 3
    assert "run" in rebuild.changed_tables
    assert (await count_applied(dsns))["library"] == 2


async def test_concurrent_projectors_fold_each_event_once(ledger: Ledger, dsns: dict[str, str]) -> None:
    async with await Ledger.open(dsns["writer"], allow_unsafe_fsync=True) as other:
        positions = await asyncio.gather(
            ledger.projections.update(BINDING_ID, page_size=2), other.projections.update(BINDING_ID, page_size=3)
        )
    rebuild = await ledger.projections.rebuild(BINDING_ID)
    assert (list(positions), rebuild.changed_tables) == ([rebuild.events] * 2, [])


async def test_only_a_decider_waits_for_another_projector(ledger: Ledger, dsns: dict[str, str]) -> None:
    await edit(dsns, "insert into ledger.projection_cursor (binding_id) values (1)")
    async with connection_to(dsns["projector"]) as other, other.transaction():
        await other.execute("select from ledger.projection_cursor for update")
        deciding = asyncio.create_task(ledger.projections.update(BINDING_ID))
        assert len(await ledger.runs.list_all()) == 4
        assert (await count_applied(dsns), deciding.done()) == ({}, False)
    assert await deciding > 0
    assert await ledger.projections.get_lags() == {BINDING_ID: 0}


async def test_failed_page_leaves_no_rows(
    ledger: Ledger, dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def crash(_tx: Transaction, _page: Page) -> None:
        raise MemoryError

    monkeypatch.setattr(projector, "fold_nodes", crash)
    with pytest.raises(MemoryError):
        await ledger.projections.update(BINDING_ID)
    assert await count_applied(dsns) == {}


@pytest.mark.parametrize("fault", ["lose response", "lose request"])
async def test_projector_survives_a_lost_connection(ledger: Ledger, dsns: dict[str, str], fault: Any) -> None:
    async with (
        postgres_proxy(dsns["projector"]) as (relay, dsn),
        await Ledger.open(dsn, allow_unsafe_fsync=True) as unreliable,
    ):
        relay.arm(fault, after=25)
        await unreliable.projections.update(BINDING_ID, page_size=4)
        assert relay.triggered.is_set()
    assert (await ledger.projections.rebuild(BINDING_ID)).changed_tables == []


@pytest.mark.rules("G8")
@pytest.mark.parametrize(
    "statement",
    ["delete from ledger.event where position = 4", "update ledger.event set prev_hash = hash where position = 4"],
    ids=["a gap", "a broken link"],
)
async def test_broken_chain_is_not_folded(ledger: Ledger, dsns: dict[str, str], statement: str) -> None:
    await edit(dsns, statement)
    with pytest.raises(TamperingError, match="position 4"):
        await ledger.projections.update(BINDING_ID)
    assert await count_applied(dsns) == {}


@pytest.mark.rules("G8")
async def test_cursor_of_another_log_blocks_only_its_binding(ledger: Ledger, dsns: dict[str, str]) -> None:
    await ledger.projections.catch_up()
    await edit(dsns, "update ledger.projection_cursor set hash = sha256('another log')")
    later = DestinationBinding(url="https://later.example", branch="main")
    async with await Ledger.open(dsns["writer"], allow_unsafe_fsync=True) as writer:
        healthy = await writer.bindings.register(later)
        await writer.inbox.submit_commit(healthy, make_commit(make_plan("later")).model_copy(update={"binding": later}))

    with pytest.raises(TamperingError, match="apply-ledger rebuild"):
        await ledger.projections.catch_up()
    assert (await ledger.projections.get_lags())[healthy] == 0

    await ledger.projections.rebuild(BINDING_ID)
    await ledger.projections.catch_up()


async def test_malformed_row_is_reported_without_its_content(ledger: Ledger, dsns: dict[str, str]) -> None:
    await ledger.projections.catch_up()
    await edit(dsns, "update ledger.run set state = 'confidential'")
    with pytest.raises(TamperingError, match="apply-ledger rebuild") as error:
        await ledger.runs.list_all()
    assert "confidential" not in str(error.value)


async def test_read_only_login_sees_current_runs(ledger: Ledger, dsns: dict[str, str]) -> None:
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as reader:
        without_tables = await reader.runs.list_all()
        assert await count_applied(dsns) == {}
        assert await ledger.runs.list_all() == without_tables

        async with await Ledger.open(dsns["writer"], allow_unsafe_fsync=True) as writer:
            await writer.inbox.submit_commit(BINDING_ID, make_commit(make_plan("run-new")))
        assert [run.run_id for run in await reader.runs.list_all(limit=2)] == ["run-new", "run-refused"]
        assert await reader.projections.get_lags() == {BINDING_ID: 1}
