"""A dashboard for a network of switches, and functions that read and use its reviews."""

import re
from collections.abc import AsyncIterator

import pytest

from ledger import Application
from ledger.app.context import Context
from ledger.app.settings import load_settings
from ledger.app.tokens import Role
from tests.support.harness.cli import CommandLine
from tests.support.harness.network import Network, get_request
from tests.support.web.api import served
from tests.support.web.visitors import Visitor, visitor


@pytest.fixture
async def net(context: Context, cli: CommandLine) -> AsyncIterator[Network]:
    """Yield a network that has not been synced yet, in which deletes need an approver."""
    cli.declare("require_approval = { deletes = true }", "max_deletes = 500")
    async with Context.open(load_settings()) as declared:
        network = Network(Application(declared), declared, cli)
        network.port_key = ["device", "name"]
        network.add("addresses", "ip2", port=None)  # So that the loss of the other one is no mass delete.
        network.rows["c2"]["unmapped_ends"] = ["pdu:7", "pdu:8"]  # So that its name does not depend on sw1.
        network.add("cables", "c3", label="", ends=["sw4:1", "sw5:1"], unmapped_ends=[])
        yield network


@pytest.fixture
async def approver(net: Network, private_dsns: dict[str, str]) -> AsyncIterator[Visitor]:
    async with served(private_dsns, commands=net.context) as server, visitor(server, Role.APPROVER) as user:
        yield user


async def request_deletes(net: Network, *names: str) -> str:
    """Remove some objects from the source, and return the path of the review."""
    net.delete(*names, hold=False)
    return f"/bindings/1/runs/{get_request(await net.sync())}/review"


def strip_tags(markup: str) -> str:
    return " ".join(re.sub(r"<[^>]*>", " ", markup).split())


def read_groups(page: str) -> dict[str, str]:
    """Return the markup of each group on a page, by the name of its parent."""
    groups = {}
    for markup in page.partition('id="list"')[2].partition("</table>")[0].split('<tr class="group">')[1:]:
        heading = markup.partition('<th scope="row">')[2].partition("</th>")[0]
        groups[strip_tags(heading).split()[0]] = markup
    return groups


async def reject_group(user: Visitor, url: str, parent: str) -> str:
    """Select one group on a page and reject it. Return the path of the next page."""
    [key] = re.findall(r'name="selected_groups" value="([^"]+)"', read_groups((await user.get(url)).text)[parent])
    fields = {"decision": "reject_selected", "reason": "Still in service.", "selected_groups": key}
    response = await user.send(url, await user.form(url) | fields)
    assert response.status_code == 303, response.text
    return response.headers["location"].partition("?")[0]
