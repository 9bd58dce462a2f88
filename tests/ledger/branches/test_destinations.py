"""The entry of a default branch covers the other branches of its server."""

import json
from pathlib import Path

import pytest

from ledger.app.settings import DestinationSettings, Settings
from ledger.core.binding import DestinationBinding
from tests.support.harness.branching import BranchTeam
from tests.support.harness.cli import CommandLine, make_tags
from tests.support.harness.workers import run_worker
from tests.support.servers.sandbox import RunningSandbox

URL = "http://infrahub.example"


@pytest.mark.parametrize(
    ("entries", "max_deletes"),
    [
        ([{"max_deletes": 1}], 1),
        ([{"max_deletes": 1}, {"branch": "work", "max_deletes": 2}], 2),
        ([{"branch": "trunk", "covers_branches": True, "max_deletes": 3}], 3),
        ([{"branch": "staging"}], None),
        ([{"covers_branches": False}], None),
    ],
)
def test_branch_has_its_own_entry_or_that_of_the_default_branch(
    entries: list[dict[str, object]], max_deletes: int | None
) -> None:
    settings = Settings(destination=tuple(DestinationSettings.model_validate({"url": URL, **item}) for item in entries))
    found = settings.find_destination(DestinationBinding(url=URL, branch="work"))
    assert (found and (found.branch, found.max_deletes)) == (max_deletes and ("work", max_deletes))


@pytest.mark.slow
def test_recorded_approval_rule_holds_on_a_new_branch_without_the_settings(team: BranchTeam) -> None:
    settings = team.program.folder / "apply-ledger.toml"
    settings.write_text(f'[[destination]]\nurl = "{team.server.url}"\nrequire_approval = "always"\n')
    team.sync("main", {1: ("ash", "old")}, code=7)
    settings.unlink()
    team.change_branch("Create", "work")

    team.sync("work", {1: ("birch", "old")}, code=7)

    assert team.read_tags("work") == {}


@pytest.mark.long
@pytest.mark.slow
def test_worker_serves_a_covered_branch_until_it_is_merged(
    tmp_path: Path, private_cli_database: Path, sandbox: RunningSandbox
) -> None:
    cli = CommandLine(tmp_path, sandbox, "main", private_cli_database)
    cli.declare()
    cli.source(*make_tags("ab"))
    sandbox.store.create_branch("work")
    labels = {"url": sandbox.url, "branch": "work"}
    with run_worker(cli) as worker:
        output = cli.expect(0, "sync", "--config-file", "config.yml", "--yes", "--branch", "work")
        assert "apply-ledger service on" in output
        worker.wait_until(lambda: worker.read_metric("head_position", **labels))

        sandbox.store.merge_branch("work")

        worker.wait_until(lambda: worker.read_metric("head_position", **labels) is None)
    assert sandbox.url not in json.dumps(cli.read(0, "status"))
