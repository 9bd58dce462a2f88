"""If the selected changes need further ones, the review shows those and asks before it approves anything."""

import html
import re

import pytest

from tests.support.harness.network import Network, cli_with_device_in_port_key
from tests.support.web.network import approver, net, request_deletes
from tests.support.web.visitors import Visitor

__all__ = ["approver", "cli_with_device_in_port_key", "net"]


@pytest.fixture
async def path(net: Network) -> str:
    """Return the review of a request in which the delete of a rack needs that of its switch, sw3."""
    net.add_racks("sw3", lists_devices=False)
    await net.sync()
    return await request_deletes(net, "r1", "sw3", "spare")


async def select_rack(net: Network, approver: Visitor, path: str) -> tuple[dict[str, str], str]:
    """Choose "Approve selected" for the rack, and return the form that answers the question, and its page."""
    form = await approver.form(path) | {"reason": "CHG-1", "selected": net.find("r1")}
    page = (await approver.send(path, form | {"decision": "approve_selected"})).text
    [digest] = re.findall(r'name="question" value="(\w+)"', page)
    return form | {"decision": "approve_with_further", "question": digest}, html.unescape(page)


async def read_state(net: Network, path: str) -> str:
    return (await net.app.get_run(path.split("/")[-2])).state


async def test_further_changes_are_named_and_approved_only_after_a_yes(net: Network, approver: Visitor, path: str):
    answer, page = await select_rack(net, approver, path)
    assert "LabDevice 'sw3'" in page.partition("Nothing is approved yet")[2].partition("</section>")[0]
    assert await read_state(net, path) == "waiting"

    await approver.send(path, answer)

    await net.sync()
    assert net.read().keys() & {"r1", "sw3", "spare"} == {"spare"}


async def test_yes_does_not_count_for_other_ticks(net: Network, approver: Visitor, path: str) -> None:
    answer, _ = await select_rack(net, approver, path)

    response = await approver.send(path, answer | {"selected": [net.find("r1"), net.find("spare")]})

    assert "Nothing is approved yet" in response.text
    assert await read_state(net, path) == "waiting"


async def test_approve_selected_without_a_tick_approves_nothing(net: Network, approver: Visitor, path: str) -> None:
    response = await approver.send(path, await approver.form(path) | {"reason": "ok", "decision": "approve_selected"})

    assert response.status_code == 422
    assert await read_state(net, path) == "waiting"
