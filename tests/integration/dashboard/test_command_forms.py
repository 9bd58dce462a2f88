"""The commit, resume and stop forms."""

from __future__ import annotations

import html
import re
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Any, NoReturn

import pytest

from ledger.app.context import Context
from ledger.app.queries.reader import LedgerReader
from ledger.app.settings import DestinationSettings, Settings
from ledger.app.submit import Submitter
from ledger.app.tokens import Role
from ledger.events.commit import PlanCommit, Policy
from ledger.store.errors import LedgerUnavailableError
from ledger.store.ledger import ApiLedger
from tests.integration.api.conftest import record_sample_runs
from tests.support.ledgers.recorded_runs import BINDING, Recorder, make_commit, make_plan, recorder
from tests.support.web.api import Served, served
from tests.support.web.visitors import Visitor, hidden_fields, visitor

pytestmark = pytest.mark.integration

RESUME, STOP = "/bindings/1/runs/run-2/resume", "/bindings/1/runs/run-3/stop"
SECRET = "hunter2-hunter2"


@pytest.fixture
async def recording(postgres18_ledger_dsns: dict[str, str]) -> AsyncIterator[Recorder]:
    """Record an applied, an interrupted and a queued run."""
    async with recorder(postgres18_ledger_dsns) as recorded:
        await record_sample_runs(recorded)
        yield recorded


@pytest.fixture
async def site(
    postgres18_ledger_dsns: dict[str, str], recording: Recorder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Served]:
    monkeypatch.setenv("INFRAHUB_API_TOKEN", SECRET)
    destination = DestinationSettings(url=BINDING.url, branch=BINDING.branch)
    installation = Settings(destination=(destination,), cache_dir=tmp_path / "runs")
    async with (
        await ApiLedger.open(postgres18_ledger_dsns["writer"], allow_unsafe_fsync=True) as ledger,
        served(
            postgres18_ledger_dsns, submitter=Submitter(Context(installation, ledger=ledger), remote=True)
        ) as server,
    ):
        yield server


@pytest.fixture
async def operator(site: Served) -> AsyncIterator[Visitor]:
    async with visitor(site, Role.OPERATOR) as user:
        yield user


@pytest.mark.rules("G7")
async def test_g07_resubmitted_commit_form_commits_once(
    operator: Visitor, recording: Recorder, site: Served, monkeypatch: pytest.MonkeyPatch
) -> None:
    plan = make_plan("run-4", creates=2)
    seen: list[tuple[str, str]] = []

    def build_commit(run_dir: Path, *, expected_checksum: str, **fields: Any) -> PlanCommit:
        seen.append((str(run_dir), expected_checksum))
        return make_commit(plan).model_copy(update={name: fields[name] for name in ("actor", "reason", "policy")})

    monkeypatch.setattr("ledger.app.submit.find_run_directory", lambda _root, run: Path(run))
    monkeypatch.setattr("ledger.app.submit.build_commit", build_commit)
    checksum = plan.checksum
    entered = {
        "run": "netbox/run-4",
        "expected_checksum": checksum,
        "reason": "CHG-1",
    }
    form = await operator.form("/") | entered | {"on_unknown": "converge", "allow_stale": "yes"}
    form["allow_deletes"] = "yes"
    for _ in range(2):
        response = await operator.send("/commit", form)
        assert (response.status_code, response.headers.get("location")) == (
            303,
            "/bindings/1/runs/run-4?submitted=commit",
        ), response.text
    assert set(seen) == {("netbox/run-4", checksum)}
    page = await operator.get(response.headers["location"])
    assert "The plan is committed" in page.text
    [command] = [command for command in await recording.ledger.list_open_commands(1) if command.run_id == "run-4"]
    assert (command.body["reason"], command.body["plan_checksum"]) == ("CHG-1", checksum)
    policy = command.body["policy"]
    assert policy["allow_deletes"] is True
    assert (policy["on_unknown"], policy["allow_stale"], policy["allow_destination_change"]) == (
        "converge",
        True,
        False,
    )
    assert command.body["actor"] == f"the operator (token {site.tokens[Role.OPERATOR][4:20]})"


@pytest.mark.rules("G11")
async def test_g11_rejected_form_shows_error_and_keeps_values(
    operator: Visitor, recording: Recorder, tmp_path: Path
) -> None:
    checksum = "a" * 64
    before = await recording.ledger.list_open_commands(1)
    cases = {
        ("netbox/run-5", checksum): 404,
        ("netbox/run-5", "<b>no checksum"): 422,
        ("../run-5", checksum): 422,
        ("", ""): 422,
    }
    for (run, expected), status in cases.items():
        form = await operator.form("/") | {"run": run, "expected_checksum": expected, "reason": "<i>because"}
        response = await operator.send("/commit", form)
        assert response.status_code == status, (run, response.text)
        assert all(word in response.text for word in ("Checked", "Expected", "Found", "Next"))
        assert f'name="run" value="{html.escape(run)}"' in response.text
        assert "&lt;i&gt;because</textarea>" in response.text
        assert str(tmp_path) not in response.text
        assert "The command was not submitted" in response.text
    assert await recording.ledger.list_open_commands(1) == before


@pytest.mark.rules("G7")
async def test_g07_resubmitted_resume_or_stop_is_one_command(operator: Visitor, recording: Recorder) -> None:
    for page, kind, run_id in ((RESUME, "resume", "run-2"), (STOP, "stop", "run-3")):
        form = await operator.form(page) | {"reason": "looked at it"}
        for _ in range(2):
            response = await operator.send(page, form)
            assert (response.status_code, response.headers["location"]) == (
                303,
                f"/bindings/1/runs/{run_id}?submitted={kind}",
            )
        commands = [command for command in await recording.ledger.list_open_commands(1) if command.kind == kind]
        assert [(command.run_id, command.body["reason"]) for command in commands] == [(run_id, "looked at it")]
        assert f"The {kind} command is queued" in (await operator.get(response.headers["location"])).text
        other = {"resume": "stop", "stop": "resume"}[kind]
        misleading = await operator.get(f"/bindings/1/runs/{run_id}?submitted={other}")
        assert f"The {other} command is queued" not in misleading.text
        # Resubmitting has no effect even after the command is closed.
        await recording.writer.close_command(recording.lease, commands[0].inbox_id, "done")
        assert (await operator.send(page, form)).status_code == 303
        assert [command for command in await recording.ledger.list_open_commands(1) if command.kind == kind] == []
        assert "is queued" not in (await operator.get(response.headers["location"])).text


@pytest.mark.rules("G1")
async def test_g01_resume_form_defaults_to_commit_policy(operator: Visitor, recording: Recorder) -> None:
    plan = make_plan("run-careful", creates=1, deletes=0)
    await recording.commit(plan, policy=Policy(on_crash="stop", allow_stale=True))
    await recording.refused(plan)
    page = (await operator.get("/bindings/1/runs/run-careful/resume")).text
    chosen = re.findall(r'name="(\w+)" value="(\w+)" checked', page)
    assert dict(chosen) == {"on_unknown": "stop", "on_crash": "stop", "allow_stale": "yes"}


def _make_outage_error() -> LedgerUnavailableError:
    return LedgerUnavailableError(
        "Simulated failure.",
        checked="the database",
        expected="an answer",
        found="none",
        next_action="look at the database",
    )


def _lose_response(command: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap a submit method so that it stores the command and then fails."""

    async def lost(*arguments: Any, **parameters: Any) -> NoReturn:
        await command(*arguments, **parameters)
        raise _make_outage_error()

    return lost


async def _raise_outage(*_: Any, **__: Any) -> NoReturn:
    raise _make_outage_error()


@pytest.mark.rules("G7")
async def test_g07_retry_after_lost_response_is_same_command(
    operator: Visitor, recording: Recorder, monkeypatch: pytest.MonkeyPatch
) -> None:
    for page, kind in ((RESUME, "resume"), (STOP, "stop")):
        form = await operator.form(page)
        with monkeypatch.context() as failure:
            failure.setattr(Submitter, kind, _lose_response(getattr(Submitter, kind)))
            failure.setattr(LedgerReader, "get_run_detail", _raise_outage)
            response = await operator.send(page, form | {"reason": "looked at it"})
        assert (response.status_code, "LedgerUnavailableError" in response.text) == (503, True)
        assert "The command may have been stored" in response.text
        assert "The command was not submitted" not in response.text
        assert "looked at it</textarea>" in response.text
        assert hidden_fields(response.text) == form
        again = await operator.send(page, hidden_fields(response.text) | {"reason": "looked at it"})
        assert again.status_code == 303, again.text
        assert len([command for command in await recording.ledger.list_open_commands(1) if command.kind == kind]) == 1
        # A different reason makes it a different command.
        other = await operator.send(page, form | {"reason": "looked again"})
        assert (other.status_code, "that command remains valid" in other.text) == (409, True)
        assert "The command was not submitted" not in other.text
        assert hidden_fields(other.text)["command_key"] != form["command_key"]
    # During an outage, the error page must not link to a new form with a new key.
    form = await operator.form(STOP)
    with monkeypatch.context() as failure:
        failure.setattr(ApiLedger, "get_token", _raise_outage)
        for response, offered in ((await operator.send(STOP, form), False), (await operator.get(STOP), True)):
            assert response.status_code == 503
            assert (f'href="{STOP}"' in response.text) == offered
            assert ("send the same form again" in response.text) != offered
    monkeypatch.setattr(Submitter, "commit", _raise_outage)
    entered = {"run": "netbox/run-5", "expected_checksum": "a" * 64}
    lost = await operator.send("/commit", await operator.form("/") | entered)
    assert (lost.status_code, "The command may have been stored" in lost.text) == (503, True)
    assert "The command was not submitted" not in lost.text


@pytest.mark.rules("G12")
async def test_g12_rejected_form_stores_nothing_and_hides_secrets(
    operator: Visitor, recording: Recorder, site: Served
) -> None:
    before = await recording.ledger.list_open_commands(1)
    token = site.tokens[Role.READER]
    cases = [
        ("/bindings/1/runs/run-1/resume", {}, 409, "RunFinishedError"),
        ("/bindings/1/runs/run-1/stop", {}, 409, "RunFinishedError"),
        ("/bindings/1/runs/run-3/resume", {}, 409, "RunStillOpenError"),
        (RESUME, {"reason": f"with {SECRET}"}, 422, "SecretInTextError"),
        (RESUME, {"reason": f"use {token}"}, 422, "SecretInTextError"),
        (RESUME, {"reason": "☃" * 30_000}, 413, "BodyTooLargeError"),
        (RESUME, {"on_unknown": "guess"}, 422, "InvalidRequestError"),
    ]
    for page, fields, status, code in cases:
        response = await operator.send(page, await operator.form(page) | fields)
        assert (response.status_code, code in response.text) == (status, True), (page, fields, response.status_code)
        assert token not in response.text
        refusal = response.text.partition('<section class="refusal"')[2].partition("</section>")[0]
        assert SECRET not in refusal
        assert (SECRET in response.text, "☃☃☃" in response.text) == (False, code == "BodyTooLargeError")
    assert (await operator.send("/bindings/1/runs/run-9/resume", await operator.form(RESUME))).status_code == 404
    assert await recording.ledger.list_open_commands(1) == before


async def test_forged_form_is_rejected(operator: Visitor, recording: Recorder, site: Served) -> None:
    before = await recording.ledger.list_open_commands(1)
    own = await operator.form(RESUME)
    async with visitor(site, Role.OPERATOR) as other:
        theirs = (await other.form(RESUME))["form_key"]
    for form_key in ("", "x", theirs):
        response = await operator.send(RESUME, own | {"form_key": form_key})
        assert (response.status_code, "the form key" in response.text) == (403, True)
    for origin in ("https://evil.example", "null", "http://api.example.evil"):
        response = await operator.send(RESUME, own, origin=origin)
        assert (response.status_code, "ForeignOriginError" in response.text) == (403, True), origin
    for media_type in ("application/json", "text/plain", "multipart/form-data; boundary=x"):
        response = await operator.client.post(RESUME, content=b"{}", headers={"Content-Type": media_type})
        assert (response.status_code, "MediaTypeError" in response.text) == (415, True), media_type
    huge = await operator.client.post(RESUME, data=own | {"reason": "x" * 600_000})
    assert huge.status_code == 413
    assert await recording.ledger.list_open_commands(1) == before


async def test_only_applicable_commands_are_offered(operator: Visitor, site: Served) -> None:
    text = {run: (await operator.get(f"/bindings/1/runs/{run}")).text for run in ("run-1", "run-2", "run-3")}
    assert [RESUME in text["run-2"], STOP in text["run-3"]] == [True, True]
    for run, kind in (("run-1", "resume"), ("run-1", "stop"), ("run-2", "stop"), ("run-3", "resume")):
        assert f'/bindings/1/runs/{run}/{kind}"' not in text[run], (run, kind)
    assert [run for run, page in text.items() if "Plan a revert" in page] == ["run-1", "run-2"]
    async with visitor(site, Role.AUDITOR) as auditor:
        assert RESUME not in (await auditor.get("/bindings/1/runs/run-2")).text
