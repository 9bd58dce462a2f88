"""A switch whose row has left a spreadsheet stays whole while another row may describe it or refers to it."""

from __future__ import annotations

import pytest

from tests.support.harness.sheets import Sheets, cli, sheets

__all__ = ["cli", "sheets"]

pytestmark = pytest.mark.slow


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


async def test_plan_says_that_a_switch_stays_for_the_rows_of_its_ports(sheets: Sheets) -> None:
    await sheets.sync()
    sheets.remove("SN3")

    [warning] = (await sheets.sync()).plan.warnings
    assert "LabDevice 'sw3' stays, because a row still refers to it in LabPort.device" in warning

    sheets.remove("sw3")
    await sheets.sync()
    assert "sw3" not in sheets.names
