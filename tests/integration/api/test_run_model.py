"""The command line and the HTTP API describe a run with the same document."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from ledger.app.queries.runs import load_run_detail
from ledger.app.tokens import Role
from tests.support.harness.cli import CommandOnLedger
from tests.support.ledgers.recorded_runs import Recorder, make_plan
from tests.support.web.api import BASE, Served

pytestmark = pytest.mark.integration


async def test_cli_and_http_return_same_documents(
    api: Served,
    recording: Recorder,
    postgres18_ledger_dsns: dict[str, str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    plan = make_plan("run-4", creates=1)
    await recording.commit(plan)
    await recording.refused(plan)
    cli = CommandOnLedger(postgres18_ledger_dsns, tmp_path, monkeypatch, capsys)
    assert await api.service.reader.follower.wait_until_current(max_wait=60)
    async with api.client() as client:
        runs = (await client.get(f"{BASE}/runs")).json()["items"]
        assert [run["status"] for run in runs] == ["refused", "open", "interrupted", "applied"]
        assert json.loads(await cli.run("runs", "--output", "json")) == runs
        for run in runs:
            document = (await client.get(f"{BASE}/bindings/1/runs/{run['run_id']}")).json()
            assert json.loads(await cli.run("runs", "show", run["run_id"], "--output", "json")) == document
            assert run.items() <= document.items()


async def test_replayed_run_equals_projected_run(api: Served) -> None:
    reader = api.service.reader
    assert await reader.follower.wait_until_current(max_wait=60)
    for run_id in ("run-1", "run-2", "run-3"):
        committed = await reader.ledger.get_committed_run(1, run_id)
        assert committed is not None
        replayed = await load_run_detail(reader.ledger, await reader.get_binding_row(1), committed, from_log=True)
        assert replayed == await reader.get_run_detail(1, run_id, messages=True)
        assert replayed.events == len([event async for event in reader.ledger.iter_events(1, run_id=run_id)])


async def test_reader_role_receives_no_destination_message(api: Served) -> None:
    for role in sorted(set(Role) - {Role.TRIGGER}):
        async with api.client(role) as client:
            failure = (await client.get(f"{BASE}/bindings/1/runs/run-2")).json()["failure"]
        assert failure["error"] == "ReadTimeout"
        assert (failure["message"] is None) == (role is Role.READER)
