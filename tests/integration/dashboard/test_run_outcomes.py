"""How pages present refused, failed, stalled and resumed runs."""

from __future__ import annotations

import html
import re
from collections.abc import AsyncIterator

import pytest

from ledger.app.context import Context
from ledger.app.settings import DestinationSettings, Settings
from ledger.app.submit import Submitter
from ledger.app.tokens import Role
from ledger.events.catalog import Body, NewEvent, OperationApplied, OperationFailed, RunEnded, new_event
from ledger.store.ledger import ApiLedger
from ledger.store.records import CommandState, InFlight
from tests.support.ledgers.events import BRANCH, URL
from tests.support.ledgers.inbox_scenario import record_inbox_scenario
from tests.support.ledgers.recorded_runs import BINDING, RecordedPlan, Recorder, make_plan, recorder
from tests.support.ledgers.store import connection_to
from tests.support.web.api import Served, served
from tests.support.web.visitors import Visitor, visitor

pytestmark = pytest.mark.integration

_DELETED = "the object was deleted, or never was on this branch: make a fresh plan"
_TOKEN = "give a valid token of the destination, then resume the run"


@pytest.fixture
async def recording(postgres18_ledger_dsns: dict[str, str]) -> AsyncIterator[Recorder]:
    async with recorder(postgres18_ledger_dsns) as recorded:
        await record_inbox_scenario(recorded)
        yield recorded


@pytest.fixture
async def site(postgres18_ledger_dsns: dict[str, str], recording: Recorder) -> AsyncIterator[Served]:
    destination = DestinationSettings(url=BINDING.url, branch=BINDING.branch)
    async with (
        await ApiLedger.open(postgres18_ledger_dsns["writer"], allow_unsafe_fsync=True) as ledger,
        served(
            postgres18_ledger_dsns,
            submitter=Submitter(Context(Settings(destination=(destination,)), ledger=ledger), remote=True),
        ) as server,
    ):
        yield server


@pytest.fixture
async def operator(site: Served) -> AsyncIterator[Visitor]:
    async with visitor(site, Role.OPERATOR) as user:
        yield user


def _extract_text(text: str) -> str:
    return " ".join(html.unescape(re.sub(r"(?s)<[^>]*>", " ", text)).split())


def _rows(page: str) -> list[str]:
    return [_extract_text(row) for row in re.findall(r"(?s)<tr>.*?</tr>", page)]


def _table(page: str, caption: str) -> list[str]:
    actual = re.search(rf'(?s)<caption id="{caption}".*?</table>', page)
    assert actual is not None
    return [_extract_text(row) for row in re.findall(r"(?s)<tr>.*?</tr>", actual[0])][1:]


@pytest.mark.rules("G3")
async def test_g03_refusal_stays_listed_after_resume(operator: Visitor, recording: Recorder) -> None:
    text = _extract_text((await operator.get("/refused")).text)
    assert "No plan was refused" not in text
    assert re.search(r"inbox-refused refused .* The run was resumed and is now applied", text)
    assert "StalePlanError" in text
    again = make_plan("refused-twice", creates=1, deletes=0)
    await recording.commit(again)
    await recording.refused(again)
    page = (await operator.get("/refused")).text
    assert re.findall(r'<h3 id="plan-\d+"><a class="run" href="/bindings/1/runs/([^"]+)"', page) == [
        "refused-twice",
        "inbox-refused",
    ], "the newest comes first"
    assert _extract_text(page).count("Fix the problems below") == 1


async def test_refusals_are_paginated(operator: Visitor, recording: Recorder, monkeypatch: pytest.MonkeyPatch) -> None:
    from ledger.web.dashboard import inbox as inbox_pages

    monkeypatch.setattr(inbox_pages, "REFUSED_PER_PAGE", 2)
    for number in range(4):
        plan = make_plan(f"refused-{number}", creates=1, deletes=0)
        await recording.commit(plan)
        await recording.refused(plan)
    actual: list[str] = []
    next_link: str | None = "/refused"
    while next_link:
        page = (await operator.get(next_link)).text
        actual += re.findall(r'<h3 id="plan-\d+"><a class="run" href="/bindings/1/runs/([^"]+)"', page)
        link = re.search(r'rel="next" href="([^"]+)"', page)
        next_link = html.unescape(link[1]) if link else None
    assert actual == ["refused-3", "refused-2", "refused-1", "refused-0", "inbox-refused"]


async def test_refused_page_has_empty_state(postgres18_ledger_dsns: dict[str, str]) -> None:
    async with served(postgres18_ledger_dsns) as site, visitor(site, Role.READER) as reader:
        text = _extract_text((await reader.get("/refused")).text)
        assert "No plan was refused Refused plans will be listed here." in text
        assert "passed its checks" not in text


@pytest.mark.rules("G3")
async def test_g03_run_page_lists_commands_and_actors(operator: Visitor) -> None:
    page = (await operator.get("/bindings/1/runs/inbox-refused")).text
    resumed, committed = _table(page, "commands")
    assert re.match(r"resume closed .* eve it is safe$", resumed)
    assert re.match(r"commit refused .* somebody$", committed)
    started = next(row for row in _table(page, "steps") if row.startswith("started"))
    assert "eve it is safe" in started
    stopped = (await operator.get("/bindings/1/runs/inbox-stopped")).text
    assert [row.split()[0] for row in _table(stopped, "commands")] == ["resume", "stop", "commit"]


def _make_outcome(plan: RecordedPlan, kind: str, body: Body) -> NewEvent:
    """Return an outcome event for the plan's first operation."""
    return new_event(
        kind,
        body,
        url=URL,
        branch=BRANCH,
        n=1,
        run_id=plan.run_id,
        operation_id=plan.operations[0].operation_id,
        ordinal=0,
        attempt=1,
    )


async def _record_failure(recording: Recorder, run_id: str, advice: str) -> RecordedPlan:
    plan = make_plan(run_id, creates=2, deletes=0)
    await recording.commit(plan)
    await recording.started(plan)
    body = OperationFailed(error="StaleDestinationIdError", message=f"gone. Next: {advice}", next_action=advice)
    await recording.writer.append(recording.lease, [_make_outcome(plan, "operation.failed", body)])
    await recording.ended(plan, "run.failed")
    return plan


@pytest.mark.rules("G11")
async def test_g11_final_error_recommends_new_plan_over_resume(operator: Visitor, recording: Recorder) -> None:
    for run_id, advice, fresh in (("gone", _DELETED, True), ("no-token", _TOKEN, False)):
        await _record_failure(recording, run_id, advice)
        page = (await operator.get(f"/bindings/1/runs/{run_id}")).text
        text = _extract_text(page)
        button = re.search(r'<a id="command-resume" class="([^"]+)"[^>]*>([^<]+)</a>', page)
        assert button is not None
        assert button.groups() == (("button", "Resume anyway…") if fresh else ("button primary", "Resume…"))
        assert ("Next: create a new plan" in text) == fresh
        assert ("apply-ledger plan --config-file" in text) == fresh
        assert text.count(advice[1:]) == 1, "the next action appears once"
        operation = _extract_text((await operator.get(f"/bindings/1/runs/{run_id}/operations/0")).text)
        assert operation.count(advice[1:]) == 1


async def test_confirmation_is_shown_only_while_command_is_queued(operator: Visitor, recording: Recorder) -> None:
    plan = await _record_failure(recording, "gone", _DELETED)
    path = "/bindings/1/runs/gone?submitted=resume"
    assert "The resume command is queued" not in (await operator.get(path)).text
    await recording.submit_resume(plan, by="eve", reason="again")
    for page in ((await operator.get(path)).text, (await operator.get_fragment(path)).text):
        assert page.index("StaleDestinationIdError") < page.index("The resume command is queued")
        assert f'data-hx-get="{path}"' in page, "the fragment reloads the same URL"
        assert "Next: create a new plan" not in page
    await recording.resumed(plan, 0)
    assert "The resume command is queued" not in (await operator.get_fragment(path)).text


async def test_run_without_writer_is_stalled(
    operator: Visitor, recording: Recorder, postgres18_ledger_dsns: dict[str, str]
) -> None:
    """The operation in flight must not be presented as unwritten."""
    plan = make_plan("cut-off", creates=3, deletes=0)
    await recording.commit(plan)
    await recording.started(plan)
    applied = _make_outcome(plan, "operation.applied", OperationApplied(node_id="n", sent_ms=1, duration_ms=1))
    await recording.writer.append(recording.lease, [applied], in_flight=InFlight(plan.run_id, 1, 1))
    live = (await operator.get("/bindings/1/runs/cut-off")).text
    assert "In progress" in live
    assert "not known while operation 1 is in flight" in _extract_text(live)
    async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
        await admin.execute("update ledger.binding set lease_expires_at = now() - interval '70 seconds'")
    for response in (
        await operator.get("/bindings/1/runs/cut-off"),
        await operator.get_fragment("/bindings/1/runs/cut-off"),
    ):
        text = _extract_text(response.text)
        assert "No active writer" in text
        assert re.search(r"the last lease expired 1 min \d+ s ago", text)
        assert "operation 1 , attempt 1: it may have been written" in text
        assert "apply-ledger work" in text
        assert "stalled" in text
        assert "updating live" not in text
    for path in ("/", "/bindings/1", "/runs", "/inbox"):
        rows = [row for row in _rows((await operator.get(path)).text) if "cut-off" in row]
        assert rows, path
        assert all("stalled" in row and "running" not in row for row in rows), (path, rows)
        assert not any("executing" in row for row in rows), (path, rows)


async def test_earlier_failure_needs_no_action_while_run_is_pending(operator: Visitor, recording: Recorder) -> None:
    """The writer crashed at operation 1, and the run's command is still open."""
    text = _extract_text((await operator.get("/bindings/1/runs/inbox-stopped")).text)
    assert "An earlier attempt stopped at operation 1: WriterDiedError" in text
    assert "No action is needed. The writer sends this operation again" in text
    assert "Resume…" not in text
    dead = _extract_text((await operator.get("/bindings/1/runs/inbox-dead")).text)
    assert "Stopped at operation 0: WriterDiedError" in dead, "the policy is on_crash=stop"
    assert "Resume…" in dead


async def test_late_stop_does_not_prevent_resume(operator: Visitor, recording: Recorder) -> None:
    plan = make_plan("late", creates=1, deletes=0)
    await recording.commit(plan)
    await recording.started(plan)
    await recording.ledger.submit_stop(recording.binding_id, run_id=plan.run_id, by="bob", reason="too late")
    await recording.outcome(plan, 0, "failed")
    server = await recording.ledger.list_open_commands(recording.binding_id)
    commits = [command for command in server if (command.run_id, command.kind) == ("late", "commit")]
    closed: list[tuple[int, CommandState]] = [(command.inbox_id, "done") for command in commits]
    body = RunEnded(
        applied=0, skipped=0, not_attempted=0, failed_operation=None, failed_operation_wrote=None, last_ordinal=0
    )
    event = new_event("run.failed", body, url=URL, branch=BRANCH, n=0, run_id="late")
    await recording.writer.append(recording.lease, [event], close_commands=closed)
    page = (await operator.get("/bindings/1/runs/late")).text
    assert 'id="command-resume"' in page
    assert "data-live" not in page


async def test_inbox_shows_command_state_and_run_status(operator: Visitor, recording: Recorder) -> None:
    await _record_failure(recording, "gone", _DELETED)
    going = make_plan("going", creates=2, deletes=0)
    await recording.commit(going)
    await recording.started(going)
    for path in ("/inbox", "/inbox?binding=1"):
        rows = " / ".join(_rows((await operator.get(path)).text))
        assert "commit closed gone failed" in rows
        assert "commit executing going running" in rows
        assert "commit open inbox-waits open" in rows
        assert "done" not in rows


async def test_live_fragment_includes_run_details(operator: Visitor, recording: Recorder) -> None:
    plan = make_plan("followed", creates=2, deletes=1)
    await recording.whole_run(plan)
    part = (await operator.get_fragment("/bindings/1/runs/followed")).text
    facts = _extract_text(part)
    assert "data-live" not in part
    for expected in ("Operations applied applied_operations 2", "skipped_delete_count 1", "commit closed", "Duration"):
        assert expected in facts, expected
    assert _extract_text((await operator.get("/bindings/1/runs/followed")).text).count("Operations applied") == 1
