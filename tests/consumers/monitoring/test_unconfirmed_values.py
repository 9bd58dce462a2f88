"""People can see the values that no source states any more."""

import re

import pytest

from ledger.app.tokens import Role
from tests.support.harness.cli import SYNC, CommandLine
from tests.support.harness.installation import Installation
from tests.support.harness.metrics import read_metric
from tests.support.web.api import served
from tests.support.web.visitors import visitor


@pytest.mark.slow
async def test_value_is_listed_and_counted_until_a_blank_clears_it(
    site: Installation, cli: CommandLine, private_dsns: dict[str, str]
) -> None:
    def sync(name: str = "tags", **cells: str) -> None:
        cli.source({"name": "a", **cells}, {"name": "b", "description": "kept"}, name=name)
        cli.expect(0, *SYNC)

    sync(description="stale")
    sync()

    status = cli.read(0, "status", "tags")
    assert (status["state"], status["unconfirmed_values"]) == ("in_sync", 1)
    assert "tags: 1 unconfirmed value" in cli.expect(0, "status")
    assert await read_metric(site, "sync_unconfirmed_values", by="sync") == {"tags": 1}
    for command in (["drift"], ["blame", "a"]):
        output = cli.expect(0, *command, "--branch", cli.branch)
        assert re.search(r'description +"stale" +tags +\d{4}-\d\d-\d\dT', output)
        assert "remove it in Infrahub" in output
    [entry] = cli.read(0, "drift", "--branch", cli.branch)
    async with served(private_dsns) as server, visitor(server, Role.OPERATOR) as user:
        page = await user.get(f"/bindings/{status['binding_id']}/objects/{entry['node_id']}")
        assert "Unconfirmed values" in page.text

    sync("other", description="")  # This changes the object's ownership, but not the date.
    assert cli.read(0, "drift", "--branch", cli.branch) == [entry]

    sync(description="")
    assert cli.read(0, "drift", "--branch", cli.branch) == []
    assert "unconfirmed" not in cli.expect(0, "status")
