"""A sync warns about a probable typo in the name of an object that its rows only mention."""

import pytest

from ledger.app.context import Context
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.status import list_syncs
from ledger.core.exit_codes import ExitCode
from producers.planner.match.typos import iter_similar_names
from tests.support.harness.sheets import DEVICES, KEEP, SITES, Sheets, cli, sheets
from tests.support.plans.planning import entry, mapped

__all__ = ["cli", "sheets"]


@pytest.mark.parametrize(
    ("name", "typo"),
    [
        ("Leeds", "leeds"),
        ("DC-A", "dc-a"),
        ("Leeds", "Leesd"),
        ("Leeds", "Leds"),
        ("Bristol DC1", "Brisstol DC1"),
        ("Bristol", "Bristoll"),
        ("Zürich", "Zürcih"),
    ],
)
def test_case_swapped_letters_and_an_extra_letter_are_typos(name: str, typo: str) -> None:
    for names in ([name, "York", typo], [typo, "York", name]):
        assert {frozenset(pair) for pair in iter_similar_names(names)} == {frozenset([name, typo])}


@pytest.mark.parametrize(
    "names",
    [
        ("Catalyst 3560-24PS", "Catalyst 3560G-24PS"),
        ("Catalyst 3560-24PS", "Catalyst 3560-24SP"),
        ("Catalyst 9300", "CatalystX 9300"),
        ("DC-A", "DC-B"),
        ("Bolton", "Boston"),
        ("York", "Yrok"),
        ("Leeds 12", "Leeds 21"),
        ("Leeds 1", "Leeds 11"),
        ("Leeds 1", "Leesd 2"),
        ("Leeds", "Leeds"),
    ],
)
def test_codes_suffixes_digits_and_substituted_letters_are_not_typos(names: tuple[str, str]) -> None:
    assert list(iter_similar_names(names)) == []


def test_many_spellings_of_one_name_are_not_compared_in_pairs() -> None:
    spellings = [f"{number:010b}".replace("0", "a").replace("1", "A") for number in range(1000)]
    assert len(list(iter_similar_names(spellings))) == 999


def list_typo_warnings(result: SyncResult) -> list[str]:
    return [warning for warning in result.plan.warnings if "Probable typo" in warning]


@pytest.mark.slow
async def test_misspelt_site_is_reported_until_the_row_is_corrected(sheets: Sheets, context: Context) -> None:
    sheets.replace("ams", "Leeds")
    assert list_typo_warnings(await sheets.sync()) == []

    sheets.replace("SN1,Leeds", "SN1,Leesd")
    results = [await sheets.sync() for _ in range(3)]

    assert "Leesd" in sheets.names
    assert results[-1].shortcut
    for result in results:
        assert result.exit_code is ExitCode.DONE
        [warning] = list_typo_warnings(result)
        assert "LabSite 'Leeds' and LabSite 'Leesd'" in warning
    [status] = [status for status in await list_syncs(context) if status.url == sheets.cli.sandbox.url]
    assert (status.state, status.warnings) == ("in_sync", (warning,))

    sheets.replace("Leesd", "Leeds")
    assert list_typo_warnings(await sheets.sync(KEEP)) == []
    assert "Leesd" in sheets.names  # Only the names in the rows count.


@pytest.mark.slow
async def test_warning_ends_once_both_sites_have_their_own_rows(sheets: Sheets) -> None:
    sheets.replace("ams", "Leeds")
    sheets.replace("fra", "leeds")
    [warning] = (await sheets.sync()).plan.warnings  # The new sites are not also reported as looking alike.
    assert "give both objects a row of their own" in warning

    sheets.syncs["sheets"].append(SITES | {"mapping": "sites"})
    sheets.files["sites"] = "site\nLeeds\n"
    assert list_typo_warnings(await sheets.sync()) == [warning]

    sheets.files["sites"] += "leeds\n"
    result = await sheets.sync()
    assert (result.exit_code, result.plan.warnings) == (ExitCode.DONE, ())


@pytest.mark.slow
async def test_devices_with_own_rows_and_ports_of_different_devices_are_not_compared(sheets: Sheets) -> None:
    device = mapped("device", "name", reference="LabDevice")
    ports = entry("LabPort", "devices", ["device", "name"], mapped("name", "port"), device)
    addresses = entry(
        "LabAddress",
        "devices",
        ["name"],
        mapped("name", "address"),
        {"name": "port", "mapping": ["name", "port"], "reference": "LabPort"},
    )
    sheets.syncs["sheets"] = [SITES, DEVICES, ports, addresses]
    sheets.files = {
        "devices": "name,note,serial,site,port,address\nborder,,SN1,ams,Mgmt,ip1\nboarder,,SN2,ams,mgmt,ip2\n"
    }

    result = await sheets.sync()

    assert (result.exit_code, list_typo_warnings(result)) == (ExitCode.DONE, [])
