"""A site, a rack or a VLAN that is renamed in a sheet waits for a person, and then keeps its id."""

from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import yaml
from pydantic import SecretStr

from ledger import Application
from ledger.app.sync.passes import SyncResult
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.network import get_request
from tests.support.harness.scaffold import Trial
from tests.support.harness.sheets import KEEP, Sheets, assert_settled, get_labels, list_causes
from tests.support.plans.planning import entry, mapped
from tests.support.plans.schema_library import select_library_kinds
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

KINDS = {"DcimDevice", "DcimPlatform", "IpamVLAN", "IpamVLANGroup", "LocationRack", "LocationSite"}
FILES = {
    # Two sites have a rack R1, so these racks are called York/R1 and Leeds/R1.
    "devices": """Name,Site,Rack,Serial,Platform
sw1,York,R1,FOC1001,ios
sw2,York,R1,FOC1002,ios
sw3,York,R2,FOC1003,ios
sw4,Leeds,R1,FOC1004,eos
sw5,Leeds,R1,FOC1005,eos
sw6,Hull,R3,FOC1006,eos
""",
    "vlans": "VLAN ID,Name,VLAN Group\n10,Users,campus\n20,Voice,campus\n20,Storage,dc\n",
}


@pytest.fixture(scope="module")
def schema() -> dict[str, Any]:
    return select_library_kinds(KINDS)


@pytest.fixture(scope="module")
def config(schema: dict[str, Any], tmp_path_factory: pytest.TempPathFactory) -> Any:
    """Return the configuration that ``init`` writes for the sheets."""
    with ExitStack() as stack:
        trial = Trial(tmp_path_factory.mktemp("inventory"), stack)
        trial.serve_schema(schema)
        (trial.folder / "data").mkdir()
        for name, text in FILES.items():
            (trial.folder / "data" / f"{name}.csv").write_text(text)
        trial.run("init", "data")
        return yaml.safe_load(trial.read())


@pytest.fixture
def cli(schema: dict[str, Any], tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    with RunningSandbox(schema, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@pytest.fixture
def settings_toml(cli: CommandLine) -> str:
    """Return approval rules under which only a platform is deleted without an approver."""
    rules = 'require_approval = { deletes = { except = ["DcimPlatform"] }, more_than = 200 }'
    return f'[[destination]]\nurl = "{cli.sandbox.url}"\n{rules}'


@pytest.fixture
async def sheets(app: Application, cli: CommandLine, config: Any) -> Sheets:
    """Return the sheets after their first sync."""
    sheets = Sheets(app, cli)
    sheets.files = dict(FILES)
    sheets.syncs = {"sheets": list(config["schema_mapping"])}
    sheets.settings = config["source"]["settings"] | {"directory": "."}
    sheets.config = {"ignore_unclaimed": True}
    assert not (await sheets.sync()).plan.findings
    return sheets


def expect_names(sheets: Sheets, names: dict[str, str]) -> dict[str, dict[str, Any]]:
    """Return Infrahub's objects as they would be if only some names changed."""
    expected = sheets.read()
    for old, new in names.items():
        expected[sheets.find(old)]["name"] = new
    return expected


def asks_about_rename(result: SyncResult) -> bool:
    part = result.plan.held_part
    holds = [*result.plan.holds, *(part.holds if part else ())]
    return any(hold.cause in ("reassigned_ids", "similar_key") for hold in holds)


# Sites and racks


async def test_renamed_site_keeps_its_racks_and_their_values_in_one_request(sheets: Sheets) -> None:
    sheets.cli.sandbox.store.update(sheets.find("R2"), {"asset_tag": "by hand"}, branch="main")
    before = sheets.read()
    expected = expect_names(sheets, {"York": "York DC", "York/R1": "York DC/R1"})
    sheets.replace("York", "York DC")

    waiting = await sheets.sync()
    assert get_labels(waiting).title == "Rename York to York DC (and 1 related object)"
    assert sheets.read() == before

    await sheets.approve(waiting)
    await assert_settled(sheets)
    assert sheets.read() == expected


@pytest.mark.long
async def test_confirmed_rename_and_a_later_delete_are_no_exceptions_in_the_audit_report(sheets: Sheets) -> None:
    sheets.replace("York", "York DC")
    await sheets.approve(await sheets.sync())
    sheets.remove("sw2,")
    delete = get_request(await sheets.sync())
    token = sheets.cli.read(0, "token", "create", "site-approver", "--role", "approver")["token"]
    await sheets.app.approve(delete, reason="Retired.", token=SecretStr(token))
    await sheets.app.wait(delete)
    assert "sw2" not in sheets.names

    report = sheets.cli.run("history", "--url", sheets.cli.sandbox.url, "--output", "html").stdout
    assert "York DC" in report
    assert [name for name in ("guards", "unchecked", "misnamed") if f'<section id="{name}">' in report] == []


async def test_rejected_rename_writes_nothing_and_asks_to_replace_the_site_or_vlan(sheets: Sheets) -> None:
    before = sheets.read()
    sheets.replace("York", "York DC")
    sheets.replace("Voice", "Phones")
    await sheets.reject(await sheets.sync())

    replacement = await sheets.sync()

    assert "similar key" in list_causes(replacement)
    assert sheets.read() == before


@pytest.mark.long
async def test_site_follows_most_of_its_devices_while_the_sheet_is_edited_further(sheets: Sheets) -> None:
    site_id, rack_id = sheets.find("York"), sheets.find("York/R1")
    sheets.cli.sandbox.store.update(sheets.find("sw1"), {"location": sheets.find("R3")}, branch="main")
    sheets.replace("sw3,York", "sw3,Selby")
    sheets.replace("York", "York DC")
    await sheets.sync()
    assert sheets.names & {"York DC", "Selby"} == {"Selby"}  # The smaller part does not wait.

    sheets.replace("sw2,York DC", "sw2,Leeds")  # One device would not be enough for a new request.
    sheets.files["devices"] += "sw7,York DC,R1,FOC1007,ios\n"
    await sheets.approve(await sheets.sync())

    assert (sheets.find("York DC"), sheets.find("York DC/R1")) == (site_id, rack_id)


async def test_site_is_recognised_by_devices_that_are_renamed_with_it(sheets: Sheets) -> None:
    names = {"Leeds": "Otley", "Leeds/R1": "Otley/R1", "sw4": "otley4", "sw5": "otley5"}
    expected = expect_names(sheets, names)
    for old, new in names.items():
        sheets.replace(old, new)
    await sheets.approve(await sheets.sync())
    assert sheets.read() == expected


async def test_empty_rack_that_is_named_after_its_site_follows_the_site(sheets: Sheets) -> None:
    racks = entry("LocationRack", "racks", ["site", "name"], mapped("name"), mapped("site", reference="LocationSite"))
    sheets.syncs["sheets"].append(racks)
    sheets.files["racks"] = "name,site\nYork-8,York\nYork-9,York\n"
    await sheets.sync()
    expected = expect_names(sheets, {"York": "Ebor", "York/R1": "Ebor/R1", "York-8": "Ebor-8", "York-9": "Ebor-9"})
    sheets.replace("York", "Ebor")
    await sheets.approve(await sheets.sync())
    assert sheets.read() == expected


async def test_rack_with_two_devices_is_renamed(sheets: Sheets) -> None:
    expected = expect_names(sheets, {"York/R1": "A1"})
    sheets.replace("York,R1", "York,A1")
    await sheets.approve(await sheets.sync())
    assert sheets.read() == expected


@pytest.mark.parametrize(
    "edits",
    [{"York,R2": "York,R7", ",ios": ",iosxe", "Users,campus": "Staff,dc"}, {"Hull": "Goole"}, {"Leeds": "Hull"}],
    ids=["last switch of a rack, new platform and VLAN in another group", "only switch of a site", "merged sites"],
)
async def test_ordinary_edit_applies_without_a_question_about_a_rename(sheets: Sheets, edits: dict[str, str]) -> None:
    for old, new in edits.items():
        sheets.replace(old, new)

    result = await sheets.sync()

    assert not asks_about_rename(result)
    assert result.run is not None
    assert result.run.state == "applied"
    assert result.plan.counts["update"] > 0


@pytest.mark.long
async def test_only_the_owner_of_a_shared_site_is_asked_to_rename_it(sheets: Sheets) -> None:
    sites = entry("LocationSite", "servers", ["name"], mapped("name", "site"))
    servers = entry("DcimDevice", "servers", ["name"], mapped("name"), mapped("location", "site", "LocationSite"))
    sheets.syncs["servers"] = [sites, servers]
    sheets.files["servers"] = "name,site\nsrv1,York\nsrv2,York\nsrv3,Leeds\nsrv4,Leeds\n"
    await sheets.sync(name="servers")

    sheets.replace("Leeds", "Selby", "servers")
    assert not asks_about_rename(await sheets.sync(name="servers"))
    assert sheets.read()[sheets.find("srv3")]["location"] == [sheets.find("Selby")]

    expected = expect_names(sheets, {"York": "York DC", "York/R1": "York DC/R1"})
    sheets.replace("York", "York DC", "devices")
    await sheets.approve(await sheets.sync())
    assert (await sheets.sync(name="servers")).plan.findings  # A conflict, until that sheet follows.
    sheets.replace("York", "York DC", "servers")
    await assert_settled(sheets, name="servers")
    assert sheets.read() == expected


# VLANs


async def test_vlan_with_the_same_number_and_group_is_renamed(sheets: Sheets) -> None:
    sheets.cli.sandbox.store.update(sheets.find("Voice"), {"description": "by hand"}, branch="main")
    expected = expect_names(sheets, {"Voice": "Phones", "Storage": "iSCSI"})
    sheets.replace("Voice", "Phones")
    sheets.replace("Storage", "iSCSI")

    waiting = await sheets.sync(KEEP)
    assert get_labels(waiting).title == "Rename Storage to iSCSI and Voice to Phones"

    await sheets.approve(waiting)
    await assert_settled(sheets)
    assert sheets.read() == expected
