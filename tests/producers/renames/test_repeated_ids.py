"""A row that is pasted twice, or that has the id of another row, does not stop the sync of the other rows."""

import pytest

from ledger import PlanOptions
from tests.support.harness.sheets import ADDRESSES, DEVICES, PORTS, SITES, Sheets, assert_settled, cli, sheets
from tests.support.plans.planning import entry, mapped

__all__ = ["cli", "sheets"]

pytestmark = pytest.mark.slow

STRICT = PlanOptions(prune=True)
VLANS = entry(
    "LabVlan", "vlans", ["name"], mapped("name"), mapped("devices", reference="LabDevice") | {"reference_by": "id"}
)


async def track_ids(sheets: Sheets) -> None:
    """Sync with row ids, and with a VLAN that refers to sw1 and sw3 by their ids."""
    sheets.config = {"track_renames": True}
    sheets.syncs["sheets"] = [DEVICES, SITES, PORTS, ADDRESSES, VLANS]
    sheets.files["vlans"] = 'name,devices\nusers,"1,3"\n'
    await sheets.sync()


@pytest.mark.long
async def test_identical_rows_count_as_one_but_prevent_the_deletes_of_their_file(sheets: Sheets) -> None:
    await track_ids(sheets)
    sheets.files["devices"] += "1,sw1,,SN1,ams\n"
    await assert_settled(sheets, STRICT)

    sheets.replace("1,sw1,,", "1,sw1,pasted,")
    sheets.remove("sw4")
    sheets.remove("ip3")
    result = await sheets.sync(STRICT)
    assert sheets.read()[sheets.find("sw1")]["note"] == "pasted"
    assert sheets.names & {"sw4", "ip3"} == {"sw4"}
    assert ["devices row 5" in finding.message for finding in result.plan.findings] == [True]

    sheets.files["devices"] = sheets.files["devices"].removesuffix("1,sw1,pasted,SN1,ams\n")
    assert not (await sheets.sync(STRICT)).plan.findings
    assert "sw4" not in sheets.names


@pytest.mark.long
@pytest.mark.rules("G11")
async def test_differing_rows_with_one_id_change_nothing_until_they_are_corrected(sheets: Sheets) -> None:
    await track_ids(sheets)
    expected, switch_id = sheets.read(), sheets.find("sw1")
    expected[sheets.find("sw2")]["note"] = "edited"
    sheets.replace("2,sw2,,", "2,sw2,edited,")
    sheets.replace("1,sw1,,SN1,ams", "1,core1,,SN1,ams")
    sheets.files["devices"] += "1,sw9,,SN9,lon\n7,sw1,,SN7,ams\n"  # The new row must not take the switch by its name.
    sheets.remove("sw4")

    for _ in range(2):
        result = await sheets.sync()
        assert sheets.read() == expected
    assert any("devices row 2 and devices row 5" in finding.message for finding in result.plan.findings)

    sheets.remove("sw9")
    sheets.remove("SN7")
    sheets.replace("sw1", "core1")
    assert (await sheets.sync()).held_run is None
    assert sheets.find("core1") == switch_id
    assert "sw4" not in sheets.names


async def test_differing_rows_of_a_sheet_that_only_enriches_keep_their_values(sheets: Sheets) -> None:
    sheets.syncs["sheets"][1] = DEVICES | {"fields": [field for field in DEVICES["fields"] if field["name"] != "note"]}
    sheets.syncs["assets"] = [entry("LabDevice", "assets", ["name"], mapped("name"), mapped("note"), update_only=True)]
    sheets.files["assets"] = "id,name,note\n1,sw1,a\n2,sw2,b\n"
    await sheets.sync()
    await sheets.sync(name="assets")
    expected = sheets.read()
    expected[sheets.find("sw2")]["note"] = "c"

    sheets.files["assets"] = "id,name,note\n1,sw1,x\n2,sw2,c\n1,sw3,y\n"
    result = await sheets.sync(name="assets")

    assert (sheets.read(), len(result.plan.findings)) == (expected, 1)
