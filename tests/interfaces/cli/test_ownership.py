"""Conflicts, precedence, drift and the transfer of claims."""

import re

import pytest

from scripts.paths import ROOT
from tests.support.harness.cli import (
    SYNC,
    CommandLine,
    make_tags,
    reviewed,
)


def sync_as(cli: CommandLine, source: str, description: str, *options: str, on_drift: str | None = None) -> str:
    cli.source(*make_tags("a", description), name=source, on_drift=on_drift)
    return cli.expect(0, *SYNC, *options)


@pytest.mark.long
@pytest.mark.slow
def test_conflict_is_listed_until_the_sources_agree(cli: CommandLine) -> None:
    sync_as(cli, "first", "warm")
    sync_as(cli, "second", "scorching")
    [conflict] = cli.read(0, "conflicts", "--branch", cli.branch)
    expected = {"owner": "first", "owner_value": "warm", "source": "second", "value": "scorching"}
    assert expected.items() <= conflict.items()
    assert '"scorching"' in cli.expect(0, "conflicts", "--branch", cli.branch)
    sync_as(cli, "second", "warm")
    assert cli.read(0, "conflicts", "--all", "--branch", cli.branch) == []


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize(("preferred", "value"), [("first", "warm"), ("second", "scorching")])
def test_printed_line_of_precedence_settles_a_conflict(cli: CommandLine, preferred: str, value: str) -> None:
    sync_as(cli, "first", "warm")
    assert "several sources" not in cli.expect(0, "blame", "a", "--branch", cli.branch)
    sync_as(cli, "second", "scorching")
    assert "owner, came first" in cli.expect(0, "blame", "a", "--branch", cli.branch)
    [conflict] = cli.read(0, "conflicts", "--branch", cli.branch)
    line = f"{conflict['precedence_lines'][preferred]}  # prefers {preferred}"
    assert f"  {line}\n" in cli.expect(0, "conflicts", "--branch", cli.branch)

    cli.declare("[destination.precedence]", line)
    sync_as(cli, preferred, value)
    assert cli.read(0, "conflicts", "--branch", cli.branch) == []
    blame = cli.expect(0, "blame", "a", "--branch", cli.branch)
    assert re.search(rf'description +{preferred} +"{value}" +owner by precedence', blame)


@pytest.mark.slow
def test_blame_and_conflicts_break_no_word_at_80_columns(cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    sync_as(cli, "asset-register", "a description of some length", "--reason", "CHG-1002 Import the register")
    sync_as(cli, "network-discovery", "another description")
    monkeypatch.setattr("ledger.cli.output.PIPE_WIDTH", 80)
    blame = cli.expect(0, "blame", "a", "--branch", cli.branch)
    assert re.search(r"\d{4}-\d\d-\d\dT[\d:]{8}Z, by .* for asset-register: CHG-1002 Import the register", blame)
    assert re.search(r'description +"a description of some length" +asset-register', blame)
    conflicts = cli.expect(0, "conflicts", "--branch", cli.branch)
    assert re.search(r'network-discovery +"another description" +open', conflicts)


@pytest.mark.long
@pytest.mark.slow
def test_effects_of_precedence_are_explained(cli: CommandLine) -> None:
    cli.declare('precedence.fields.BuiltinTag.description = ["netbox"]')
    assert "Did you mean this sync, 'netbx'?" in sync_as(cli, "netbx", "a")
    cli.expect(0, "ownership", "transfer", "netbx", "netbox", "--branch", cli.branch, "--yes")
    sync_as(cli, "library", "b")
    assert "1 value is overruled" in sync_as(cli, "library", "b", "--force-conflicts")
    cli.declare()
    assert "applying this plan removes the precedence" in sync_as(cli, "library", "b")


@pytest.mark.long
@pytest.mark.slow
def test_field_that_is_changed_back_is_a_problem(cli: CommandLine) -> None:
    node = cli.sandbox.store.create("BuiltinTag", {"name": "a"}, branch=cli.branch)
    sync_as(cli, "tags", "lukewarm", on_drift="overwrite")
    for is_fourth_write in (False, False, True):
        cli.sandbox.store.update(node, {"description": "edited"}, branch=cli.branch)
        assert ("does not stay" in sync_as(cli, "tags", "lukewarm", on_drift="overwrite")) is is_fourth_write
    cli.sandbox.store.update(node, {"description": "edited"}, branch=cli.branch)
    [drift] = cli.read(0, "drift", "--branch", cli.branch)
    assert (drift["status"], drift["current"], drift["repeats"]) == ("changed", "edited", 4)


@pytest.mark.slow
def test_drift_checks_the_server_that_the_environment_names(cli: CommandLine) -> None:
    sync_as(cli, "tags", "warm")
    alias = "http://alias.invalid"
    cli.declare(f'aliases = ["{alias}"]')
    drift = ("drift", "--branch", cli.branch)
    assert "No destination in the ledger matches" in cli.expect(64, *drift, INFRAHUB_ADDRESS="http://other.invalid")
    cli.expect(0, *drift, "--url", cli.sandbox.url, INFRAHUB_ADDRESS="http://other.invalid")
    cli.expect(0, *drift, INFRAHUB_ADDRESS=alias)

    (cli.folder / "apply-ledger.toml").write_text(f'[[destination]]\nurl = "{alias}"')
    assert "INFRAHUB_ADDRESS" not in cli.expect(1, *drift)  # The variable declares nothing beside such a file.


@pytest.mark.slow
def test_transfer_and_release_change_who_may_write(cli: CommandLine) -> None:
    options = ("--branch", cli.branch, "--yes")
    sync_as(cli, "old", "a")
    cli.source(*make_tags("a", "late"), name="old")
    late = cli.plan()

    transfer = cli.read(0, "ownership", "transfer", "old", "new", "--reason", "renamed", *options)
    assert (transfer["objects"], transfer["fields"]) == (1, 2)

    cli.expect(0, "commit", *reviewed(late))
    assert "is queued or in progress" in cli.expect(8, "ownership", "release", "new", *options)
    assert "Source 'new' supplies" in cli.expect(6, "apply", *reviewed(late))
    assert "did you mean new?" in cli.expect(64, "ownership", "release", "neww", *options)
    assert "Released the claims of new" in cli.expect(0, "ownership", "release", "new", *options)
    sync_as(cli, "other", "b")
    assert cli.mutations() == 2


@pytest.mark.slow
def test_release_counts_the_released_values_that_it_stops_protecting(cli: CommandLine) -> None:
    sync_as(cli, "sheet", "warm")
    cli.source(*make_tags("b", "cold"), name="sheet")
    cli.expect(0, *SYNC)

    output = cli.expect(0, "ownership", "release", "sheet", "--branch", cli.branch, "--yes")

    assert "objects: 2, owned fields: 2, released values: 2" in output


@pytest.mark.long
@pytest.mark.slow
def test_new_on_drift_is_recorded_without_a_change_and_survives_a_transfer(cli: CommandLine) -> None:
    node = cli.sandbox.store.create("BuiltinTag", {"name": "a"}, branch=cli.branch)
    sync_as(cli, "owner", "warm")
    config = cli.folder / "config.yml"
    config.write_text(f"on_drift: keep\n{config.read_text()}")
    cli.expect(0, *SYNC)
    cli.expect(0, "ownership", "transfer", "owner", "heir", "--reason", "renamed", "--branch", cli.branch, "--yes")
    cli.sandbox.store.update(node, {"description": "edited"}, branch=cli.branch)
    sync_as(cli, "second", "warm")
    [drift] = cli.read(0, "drift", "--branch", cli.branch)
    assert drift["current"] == "edited"


@pytest.mark.long
@pytest.mark.slow
def test_documented_restore_of_a_snapshot_leaves_no_rival_source(cli: CommandLine) -> None:
    cli.source(*make_tags("abcde"))
    cli.sync()
    (cli.folder / "all.ndjson").write_text(cli.run("snapshot", "--kind", "BuiltinTag").stdout)
    nodes = cli.sandbox.store.branches[cli.branch].nodes
    cli.sandbox.store.delete(next(key for key, node in nodes.items() if node.values["name"] == "a"), branch=cli.branch)

    page = (ROOT / "docs/reference/documents.md").read_text(encoding="utf-8")
    for command in re.findall(r"(?m)^    apply-ledger (.* restore\b.*)$", page):
        cli.expect(0, *command.split(), "--branch", cli.branch, "--url", cli.sandbox.url, "--yes")
    cli.source(*make_tags("abcd", "new"))
    cli.expect(7, *SYNC, "--prune")  # The tag a has a new id, so only the snapshot has supplied its description.
    cli.sync("--prune", "--overwrite-edits")

    nodes = cli.sandbox.store.branches[cli.branch].nodes
    tags = {node.values["name"]: node.values["description"] for node in nodes.values() if node.values["description"]}
    assert tags == dict.fromkeys("abcd", "new")
