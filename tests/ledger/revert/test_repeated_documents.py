"""A document does not repeat a reverted change, even for an object without a key or a field with a default."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from tests.support.harness.cli import TOKEN, CommandLine, reviewed
from tests.support.harness.documents import Operation, destroy, upsert
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

HOSTS = upsert("Host", "h2", h1={"mtu": 9000})
CABLE = upsert("Cable", on=["name"], c1={"ends": ["#h1", "#h2"]})


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    nodes = [
        kind(
            "Host", [NAME, attribute("mtu", "Number", default_value=1500), attribute("since", "DateTime")], hfid=BY_NAME
        ),
        kind("Cable", [attribute("name")], [relationship("ends", "LabHost", "ends", cardinality="many")]),
    ]
    with RunningSandbox({"main": "repeats", "nodes": nodes, "generics": []}, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


def sync(cli: CommandLine, code: ExitCode, operations: list[Operation]) -> Any:
    (cli.folder / "lab.ndjson").write_text("\n".join(map(json.dumps, operations)))
    return cli.read(code, "sync", "--document", "lab.ndjson", "--name", "git", "--yes", "--prune")


@pytest.mark.parametrize(
    ("wrong", "repeat"),
    [
        pytest.param([HOSTS, CABLE], None, id="create without a key"),
        pytest.param([upsert("Host", "h2", h1={"mtu": None})], None, id="reset to the default"),
        pytest.param([destroy("Host", name="h2")], None, id="destroy"),
        pytest.param(
            [upsert("Host", "h2", h1={"mtu": 9000, "since": "2027-01-05T09:00:00Z"})],
            [upsert("Host", "h2", h1={"mtu": 9000, "since": "2027-01-05T10:00:00+01:00"})],
            id="same instant",
        ),
    ],
)
def test_repeat_waits(cli: CommandLine, wrong: list[Operation], repeat: list[Operation] | None) -> None:
    sync(cli, ExitCode.DONE, [HOSTS])
    run = sync(cli, ExitCode.DONE, wrong)["plan"]["run"]
    cli.expect(ExitCode.DONE, "apply", *reviewed(cli.read(ExitCode.DONE, "revert", run)), "--allow-deletes")
    mutations = cli.mutations()

    sync(cli, ExitCode.APPROVAL_MISSING, repeat or wrong)

    assert cli.mutations() == mutations
