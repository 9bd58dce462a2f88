"""Edits in NetBox and Nautobot that need no person: a new role, a new choice of a custom field and a renamed site."""

import shutil
from pathlib import Path

import pytest

from scripts.paths import ROOT
from tests.support.harness.cli import SYNC
from tests.support.harness.scaffold import Trial, read_values
from tests.support.plans.acme_schema import dropdown, kind
from tests.support.plans.lab_schema import relationship
from tests.support.plans.netbox_rows import Row, choice, row
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

SOURCES = ["netbox", "nautobot"]
ROLES = {"netbox": "dcim.device-roles", "nautobot": "extras.roles"}
SITES = {"netbox": "dcim.sites", "nautobot": "dcim.locations"}


@pytest.fixture(autouse=True)
def _use_shared_database(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)


def make_role(source: str, number: int, name: str) -> Row:
    role = row(ROLES[source], number, name)
    if source == "nautobot":
        del role["slug"]
        role["content_types"] = ["dcim.device"]
    return role


def serve(trial: Trial, source: str, **role_settings: object) -> dict[str, list[Row]]:
    """Serve a switch, two VLANs in Liege, none in Namur and one without a site. No VLAN has a group."""
    role = make_role(source, 1, "Core")
    liege, namur = row(SITES[source], 1, "Liege"), row(SITES[source], 2, "Namur")
    tier = row("extras.custom-fields", 1, "tier", type=choice("select"), object_types=["dcim.device"])
    rows: dict[str, list[Row]] = {
        SITES[source]: [liege, namur],
        ROLES[source]: [role],
        "dcim.devices": [row("dcim.devices", 1, "sw1", role=role, custom_fields={"tier": "gold"})],
        "extras.custom-fields": [tier],
        "ipam.vlan-groups": [row("ipam.vlan-groups", 1, "Campus")],
        "ipam.vlans": [],
    }
    if source == "netbox":
        tier["choice_set"] = {"id": 1}
        rows["extras.custom-field-choice-sets"] = [{"id": 1, "extra_choices": [["gold", "Gold"]]}]
    else:
        rows["extras.custom-field-choices"] = [{"id": 1, "custom_field": {"id": 1}, "value": "gold"}]
        site_type = row("dcim.location-types", 1, "Site", content_types=["dcim.device", "ipam.vlan"])
        region_type = row("dcim.location-types", 2, "Region", content_types=[])
        liege["location_type"] = namur["location_type"] = site_type
        rows["dcim.location-types"] = [site_type, region_type]
        rows["dcim.locations"].append(row("dcim.locations", 3, "Wallonia", location_type=region_type))
    for number, site in enumerate([liege, liege, None], start=1):
        vlan = row("ipam.vlans", number, f"v{number}")
        if source == "netbox":
            vlan |= {"group": None, "site": site}
        else:
            vlan |= {"vlan_group": None, "locations": [site] if site else []}
        rows["ipam.vlans"].append(vlan)

    group = relationship("vlan_group", "AcmeVLANGroup", optional=False) | {"kind": "Parent"}
    device = kind("Device", dropdown("role", "core", **role_settings))
    trial.serve_kinds(kind("Site"), device, kind("VLANGroup"), kind("VLAN", group))
    return trial.serve_source(rows, source).rows


def init(trial: Trial, source: str) -> RunningSandbox:
    trial.run("init", "--source", source)
    return trial.load_extension()


def assign_new_role(rows: dict[str, list[Row]], source: str) -> None:
    role = make_role(source, 2, "Quarantine")
    rows[ROLES[source]].append(role)
    rows["dcim.devices"][0]["role"] = role


def read_group_ids(sandbox: RunningSandbox) -> dict[str, str]:
    names = read_values(sandbox, "AcmeVLANGroup", "name")
    nodes = sandbox.store.branches["main"].nodes.values()
    return {node.read("name"): node.id for node in nodes if node.read("name") in names}


@pytest.mark.long
@pytest.mark.parametrize("source", SOURCES)
def test_new_role_and_custom_choice_arrive_without_a_schema_change(trial: Trial, source: str) -> None:
    rows = serve(trial, source)
    sandbox = init(trial, source)
    trial.run(*SYNC)
    assert read_values(sandbox, "AcmeDevice", "role") == {"sw1": "core"}

    assign_new_role(rows, source)
    rows["dcim.devices"][0]["custom_fields"] = {"tier": "platinum"}
    output = " ".join(trial.run(*SYNC).split())

    assert "AcmeDevice.role is left empty for 1 row" in output
    assert read_values(sandbox, "AcmeDevice", "role") == {"sw1": None}
    assert read_values(sandbox, "AcmeDevice", "tier") == {"sw1": "platinum"}
    assert trial.plan() == ()

    trial.run("init", "--update")
    trial.load_extension()
    expected = {"role": "quarantine", "device_role": "Quarantine", "tier": "platinum"}
    assert trial.list_creates("AcmeDevice")["sw1"].items() >= expected.items()


def test_nautobots_role_of_a_vlan_is_not_linked_to_the_roles_of_devices(trial: Trial) -> None:
    rows = serve(trial, "nautobot")
    role = make_role("nautobot", 2, "Voice") | {"content_types": ["ipam.vlan"]}
    rows["extras.roles"].append(role)
    rows["ipam.vlans"][0]["role"] = role
    init(trial, "nautobot")

    assert trial.list_creates("AcmeVLAN")["v1"]["role"] == "Voice"


@pytest.mark.parametrize("settings", [{"optional": False}, {"default_value": "core"}], ids=["mandatory", "default"])
def test_new_role_is_a_problem_if_the_dropdown_cannot_be_empty(trial: Trial, settings: Row) -> None:
    rows = serve(trial, "netbox", **settings)
    init(trial, "netbox")
    assign_new_role(rows, "netbox")

    assert "add the choice" in " ".join(trial.run(*SYNC, code=3).split())


@pytest.mark.long
@pytest.mark.parametrize("source", SOURCES)
def test_placeholder_group_is_renamed_with_its_site(trial: Trial, source: str) -> None:
    rows = serve(trial, source)
    sandbox = init(trial, source)
    trial.run(*SYNC)
    groups = read_group_ids(sandbox)
    assert groups.keys() == {"Campus", "site-Liege", "site-Namur", "global"}

    rows[SITES[source]][0] |= {"name": "Luik", "slug": "luik"}
    trial.run(*SYNC, "--prune")

    groups["site-Luik"] = groups.pop("site-Liege")
    assert read_group_ids(sandbox) == groups
    assert "Nothing is new." in trial.run("init", "--update")


def test_sites_get_no_placeholders_if_all_vlans_have_groups(trial: Trial) -> None:
    rows = serve(trial, "netbox")
    for vlan in rows["ipam.vlans"]:
        vlan["group"] = rows["ipam.vlan-groups"][0]
    init(trial, "netbox")

    assert trial.list_creates("AcmeVLANGroup").keys() == {"Campus"}


def test_update_keeps_the_spelling_of_the_groups_of_sites(trial: Trial) -> None:
    serve(trial, "netbox")
    trial.serve_schema(trial.schema).store.create("AcmeVLANGroup", {"name": "site-liege"})
    init(trial, "netbox")  # The new sandbox is empty, so only the file shows the spelling.

    assert "Nothing is new." in trial.run("init", "--update")
    assert trial.list_creates("AcmeVLAN")["v1"]["vlan_group"] == "site-liege"


@pytest.mark.parametrize("source", SOURCES)
@pytest.mark.parametrize("state", ["synced", "extension not loaded", "lock lost"])
def test_update_converts_nothing_that_an_earlier_release_wrote(trial: Trial, source: str, state: str) -> None:
    """The files are what release 0.9.0 generated for the rows and kinds of ``serve``."""
    serve(trial, source)
    shutil.copytree(ROOT / "tests/data/init-0.9.0" / source, trial.folder, dirs_exist_ok=True)
    before = trial.read(), trial.read("schema-extension.yml")
    if state == "synced":
        trial.load_extension()
        trial.run(*SYNC)
    elif state == "lock lost":
        (trial.folder / "config.init.lock").unlink()

    trial.run("init", "--update")

    assert (trial.read(), trial.read("schema-extension.yml")) == before
    if state == "synced":
        assert trial.plan() == ()
