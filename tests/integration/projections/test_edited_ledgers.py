"""Projections report edited data and keep updating the unaffected bindings."""

from __future__ import annotations

from collections.abc import AsyncIterator

import asyncpg
import pytest

from ledger.core.binding import DestinationBinding
from ledger.projections.errors import ProjectionDriftedError, UnreadableDocumentError
from ledger.projections.registry import PROJECTIONS
from ledger.store.errors import UnreadableValueError
from ledger.store.ledger import ApiLedger
from ledger.store.projections import ProjectionSlot, ProjectionStore
from tests.support.ledgers.recorded_runs import Recorder, make_commit, make_plan, recorder
from tests.support.ledgers.run_summary import get_run_summary

pytestmark = pytest.mark.integration

LATER = DestinationBinding(url="https://later.example", branch="main")


@pytest.fixture
async def recording(private_dsns: dict[str, str]) -> AsyncIterator[Recorder]:
    async with recorder(private_dsns) as recorded:
        yield recorded


@pytest.fixture
async def store(private_dsns: dict[str, str]) -> AsyncIterator[ProjectionStore]:
    async with await ProjectionStore.open(private_dsns["projector"], allow_unsafe_fsync=True) as opened:
        yield opened


async def _edit(dsns: dict[str, str], statement: str) -> None:
    connection = await asyncpg.connect(dsns["admin"])
    try:
        for table in ("event", "inbox"):
            await connection.execute(f"alter table ledger.{table} disable trigger all")
        assert await connection.execute(statement) not in ("UPDATE 0", "DELETE 0"), "the edit matched no rows"
    finally:
        await connection.close()


@pytest.mark.rules("G9")
async def test_g09_drift_does_not_block_other_bindings(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str]
) -> None:
    await recording.whole_run(make_plan("run-1"))
    await store.catch_up()
    await _edit(private_dsns, "update ledger.projection_cursor set hash = decode(repeat('ab', 32), 'hex')")
    later = make_commit(make_plan("later")).model_copy(update={"binding": LATER})
    healthy = await recording.ledger.register_binding(LATER)
    await recording.ledger.submit_commit(healthy, later)

    with pytest.raises(ProjectionDriftedError):
        await store.catch_up()

    for projection in PROJECTIONS:
        reached = await store.get_cursor(ProjectionSlot(projection, healthy))
        assert reached is not None
        assert reached.position == 1, f"{projection.name} stopped at the previous binding"


@pytest.mark.rules("G9", "G11")
async def test_g11_malformed_document_is_identified(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str]
) -> None:
    await recording.whole_run(make_plan("run-1"))
    await store.catch_up()
    await _edit(private_dsns, """update ledger.projection_document set document = '{"position": "many"}'""")

    with pytest.raises(UnreadableDocumentError, match="apply-ledger rebuild") as exc_info:
        await get_run_summary(store, recording.binding_id, "run-1")
    assert "run run-1 of binding" in str(exc_info.value)
    assert "many" not in str(exc_info.value), "the error quotes a stored value"


@pytest.mark.rules("G8", "G11")
async def test_g11_malformed_commit_is_identified(recording: Recorder, private_dsns: dict[str, str]) -> None:
    await recording.commit(make_plan("run-1"))
    await _edit(private_dsns, """update ledger.inbox set body = '{"commit_id": 5}'""")

    async with await ApiLedger.open(private_dsns["reader"], allow_unsafe_fsync=True) as served:
        with pytest.raises(UnreadableValueError, match=r"run-1.*apply-ledger verify"):
            await served.get_committed_run(recording.binding_id, "run-1")


@pytest.mark.rules("G8", "G11")
async def test_g08_out_of_range_timestamp_is_reported(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str]
) -> None:
    await recording.commit(make_plan("run-1"))
    await _edit(private_dsns, "update ledger.event set recorded_at = '20000-01-01' where position = 1")

    with pytest.raises(UnreadableValueError, match="apply-ledger verify"):
        await store.catch_up()
