"""Commit, resume and stop over HTTP."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from ledger.app.context import Context
from ledger.app.settings import DestinationSettings, Settings
from ledger.app.submit import Submitter
from ledger.app.tokens import Role
from ledger.events.commit import Policy
from ledger.store.ledger import ApiLedger
from tests.integration.api.conftest import record_sample_runs
from tests.support.ledgers.recorded_runs import BINDING, Recorder, make_plan
from tests.support.web.api import BASE, Served, served

pytestmark = pytest.mark.integration

SECRET = "hunter2-hunter2"
RESUME = f"{BASE}/bindings/1/runs/run-2/resume"
STOP = f"{BASE}/bindings/1/runs/run-3/stop"


@pytest.fixture
async def writable_api(
    postgres18_ledger_dsns: dict[str, str], recording: Recorder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Served]:
    monkeypatch.setenv("INFRAHUB_API_TOKEN", SECRET)
    await record_sample_runs(recording)
    destination = DestinationSettings(url=BINDING.url, branch=BINDING.branch)
    installation = Settings(destination=(destination,), cache_dir=tmp_path / "runs")
    async with (
        await ApiLedger.open(postgres18_ledger_dsns["writer"], allow_unsafe_fsync=True) as ledger,
        served(
            postgres18_ledger_dsns, submitter=Submitter(Context(installation, ledger=ledger), remote=True)
        ) as server,
    ):
        yield server


async def _post(api: Served, path: str, body: dict[str, Any], *, key: str | None = None, status: int = 202) -> Any:
    async with api.client() as client:
        headers = {"Content-Type": "application/json"} | ({} if key is None else {"Idempotency-Key": key})
        response = await client.post(path, content=json.dumps(body), headers=headers)
    assert response.status_code == status, response.text
    return response.json()


@pytest.mark.rules("G7")
async def test_g07_repeated_resume_is_one_command(writable_api: Served, recording: Recorder) -> None:
    first = await _post(writable_api, RESUME, {"reason": "looked at it"}, key="a")
    again = await _post(writable_api, RESUME, {"reason": "looked at it"}, key="a")
    assert (first["first"], again["first"], again["command_id"]) == (True, False, first["command_id"])
    without = await _post(writable_api, RESUME, {"reason": "looked at it"})
    assert (without["first"], without["command_id"]) == (False, first["command_id"])
    commands = [command for command in await recording.ledger.list_open_commands(1) if command.kind == "resume"]
    assert [(str(command.command_id), command.body["reason"]) for command in commands] == [
        (first["command_id"], "looked at it")
    ]
    assert commands[0].body["by"] == f"the operator (token {writable_api.tokens[Role.OPERATOR][4:20]})"


@pytest.mark.rules("G7")
async def test_g07_reused_idempotency_key_is_rejected(writable_api: Served) -> None:
    await _post(writable_api, RESUME, {"reason": "one"}, key="a")
    other = await _post(writable_api, RESUME, {"reason": "two"}, key="a", status=409)
    assert other["code"] == "IdempotencyConflictError"
    assert (await _post(writable_api, STOP, {}, key="a", status=409))["code"] == "CommandConflictError"
    policy = {"reason": "one", "policy": {"on_unknown": "converge"}}
    assert (await _post(writable_api, RESUME, policy, key="a", status=409))["code"] == "CommandConflictError"


@pytest.mark.rules("G1")
async def test_g01_resume_inherits_commit_policy(writable_api: Served, recording: Recorder) -> None:
    plan = make_plan("run-careful", creates=1, deletes=0)
    await recording.commit(plan, policy=Policy(on_crash="stop", allow_stale=True))
    await recording.refused(plan)
    chosen = {"on_unknown": "converge", "allow_stale": False, "allow_deletes": True}
    path = f"{BASE}/bindings/1/runs/run-careful/resume"
    await _post(writable_api, path, {"policy": chosen}, key="a")
    assert not (await _post(writable_api, path, {"policy": chosen}, key="a"))["first"]
    (command,) = [
        command for command in await recording.ledger.list_open_commands(1) if command.run_id == "run-careful"
    ]
    expected = Policy(on_crash="stop", on_unknown="converge", allow_stale=False, allow_deletes=True)
    assert command.body["policy"] == expected.model_dump()


async def test_required_reason_applies_to_all_commands(
    postgres18_ledger_dsns: dict[str, str], recording: Recorder, tmp_path: Path
) -> None:
    await record_sample_runs(recording)
    before = await recording.ledger.list_open_commands(1)
    destination = DestinationSettings(url=BINDING.url, branch=BINDING.branch)
    strict = Settings(destination=(destination,), cache_dir=tmp_path / "runs", require_reason=True)
    async with (
        await ApiLedger.open(postgres18_ledger_dsns["writer"], allow_unsafe_fsync=True) as ledger,
        served(postgres18_ledger_dsns, submitter=Submitter(Context(strict, ledger=ledger), remote=True)) as api,
    ):
        commit = {"run": "netbox/run-5", "expected_checksum": "ab" * 32}
        for path, body in ((RESUME, {}), (STOP, {"reason": " "}), (f"{BASE}/commits", commit)):
            refused = await _post(api, path, body, status=422)
            assert refused["code"] == "ReasonRequiredError", path
        assert await recording.ledger.list_open_commands(1) == before
        await _post(api, STOP, {"reason": "CHG-1"})


async def test_stop_reaches_inbox(writable_api: Served, recording: Recorder) -> None:
    receipt = await _post(writable_api, STOP, {"reason": "lunch"})
    stop = await recording.ledger.get_pending_stop(1, "run-3")
    assert stop is not None
    assert (str(stop.command_id), stop.body["reason"]) == (receipt["command_id"], "lunch")


@pytest.mark.parametrize(
    ("path", "body", "status", "code"),
    [
        (f"{BASE}/bindings/1/runs/run-1/resume", {}, 409, "RunFinishedError"),
        (f"{BASE}/bindings/1/runs/run-1/stop", {}, 409, "RunFinishedError"),
        (f"{BASE}/bindings/1/runs/run-3/resume", {}, 409, "RunStillOpenError"),
        (f"{BASE}/bindings/1/runs/run-9/resume", {}, 404, "UnknownRunError"),
        (f"{BASE}/bindings/9/runs/run-1/stop", {}, 404, "NotFoundError"),
        (RESUME, {"reason": f"with {SECRET}"}, 422, "SecretInTextError"),
        (RESUME, {"reason": "a\0b"}, 422, "InvalidRequestError"),
        (RESUME, {"reason": "\ud800"}, 422, "InvalidRequestError"),
        (RESUME, {"reason": "☃" * 30_000}, 413, "BodyTooLargeError"),
        (RESUME, {"policy": {"on_unknown": "guess"}}, 422, "InvalidRequestError"),
        (RESUME, {"actor": "somebody else"}, 422, "InvalidRequestError"),
        (f"{BASE}/commits", {"run": "../run-1", "expected_checksum": "a" * 64}, 422, "InvalidRequestError"),
        (f"{BASE}/commits", {"run": "a/b", "expected_checksum": "a" * 64}, 404, "NotFoundError"),
        (f"{BASE}/commits", {"run": "a/b"}, 422, "InvalidRequestError"),
    ],
)
async def test_invalid_command_returns_error_code(
    writable_api: Served, recording: Recorder, path: str, body: dict[str, Any], status: int, code: str
) -> None:
    before = await recording.ledger.list_open_commands(1)
    problem = await _post(writable_api, path, body, status=status)
    assert problem["code"] == code
    assert SECRET not in str(problem)
    assert await recording.ledger.list_open_commands(1) == before


@pytest.mark.rules("G12")
async def test_g12_api_token_in_reason_is_rejected(writable_api: Served, recording: Recorder) -> None:
    token = writable_api.tokens[Role.READER]
    problem = await _post(writable_api, RESUME, {"reason": f"use {token}"}, status=422)
    assert problem["code"] == "SecretInTextError"
    assert token not in str(problem)


async def test_undeclared_destination_rejects_commands(
    postgres18_ledger_dsns: dict[str, str], recording: Recorder
) -> None:
    await record_sample_runs(recording)
    async with (
        await ApiLedger.open(postgres18_ledger_dsns["writer"], allow_unsafe_fsync=True) as ledger,
        served(postgres18_ledger_dsns, submitter=Submitter(Context(Settings(), ledger=ledger), remote=True)) as server,
    ):
        assert (await _post(server, RESUME, {}, status=409))["code"] == "ConfigurationError"


async def test_read_only_server_rejects_commands(api: Served) -> None:
    for path in (RESUME, STOP, f"{BASE}/commits"):
        body = {"run": "a/b", "expected_checksum": "a" * 64} if path.endswith("commits") else {}
        assert (await _post(api, path, body, status=403))["code"] == "ReadOnlyServerError"
