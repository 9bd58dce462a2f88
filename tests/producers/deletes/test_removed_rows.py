"""A switch whose row has left a spreadsheet stays whole while another row may describe it or refers to it."""

import pytest

from ledger.app.context import Context
from ledger.app.sync.status import get_sync
from tests.support.harness.sheets import DEVICES, KEEP, PRUNE, Sheets, cli, sheets
from tests.support.plans.planning import entry, mapped

__all__ = ["cli", "sheets"]

pytestmark = pytest.mark.slow


@pytest.mark.long
async def test_row_without_a_name_delays_the_delete_of_a_whole_switch(sheets: Sheets) -> None:
    await sheets.sync()
    before = sheets.read()
    sheets.remove("sw3")
    sheets.files["devices"] += "5,,name to follow,SN5,ams\n"

    await sheets.sync()
    assert sheets.read() == before

    sheets.remove("name to follow")
    await sheets.sync()
    deleted = before.keys() - sheets.read().keys()
    assert {before[node_id]["name"] for node_id in deleted} == {"sw3", "eth0", "ip3"}


@pytest.mark.long
async def test_every_pass_names_a_switch_that_stays_for_the_rows_of_its_ports(sheets: Sheets, context: Context) -> None:
    await sheets.sync()
    sheets.remove("SN3")
    expected = "LabDevice 'sw3' stays, because ports row 4 still refers to it"

    results = [await sheets.sync() for _ in range(3)]
    sheets.replace("to isp1", "to isp2")
    results += [await sheets.sync(), await sheets.sync(), await sheets.sync(KEEP)]
    assert any(result.shortcut for result in results)
    for result in results:
        [warning] = result.plan.warnings
        assert expected in warning
    status = await get_sync(context, "sheets")
    assert (status.state, status.warnings) == ("in_sync", (warning,))

    sheets.remove("sw3")  # This is the remedy that the warning gives.
    assert (await sheets.sync()).plan.warnings == ()
    assert "sw3" not in sheets.names


@pytest.mark.long
async def test_switch_that_stays_for_an_address_on_its_port_is_reported_until_its_rows_return(sheets: Sheets) -> None:
    await sheets.sync()
    complete = dict(sheets.files)
    sheets.remove("sw3,")
    await sheets.sync()

    [warning] = (await sheets.sync()).plan.warnings
    assert "'sw3' stays, because addresses row 4 still refers to its LabPort 'sw3 / eth0'" in warning
    assert "'sw3 / eth0' stays" in warning

    sheets.files = complete
    assert (await sheets.sync()).plan.warnings == ()


@pytest.mark.long
async def test_pruning_sync_names_a_switch_that_only_another_source_may_prune(sheets: Sheets) -> None:
    sheets.files["spares"] = "name\nsw1\nsw2\nsw4\n"
    sheets.syncs["spares"] = [entry("LabDevice", "spares", ["name"], mapped("name"))]
    sheets.remove("sw4,eth0")  # The source of its ports would take over the switch.
    await sheets.sync()
    await sheets.sync(KEEP, "spares")
    sheets.remove("sw4")
    await sheets.sync()
    assert (await sheets.sync()).plan.warnings == ()  # The other source still has the switch.

    await sheets.sync(KEEP, "spares")
    [warning] = (await sheets.sync()).plan.warnings
    assert "'sw4' stays, because source 'spares' was the last" in warning

    await sheets.sync(PRUNE, "spares")
    assert "sw4" not in sheets.names
    assert (await sheets.sync()).plan.warnings == ()


async def test_clearing_a_note_does_not_delete_a_switch_under_a_not_contains_filter(sheets: Sheets) -> None:
    sheets.syncs["sheets"][1] = DEVICES | {
        "filters": [{"field": "note", "operation": "not contains", "value": "decom"}]
    }
    sheets.replace("sw3,,SN3", "sw3,on loan,SN3")
    sheets.replace("sw4,,SN4", "sw4,decom in May,SN4")
    await sheets.sync()
    assert sheets.names & {"sw1", "sw3", "sw4"} == {"sw1", "sw3"}
    before = sheets.read().keys()

    sheets.replace("on loan", "")
    result = await sheets.sync()
    assert (sheets.read().keys(), result.held_run) == (before, None)


@pytest.mark.parametrize("number", ["", '"3,5"'])
async def test_switch_stays_whole_while_the_transform_of_its_key_fails(sheets: Sheets, number: str) -> None:
    sheets.syncs["sheets"][1] = DEVICES | {"transforms": [{"field": "name", "expression": "sw{{ id | int }}"}]}
    await sheets.sync()
    before = sheets.read()

    sheets.remove("sw3")  # Without the rows of its port and address, only the invalid row keeps the switch.
    sheets.files["devices"] += f"{number},sw3,,SN3,ams\n"
    for _ in range(2):
        result = await sheets.sync()
        [problem] = result.plan.findings
        assert "devices row 5" in problem.message
        assert (sheets.read(), result.held_run) == (before, None)
