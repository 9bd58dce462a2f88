"""FF39: projections count duplicate events once, and live and rebuilt results agree."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any

import pytest

from ledger.events.catalog import StoredEvent
from ledger.projections.errors import RebuildBusyError
from ledger.projections.registry import PROJECTIONS
from ledger.store.ledger import ApiLedger
from ledger.store.projection_rebuild import RebuildResult, rebuild
from ledger.store.projections import ProjectionStore
from tests.support.ledgers.recorded_runs import Recorder, make_plan, recorder
from tests.support.ledgers.run_summary import RunSummary, fold_run, get_run_summary
from tests.support.ledgers.store import connection_to
from tests.support.proxies.postgres import postgres_proxy

pytestmark = pytest.mark.integration

EXPECTED_COUNTS = {"applied": 4, "skipped": 2, "failed": 1, "unknown": 0, "not_attempted": 0}
"""The expected counts for the seven operations of ``record_run``."""


@pytest.fixture
async def recording(postgres18_ledger_dsns: dict[str, str]) -> AsyncIterator[Recorder]:
    async with recorder(postgres18_ledger_dsns) as recorded:
        yield recorded


async def record_run(recording: Recorder, run_id: str = "run-1") -> None:
    """Record five creates and two deletes. The third create takes three attempts and the fifth fails."""
    plan = make_plan(run_id, creates=5, deletes=2, source=f"source-of-{run_id}")
    await recording.commit(plan)
    await recording.started(plan)
    for ordinal in (0, 1):
        await recording.outcome(plan, ordinal, "applied")
    await recording.outcome(plan, 2, "unknown", attempt=1)
    await recording.outcome(plan, 2, "unknown", attempt=2)
    await recording.ended(plan, "run.interrupted")
    await recording.resumed(plan, 2)
    await recording.outcome(plan, 2, "applied", attempt=3)
    await recording.outcome(plan, 3, "applied")
    for ordinal in (5, 6):
        await recording.outcome(plan, ordinal, "skipped")
    await recording.outcome(plan, 4, "failed")
    await recording.ended(plan, "run.failed", n=1)


async def read_events(recording: Recorder) -> list[StoredEvent]:
    return [event async for event in recording.ledger.iter_events(recording.binding_id)]


def counts(summary: RunSummary | None) -> dict[str, int | None]:
    assert summary is not None
    document: dict[str, Any] = summary.to_dict()
    return {name: document[name] for name in EXPECTED_COUNTS}


def repeat_each(events: Sequence[StoredEvent]) -> list[StoredEvent]:
    return [event for event in events for _ in range(2)]


def redeliver_batches(events: Sequence[StoredEvent]) -> list[StoredEvent]:
    """Repeat overlapping batches, as a consumer does when it crashes before acknowledging."""
    delivered: list[StoredEvent] = []
    for index in range(0, len(events), 3):
        delivered += events[max(0, index - 5) : index + 3]
    return delivered


def repeat_all(events: Sequence[StoredEvent]) -> list[StoredEvent]:
    return [*events, *events]


@pytest.mark.rules("G3", "G9", "P125", "P138")
@pytest.mark.parametrize("delivery", [repeat_each, redeliver_batches, repeat_all], ids=lambda f: f.__name__)
async def test_ff39_redelivered_events_count_once(
    recording: Recorder, delivery: Callable[[Sequence[StoredEvent]], list[StoredEvent]]
) -> None:
    await record_run(recording)
    await record_run(recording, "run-2")
    events = await read_events(recording)
    repeated = delivery(events)
    assert len(repeated) > len(events)
    for run_id in ("run-1", "run-2"):
        assert counts(fold_run(repeated, run_id)) == counts(fold_run(events, run_id)) == EXPECTED_COUNTS
    for fold in itertools.chain.from_iterable(projection.folds for projection in PROJECTIONS):
        once: dict[Any, Any] = {}
        twice: dict[Any, Any] = {}
        for stream, states in ((events, once), (repeated, twice)):
            for event in stream:
                key = fold.key(event)
                if key is not None:
                    states[key] = fold.apply(states.get(key), event)
        assert {key: state.canonical_bytes() for key, state in once.items()} == {
            key: state.canonical_bytes() for key, state in twice.items()
        }


@pytest.mark.rules("G3", "G7", "P125")
async def test_ff39_duplicate_outcomes_in_log_count_once(recording: Recorder) -> None:
    """The database rejects such duplicates, but the summary does not rely on that."""
    await record_run(recording)
    events = await read_events(recording)
    repeated = [event._replace(position=event.position + len(events)) for event in events]
    assert counts(fold_run([*events, *repeated], "run-1")) == EXPECTED_COUNTS
    interleaved = [copy for pair in zip(events, repeated, strict=True) for copy in pair]
    renumbered = [event._replace(position=index) for index, event in enumerate(interleaved, start=1)]
    summary = fold_run(renumbered, "run-1")
    assert counts(summary) == EXPECTED_COUNTS
    assert [len(operation.attempts) for operation in summary.operations] == [
        len(operation.attempts) for operation in fold_run(events, "run-1").operations
    ]


@pytest.mark.rules("G3", "G9")
@pytest.mark.parametrize("fault", ["lose response", "lose request"])
async def test_ff39_projector_survives_lost_connection(
    recording: Recorder, postgres18_ledger_dsns: dict[str, str], fault: Any
) -> None:
    """The connection fails at a different message each time, and no event is repeated or lost."""
    dsns, triggered = postgres18_ledger_dsns, 0
    async with postgres_proxy(dsns["projector"]) as (relay, dsn):
        for number in range(6):
            await record_run(recording, f"run-{number}")
            relay.arm(fault, after=4 + 3 * number)
            async with await ProjectionStore.open(dsn, allow_unsafe_fsync=True) as store:
                await store.catch_up(page_size=4)
                assert counts(await get_run_summary(store, recording.binding_id, f"run-{number}")) == EXPECTED_COUNTS
            triggered += relay.triggered.is_set()
            relay.disarm()
    assert triggered >= 4
    assert_matches_live(await rebuild(dsns["projector"], allow_unsafe_fsync=True))


def assert_matches_live(results: Sequence[RebuildResult]) -> None:
    assert {result.projection for result in results} == {f"{p.name}/{p.version}" for p in PROJECTIONS}
    for result in results:
        assert (result.equal, result.digest) == (True, result.live_digest)


@pytest.mark.rules("G3", "G9")
async def test_ff39_concurrent_projectors_count_once(
    recording: Recorder, postgres18_ledger_dsns: dict[str, str]
) -> None:
    await record_run(recording)

    async def follow() -> None:
        async with await ProjectionStore.open(postgres18_ledger_dsns["projector"], allow_unsafe_fsync=True) as store:
            await store.catch_up(page_size=2)

    await asyncio.gather(*(follow() for _ in range(3)))
    async with await ProjectionStore.open(postgres18_ledger_dsns["reader"], allow_unsafe_fsync=True) as store:
        assert counts(await get_run_summary(store, recording.binding_id, "run-1")) == EXPECTED_COUNTS
    async with await ApiLedger.open(postgres18_ledger_dsns["reader"], allow_unsafe_fsync=True) as ledger:
        [line] = [row.line for row in await ledger.list_runs(before=None, limit=10) if row.line]
    listed = (line.applied, line.skipped, line.count("failed"), line.count("unknown"), line.not_attempted)
    assert dict(zip(EXPECTED_COUNTS, listed, strict=True)) == EXPECTED_COUNTS
    assert_matches_live(await rebuild(postgres18_ledger_dsns["projector"], allow_unsafe_fsync=True))


@pytest.mark.rules("G9")
async def test_ff39_rebuild_matches_live_during_appends(
    recording: Recorder, postgres18_ledger_dsns: dict[str, str]
) -> None:
    dsn = postgres18_ledger_dsns["projector"]
    await record_run(recording)

    async def record_runs() -> None:
        for number in range(2, 8):
            await record_run(recording, f"run-{number}")

    async with await ProjectionStore.open(dsn, allow_unsafe_fsync=True) as store:
        await store.catch_up()
        task = asyncio.create_task(record_runs())
        while not task.done():
            assert_matches_live(await rebuild(dsn, allow_unsafe_fsync=True, page_size=7))
            await store.catch_up(page_size=5)
        await task
        await store.catch_up()
        for number in range(1, 8):
            assert counts(await get_run_summary(store, recording.binding_id, f"run-{number}")) == EXPECTED_COUNTS
    assert_matches_live(await rebuild(dsn, allow_unsafe_fsync=True))


@pytest.mark.rules("G9")
async def test_ff39_rebuild_is_exclusive_repeatable_and_repairs_drift(
    recording: Recorder, postgres18_ledger_dsns: dict[str, str]
) -> None:
    dsn = postgres18_ledger_dsns["projector"]
    await record_run(recording)
    async with await ProjectionStore.open(dsn, allow_unsafe_fsync=True) as store:
        await store.catch_up()
    ended = await asyncio.gather(*(rebuild(dsn, allow_unsafe_fsync=True) for _ in range(3)), return_exceptions=True)
    assert {type(end) for end in ended} <= {list, RebuildBusyError}
    assert any(isinstance(end, list) for end in ended)
    first = await rebuild(dsn, allow_unsafe_fsync=True)
    second = await rebuild(dsn, allow_unsafe_fsync=True)
    assert_matches_live(first)
    assert first == second
    async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
        changed = await admin.execute(
            "update ledger.projection_document set document = replace(document, '\"attempt\":1', '\"attempt\":7')"
            " where item <> ''"
        )
        assert changed != "UPDATE 0"
    matches = {result.projection: result.equal for result in await rebuild(dsn, allow_unsafe_fsync=True)}
    assert matches == {result.projection: result.projection != "runs/1" for result in first}
    assert_matches_live(await rebuild(dsn, allow_unsafe_fsync=True))
