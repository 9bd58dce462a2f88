"""What SQL, runs, metrics, notifications and the command line say about the same passes."""

from datetime import timedelta
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from consumers.writer.admission.checks import Admission
from ledger.app.planning.inputs import DocumentSource
from ledger.app.worker.notifications.collector import collect_notifications
from ledger.app.worker.notifications.outbox import Outbox
from ledger.core.errors import ApplyLedgerError, RefusalError
from ledger.core.exit_codes import ExitCode
from ledger.events.run_state import RunState
from ledger.lifecycle.run import Run
from ledger.plan.errors import StalePlanError, StoppedBeforeStartError
from ledger.store.runs import RunFilter
from ledger.web.dashboard.home import list_attention
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.installation import Installation
from tests.support.harness.metrics import count_outcomes, count_writes_in_doubt, read_metric
from tests.support.ledgers.store import connection_to

pytestmark = pytest.mark.slow


async def fail_update(site: Installation, fault: FaultRule) -> Run:
    """Create one tag, and return the run of an update that meets a fault."""
    site.write("a")
    await site.sync()
    site.write("a", "new")
    site.cli.sandbox.faults.add(fault)
    result = await site.app.sync("config.yml")
    assert result.run is not None
    return result.run


async def test_refused_value_is_failed_in_every_view(site: Installation, private_dsns: dict[str, str]) -> None:
    run = await fail_update(site, FaultRule(answer=FaultAnswer.INVALID_VALUE))

    assert (run.state, run.exit_code) == ("interrupted", ExitCode.STOPPED_MAYBE_WRITTEN), "the record stays"
    assert (run.status, run.title) == ("failed", "tags: 1 failed")
    assert await count_outcomes(site, private_dsns["reader"]) == (1, 1, 0)
    assert await count_writes_in_doubt(site) == 0
    statuses = await read_metric(site, "runs", by="status")
    assert (statuses["failed"], statuses["interrupted"]) == (1, 0)
    async with connection_to(private_dsns["reader"]) as connection:
        [row] = await connection.fetch(
            "select status, r.message, o.message from ledger.run r join ledger.operation o using (binding_id, run_id)"
            " where o.refused"
        )
    assert row["status"] == "failed"

    sync = await site.get_status()
    assert (sync.state, f"Run {run.run_id} failed." in str(sync.error)) == ("failing", True)
    ledger = await site.context.get_ledger()
    assert [found.run_id for found in await ledger.runs.list_all(RunFilter(status=RunState.FAILED))] == [run.run_id]
    outbox = Outbox(since=run.committed_at)
    await collect_notifications(ledger, outbox, ["run_failed"])
    [message] = outbox.pending
    assert f" failed at operation {run.failed_operation}." in message.text
    for text in (*row, sync.error, run.model_dump_json()):
        assert "may have" not in str(text)


@pytest.mark.parametrize("is_written", [True, False])
async def test_lost_response_is_in_doubt_until_it_is_checked(
    site: Installation, private_dsns: dict[str, str], is_written: bool
) -> None:
    run = await fail_update(site, FaultRule(answer=FaultAnswer.DROP, write=is_written))
    assert (run.status, run.title) == ("interrupted", "tags: 1 in doubt")
    assert await count_outcomes(site, private_dsns["reader"]) == (1, 0, 1)
    assert await count_writes_in_doubt(site) == 1

    await site.app.plan("config.yml")  # Planning makes the check.

    assert await count_outcomes(site, private_dsns["reader"]) == ((2, 0, 0) if is_written else (1, 1, 0))
    assert await count_writes_in_doubt(site) == 0
    assert (await site.app.get_run(run.run_id)).status == ("interrupted" if is_written else "failed")

    await site.app.wait(await site.app.resume(run.run_id))
    assert await count_outcomes(site, private_dsns["reader"]) == (2, 0, 0)


@pytest.mark.long
@pytest.mark.parametrize("description", ["newer", "by hand"], ids=["by a run", "by an idle pass"])
async def test_unclear_write_is_critical_until_its_run_is_replaced(site: Installation, description: str) -> None:
    run = await fail_update(site, FaultRule(answer=FaultAnswer.DROP, write=True))
    site.edit("a", "by hand")
    await site.app.plan("config.yml")
    assert await count_writes_in_doubt(site) == 1
    resumed = await site.app.wait(await site.app.resume(run.run_id))
    assert (resumed.status, await count_writes_in_doubt(site)) == ("refused", 1)

    site.write("a", description, on_drift="overwrite")
    await site.sync()

    run = await site.app.get_run(run.run_id)
    assert (run.unknown, run.is_replaced) == (1, True)
    assert await count_writes_in_doubt(site) == 0

    resumed = await site.app.wait(await site.app.resume(run.run_id))
    assert (resumed.status, await count_writes_in_doubt(site)) == ("refused", 0)


async def count_unexpected_refusals(site: Installation) -> float:
    return (await read_metric(site, "runs_refused_unexpectedly", by="branch"))[site.cli.branch]


async def commit_stale_plan(site: Installation) -> Run:
    """Return the run of a plan that updates a tag which a person has edited since."""
    site.write(description="new")
    plan = await site.app.plan("config.yml")
    site.edit("a", "by hand")
    return await site.app.wait(await site.app.commit(plan.run, expected_checksum=plan.plan_checksum))


async def test_stale_plan_is_not_an_unexpected_refusal(site: Installation) -> None:
    await site.sync()
    run = await commit_stale_plan(site)

    assert {finding.code for finding in run.findings} == {"StalePlanError"}
    assert (await read_metric(site, "runs", by="status"))["refused"] == 1
    assert await count_unexpected_refusals(site) == 0


async def test_run_that_is_stopped_before_it_starts_is_not_an_unexpected_refusal(
    site: Installation, monkeypatch: pytest.MonkeyPatch
) -> None:
    await site.sync()
    parts: dict[str, Any] = {"checked": "a", "expected": "b", "found": "c", "next_action": "resume the run"}
    findings = list(StoppedBeforeStartError("Stopped.", **parts).findings)
    monkeypatch.setattr(Admission, "_check_freshness", mock.AsyncMock(return_value=findings))
    await commit_stale_plan(site)

    assert (await read_metric(site, "runs", by="status"))["refused"] == 1
    assert await count_unexpected_refusals(site) == 0


@pytest.mark.parametrize("stale_findings", [1, 2000], ids=["listed", "truncated"])
async def test_stale_findings_and_a_resumption_do_not_hide_another_finding(
    site: Installation, monkeypatch: pytest.MonkeyPatch, stale_findings: int
) -> None:
    await site.sync()
    parts: dict[str, Any] = {"checked": "a", "expected": "b", "found": "c", "next_action": "create a new plan"}
    findings = [*StalePlanError("Stale.", **parts).findings] * stale_findings
    findings += RefusalError("Forged.", **parts).findings
    with monkeypatch.context() as patch:
        patch.setattr(Admission, "_check_freshness", mock.AsyncMock(return_value=findings))
        run = await commit_stale_plan(site)
    assert (run.truncation is not None, run.exit_code) == (stale_findings > 1, ExitCode.REFUSED)
    assert await count_unexpected_refusals(site) == 1

    resumed = await site.app.wait(await site.app.resume(run.run_id))
    assert resumed.exit_code is ExitCode.STALE
    assert await count_unexpected_refusals(site) == 1


async def test_run_is_replaced_by_a_pass_that_finds_nothing_to_do(site: Installation) -> None:
    run = await fail_update(site, FaultRule(answer=FaultAnswer.INVALID_VALUE))
    assert not run.is_replaced
    site.write("a")  # The source takes the refused value back.
    await site.sync()

    run = await site.app.get_run(run.run_id)
    assert (run.is_replaced, run.replaced_by) == (True, None)
    assert run.failure is not None
    assert run.failure.next_action is None


async def test_metrics_describe_the_last_pass(site: Installation) -> None:
    await site.sync()
    site.write("abcd", "new")
    status = await site.sync()
    changes = await read_metric(site, "sync_last_changes", by="result")
    assert changes == {"created": 1, "updated": 3, "deleted": 0, "failed": 0, "unknown": 0}
    assert await read_metric(site, "sync_last_duration_seconds", by="sync") == {"hourly": status.last_duration}

    await site.sync()
    assert not any((await read_metric(site, "sync_last_changes", by="result")).values())


async def test_document_without_a_schedule_cannot_be_stale(site: Installation) -> None:
    Path("tags.yml").write_text('- {"@type": upsert, object: BuiltinTag, value: {z: {name: z}}}')
    Path("broken.yml").write_text("{")
    await site.app.sync("config.yml")
    await site.app.sync(DocumentSource("tags.yml", "once", branch=site.cli.branch))
    with pytest.raises(ApplyLedgerError):
        await site.app.sync(DocumentSource("broken.yml", "never", branch=site.cli.branch))

    assert (await read_metric(site, "sync_problems", by="sync")).keys() == {"tags", "once", "never"}
    assert (await read_metric(site, "sync_last_success_timestamp_seconds", by="sync")).keys() == {"tags"}


async def test_request_says_what_it_deletes_and_for_how_long_it_has_waited(site: Installation) -> None:
    await site.sync()
    site.write("a")
    status = await site.sync()

    run = await site.app.get_run(str(status.waiting_run))
    assert (run.title, run.ended_at) == ("tags: Delete b and c", status.waiting_since)
    assert run.ended_at is not None
    [line] = list_attention([status], now=run.ended_at + timedelta(hours=3))
    assert line.duration == "waiting for 3 h"
