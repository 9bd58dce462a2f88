"""What the pages say about a request after it has become stale, or was rejected or reopened."""

import pytest

from ledger import Application
from ledger.app.context import Context
from ledger.app.settings import load_settings
from ledger.app.tokens import Role
from tests.support.harness.cli import CommandLine
from tests.support.harness.network import Network, cli_with_device_in_port_key
from tests.support.web.api import served
from tests.support.web.network import approver, net, request_deletes, strip_tags
from tests.support.web.visitors import Visitor, visitor

__all__ = ["approver", "cli_with_device_in_port_key", "net"]
pytestmark = pytest.mark.slow


async def read(user: Visitor, path: str) -> str:
    response = await user.get(path)
    assert response.status_code == 200, response.text
    return strip_tags(response.text)


async def decide(user: Visitor, path: str, decision: str, reason: str) -> str:
    response = await user.send(path, await user.form(path) | {"decision": decision, "reason": reason})
    return strip_tags(response.text)


async def test_overview_and_object_label_what_they_show(net: Network, private_dsns: dict[str, str]) -> None:
    await net.sync()

    async with served(private_dsns) as site, visitor(site, Role.AUDITOR) as user:
        overview = await read(user, "/?utm_source=mail")
        fields = (await read(user, f"/bindings/1/objects/{net.find('sw1')}")).partition("Timeline")[0]

    assert "Last change:" in overview
    assert "Next sync: not scheduled" in overview
    assert "counts as applied once its run is resumed" in overview
    assert "submitted by" in fields


async def test_rejection_warns_of_no_exemption_and_its_row_names_the_reopening(net: Network, approver: Visitor) -> None:
    await net.sync()
    path = await request_deletes(net, "sw3")

    await decide(approver, path, "reject", "INC-1")
    review = await read(approver, path)
    assert "Reopen the request" in review
    assert "exempt objects" not in review

    await decide(approver, path, "reopen", "CHG-2")
    row = (await read(approver, "/search?q=CHG-2")).partition("reopened by the approver")[2]
    assert "CHG-2" in row


async def test_delete_whose_row_has_returned_asks_for_nothing(net: Network, approver: Visitor) -> None:
    await net.sync()
    rows = dict(net.rows)
    path = await request_deletes(net, "sw3")
    run_id = path.split("/")[-2]
    form = await approver.form(path)
    net.rows = rows
    await net.sync()

    response = await approver.send(path, form | {"decision": "approve", "reason": "CHG-1"})

    assert "Nothing is left to decide" in response.text
    assert run_id not in await read(approver, "/runs")
    assert run_id in await read(approver, "/runs?state=superseded")


async def test_request_says_that_a_rule_has_counted_other_requests(context: Context, cli: CommandLine) -> None:
    cli.declare('require_approval = { fields = { "LabDevice.note" = { more_than = 1 } } }')
    async with Context.open(load_settings()) as declared:
        network = Network(Application(declared), declared, cli)
        network.port_key = ["device", "name"]
        network.config["on_drift"] = "hold"
        network.rows["sw1"]["note"] = "planned"
        await network.sync()
        network.edit("sw1", note="typed")
        network.rows["sw2"]["note"] = network.rows["sw3"]["note"] = "new"
        await network.sync()
        requests = await (await declared.get_ledger()).approvals.list_pending(1)

    [of_all] = [hold.reason for request in requests for hold in request.request.holds if "3 objects" in hold.reason]
    assert of_all.startswith("together with the other requests of this sync, it changes LabDevice.note on 3 objects")
