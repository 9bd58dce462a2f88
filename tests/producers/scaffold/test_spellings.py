"""The names and values that ``init`` makes up: the same from each source, and the same as in earlier releases."""

import shutil
from pathlib import Path

import pytest

from scripts.paths import ROOT
from tests.support.harness.cli import SYNC
from tests.support.harness.scaffold import Trial
from tests.support.plans.acme_schema import dropdown, kind
from tests.support.plans.lab_schema import attribute, relationship
from tests.support.plans.netbox_rows import Row, choice, row
from tests.support.servers.rest_source import load_inventory

pytestmark = pytest.mark.slow

KINDS = (
    kind("Site", attribute("status", optional=True)),
    kind("Rack"),
    kind("Device", attribute("position", optional=True)),
    kind("VLANGroup"),
    kind("VLAN", relationship("vlan_group", "AcmeVLANGroup", optional=False)),
    kind("Cable"),
)
ENDPOINTS = {"dcim.sites", "dcim.locations", "dcim.location-types", "dcim.racks", "dcim.devices", "dcim.cables"}
ENDPOINTS |= {"ipam.vlans", "ipam.vlan-groups"}
SITES = ("DM-Akron", "DM-Albany", "DM-Binghamton", "DM-Buffalo")
AMS = row("dcim.sites", 1, "AMS")


def serve_four_sites(trial: Trial, source: str, endpoints: set[str] = ENDPOINTS) -> dict[str, list[Row]]:
    """Serve the part of a recording that both sources have, and return its rows."""
    rows = {endpoint: items for endpoint, items in load_inventory(source).items() if endpoint in endpoints}
    if source == "netbox":
        rows["dcim.sites"] = [site for site in rows["dcim.sites"] if site["name"] in SITES]
        rows["ipam.vlan-groups"] = []
        for endpoint in endpoints & {"dcim.racks", "dcim.devices", "ipam.vlans"}:
            rows[endpoint] = [item for item in rows[endpoint] if item["site"] and item["site"]["name"] in SITES]
    return trial.serve_source(rows, source).rows


def generate(trial: Trial, source: str, *options: str) -> None:
    """Run ``init`` as if the folder had no files yet."""
    for name in ("config.yml", "config.init.lock", "schema-extension.yml"):
        (trial.folder / name).unlink(missing_ok=True)
    trial.run("init", "--source", source, "--name", source, *options)


def list_planned(trial: Trial) -> dict[tuple[str, str], Row]:
    """Return the attributes of each planned object by kind and name."""
    return {(item.kind, item.identity["name"]): dict(item.payload or {}) for item in trial.plan()}


def test_both_sources_make_up_the_same_names_and_values(trial: Trial) -> None:
    trial.serve_kinds(*KINDS)
    planned = {}
    for source in ("netbox", "nautobot"):
        serve_four_sites(trial, source)
        generate(trial, source, "--no-extension")
        planned[source] = list_planned(trial)

    assert planned["netbox"] == planned["nautobot"]
    assert planned["netbox"]["AcmeDevice", "DM-Akron/Comms closet/U11 front"]["position"] == "11"
    assert planned["netbox"].keys() >= {
        ("AcmeRack", "DM-Akron/Comms closet"),
        ("AcmeDevice", "console01 (DM-Akron)"),
        ("AcmeVLAN", "DM-Akron/Data"),
        ("AcmeVLANGroup", "site-DM-Akron"),
        ("AcmeCable", "dmi01-akron-rtr01:GigabitEthernet0/0/1 <-> EC-1001:A"),
    }


@pytest.mark.parametrize(("first", "second"), [("netbox", "nautobot"), ("nautobot", "netbox")])
def test_second_source_reuses_the_kinds_and_fields_of_the_first(trial: Trial, first: str, second: str) -> None:
    endpoints = {"dcim.regions", "dcim.sites", "dcim.locations", "dcim.location-types", "ipam.vlans", "dcim.cables"}
    trial.serve_kinds(kind("Site", attribute("status", "Number", optional=True)))
    serve_four_sites(trial, first, endpoints)
    generate(trial, first)
    trial.load_extension()
    kinds = {operation.kind for operation in trial.plan()}

    serve_four_sites(trial, second, endpoints)
    generate(trial, second, "--no-extension")

    assert {operation.kind for operation in trial.plan()} == kinds
    assert trial.list_creates("AcmeSite")["DM-Akron"][f"{first}_status"] == "active"


@pytest.mark.parametrize("existing", [["default"], ["default", "Global"]])
def test_global_namespace_is_the_default_one_unless_it_has_arrived_before(trial: Trial, existing: list[str]) -> None:
    serve_four_sites(trial, "nautobot", {"ipam.namespaces"})
    store = trial.serve_kinds(kind("Namespace", attribute("description", optional=True))).store
    for name in existing:
        store.create("AcmeNamespace", {"name": name})
    generate(trial, "nautobot", "--no-extension")

    assert {name for _, name in list_planned(trial)} == {existing[-1], "red", "blue"}


@pytest.mark.long
def test_cable_is_named_after_its_sorted_ends_and_followed_when_one_moves(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    cable = load_inventory("netbox")["dcim.cables"][1]
    trial.serve_source({"dcim.cables": [cable]})
    store = trial.serve_kinds(kind("Cable")).store
    generate(trial, "netbox", "--no-extension")
    trial.run(*SYNC)
    (node_id,) = store.branches["main"].nodes

    cable["a_terminations"], cable["b_terminations"] = cable["b_terminations"], cable["a_terminations"]
    cable["a_terminations"][0]["object"]["name"] = "eth9"
    trial.run(*SYNC)

    names = {node.id: node.read("name") for node in store.branches["main"].nodes.values()}
    assert names == {node_id: "dmi01-albany-rtr01:GigabitEthernet0/1/1 <-> dmi01-albany-sw01:eth9"}


def test_device_is_named_by_its_id_if_the_schema_refuses_its_place(trial: Trial) -> None:
    place = {"site": AMS, "rack": row("dcim.racks", 1, "R1"), "position": 1.5, "face": choice("rear")}
    trial.serve_source({"dcim.devices": [row("dcim.devices", 7, None, **place)]})
    trial.serve_kinds(kind("Device", attributes=[attribute("name", regex="^[a-z0-9-]+$")]))
    generate(trial, "netbox", "--no-extension")

    assert trial.list_creates("AcmeDevice").keys() == {"device-7"}


def test_new_choice_comes_from_the_name_of_a_role_and_not_from_its_slug(trial: Trial) -> None:
    role = row("dcim.device-roles", 1, "Patch Panel") | {"slug": "pp"}
    trial.serve_source({"dcim.device-roles": [role], "dcim.devices": [row("dcim.devices", 1, "p1", role=role)]})
    trial.serve_kinds(kind("Device", dropdown("role", "core")))
    generate(trial, "netbox")
    trial.load_extension()

    assert trial.list_creates("AcmeDevice")["p1"]["role"] == "patch-panel"
    assert "Nothing is new." in trial.run("init", "--update")


@pytest.mark.parametrize(("existing", "domain"), [("other", "DM-Akron"), ("site-DM-Akron", "site-DM-Akron")])
def test_site_is_the_domain_of_its_vlans_unless_it_has_a_placeholder(trial: Trial, existing: str, domain: str) -> None:
    serve_four_sites(trial, "nautobot", {"dcim.locations", "dcim.location-types", "ipam.vlans", "ipam.vlan-groups"})
    domains = [kind(name, inherit_from=["AcmeDomain"]) for name in ("Site", "VLANGroup")]
    vlan = kind("VLAN", relationship("vlan_group", "AcmeDomain", optional=False))
    generic = kind("Domain", used_by=["AcmeSite", "AcmeVLANGroup"])
    trial.serve_kinds(*domains, vlan, generics=(generic,)).store.create("AcmeVLANGroup", {"name": existing})
    generate(trial, "nautobot", "--no-extension")

    assert trial.list_creates("AcmeVLAN")["DM-Akron/Data"]["vlan_group"] == domain


def test_name_is_not_passed_off_as_the_row_id_of_another_source(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS]})
    trial.serve_kinds(kind("Site", attribute("nautobot_id"), key=("nautobot_id__value",)))
    generate(trial, "netbox")

    assert "name: nautobot_id" not in trial.read()


def test_source_without_slugs_finds_the_objects_that_a_slug_identifies(trial: Trial) -> None:
    serve_four_sites(trial, "nautobot", {"dcim.locations", "dcim.location-types"})
    store = trial.serve_kinds(kind("Site", attribute("shortname"), key=("shortname__value",))).store
    for name, slug in zip(SITES, ["akr", "dm-albany", "bgm"], strict=False):
        store.create("AcmeSite", {"name": name, "shortname": slug})
    generate(trial, "nautobot", "--no-extension")

    assert trial.list_creates("AcmeSite") == {"DM-Buffalo": {"shortname": "dm-buffalo"}}


# Files of release 0.4.0


def copy_former_files(trial: Trial) -> None:
    """Start with what release 0.4.0 generated for ``KINDS`` and NetBox's four sites."""
    serve_four_sites(trial, "netbox")
    trial.serve_kinds(*KINDS)
    shutil.copytree(ROOT / "tests/data/init-0.4.0", trial.folder, dirs_exist_ok=True)


def test_update_keeps_the_spellings_of_the_file(trial: Trial) -> None:
    copy_former_files(trial)
    before = list_planned(trial)
    trial.run("init", "--update")

    assert before.keys() >= {("AcmeCable", "#2"), ("AcmeDevice", "device-1"), ("AcmeVLANGroup", "site-dm-akron")}
    assert list_planned(trial) == before


@pytest.mark.long
def test_new_files_keep_the_spellings_that_infrahub_has(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    copy_former_files(trial)
    trial.run(*SYNC)
    generate(trial, "netbox", "--no-extension")
    assert trial.plan() == ()

    # Nautobot follows too, but cannot know the objects that are named after NetBox's row ids.
    serve_four_sites(trial, "nautobot", ENDPOINTS - {"dcim.devices", "dcim.cables"})
    generate(trial, "nautobot", "--no-extension")
    assert trial.plan() == ()
