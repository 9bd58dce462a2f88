"""The Python API and its example."""

import os
import runpy
from collections.abc import Iterator
from unittest import mock

import pytest
from pydantic import SecretStr

from ledger import Application, ConfigSource, PlanOptions
from scripts.paths import ROOT
from tests.support.harness.cli import (
    CommandLine,
    make_tags,
)


@pytest.fixture(autouse=True)
def _enter_installation(cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    cli.source(*make_tags("ab"))
    monkeypatch.chdir(cli.folder)
    with mock.patch.dict(os.environ, cli.environment, clear=True):
        yield


async def test_example_plans_and_applies(capsys: pytest.CaptureFixture[str]) -> None:
    example = runpy.run_path(str(ROOT / "examples/python_api.py"))
    assert await example["sync"]("config.yml") == 0
    planned, applied = capsys.readouterr().out.splitlines()
    assert planned.endswith("2 to create, 0 to update")
    assert applied.startswith("applied: 2 of 2 operations")


@pytest.mark.long
@pytest.mark.slow
async def test_application_syncs_approves_audits_and_reverts(cli: CommandLine) -> None:
    token = cli.read(0, "token", "create", cli.branch, "--role", "approver")["token"]
    cli.declare('require_approval = "always"')
    async with Application.open(actor="ada") as app:
        result = await app.sync(ConfigSource("config.yml"), PlanOptions(prune=True))
        assert result.run is not None
        assert (result.run.state, result.run.actor) == ("waiting", "ada")

        await app.approve(result.plan.run, reason="CHG-1", token=SecretStr(token))
        assert (await app.wait(result.plan.run)).applied == 2
        assert len(await app.history("BuiltinTag", {"name": "a"}, branch=cli.branch)) == 1
        assert (await app.verify(branch=cli.branch, log_only=True)).is_intact

        revert = await app.revert(result.plan.run)
        assert (await app.review(revert.run)).origin.reverts == result.plan.run_id


@pytest.mark.slow
async def test_single_string_rejects_one_object(cli: CommandLine) -> None:
    token = SecretStr(cli.read(0, "token", "create", cli.branch, "--role", "approver")["token"])
    cli.declare('require_approval = "always"')
    cli.source({"name": "a"}, {"name": "b"}, {"name": "ab"})
    async with Application.open(actor="ada") as app:
        result = await app.sync("config.yml")
        approval = await app.reject(result.plan.run, reason="A typo", only="ab", token=token)
        remainder = await app.review(str(approval.remainder))
    assert {operation.identity["name"] for operation in remainder.plan.operations} == {"a", "b"}
