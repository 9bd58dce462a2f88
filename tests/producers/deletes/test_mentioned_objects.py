"""The loss of sites that rows only mention is no mass delete, unless at least five of them are lost."""

from collections.abc import Iterable

import pytest

from tests.support.harness.sheets import DEVICES, SITES, Sheets, cli, sheets
from tests.support.plans.planning import entry, mapped

__all__ = ["cli", "sheets"]


async def place_switches(sheets: Sheets, sites: Iterable[str]) -> set[str]:
    """Sync one switch for each site, and return the causes for which changes wait."""
    rows = [f"{number},sw{number},,SN{number},{site}\n" for number, site in enumerate(sites, 1)]
    sheets.files["devices"] = "".join(["id,name,note,serial,site\n", *rows])
    result = await sheets.sync()
    return {hold.cause for part in result.plan.parts for hold in part.holds}


@pytest.mark.parametrize("count", [1, 4])
async def test_moving_a_few_sites_waits_for_nobody(sheets: Sheets, count: int) -> None:
    sheets.syncs["sheets"] = [SITES, DEVICES]
    await place_switches(sheets, [f"old{number}" for number in range(count)])
    assert await place_switches(sheets, [f"new{number}" for number in range(count)]) == set()
    assert {name for name in sheets.names if not name.startswith("sw")} == {f"new{number}" for number in range(count)}


@pytest.mark.parametrize("count", [5, 20])
async def test_changing_many_sites_waits(sheets: Sheets, count: int) -> None:
    sheets.syncs["sheets"] = [SITES, DEVICES]
    await place_switches(sheets, [f"old{number}" for number in range(count)])
    before = sheets.read()
    assert await place_switches(sheets, [f"new{number}" for number in range(count)]) == {"mass_delete"}
    assert sheets.read() == before


async def test_only_site_of_a_sheet_of_sites_is_still_a_mass_delete(sheets: Sheets) -> None:
    sheets.syncs["sheets"] = [entry("LabSite", "sites", ["name"], mapped("name")), DEVICES]
    sheets.files["sites"] = "name\nams\n"
    await place_switches(sheets, ["ams"])
    sheets.files["sites"] = "name\nlon\n"
    assert await place_switches(sheets, ["lon"]) == {"mass_delete"}


async def test_site_waits_with_the_mass_delete_of_its_switches(sheets: Sheets) -> None:
    sheets.syncs["sheets"] = [SITES, DEVICES]
    await place_switches(sheets, ["ams", "fra", "fra"])
    before = sheets.read()
    assert await place_switches(sheets, ["ams"]) == {"mass_delete"}
    assert sheets.read() == before
