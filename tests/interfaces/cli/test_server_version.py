"""Servers that are too old are refused by name, before any write."""

from pathlib import Path

import pytest

from ledger.core.errors import ConfigurationError
from ledger.events.commit import Delivery
from ledger.infrahub.versions import require_supported_version
from tests.support.harness.cli import CommandLine
from tests.support.harness.lab import SCHEMA, Lab
from tests.support.harness.pipeline import Pipeline
from tests.support.servers.sandbox import RunningSandbox


@pytest.mark.parametrize("version", ["1.10.0", "1.10.0rc1", "1.12.0.dev4+g1.2", "v1.11.2-ee", "2.0", "dev", "0.0.0"])
def test_version_is_accepted(version: str) -> None:
    require_supported_version(version, "http://infrahub")


@pytest.mark.parametrize("version", ["1.9.10", "1.9.0b1", "enterprise-1.2.11", "0.16.4"])
def test_version_is_refused_by_name(version: str) -> None:
    with pytest.raises(ConfigurationError, match=f"Infrahub {version} at"):
        require_supported_version(version, "http://infrahub")


@pytest.mark.parametrize("has_branch_status", [True, False])
def test_planner_names_an_old_server(
    cli: CommandLine, monkeypatch: pytest.MonkeyPatch, has_branch_status: bool
) -> None:
    monkeypatch.setattr(cli.sandbox.app, "version", "1.4.3")
    if not has_branch_status:
        monkeypatch.setattr("ledger.infrahub.branches._BY_NAME", "query Branch { Branch { absent } }")
    (cli.folder / "tags.yml").write_text('{"@type": "upsert", "object": "BuiltinTag", "value": {"a": {"name": "a"}}}')
    for command in (["plan"], ["sync", "--yes"]):
        assert "Infrahub 1.4.3" in cli.expect(1, *command, "--document", "tags.yml", "--name", "tags")


@pytest.mark.slow
@pytest.mark.parametrize("deliver", ["direct", "proposed_change"])
async def test_writer_sends_nothing_to_an_old_server(tmp_path: Path, deliver: Delivery) -> None:
    with RunningSandbox(SCHEMA, token="version-token") as sandbox:
        lab = Lab(Pipeline(tmp_path, sandbox, "main", deliver=deliver))
        run = await lab.plan("inventory", {"Host": {"a": {}}})
        sandbox.app.version = "1.9.9"
        with pytest.raises(ConfigurationError, match="is not supported"):
            await lab.apply(run)
        assert (lab.pipeline.mutations(), list(sandbox.store.branches)) == ([], ["main"])
