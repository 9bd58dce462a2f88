"""Selecting changes by a ticket in a run, an approval or a source's message."""

from collections.abc import AsyncIterator, Iterator

import asyncpg
import pytest

from ledger.app.context import LogReporter
from ledger.app.reports.history import SelectedHistory, resolve_history
from ledger.audit.history.changes import ChangeFilter
from ledger.audit.history.reasons import parse_reason
from ledger.core.errors import UsageError
from ledger.core.principal import Principal
from ledger.events.catalog import EventKind
from ledger.plan.selectors import parse_selector
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import commit, make_covered_plan, tag
from tests.support.ledgers.documented_queries import QUERIES
from tests.support.ledgers.recorded_runs import Recorder, copy_scenario
from tests.support.ledgers.store import connection_to
from tests.support.servers.postgres import PostgresServer

RUNS = {
    "run": {"reason": "Rollback of chg-1002, part 2"},
    "approval": {"approval": "(CHG-1002)"},
    "message": {"message": "new optic\nCHG-1002"},
    "longer": {"reason": "CHG-10021", "approval": "XCHG-1002", "message": "CHG-1002a"},
    "signs": {"reason": r"ticket#7 [a.b] 100% c:\d Änderung"},
}
"""The texts of each run, by the name of the tag that it creates."""


async def record_reasons(recording: Recorder) -> None:
    for name, texts in RUNS.items():
        plan = make_covered_plan(f"run-{name}", "a", [tag(name)], message=texts.get("message"))
        await commit(recording, plan, actor="ada", reason=texts.get("reason", ""))
        if "approval" in texts:
            await recording.requested(plan, "mass_delete")
            await recording.ledger.approvals.decide_plan(
                1,
                plan.run_id,
                EventKind.PLAN_APPROVED,
                plan.checksum,
                reason=texts["approval"],
                by=Principal(name="bob"),
            )
        await recording.started(plan)
        await recording.outcome(plan, 0, "applied")
        await recording.ended(plan, "run.applied")

    shared = tag("shared", note="edited under the ticket", size=1)
    plan = make_covered_plan("run-shared", "a", [shared], message="CHG-77", edited_fields=["note"])
    await commit(recording, plan, actor="ada", reason="")
    await recording.started(plan)
    await recording.outcome(plan, 0, "applied")
    await recording.ended(plan, "run.applied")
    await recording.ledger.projections.catch_up()


@pytest.fixture(scope="module")
def dsns(postgres: PostgresServer) -> Iterator[dict[str, str]]:
    yield from copy_scenario(postgres, record_reasons)


@pytest.fixture
async def ledger(dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as opened:
        yield opened


async def select(ledger: Ledger, reason: str) -> SelectedHistory:
    where = ChangeFilter(reason=parse_reason(reason))
    return await resolve_history(ledger, await ledger.bindings.list_all(), where, LogReporter())


@pytest.mark.parametrize(
    ("reason", "expected"),
    [
        (" CHG-1002 ", ["run", "approval", "message"]),
        ("CHG-100", []),
        ("#7", ["signs"]),
        (r"[a.b] 100% C:\d änderung", ["signs"]),
        ("CHG.1002", []),
        ("ada", []),
    ],
)
async def test_changes_and_attempts_match_whole_words(ledger: Ledger, reason: str, expected: list[str]) -> None:
    selected = await select(ledger, reason)
    assert [change.name async for page in selected.iter_timeline() for change in page] == expected
    for name in RUNS:
        [history] = await selected.list_attempts(parse_selector([name]))
        assert bool(history.entries) == (name in expected), name


async def test_sql_example_finds_the_same_changes(dsns: dict[str, str]) -> None:
    connection = await asyncpg.connect(dsns["reader"])
    try:
        rows = await connection.fetch(QUERIES["What did change CHG-1002 change?"])
    finally:
        await connection.close()
    assert [row["name"] for row in rows] == ["run", "approval", "message"]


async def test_message_selects_only_the_fields_of_its_edit(ledger: Ledger, dsns: dict[str, str]) -> None:
    selected = await select(ledger, "CHG-77")
    assert [change.field async for page in selected.iter_timeline() for change in page] == ["note"]
    async with connection_to(dsns["reader"]) as connection:
        rows = await connection.fetch(QUERIES["What did change CHG-1002 change?"].replace("CHG-1002", "CHG-77"))
    assert [row["field"] for row in rows] == ["note"]


async def test_report_has_only_the_runs_of_the_ticket(ledger: Ledger) -> None:
    report = "".join([chunk async for chunk in (await select(ledger, "CHG-1002")).stream_report()])
    assert [name for name in RUNS if f"run-{name}" in report] == ["run", "approval", "message"]
    assert "Reason for the acceptance: (CHG-1002)" in report


@pytest.mark.parametrize("reason", ["", " ", "a\x00", "\ud800", "a" * 201])
def test_reason_that_cannot_be_looked_for_is_refused(reason: str) -> None:
    with pytest.raises(UsageError):
        parse_reason(reason)
