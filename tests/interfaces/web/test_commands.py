"""Commit, resume and stop, through the API and the dashboard's forms."""

import html
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, NoReturn
from urllib.parse import urlencode

import pytest
import pytest_asyncio
from starlette.types import Message

from ledger.app.context import Context
from ledger.app.settings import DestinationSettings, Settings
from ledger.app.tokens import Role, generate_token
from ledger.core.errors import UnavailableError
from ledger.events.commit import Policy
from ledger.lifecycle.sync_status import SyncTarget
from ledger.store.inbox import InboxQueries
from ledger.store.ledger import Ledger
from ledger.store.runs import RunQueries
from tests.support.harness.cli import CommandLine
from tests.support.ledgers.recorded_runs import make_plan
from tests.support.web.api import BASE, Served, served
from tests.support.web.sites import SHARED_LOOP, WritableSite
from tests.support.web.visitors import hidden_fields, visitor

pytestmark = SHARED_LOOP


@dataclass
class SavedPlan:
    """A plan that the command line has saved, and a server that can commit it."""

    server: Served
    run: str
    checksum: str


@pytest_asyncio.fixture(loop_scope="session")
async def saved(cli: CommandLine, private_dsns: dict[str, str]) -> AsyncIterator[SavedPlan]:
    cli.source({"name": "one", "description": "first"})
    planned = cli.plan()
    destination = DestinationSettings(url=cli.sandbox.url, branch=cli.branch)
    settings = Settings(destination=(destination,), cache_dir=cli.folder / "runs")
    async with await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True) as ledger:
        commands = Context(settings, ledger=ledger)
        async with served(private_dsns, commands=commands, settings=settings) as server:
            yield SavedPlan(server, planned["run"], planned["plan_checksum"])


@pytest.mark.rules("G1", "G7")
async def test_reviewed_plan_is_committed_once(saved: SavedPlan) -> None:
    body = {"run": saved.run, "expected_checksum": saved.checksum}
    trace = f"00-{'a' * 32}-{'b' * 16}-01"
    async with saved.server.client() as client:
        other = await client.post(f"{BASE}/commits", json=body | {"expected_checksum": "0" * 64})
        first = await client.post(f"{BASE}/commits", json=body, headers={"traceparent": trace})
        again = await client.post(f"{BASE}/commits", json=body)
        run = (await client.get(first.headers["location"])).json()
    [finding] = other.json()["findings"]
    assert other.status_code == 409
    assert all(finding[part] for part in ("checked", "expected", "found"))
    assert (first.status_code, first.json()["first"], again.json()["first"]) == (202, True, False)
    assert (run["commit"]["traceparent"], run["commit"]["authenticated"]) == (trace, True)
    [command] = run["open_commands"]
    assert (command["actor"], command["principal"]["proof"]) == ("the operator", "token")


async def test_bound_token_acts_only_for_its_sources(saved: SavedPlan) -> None:
    ledger, headers = saved.server.service.projector, {}
    for source in ("tags", "other"):
        token = generate_token()
        await ledger.tokens.create(
            token.token_id, name=source, role="operator", digest=token.digest, seconds=None, sources=[source]
        )
        headers[source] = {"Authorization": f"Bearer {token.text}"}
    await ledger.schedules.declare("other", SyncTarget("tags"), "0 0 * * *", datetime.now(UTC), approve_deletes=True)
    run, reviewed = f"bindings/1/runs/{saved.run.split('/')[1]}", {"expected_checksum": saved.checksum}
    requests = {"commits": reviewed | {"run": saved.run}}
    requests |= {f"syncs/other/{action}": {} for action in ("trigger", "pause", "unpause")}
    requests |= {f"{run}/{action}": {"reason": "why"} for action in ("stop", "resume")}
    requests |= {f"{run}/{action}": reviewed | {"reason": "why"} for action in ("approve", "reject")}
    async with saved.server.client(None) as client:
        for path, body in requests.items():
            other = await client.post(f"{BASE}/{path}", json=body, headers=headers["other"])
            own = await client.post(f"{BASE}/{path}", json=body, headers=headers["tags"])
            assert other.status_code == 403, path
            assert own.status_code in (200, 202, 409), path


@pytest.mark.rules("G1")
@pytest.mark.parametrize("json_type", ["application/json", "application/json; x=form", "application/form+json"])
async def test_commit_with_two_checksums_is_rejected(writable: WritableSite, json_type: str) -> None:
    fields = {"run": "sync/run-twice", "expected_checksum": "1" * 64}
    pairs = [("expected_checksum", "0" * 64), *fields.items()]
    document = "{" + ",".join(f'"{name}":"{value}"' for name, value in pairs) + "}"
    async with writable.server.client() as client, visitor(writable.server, Role.OPERATOR) as user:
        as_json = await client.post(f"{BASE}/commits", content=document, headers={"Content-Type": json_type})
        form = urlencode([*pairs, *(await user.form("/status")).items()])
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        as_form = await user.client.post("/commit", content=form, headers=headers)
    assert (as_json.status_code, as_form.status_code) == (422, 422)
    assert "2 values" in as_json.text


@pytest.mark.rules("G7")
async def test_idempotency_key_identifies_one_command(writable: WritableSite) -> None:
    path = BASE + await writable.record_interrupted_run("run-keyed") + "/resume"
    headers = {"Idempotency-Key": "a"}
    async with writable.server.client() as client:
        first = (await client.post(path, json={"reason": "one"}, headers=headers)).json()
        again = (await client.post(path, json={"reason": "one"}, headers=headers)).json()
        other = await client.post(path, json={"reason": "two"}, headers=headers)
    assert (again["first"], again["command_id"]) == (False, first["command_id"])
    assert other.status_code == 409
    assert len(await writable.list_commands("run-keyed", "resume")) == 1


@pytest.mark.rules("G1")
async def test_resume_defaults_to_the_policy_of_the_commit(writable: WritableSite) -> None:
    plan = make_plan("run-careful")
    await writable.recording.commit(plan, policy=Policy(on_crash="stop", allow_stale=True))
    await writable.recording.refused(plan)
    path = "/bindings/1/runs/run-careful/resume"
    async with writable.server.client() as client, visitor(writable.server, Role.OPERATOR) as user:
        preselected = dict(re.findall(r'name="(\w+)" value="(\w+)" checked', (await user.get(path)).text))
        await client.post(BASE + path, json={"policy": {"on_unknown": "converge"}})
    assert preselected == {"on_unknown": "stop", "on_crash": "stop", "allow_stale": "yes"}
    [command] = await writable.list_commands("run-careful", "resume")
    assert Policy(**command.body["policy"]) == Policy(on_unknown="converge", on_crash="stop", allow_stale=True)


@pytest.mark.parametrize(
    ("path", "body", "status"),
    [
        ("/bindings/1/runs/run-create/resume", {}, 409),
        ("/bindings/1/runs/run-create/stop", {}, 409),
        ("/bindings/1/runs/run-waits/resume", {}, 409),
        ("/bindings/2/runs/run-lost/resume", {}, 409),
        ("/bindings/1/runs/missing/stop", {}, 409),
        ("/bindings/9/runs/run-doubt/resume", {}, 404),
        ("/bindings/1/runs/run-doubt/resume", {"policy": {"on_unknown": "guess"}}, 422),
        ("/bindings/1/runs/run-doubt/resume", {"reason": "☃" * 30_000}, 409),
        ("/commits", {"run": "../run", "expected_checksum": "0" * 64}, 422),
        ("/commits", {"run": "sync/missing", "expected_checksum": "0" * 64}, 404),
    ],
)
async def test_impossible_command_is_rejected(
    writable: WritableSite, path: str, body: dict[str, Any], status: int
) -> None:
    async with writable.server.client() as client:
        response = await client.post(BASE + path, json=body)
    assert response.status_code == status, response.text
    assert str(writable.server.service.settings.cache_dir) not in response.text


@pytest.mark.rules("G12")
async def test_token_in_a_reason_is_neither_stored_nor_shown(writable: WritableSite) -> None:
    path = await writable.record_queued_run("run-leak") + "/stop"
    token = writable.server.tokens[Role.READER]
    async with visitor(writable.server, Role.OPERATOR) as user:
        response = await user.send(path, await user.form(path) | {"reason": f"use {token}"})
    assert (response.status_code, token in response.text) == (422, False)
    assert await writable.list_commands("run-leak", "stop") == []


@pytest.mark.rules("G7", "G11")
async def test_commit_form_keeps_its_values_after_an_error_and_commits_once(saved: SavedPlan) -> None:
    async with visitor(saved.server, Role.OPERATOR) as user:
        form = await user.form(f"/plans/{saved.run}") | {"reason": "CHG-1", "allow_stale": "yes"}
        for checksum, status in (("nonsense", 422), ("0" * 64, 409)):
            rejected = await user.send("/commit", form | {"expected_checksum": checksum})
            assert (rejected.status_code, "CHG-1" in rejected.text) == (status, True)
        for _ in range(2):
            accepted = await user.send("/commit", form)
        assert "is submitted" in (await user.get(accepted.headers["location"])).text
    [command] = await saved.server.service.ledger.inbox.list_open_commands(1)
    assert (command.body["reason"], command.body["policy"]["allow_stale"]) == ("CHG-1", True)


async def test_stale_form_does_not_resume_a_run_that_a_colleague_has_stopped_since(writable: WritableSite) -> None:
    path = await writable.record_interrupted_run("run-resumed-meanwhile") + "/resume"
    plan = make_plan("run-resumed-meanwhile")
    async with visitor(writable.server, Role.OPERATOR) as user:
        form = await user.form(path)
        await writable.recording.resumed(plan, 0)
        await writable.recording.ended(plan, "run.stopped")

        refusal = await user.send(path, form)

        assert refusal.status_code == 409
        assert 'has stopped the run. Reason: "lunch".' in html.unescape(refusal.text)
        assert await writable.list_commands("run-resumed-meanwhile", "resume") == []
        assert (await user.send(path, hidden_fields(refusal.text))).status_code == 303


async def test_page_of_a_stale_plan_advises_no_box(writable: WritableSite) -> None:
    plan = make_plan("run-stale-advice", source="stale-advice")  # No other test has stored a plan of this source.
    await writable.recording.commit(plan, store=False)
    await writable.recording.refused(plan)
    async with visitor(writable.server, Role.OPERATOR) as user:
        page = (await user.get("/bindings/1/runs/run-stale-advice")).text
    assert "Sync again, or create a new plan." in page
    assert "Allow a stale plan" not in page


@pytest.mark.rules("G7")
async def test_form_can_be_sent_again_after_a_lost_response(
    writable: WritableSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = await writable.record_interrupted_run("run-retried") + "/resume"
    submit_resume = InboxQueries.submit_resume

    async def fail(*_: Any, **__: Any) -> NoReturn:
        raise UnavailableError("The database is down.", next_action="start it")

    async def store_and_fail(*arguments: Any, **options: Any) -> NoReturn:
        await submit_resume(*arguments, **options)
        outage.setattr(RunQueries, "get", fail)
        await fail()

    async with visitor(writable.server, Role.OPERATOR) as user:
        form = await user.form(path)
        with monkeypatch.context() as outage:
            outage.setattr(InboxQueries, "submit_resume", store_and_fail)
            lost = await user.send(path, form)
        assert (lost.status_code, hidden_fields(lost.text)) == (503, form)
        assert "may have been stored" in lost.text
        assert (await user.send(path, form)).status_code == 303

        changed = await user.send(path, form | {"reason": "another command"})
        assert changed.status_code == 409
        assert hidden_fields(changed.text)["command_key"] != form["command_key"]
    assert len(await writable.list_commands("run-retried", "resume")) == 1


async def test_form_that_is_cut_off_is_not_executed(writable: WritableSite) -> None:
    path = await writable.record_queued_run("run-cut-off") + "/stop"
    async with visitor(writable.server, Role.OPERATOR) as user:
        body = urlencode(await user.form(path) | {"reason": "the first half"}).encode()
        request = user.client.build_request("POST", path, data={"any": "form"})
    headers = [(name.lower(), value) for name, value in request.headers.raw if name.lower() != b"content-length"]
    scope = {"type": "http", "method": "POST", "scheme": "http", "path": path, "query_string": b"", "headers": headers}

    async def post(last_message: Message) -> None:
        messages = iter([{"type": "http.request", "body": body, "more_body": True}])

        async def receive() -> Message:
            return next(messages, last_message)

        async def send(_: Message) -> None:
            pass

        await writable.server.app(dict(scope), receive, send)

    await post({"type": "http.disconnect"})
    assert await writable.list_commands("run-cut-off", "stop") == []
    await post({"type": "http.request", "body": b""})
    assert len(await writable.list_commands("run-cut-off", "stop")) == 1


async def test_form_from_another_session_or_site_is_rejected(writable: WritableSite) -> None:
    path = await writable.record_queued_run("run-forged") + "/stop"
    async with visitor(writable.server, Role.OPERATOR) as user, visitor(writable.server, Role.OPERATOR) as other:
        assert (await user.send(path, await other.form(path))).status_code == 403
        assert (await user.send(path, await user.form(path), origin="https://evil.example")).status_code == 403
    assert await writable.list_commands("run-forged", "stop") == []


@pytest.mark.long
@pytest.mark.slow
async def test_freeze_is_set_and_lifted_in_the_dashboard_and_shown_on_every_page(saved: SavedPlan) -> None:
    async with saved.server.client() as client:
        await client.post(f"{BASE}/commits", json={"run": saved.run, "expected_checksum": saved.checksum})
    path = "/bindings/1/freeze"
    async with visitor(saved.server, Role.APPROVER) as user, visitor(saved.server, Role.READER) as reader:
        assert path in (await user.get("/status")).text
        form = await user.form(path)
        assert (await user.send(path, form | {"reason": " "})).status_code == 422
        await user.send(path, form | {"reason": "INC-1"})
        for page in ("/", "/runs", "/objects", "/conflicts", "/status", "/syncs/missing"):
            text = (await reader.get(page)).text
            assert "INC-1" in text
            assert path not in text
        assert "INC-1" in (await reader.get_fragment("/")).text

        lift = {"command": "unfreeze", "reason": "over"}
        outdated = await user.form(path)
        await user.send(path, form | {"reason": "INC-2"})
        assert (await user.send(path, outdated | lift)).status_code == 409
        await user.send(path, await user.form(path) | lift)
        assert "INC-1" not in (await reader.get("/")).text


async def test_bound_token_may_neither_freeze_nor_unfreeze(saved: SavedPlan) -> None:
    token = generate_token()
    await saved.server.service.projector.tokens.create(
        token.token_id, name="team", role="operator", digest=token.digest, seconds=None, sources=["tags"]
    )
    headers = {"Authorization": f"Bearer {token.text}"}
    async with saved.server.client(None) as client, visitor(saved.server, None) as user:
        await user.log_in(token.text)
        for command in ("freeze", "unfreeze"):
            assert (await client.post(f"{BASE}/{command}", json={"reason": "why"}, headers=headers)).status_code == 403
            form = await user.form("/status") | {"command": command, "reason": "why"}
            assert (await user.send("/bindings/1/freeze", form)).status_code == 403
