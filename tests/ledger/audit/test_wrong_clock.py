"""Periods and points in time, after the database's clock has gone backwards."""

import random
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from ledger.audit.bounds import resolve_period, resolve_point
from ledger.audit.history.changes import ChangeFilter, list_changes
from ledger.audit.integrity.export import export_binding, open_export
from ledger.audit.integrity.verify import verify_binding
from ledger.core.errors import UsageError
from ledger.core.principal import Principal
from ledger.events.envelope import StoredEvent
from tests.support.ledgers.audit_scenario import tag
from tests.support.ledgers.change_reports import read, read_report, select
from tests.support.ledgers.recorded_runs import BINDING, Recorder
from tests.support.ledgers.store import connection_to
from tests.support.ledgers.tags import Tags
from tests.support.ledgers.tampering import edit
from tests.support.ledgers.verification import list_messages, verify_as_reader

DAY = timedelta(days=1)
WRONG_CLOCKS = [pytest.param(-400, id="behind"), pytest.param(30, id="ahead")]
_READ_INSERT_FUNCTION = "select pg_get_functiondef('ledger.insert_events'::regproc)"


def shift_clock(definition: str, days: int) -> str:
    return definition.replace("clock_timestamp()", f"clock_timestamp() + '{days} days'")


async def record_runs(recording: Recorder, dsns: dict[str, str], errors: dict[str, int]) -> list[StoredEvent]:
    """Create each tag in a run of its own, while the clock is wrong by a number of days. Return all events."""
    tags = Tags(recording)
    async with connection_to(dsns["admin"]) as admin:
        definition = await admin.fetchval(_READ_INSERT_FUNCTION)
        for name, days in errors.items():
            await admin.execute(shift_clock(definition, days))
            await tags.run("a", tag(name))
    return [event async for event in recording.ledger.events.iter_all(recording.binding_id)]


def today() -> ChangeFilter:
    return ChangeFilter(datetime.now(UTC) - DAY, datetime.now(UTC) + DAY)


@pytest.mark.parametrize("days", WRONG_CLOCKS)
async def test_period_has_exactly_the_changes_that_are_stamped_in_it(
    recording: Recorder, private_dsns: dict[str, str], days: int
) -> None:
    await record_runs(recording, private_dsns, {"before": 0, "during": days, "still": days, "after": 0})
    [selection] = await select(recording.ledger, today())

    oldest_first = await read(recording.ledger, today())
    newest_first = await list_changes(recording.ledger, selection, newest_first=True)

    assert [change.name for change in oldest_first] == ["before", "after"]
    assert [change.name for change in newest_first] == ["after", "before"]


@pytest.mark.parametrize("days", WRONG_CLOCKS)
async def test_report_of_an_export_has_the_period_and_mentions_the_clock(
    recording: Recorder, private_dsns: dict[str, str], tmp_path: Path, days: int
) -> None:
    await record_runs(recording, private_dsns, {"before": 0, "during": days, "after": 0})
    [row] = await recording.ledger.bindings.list_all()
    await export_binding(recording.ledger, row, tmp_path / "export")

    async with open_export(tmp_path / "export") as exported:
        report = await read_report(exported, today())

    assert "End of the report: 2 fields in 2 runs." in report["all"]
    assert "tags-2" not in report["all"]
    assert "clock went backwards" in report["result"]


@pytest.mark.parametrize("is_lifted_under_wrong_clock", [True, False])
async def test_report_lists_a_freeze_only_if_it_reaches_into_the_period(
    recording: Recorder, private_dsns: dict[str, str], is_lifted_under_wrong_clock: bool
) -> None:
    ledger, ada = recording.ledger, Principal(name="ada")
    await Tags(recording).run("a", tag("before"))
    async with connection_to(private_dsns["admin"]) as admin:
        definition = await admin.fetchval(_READ_INSERT_FUNCTION)
        await admin.execute(shift_clock(definition, days=30))
        await ledger.freezes.freeze(recording.binding_id, ada, "INC-1")
        [row] = await ledger.bindings.list_all()
        await admin.execute(shift_clock(definition, days=30 if is_lifted_under_wrong_clock else 0))
        await ledger.freezes.unfreeze(recording.binding_id, ada, "over", position=row.head_position)
        await admin.execute(definition)
    await ledger.freezes.freeze(recording.binding_id, ada, "INC-2")

    freezes = (await read_report(ledger, today()))["freezes"]

    assert ("INC-1" not in freezes) == is_lifted_under_wrong_clock
    assert "INC-2" in freezes


async def test_verify_names_the_step_and_passes(recording: Recorder, private_dsns: dict[str, str]) -> None:
    events = await record_runs(recording, private_dsns, {"before": 0, "during": -400, "after": 0})
    step = min(event.position for event in events if event.run_id == "tags-2")

    report = await verify_binding(recording.ledger, BINDING)

    assert report.is_intact
    assert report.clock_steps == [step]
    assert f"clock went backwards at event {step}," in " ".join(report.describe_limits())


async def test_verify_finds_a_removed_step(recording: Recorder, private_dsns: dict[str, str]) -> None:
    await record_runs(recording, private_dsns, {"before": 0, "during": -400})
    await recording.ledger.projections.catch_up()
    await edit(private_dsns, "delete from ledger.clock_step")
    async with connection_to(private_dsns["admin"]) as admin:
        for (table,) in await admin.fetch("select tablename from pg_tables where schemaname = 'ledger'"):
            await admin.execute(f"alter table ledger.{table} enable trigger all")

    assert "The row of ledger.clock_step" in list_messages(await verify_as_reader(private_dsns))


async def test_quiet_period_ends_with_the_latest_earlier_event(
    recording: Recorder, private_dsns: dict[str, str]
) -> None:
    events = await record_runs(recording, private_dsns, {"before": 0, "during": 30, "after": 0})
    next_week = datetime.now(UTC) + 7 * DAY

    [selection] = await select(recording.ledger, ChangeFilter(next_week, next_week + DAY))

    assert selection.list_parts() == []
    assert selection.until == events[-1].position


@pytest.mark.parametrize("seed", range(3))
async def test_random_clocks_give_exact_periods_and_refuse_only_ambiguous_points(
    recording: Recorder, private_dsns: dict[str, str], seed: int
) -> None:
    chance = random.Random(seed)
    errors = {f"tag{number}": chance.choice([0, 0, -9, -2, 3]) for number in range(8)}
    events = await record_runs(recording, private_dsns, errors)
    ledger = recording.ledger
    [row] = await ledger.bindings.list_all()
    times = [event.recorded_at for event in events]

    for _ in range(25):
        start, end = sorted(chance.choice(times) + chance.choice([-1, 0, 1]) * timedelta.resolution for _ in range(2))
        selected: list[int] = []
        for part in await resolve_period(ledger, row, start, end):
            selected += range(part.first, part.last + 1)
        assert selected == [event.position for event in events if start <= event.recorded_at <= end]

        earlier = [event.position for event in events if event.recorded_at <= end]
        if earlier == list(range(1, len(earlier) + 1)):
            assert await resolve_point(ledger, row, end) == len(earlier)
        else:
            with pytest.raises(UsageError, match="ambiguous"):
                await resolve_point(ledger, row, end)
