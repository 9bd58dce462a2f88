"""Objects keep their nodes when their ids come from other columns, and peers are found by any declared key."""

from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from producers.errors import PlanningError
from producers.planner.result import Plan
from tests.support.harness.lab import Lab, is_settled
from tests.support.plans.planning import Rows, entry, mapped, write_config

HOSTS = entry("LabHost", "hosts", ["name"], mapped("name"))

pytestmark = pytest.mark.slow


async def plan(lab: Lab, rows: Rows, *entries: dict[str, Any], **keys: Any) -> Plan:
    loaded = write_config(lab.pipeline.folder, rows, entries, track_renames=True, **keys)
    return await lab.pipeline.plan_loaded(loaded, ownership=await lab.read_ownership())


async def record_ids(lab: Lab) -> None:
    """Record ids without an ``id_column``, as version 0.3.0 did for a column that it had guessed."""
    rows: Rows = {"hosts": [{"id": number, "name": name} for number, name in enumerate("xyz")]}
    assert await lab.apply(await plan(lab, rows, HOSTS)) is ExitCode.DONE


async def test_recorded_ids_need_their_column_and_then_still_count(lab: Lab) -> None:
    await record_ids(lab)
    rows: Rows = {"hosts": [{"host_id": number, "name": name} for number, name in enumerate(["x", "y", "new"])]}
    with pytest.raises(PlanningError, match="id_column"):
        await plan(lab, rows, HOSTS)
    run = await plan(lab, rows, HOSTS | {"id_column": "host_id"})
    assert (run.counts["create"], run.counts["update"], run.held, run.manifest.holds) == (0, 1, None, None)


async def test_ids_from_another_column_rename_nothing_without_a_person(lab: Lab) -> None:
    await record_ids(lab)
    run = await plan(lab, {"hosts": [{"serial": 0, "name": "other"}]}, HOSTS | {"id_column": "serial"})
    assert {hold.cause for hold in (run.held or run).manifest.holds or ()} == {"reassigned_ids"}


async def test_renamed_item_of_a_nested_list_keeps_its_node(lab: Lab) -> None:
    ports = entry("LabPort", "hosts", ["host", "name"], mapped("name"), mapped("host", "_parent", "LabHost"))
    ports |= {"for_each": "ports", "id_column": ["_parent.id", "id"]}
    rows: Rows = {"hosts": [{"id": name, "name": name, "ports": [{"id": 1, "name": f"{name}0"}]} for name in "xy"]}
    assert await lab.apply(await plan(lab, rows, HOSTS, ports)) is ExitCode.DONE
    node_id = lab.find("y0").id
    rows["hosts"][1]["ports"][0]["name"] = "uplink"
    assert await lab.apply(await plan(lab, rows, HOSTS, ports)) is ExitCode.DONE
    assert lab.find("uplink").id == node_id
    rows["hosts"].reverse()
    assert is_settled(await plan(lab, rows, HOSTS, ports))


@pytest.mark.parametrize(("identifier", "value"), [("name", "sw1"), ("note", "S1"), ("mtu", 9000)])
async def test_entry_without_mapping_says_how_peers_are_identified(lab: Lab, identifier: str, value: Any) -> None:
    lab.pipeline.add("LabHost", name="sw1", note="S1", mtu=9000)
    lab.pipeline.add("LabHost", name="sw2", note="S2", mtu=1500)
    peers = {"name": "LabHost", "identifiers": [identifier], "fields": [mapped(identifier)]}
    ports = entry("LabPort", "ports", ["host", "name"], mapped("name"), mapped("host", reference="LabHost"))
    rows: Rows = {"ports": [{"name": "eth0", "host": value}]}
    run = await plan(lab, rows, peers, ports, order=["LabPort"])
    assert (run.counts["remove"], await lab.apply(run)) == (0, ExitCode.DONE)
    assert lab.get_peers("eth0", "host") == {"sw1"}
    assert is_settled(await plan(lab, rows, peers, ports, order=["LabPort"]))
