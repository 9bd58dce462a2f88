"""``ledger.sync`` shows a reader what ``status`` shows, and a failure lasts until the sync gets through."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any

import asyncpg
import pytest
from pydantic import SecretStr

from ledger.app.apply import wait_for_run
from ledger.app.sync.schedules import pause_sync, trigger_sync
from ledger.app.tokens import Role, create_token
from ledger.core.errors import ApplyLedgerError
from ledger.lifecycle.run import Run
from ledger.lifecycle.sync_status import SyncStatus
from ledger.store.ledger import Ledger
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import TOKEN, make_tags
from tests.support.harness.installation import NAME, Installation
from tests.support.harness.metrics import read_metric
from tests.support.ledgers.documented_queries import DAILY, QUERIES
from tests.support.ledgers.store import connection_to

pytestmark = pytest.mark.slow


@dataclass
class Analyst:
    """Reads the view as ``ledger_reader``.

    Attributes:
        moments: The status of the first sync after each pass, and before and after each of its runs.
    """

    site: Installation
    connection: asyncpg.Connection
    moments: list[SyncStatus] = field(default_factory=list)

    async def look(self) -> SyncStatus:
        """Assert that the view agrees with ``status``, and return the first sync."""
        statuses = await (await self.site.context.get_ledger()).syncs.list_all()
        rows = await self.connection.fetch("select * from ledger.sync order by name")
        for status, row in zip(statuses, rows, strict=True):
            shown = dict(status, problems=len(status.problems), unpruned_examples=list(status.unpruned_examples))
            assert dict(row) == {column: shown[column] for column in dict(row)}
            assert TOKEN not in str(row["error"])
        self.moments.append(statuses[0])
        return statuses[0]

    async def sync(self, **changes: Any) -> SyncStatus:
        await self.site.sync(**changes)
        return await self.look()

    async def ask(self, question: str) -> list[Any]:
        return list(await self.connection.fetch(QUERIES[question]))


@pytest.fixture
async def analyst(
    site: Installation, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Analyst]:
    async def look_around_run(*arguments: Any) -> Run:
        await watching.look()
        run = await wait_for_run(*arguments)
        await watching.look()
        return run

    monkeypatch.setattr("ledger.app.sync.passes.wait_for_run", look_around_run)
    async with connection_to(private_dsns["reader"]) as connection:
        watching = Analyst(site, connection)
        yield watching


def refuse(site: Installation, text: str, answer: FaultAnswer) -> None:
    site.cli.sandbox.faults.add(FaultRule(answer=answer, contains=text, count=None, branch=site.cli.branch))


@pytest.mark.long
async def test_five_questions_have_answers_after_a_bad_day(site: Installation, analyst: Analyst) -> None:
    # Two sources are in sync, and a delete was approved.
    site.write("abcde")
    await site.sync()
    site.write("abcd")
    token = SecretStr((await create_token(site.context, "grace", Role.APPROVER)).text)
    request = str((await site.sync()).waiting_run)
    await site.app.approve(request, reason="retired", token=token)
    await site.app.wait(request)
    site.cli.source(*make_tags("z"), name="quiet")
    quiet = site.cli.folder / "quiet.yml"
    (site.cli.folder / "config.yml").rename(quiet)
    quiet.write_text(quiet.read_text().replace("directory: data", "directory: quiet"))
    (site.cli.folder / "data").rename(site.cli.folder / "quiet")
    await site.app.sync(quiet)

    # A delete waits. Then the source is down.
    site.write("abc")
    healthy = await analyst.sync()
    assert (healthy.state, healthy.failing_since) == ("waiting", None)
    (site.cli.folder / "data/tags.jsonl").unlink()
    analyst.moments.clear()
    down = await analyst.sync()
    await analyst.sync()
    assert down.error_code == "SourceUnreadableError"

    # It is back, with a bad row. Infrahub first refuses a value, and then denies all updates.
    site.write("abc", "poison")
    refuse(site, "poison", FaultAnswer.INVALID_VALUE)
    assert (await analyst.sync(continue_on_error=False)).error_code == "invalid_value"
    site.cli.source(*make_tags("abc", "new"), {"description": "has no name"})
    refuse(site, "new", FaultAnswer.PERMISSION_DENIED)
    for _ in range(2):
        await trigger_sync(site.context, NAME)  # The pass tries the write again.
        await analyst.sync()
    denied = await analyst.sync()
    assert denied.waiting_run == healthy.waiting_run
    assert (await read_metric(site, "sync_problems", by="sync"))[NAME] == 2
    assert any(moment.applying for moment in analyst.moments)
    seen = {(moment.state, moment.failing_since, moment.last_success) for moment in analyst.moments}
    assert seen == {("failing", down.failing_since, healthy.last_success)}

    await site.app.sync(quiet)  # It has nothing to do.
    [failing] = await analyst.ask("Which syncs are failing, and since when?")
    assert tuple(failing) == (NAME, down.failing_since, "permission_denied", denied.error)
    stale, fresh = await analyst.ask("How stale is each source?")
    assert [(row["name"], row["problems"]) for row in (stale, fresh)] == [(NAME, 2), ("quiet", 0)]
    days = [row for row in await analyst.ask(DAILY) if row["source"] == "tags"]  # The test can span midnight.
    assert (sum(row["applied"] for row in days), sum(row["failed"] for row in days)) == (6, 3)
    causes = await analyst.ask("Why do writes fail most often?")
    assert list(map(tuple, causes)) == [("permission_denied", "tags", 2), ("invalid_value", "tags", 1)]
    [waits] = await analyst.ask("How long do changes wait for a decision?")
    assert min(waits["average_wait"], waits["waiting_now"]) > timedelta()

    site.cli.sandbox.faults.clear()
    await trigger_sync(site.context, NAME)
    recovered = await analyst.sync()
    assert (recovered.state, recovered.failing_since, recovered.error_code) == ("waiting", None, None)


async def test_refused_value_is_no_failure_while_the_other_writes_are_applied(
    site: Installation, analyst: Analyst
) -> None:
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, branch=site.cli.branch))
    await analyst.sync()
    assert [moment.state for moment in analyst.moments] == ["syncing", "failing", "syncing", "pending", "problems"]


async def test_source_without_passes_fails_from_its_first_failed_run_until_one_is_applied(
    site: Installation, analyst: Analyst, private_dsns: dict[str, str]
) -> None:
    async def apply() -> Run:
        plan = await site.app.plan("config.yml")
        receipt = await site.app.commit(plan.run, expected_checksum=None)
        await analyst.look()
        run = await site.app.wait(receipt)
        await analyst.look()
        return run

    refuse(site, "old", FaultAnswer.INVALID_VALUE)
    first, second = await apply(), await apply()
    await site.app.wait(await site.app.resume(second.run_id))
    failing = await analyst.look()
    assert [moment.failing_since for moment in analyst.moments] == [None, *[first.ended_at] * 4]
    assert (failing.error_code, failing.last_check, failing.last_success) == ("invalid_value", None, None)

    site.cli.sandbox.faults.clear()
    applied = await apply()
    healthy = analyst.moments[-1]
    assert (healthy.failing_since, healthy.last_success) == (None, applied.committed_at)

    # A reader cannot update the tables, so its `status` folds the events that they lack.
    async with connection_to(private_dsns["admin"]) as admin:
        await admin.execute("truncate ledger.run, ledger.projection_cursor")
    async with await Ledger.open(private_dsns["reader"], allow_unsafe_fsync=True) as ledger:
        [status] = await ledger.syncs.list_all()
    assert status.last_success == applied.committed_at


async def test_applied_plan_ends_the_failure_of_a_pass(site: Installation, analyst: Analyst) -> None:
    async def fail_pass() -> SyncStatus:
        (site.cli.folder / "data/tags.jsonl").unlink()
        with pytest.raises(ApplyLedgerError):
            await site.app.sync("config.yml")
        return await analyst.look()

    first = await fail_pass()
    site.write()
    await site.app.apply((await site.app.plan("config.yml")).run, expected_checksum=None)
    assert (await analyst.look()).failing_since is None
    assert (await fail_pass()).failing_since not in (None, first.failing_since)


@pytest.mark.long
async def test_runs_that_have_not_read_the_source_do_not_end_its_outage(site: Installation, analyst: Analyst) -> None:
    site.write("abcdefgh")
    await site.sync()
    site.write("abcdef", "new")
    await site.sync()
    (site.cli.folder / "data/tags.jsonl").unlink()
    down = await analyst.sync()
    assert down.failing_since is not None

    token = SecretStr((await create_token(site.context, "grace", Role.APPROVER)).text)
    await site.app.reject(str(down.waiting_run), reason="still in use", token=token, only=["g"])
    narrowed = await analyst.look()
    assert narrowed.waiting_run not in (None, down.waiting_run)
    await site.app.apply((await site.app.revert(str(down.last_change_run))).run, expected_checksum=None)
    for status in (narrowed, await analyst.look()):
        assert (status.failing_since, status.last_success) == (down.failing_since, down.last_success)


async def test_sync_whose_configuration_cannot_be_read_has_a_row(site: Installation, analyst: Analyst) -> None:
    (site.cli.folder / "config.yml").write_text("{")
    first = await analyst.sync()
    await analyst.sync()
    await pause_sync(site.context, NAME)
    paused = await analyst.look()
    assert first.failing_since is not None
    assert (paused.url, paused.error_code, paused.failing_since) == ("", "ConfigurationError", first.failing_since)
