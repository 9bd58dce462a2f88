"""A decision to keep an object is in the history of each object that the decision covers."""

import csv

import pytest
from pydantic import SecretStr, TypeAdapter

from ledger.app.tokens import Role
from ledger.audit.history.keeps import KeptObject
from ledger.audit.history.object_history import History
from tests.support.harness.keeps import drop_and_reject, net, policy, token
from tests.support.harness.network import CABLE, Network, cli, get_request
from tests.support.web.api import BASE, served
from tests.support.web.visitors import visitor

__all__ = ["cli", "net", "policy", "token"]
pytestmark = pytest.mark.slow


async def list_keeping_runs(net: Network, name: str) -> list[str]:
    [history] = await net.app.history(net.find(name))
    return [keep.run_id for keep in history.keeps]


@pytest.mark.long
async def test_decision_is_found_by_its_person_and_its_ticket(
    net: Network, token: SecretStr, private_dsns: dict[str, str]
) -> None:
    net.delete("sw3", hold=False)
    run_id = get_request(await net.sync())
    await net.app.reject(run_id, reason="Still racked, CHG-88", token=token)
    net.cli.expect(0, "export", "evidence")

    for options in (("--actor", "grace"), ("--reason", "CHG-88", "--export", "evidence")):
        [history] = TypeAdapter(list[History]).validate_python(net.cli.read(0, "history", "sw3", *options))
        [keep] = history.keeps
        assert (keep.run_id, keep.decision.actor, history.entries) == (run_id, "grace", [])
        assert "sw3:1" in net.cli.expect(0, "history", *options)
    assert "Still racked" in net.cli.expect(0, "history", "sw3")
    for options in (("--reason", "CHG-8"), ("--to", str(keep.position - 1))):
        assert "Still racked" not in net.cli.expect(0, "history", "sw3", *options)
    assert "Still racked" not in net.cli.expect(0, "history", "--actor", "grace", "--kind", "LabTag")
    assert net.cli.read(0, "history", "--actor", "grace") == []  # The list of changes has only writes.
    rows = list(csv.DictReader(net.cli.expect(0, "history", "--reason", "CHG-88", "-o", "csv").splitlines()))
    assert [row["name"] for row in rows] == ["sw3", "sw3:1"]
    assert {(row["action"], row["committer"], row["reason"]) for row in rows} == {
        ("kept", "grace", "Still racked, CHG-88")
    }

    async with served(private_dsns) as site, visitor(site, Role.AUDITOR) as user, site.client(Role.AUDITOR) as client:
        for path in (f"/bindings/1/objects/{net.find('sw3:1')}", "/history?actor=grace"):
            assert "Still racked" in (await user.get(path)).text
        download = await user.get("/bindings/1/history/download?reason=CHG-88")
        assert list(csv.DictReader(download.content.decode("utf-8-sig").splitlines())) == rows
        found = (await user.get("/search?q=CHG-88")).text
        assert (run_id in found, "Still racked" in found) == (True, True)
        response = await client.get(f"{BASE}/bindings/1/history/kept?reason=CHG-88")
    kept = TypeAdapter(list[KeptObject]).validate_json(response.text)
    assert [(item.node.name, item.keep) for item in kept] == [("sw3", keep), ("sw3:1", keep)]


@pytest.mark.long
async def test_rejection_by_name_covers_what_left_with_the_object_even_after_it_has_ended(
    net: Network, token: SecretStr
) -> None:
    rows = dict(net.rows)
    run_id = await drop_and_reject(net, token, "sw2", "c1", "spare", only=("sw2",))
    net.rows = rows
    await net.sync()

    covered = [
        name for name in ("sw1", "sw2", "sw2:1", CABLE, "spare") if await list_keeping_runs(net, name) == [run_id]
    ]
    assert covered == ["sw2", "sw2:1", CABLE]


async def test_rejected_mass_delete_is_a_decision_to_keep(net: Network, token: SecretStr) -> None:
    run_id = await drop_and_reject(net, token, "sw2", "sw3", "sw4", "sw5")
    assert await list_keeping_runs(net, "sw3") == [run_id]
