"""A CSV row with too many or too few cells may be that of any object, so nothing that has left its file is given up."""

import pytest

from ledger import PlanOptions
from producers.errors import PlanRefusedError
from tests.support.harness.lab import is_settled
from tests.support.harness.network import get_request
from tests.support.harness.sheets import DEVICES, KEEP, PRUNE, SITES, Sheets, cli, sheets
from tests.support.plans.planning import entry, mapped

__all__ = ["cli", "sheets"]

pytestmark = pytest.mark.slow

GOOD, BAD = "2,sw2,,", "2,sw2,hunter2, ref 99,"


@pytest.mark.parametrize(
    ("options", "config"),
    [(PRUNE, {}), (KEEP, {}), (PRUNE, {"prune_after": "7d", "track_renames": True})],
    ids=["prune", "release", "grace"],
)
async def test_other_rows_are_applied_and_nothing_is_given_up(
    sheets: Sheets, options: PlanOptions, config: dict[str, object]
) -> None:
    sheets.config = config
    await sheets.sync(options)
    expected = sheets.read()
    expected[sheets.find("sw1")]["note"] = "changed"
    sheets.replace("1,sw1,,", "1,sw1,changed,")
    sheets.replace(GOOD, BAD)
    sheets.remove("sw3")  # Its port and its address have left files that can be read.

    with pytest.raises(PlanRefusedError, match="some rows"):
        await sheets.sync(PlanOptions())
    results = [await sheets.sync(options) for _ in range(3)]

    assert sheets.read() == expected
    assert (results[0].plan.claims_count, results[0].plan.omissions.grace.count) == (1, 0)
    assert results[-1].shortcut
    for result in results:
        [problem] = result.plan.findings
        assert "devices.csv line 3: the header has 5 columns in line 1, but this row has 6" in problem.message
        assert "hunter2" not in result.model_dump_json()
    assert await sheets.app.drift() == []

    sheets.replace(BAD, "2,core2,,")  # The row id of sw2 was never missed, so this rename needs no approval.
    sheets.replace("sw2", "core2")
    if config:
        assert (await sheets.sync(options)).held_run is None
        assert "core2" in sheets.names


@pytest.mark.long
async def test_waiting_delete_outlasts_an_unreadable_row_in_either_file(sheets: Sheets) -> None:
    await sheets.sync()
    sheets.remove("sw3")
    sheets.syncs["sheets"][1] = DEVICES | {"filters": [{"field": "name", "operation": "!=", "value": "x"}]}
    waiting = await sheets.sync()  # The new filter holds the delete.

    for good, bad in [(GOOD, BAD), ("to isp1", "to isp1, ref 99")]:
        sheets.replace(good, bad)
        await sheets.sync()
        sheets.replace(bad, good)
        assert {"sw3", "ip3"} <= sheets.names
    assert get_request(await sheets.sync()) == get_request(waiting)

    await sheets.approve(waiting)
    assert {"sw3", "ip3"}.isdisjoint(sheets.names)


async def test_short_row_holds_the_deletes_of_its_file_until_it_is_complete(sheets: Sheets) -> None:
    await sheets.sync()
    sheets.replace("1,sw1,,", "1,sw1,changed,")
    sheets.replace("sw2,,SN2,fra", "sw2,SN2,fra")
    sheets.remove("sw3")

    result = await sheets.sync()

    assert sheets.read()[sheets.find("sw1")]["note"] == "changed"
    assert result.plan.deletes_count == 0
    assert {"sw2", "sw3"} <= sheets.names

    sheets.replace("sw2,SN2,fra", "sw2,,SN2,fra")
    await sheets.sync()
    assert "sw3" not in sheets.names


async def test_reference_to_a_new_object_in_an_unreadable_row_waits_for_it(sheets: Sheets) -> None:
    sheets.replace(GOOD, BAD)
    result = await sheets.sync()
    assert any("'sw2', which does not exist, or is in a row that" in item.message for item in result.plan.findings)

    sheets.replace(BAD, GOOD)
    assert not (await sheets.sync()).plan.findings


async def test_object_that_is_merged_from_several_rows_keeps_the_link_of_an_unreadable_one(sheets: Sheets) -> None:
    vlans = entry(
        "LabVlan", "vlans", ["name"], mapped("name"), mapped("devices", reference="LabDevice"), merge_duplicates=True
    )
    sheets.syncs["sheets"] = [SITES, DEVICES, vlans]
    sheets.files["vlans"] = "name,devices\nv1,sw1\nv1,sw2\n"
    await sheets.sync()
    sheets.replace("v1,sw2", "v1,sw2,sw3")
    assert is_settled((await sheets.sync()).plan)


async def test_sheet_that_only_updates_keeps_its_values_confirmed(sheets: Sheets) -> None:
    await sheets.sync()
    sheets.syncs["assets"] = [entry("LabDevice", "assets", ["name"], mapped("name"), mapped("note"), update_only=True)]
    sheets.files["assets"] = "name,note\nsw1,a\nsw2,b\n"
    await sheets.sync(KEEP, "assets")
    sheets.replace("sw2,b", "sw2,b,c")
    assert is_settled((await sheets.sync(KEEP, "assets")).plan)


def test_init_and_doctor_name_the_row_and_go_on(sheets: Sheets) -> None:
    cli = sheets.cli
    (cli.folder / "devices.csv").write_text("name,note\nsw1,a\nsw2,b, c, d\nsw3,e\nsw4,f\n")
    problem = "devices.csv line 3: the header has 2 columns"

    output = cli.expect(0, "init", "devices.csv")
    assert problem in output
    assert "3 of 4 objects will arrive" in output
    assert "--continue-on-error" in output
    assert problem in cli.run("doctor", "--config-file", "config.yml").stdout
    cli.declare("[[sync]]", 'config_file = "config.yml"', 'schedule = "@daily"')
    assert problem in cli.run("doctor").stdout
