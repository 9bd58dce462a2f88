"""A part of a request has the claims that were planned for the whole, although other runs have been applied since."""

import pytest
from pydantic import SecretStr

from ledger.app.tokens import Role, create_token
from tests.support.harness.network import Network, cli, net

__all__ = ["cli", "net"]
pytestmark = pytest.mark.slow


async def test_part_claims_no_link_to_a_cable_that_was_deleted_before_the_split(net: Network) -> None:
    port = net.find("sw2:1")
    net.cli.declare('require_approval = "always"')
    token = SecretStr((await create_token(net.context, "grace", Role.APPROVER)).text)
    net.delete("c1", hold=False)
    deletes = net.run_command(7)["held_run"]["run_id"]
    net.rows["sw2:1"]["device"] = "sw3"
    net.rows["sw4"]["note"] = "new"
    net.run_command(7)
    [updates] = [run.run_id for run in await net.app.list_runs() if run.status == "waiting" and run.run_id != deletes]

    for request, only in ((deletes, []), (updates, [port])):
        approval = await net.app.approve(request, reason="ok", only=only, token=token)
        assert (await net.app.wait(approval.run_id)).status == "applied"

    ownership = await (await net.context.get_ledger()).ownership.read(1, [port])
    assert "cable" not in ownership.objects[port].claims["net"].links
