"""Updating and rebuilding stored projections (G9)."""

from __future__ import annotations

import asyncio
from typing import Any

import asyncpg
import pytest
from tenacity import wait_none

from ledger.core.binding import DestinationBinding
from ledger.core.errors import TamperingError, UnavailableError
from ledger.projections.registry import PROJECTIONS
from ledger.store import projections
from ledger.store.ledger import Ledger
from ledger.store.projection_rebuild import rebuild
from ledger.store.projections import ProjectionCollisionError, ProjectionSlot, ProjectionStore
from tests.support.ledgers.recorded_runs import Recorder, make_commit, make_plan
from tests.support.ledgers.run_summary import fold_run, get_run_summary
from tests.support.ledgers.tampering import edit
from tests.support.proxies.postgres import postgres_proxy

LATER = DestinationBinding(url="https://later.example", branch="main")


async def _read_table(dsn: str, table: str = "projection_document") -> list[asyncpg.Record]:
    connection = await asyncpg.connect(dsn)
    try:
        return list(await connection.fetch(f"select * from ledger.{table} order by 1, 2, 3, 4, 5, 6"))
    finally:
        await connection.close()


async def _execute(dsn: str, statement: str) -> None:
    connection = await asyncpg.connect(dsn)
    try:
        await connection.execute(statement)
    finally:
        await connection.close()


async def _record_runs(recording: Recorder) -> None:
    await recording.whole_run(make_plan("run-1"))
    broken = make_plan("run-2", creates=4, deletes=2, source="device-library")
    await recording.commit(broken)
    await recording.started(broken)
    await recording.outcome(broken, 0, "applied")
    await recording.outcome(broken, 1, "unknown")
    await recording.ended(broken, "run.interrupted")
    refused = make_plan("run-3", creates=1)
    await recording.commit(refused, store=False)


@pytest.mark.rules("P125", "P126", "P146", "P147", "G3", "G6")
async def test_stored_summary_matches_event_fold(recording: Recorder, store: ProjectionStore) -> None:
    await _record_runs(recording)
    await store.catch_up()

    events = [event async for event in recording.ledger.iter_events(recording.binding_id)]
    for run_id in ("run-1", "run-2", "run-3"):
        summary = await get_run_summary(store, recording.binding_id, run_id)
        assert summary is not None
        assert summary.to_dict() == fold_run(events, run_id).to_dict()
    first = await get_run_summary(store, recording.binding_id, "run-1")
    assert first is not None
    assert (first.state, first.count("applied"), first.skipped_delete_count, first.not_attempted) == (
        "applied",
        3,
        1,
        0,
    )
    assert await get_run_summary(store, recording.binding_id, "no-such-run") is None


@pytest.mark.rules("G3", "G6")
async def test_run_list_counts_match_summaries(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str]
) -> None:
    await _record_runs(recording)
    retried = make_plan("run-4", creates=3, deletes=0)
    await recording.commit(retried)
    await recording.started(retried)
    await recording.outcome(retried, 0, "failed")
    await recording.ended(retried, "run.failed")
    await recording.resumed(retried, 0)
    await recording.outcome(retried, 0, "applied", attempt=2)
    await recording.outcome(retried, 1, "unknown")
    await recording.outcome(retried, 1, "failed", attempt=2)
    await recording.outcome(retried, 2, "failed")
    await store.catch_up()

    async with await Ledger.open(private_dsns["reader"], allow_unsafe_fsync=True) as ledger:
        lines = [row.line for row in await ledger.list_runs(before=None, limit=10) if row.line]

    assert [line.run_id for line in lines] == ["run-4", "run-3", "run-2", "run-1"]
    for line in lines:
        summary = await get_run_summary(store, recording.binding_id, line.run_id)
        assert summary is not None
        assert (line.applied, line.skipped) == (summary.count("applied"), summary.count("skipped"))
        assert (line.count("failed"), line.count("unknown")) == (summary.count("failed"), summary.count("unknown"))
        assert line.not_attempted == summary.not_attempted
    assert (lines[0].applied, lines[0].count("failed"), lines[0].count("unknown")) == (1, 1, 1)


@pytest.mark.rules("G9")
@pytest.mark.parametrize("page_size", [1, 2000])
async def test_recomputed_documents_are_identical(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str], page_size: int
) -> None:
    await _record_runs(recording)
    processed = await store.catch_up()
    live = await _read_table(private_dsns["reader"])
    assert processed > 0
    assert live

    await _execute(private_dsns["projector"], "delete from ledger.projection_document")
    await _execute(private_dsns["projector"], "delete from ledger.projection_cursor")
    assert await store.catch_up(page_size=page_size) == processed

    assert await _read_table(private_dsns["reader"]) == live
    assert await store.catch_up() == 0


@pytest.mark.rules("G9")
async def test_incremental_update_equals_rebuild(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str]
) -> None:
    plan = make_plan("run-1")
    await recording.commit(plan)
    await store.catch_up()
    await recording.started(plan)
    for ordinal in range(3):
        await recording.outcome(plan, ordinal, "applied")
        await store.catch_up()
    await recording.outcome(plan, 3, "skipped")
    await recording.ended(plan, "run.applied")
    await store.catch_up()

    results = await rebuild(private_dsns["projector"], allow_unsafe_fsync=True)

    assert [(result.projection, result.equal) for result in results] == [
        ("runs/1", True),
        ("run_lines/1", True),
        ("bindings/1", True),
        ("ownership/1", True),
    ]
    assert all(result.digest == result.live_digest and result.documents > 0 for result in results)
    assert {row["slot"] for row in await _read_table(private_dsns["reader"])} == {"live"}
    assert len(await _read_table(private_dsns["reader"], "projection_cursor")) == len(PROJECTIONS)


@pytest.mark.rules("G9")
async def test_rebuild_replaces_edited_projection(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str]
) -> None:
    await _record_runs(recording)
    await store.catch_up()
    original = await _read_table(private_dsns["reader"])
    await _execute(
        private_dsns["projector"],
        "update ledger.projection_document set document = replace(document, 'unknown', 'applied') where item <> ''",
    )

    results = await rebuild(private_dsns["projector"], allow_unsafe_fsync=True)

    assert [(result.projection, result.equal) for result in results] == [
        ("runs/1", False),
        ("run_lines/1", True),
        ("bindings/1", True),
        ("ownership/1", True),
    ]
    assert await _read_table(private_dsns["reader"]) == original


@pytest.mark.rules("G9")
async def test_crash_before_commit_rolls_back_cursor(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    await _record_runs(recording)

    def crash(*_: object) -> dict[object, object]:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(projections, "_fold", crash)
        # The cursor has already moved within the transaction.
        with pytest.raises(KeyboardInterrupt):
            await store.catch_up()
    assert await _read_table(private_dsns["reader"]) == []

    await store.catch_up()
    assert [result.equal for result in await rebuild(private_dsns["projector"], allow_unsafe_fsync=True)] == [
        True
    ] * len(PROJECTIONS)


@pytest.mark.rules("G9", "G3")
async def test_concurrent_projectors_process_events_once(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str]
) -> None:
    await _record_runs(recording)
    async with await ProjectionStore.open(private_dsns["projector"], allow_unsafe_fsync=True) as other:
        processed = await asyncio.gather(store.catch_up(page_size=1), other.catch_up(page_size=1))

    head = (await recording.ledger.list_bindings())[0].head_position
    assert sum(processed) == head * len(PROJECTIONS)
    assert [result.equal for result in await rebuild(private_dsns["projector"], allow_unsafe_fsync=True)] == [
        True
    ] * len(PROJECTIONS)


@pytest.mark.rules("G9")
async def test_stale_cursor_raises_collision(
    recording: Recorder, store: ProjectionStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    await _record_runs(recording)
    stale = projections.Cursor(0, bytes(32))
    target = ProjectionSlot(PROJECTIONS[0], recording.binding_id)
    await store.follow(target)

    async def always_stale(_: ProjectionSlot) -> projections.Cursor:
        return stale

    monkeypatch.setattr(store, "get_cursor", always_stale)
    monkeypatch.setattr(projections, "wait_random_exponential", lambda **_: wait_none())
    with pytest.raises(ProjectionCollisionError, match="Another process is updating"):
        await store.follow(target)


@pytest.mark.rules("G8", "G9")
async def test_cursor_hash_mismatch_raises_drift(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str]
) -> None:
    await _record_runs(recording)
    await store.catch_up()
    await _execute(
        private_dsns["projector"], "update ledger.projection_cursor set hash = decode(repeat('ab', 32), 'hex')"
    )

    with pytest.raises(TamperingError, match="apply-ledger verify"):
        await store.catch_up()

    await rebuild(private_dsns["projector"], allow_unsafe_fsync=True)
    assert await store.catch_up() == 0


@pytest.mark.rules("G8", "G9")
@pytest.mark.parametrize(
    "statement",
    ["delete from ledger.event where position = 4", "update ledger.event set prev_hash = hash where position = 4"],
    ids=["a gap", "a broken link"],
)
async def test_broken_chain_raises_drift(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str], statement: str
) -> None:
    await _record_runs(recording)
    await _execute(private_dsns["admin"], "alter table ledger.event disable trigger all")
    await _execute(private_dsns["admin"], statement)

    with pytest.raises(TamperingError, match="event 4"):
        await store.catch_up()
    assert await _read_table(private_dsns["reader"]) == []


@pytest.mark.rules("G9")
async def test_rebuild_catches_up_with_live_projection(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    await _record_runs(recording)
    await store.catch_up()
    follow, appends = ProjectionStore.follow, 0

    async def follow_and_append(self: ProjectionStore, target: ProjectionSlot, **options: Any) -> Any:
        nonlocal appends
        reached = await follow(self, target, **options)
        if target.slot == "rebuild" and appends < 2:
            # Advance the live projection just before the comparison.
            appends += 1
            await recording.whole_run(make_plan(f"later-{appends}"))
            await store.catch_up()
        return reached

    monkeypatch.setattr(ProjectionStore, "follow", follow_and_append)
    results = await rebuild(private_dsns["projector"], allow_unsafe_fsync=True)

    assert appends == 2
    assert [result.equal for result in results] == [True] * len(PROJECTIONS)
    assert results[0].position == (await recording.ledger.list_bindings())[0].head_position


async def test_concurrent_rebuild_is_rejected(recording: Recorder, private_dsns: dict[str, str]) -> None:
    connection = await asyncpg.connect(private_dsns["projector"])
    try:
        await connection.execute("select pg_advisory_lock(hashtextextended('ledger.projection_rebuild', 0))")
        with pytest.raises(UnavailableError):
            await rebuild(private_dsns["projector"], allow_unsafe_fsync=True)
    finally:
        await connection.close()


@pytest.mark.rules("G8")
async def test_only_the_projector_changes_projections_and_it_changes_nothing_else(private_dsns: dict[str, str]) -> None:
    for role, statement in (
        ("projector", "insert into ledger.event select * from ledger.event"),
        ("projector", "update ledger.event set kind = 'run.applied'"),
        ("projector", "delete from ledger.event"),
        ("projector", "update ledger.binding set head_position = 0"),
        ("projector", "create table ledger.mine (n int)"),
        ("reader", "delete from ledger.projection_cursor"),
        ("writer", "delete from ledger.projection_cursor"),
    ):
        with pytest.raises(asyncpg.InsufficientPrivilegeError):
            await _execute(private_dsns[role], statement)


@pytest.mark.rules("G9")
async def test_binding_status_tracks_latest_events(recording: Recorder, store: ProjectionStore) -> None:
    assert await store.get_binding_statuses([recording.binding_id]) == {}
    await _record_runs(recording)
    await store.catch_up()
    assert await store.get_binding_statuses([]) == {}
    status = (await store.get_binding_statuses([recording.binding_id, 99]))[recording.binding_id]

    assert status.position == (await recording.ledger.list_bindings())[0].head_position
    assert status.writer is not None
    assert status.writer.process_id == "tests"
    assert status.last_commit is not None
    assert status.last_commit.run_id == "run-3"
    assert status.last_end is not None
    assert status.last_end.kind == "run.interrupted"
    assert status.last_applied is not None
    assert status.last_applied.run_id == "run-1"
    assert status.unrecognised == {}


@pytest.mark.rules("G9")
async def test_drift_does_not_block_other_bindings(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str]
) -> None:
    await recording.whole_run(make_plan("run-1"))
    await store.catch_up()
    await edit(private_dsns, "update ledger.projection_cursor set hash = decode(repeat('ab', 32), 'hex')")
    later = make_commit(make_plan("later")).model_copy(update={"binding": LATER})
    healthy = await recording.ledger.register_binding(LATER)
    await recording.ledger.submit_commit(healthy, later)

    with pytest.raises(TamperingError):
        await store.catch_up()

    for projection in PROJECTIONS:
        reached = await store.get_cursor(ProjectionSlot(projection, healthy))
        assert reached is not None
        assert reached.position == 1, f"{projection.name} stopped at the previous binding"


@pytest.mark.rules("G9")
async def test_malformed_document_is_identified(
    recording: Recorder, store: ProjectionStore, private_dsns: dict[str, str]
) -> None:
    await recording.whole_run(make_plan("run-1"))
    await store.catch_up()
    await edit(private_dsns, """update ledger.projection_document set document = '{"position": "many"}'""")

    with pytest.raises(TamperingError, match="apply-ledger rebuild") as exc_info:
        await get_run_summary(store, recording.binding_id, "run-1")
    assert "run run-1 of binding" in str(exc_info.value)
    assert "many" not in str(exc_info.value), "the error quotes a stored value"


@pytest.mark.rules("G3", "G9")
@pytest.mark.parametrize("fault", ["lose response", "lose request"])
async def test_projector_survives_a_lost_connection(
    recording: Recorder, private_dsns: dict[str, str], fault: Any
) -> None:
    """The connection fails at a different message each time, and no event is repeated or lost."""
    async with (
        postgres_proxy(private_dsns["projector"]) as (relay, dsn),
        await ProjectionStore.open(dsn, allow_unsafe_fsync=True) as store,
    ):
        for number in range(3):
            await recording.whole_run(make_plan(f"run-{number}"))
            relay.arm(fault, after=4 + 3 * number)
            await store.catch_up(page_size=4)
            assert relay.triggered.is_set()
            relay.disarm()

    results = await rebuild(private_dsns["projector"], allow_unsafe_fsync=True)
    assert [result.equal for result in results] == [True] * len(PROJECTIONS)
