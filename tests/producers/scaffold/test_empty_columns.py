"""Empty columns: those that ``init`` maps, and the advice to run ``init --update`` once another has a value."""

import re
from collections import defaultdict
from pathlib import Path

import pytest
import yaml

from tests.support.harness.scaffold import Trial, read_values
from tests.support.plans.acme_schema import kind
from tests.support.plans.lab_schema import attribute, relationship
from tests.support.plans.netbox_rows import choice, row
from tests.support.plans.schema_library import load_library
from tests.support.servers.logged_source import LoggedServer
from tests.support.servers.rest_source import serve_rows

pytestmark = pytest.mark.slow

CSV = ("--source", "csv", "--source-setting", "directory=.")
ADDRESSES = ((1, "192.0.2.1/24"), (2, "2001:db8::1/64"))
FLAG = "maps_empty_columns: true\n"


@pytest.fixture(autouse=True)
def _use_ledger(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)


def init(trial: Trial, *options: str) -> None:
    trial.run("init", *options)
    if (trial.folder / "schema-extension.yml").exists():
        trial.load_extension()


def read_advice(trial: Trial, command: str = "plan") -> str:
    """Return the columns for which a command names ``init --update``, each with its example row in brackets."""
    output = " ".join(trial.run(command, "--config-file", "config.yml").split())
    columns = output.partition("now have values are not mapped: ")[2].partition(". Add them")[0]
    assert ("init --update" in output) == bool(columns)
    return re.sub(r"\([a-z ]+'", "('", columns)  # The words that introduce an example do not matter here.


def read_fields(trial: Trial, kind_name: str) -> set[str]:
    entries = yaml.safe_load(trial.read())["schema_mapping"]
    return {field["name"] for entry in entries if entry["name"] == kind_name for field in entry["fields"]}


# Columns that are mapped from the start


@pytest.mark.parametrize("source", ["netbox", "nautobot"])
def test_first_values_in_ordinary_columns_need_no_update(trial: Trial, source: str) -> None:
    column, sites = {"netbox": ("site", "dcim.sites"), "nautobot": ("location", "dcim.locations")}[source]
    site = row(sites, 1, "ams", location_type=row("dcim.location-types", 1, "Site"))
    empty = dict.fromkeys(["asset_tag", "primary_ip", "primary_ip4", "primary_ip6"])
    sw1, sw2 = (row("dcim.devices", number, f"sw{number}", **{column: site}, **empty) for number in (1, 2))
    lag = row("dcim.interfaces", 1, "po1", device=dict(sw1), type=choice("lag"), enabled=True, lag=None, speed=None)
    member = lag | row("dcim.interfaces", 2, "eth0", type=choice("1000base-t"), lag=dict(lag), tags=[])
    port = member | row("dcim.interfaces", 3, "eth0", device=dict(sw2), lag=None)
    v4, v6 = (row("ipam.ip-addresses", number, None, address=text, tenant=None) for number, text in ADDRESSES)
    for address in (v4, v6):
        address |= {"parent": {"namespace": None}, "interfaces": [], "vm_interfaces": []}
    tag, tenant = row("extras.tags", 1, "uplink"), row("tenancy.tenants", 1, "Retail")
    module = row("dcim.modules", 1, "M1", serial="")
    rows = {"dcim.devices": [sw1, sw2], "dcim.interfaces": [lag | {"tags": []}, member, port], "dcim.modules": [module]}
    rows |= {"ipam.ip-addresses": [v4, v6], "extras.tags": [tag], "tenancy.tenants": [tenant], sites: [site]}
    trial.serve_source(rows, source)
    trial.serve_schema(load_library())
    init(trial, "--source", source)

    sw2 |= {"asset_tag": "A-7", "primary_ip": dict(v6), "primary_ip4": dict(v4), "primary_ip6": dict(v6)}
    port |= {"speed": 1_000_000, "tags": [tag], "lag": lag}
    v4["tenant"], module["serial"] = tenant, "S-9"

    written = defaultdict(list)
    for operation in trial.plan():
        for name, value in (operation.payload or {}).items():
            written[operation.kind, name].append(value)
        for link in operation.relationships or ():
            written[operation.kind, link.field] += [peer.get("name") or peer["address"] for peer in link.peers]
    expected = {
        ("DcimDevice", "asset_tag"): ["A-7"],
        ("DcimDevice", "primary_ip4"): ["192.0.2.1/24"],
        ("DcimDevice", "primary_ip6"): ["2001:db8::1/64"],
        ("InterfacePhysical", "speed"): [1_000_000],
        ("InterfacePhysical", "tags"): ["uplink"],
        ("InterfacePhysical", "bundle"): ["po1"],  # The schema's own field takes only a LAG of the same device.
        ("InterfacePhysical", "lag"): ["po1", "po1"],
        ("IpamIPAddress", "tenant"): ["Retail"],
        ("DcimModule", "serial"): ["S-9"],
    }
    assert {key: written[key] for key in expected} == expected
    assert not read_advice(trial)


def test_empty_custom_fields_are_mapped_unless_they_may_hold_a_secret(trial: Trial) -> None:
    types = {"tier": "select", "zone": "select", "load": "decimal", "extra": "json", "community": "text"}
    tiers = row("extras.custom-field-choice-sets", 1, "tiers", extra_choices=[["gold", "Gold"]])
    definitions = [
        row(
            "extras.custom-fields", number, name, type=choice(type_name), object_types=["dcim.device"], choice_set=tiers
        )
        for number, (name, type_name) in enumerate(types.items(), start=1)
    ]
    device = row("dcim.devices", 1, "sw1", custom_fields=dict.fromkeys(types))
    rows = {"extras.custom-fields": definitions, "extras.custom-field-choice-sets": [tiers], "dcim.devices": [device]}
    trial.serve_source(rows)
    trial.serve_kinds(kind("Device"))
    init(trial)

    # Some versions of NetBox send a selection with its label, and others without.
    device["custom_fields"] |= {"tier": choice("gold"), "zone": "gold", "load": 0.5, "extra": {"a": 1}}
    assert trial.list_creates("AcmeDevice") == {"sw1": {"tier": "gold", "zone": "gold", "cf_load": "0.5"}}
    assert read_fields(trial, "AcmeDevice") == {"name", "tier", "zone", "cf_load"}
    assert read_advice(trial) == "custom_fields.extra of dcim.devices ('sw1', id 1)"

    trial.run("init", "--update")
    trial.load_extension()
    assert trial.list_creates("AcmeDevice")["sw1"] == {
        "tier": "gold",
        "zone": "gold",
        "cf_load": "0.5",
        "extra": {"a": 1},
    }

    device["custom_fields"]["tier"] = choice("silver")
    assert "silver" in trial.run("plan", "--continue-on-error")

    for name in ("tier", "load"):  # Somebody deletes these custom fields in NetBox.
        del device["custom_fields"][name]
    assert trial.list_creates("AcmeDevice") == {"sw1": {"zone": "gold", "extra": {"a": 1}}}


def test_update_respells_the_custom_fields_of_an_earlier_release_without_a_write(trial: Trial) -> None:
    definition = row("extras.custom-fields", 1, "load", type=choice("decimal"), object_types=["dcim.device"])
    device = row("dcim.devices", 1, "sw1", custom_fields={"load": 1.0})
    trial.serve_source({"extras.custom-fields": [definition], "dcim.devices": [device]})
    trial.serve_kinds(kind("Device"))
    init(trial)
    earlier = "{{ none if custom_fields.load is none else custom_fields.load | string }}"
    for name in ("config.yml", "config.init.lock"):
        (trial.folder / name).write_text(re.sub(r"(?s)\{\{[^}]*custom_fields[^}]*\}\}", earlier, trial.read(name)))
    assert trial.list_creates("AcmeDevice") == {"sw1": {"cf_load": "1.0"}}
    trial.run("sync", "--yes")

    trial.run("init", "--update")
    assert "_row.get('custom_fields.load')" in trial.read()
    assert trial.plan() == ()


@pytest.mark.long
def test_sheet_fills_a_field_that_netbox_leaves_empty(trial: Trial) -> None:
    device = row("dcim.devices", 1, "sw1", asset_tag=None, serial="A1")
    trial.serve_source({"dcim.devices": [device]})
    trial.serve_kinds(kind("Device"))
    trial.run("init")
    sandbox = trial.load_extension()
    trial.run("sync", "--yes")
    (trial.folder / "assets.csv").write_text("name,asset tag\nsw1,A-7\n")
    trial.run("init", "assets.csv")
    output = trial.run("sync", "assets", "--yes")

    device["serial"] = "A2"
    assert "Nothing is new." in trial.run("init", "--update", "--name", "netbox")
    output += trial.run("sync", "netbox", "--yes")

    assert "conflict" not in output
    assert read_values(sandbox, "AcmeDevice", "serial") == {"sw1": "A2"}
    assert read_values(sandbox, "AcmeDevice", "asset_tag") == {"sw1": "A-7"}


def test_empty_column_is_mapped_to_a_field_that_has_values_and_erases_none(trial: Trial) -> None:
    device = row("dcim.devices", 1, "sw1", asset_tag=None, serial="", mtu=None)
    texts = [attribute(name, optional=True) for name in ("asset_tag", "serial")]
    sandbox = trial.serve_kinds(kind("Device", *texts, attribute("mtu", "Number", optional=True, default_value=1500)))
    (trial.folder / "devices.csv").write_text("name,asset tag\nsw1,A-7\n")
    trial.run("init", "devices.csv", "--config-file", "sheet/config.yml")
    trial.run("sync", "--config-file", "sheet/config.yml", "--yes")
    trial.serve_source({"dcim.devices": [device]})
    trial.run("init")
    trial.run("sync", "--yes")

    assert read_fields(trial, "AcmeDevice") == {"name", "asset_tag", "serial", "mtu"}
    assert read_values(sandbox, "AcmeDevice", "asset_tag") == {"sw1": "A-7"}


@pytest.mark.parametrize(("is_earlier", "added"), [(True, {"serial"}), (False, {"serial", "asset_tag"})])
def test_update_adds_empty_columns_only_if_the_first_init_did(trial: Trial, is_earlier: bool, added: set[str]) -> None:
    device = row("dcim.devices", 1, "sw1")
    trial.serve_source({"dcim.devices": [device]})
    trial.serve_kinds(kind("Device"))
    init(trial)
    if is_earlier:
        (trial.folder / "config.init.lock").write_text(trial.read("config.init.lock").replace(FLAG, ""))
    device |= {"serial": "A1", "asset_tag": None}

    for _ in range(2):
        init(trial, "--update")
        assert read_fields(trial, "AcmeDevice") == {"name", *added}


# Columns that wait for a value


@pytest.mark.parametrize("source", ["netbox", "nautobot"])
def test_specialist_column_is_named_until_the_update(trial: Trial, source: str) -> None:
    device = row("dcim.devices", 1, "sw1", front_image="", comments="", last_updated=None)
    trial.serve_source({"dcim.devices": [device]}, source)
    trial.serve_kinds(kind("Device"))
    init(trial, "--source", source)
    assert not read_advice(trial)

    device |= {"front_image": "a.png", "last_updated": "2026-01-01"}
    assert read_advice(trial) == read_advice(trial, "doctor") == "front_image of dcim.devices ('sw1', id 1)"
    init(trial, "--update")
    assert not read_advice(trial)
    assert trial.list_creates("AcmeDevice")["sw1"]["front_image"] == "a.png"


@pytest.mark.long
def test_column_stays_named_until_a_full_read_finds_it_empty(trial: Trial) -> None:
    server = LoggedServer("netbox")
    first, second = server.create("dcim.sites", [{"name": name, "cooling_method": ""} for name in ("ams", "fra")])
    without_log = trial.serve_source({"dcim.sites": server.read("dcim.sites")})  # Only this one lists its endpoints.
    trial.serve_kinds(kind("Site"))
    init(trial)
    trial.stack.enter_context(serve_rows(server))
    trial.environment["NETBOX_URL"] = server.url
    (trial.folder / "config.yml").write_text(trial.read().replace(without_log.url, server.url))
    assert not read_advice(trial)

    server.update("dcim.sites", {"id": first, "cooling_method": "air"})
    assert read_advice(trial) == "cooling_method of dcim.sites ('ams', id 1)"
    for name in ("fra2", "fra3"):
        server.update("dcim.sites", {"id": second, "name": name})
        assert read_advice(trial) == "cooling_method of dcim.sites ('ams', id 1)"

    server.update("dcim.sites", {"id": first, "cooling_method": ""})
    assert read_advice(trial)  # Another row may have a value, for all that an incremental read knows.
    assert "cooling_method" not in trial.run("plan", "--config-file", "config.yml", "--full-extract")
    assert not read_advice(trial)


def read_tables(trial: Trial, *options: str, command: str = "plan") -> str:
    """Return the endpoints for which a command names ``init --update``."""
    output = " ".join(trial.run(command, "--config-file", "config.yml", *options).split())
    return output.partition("now have rows are not mapped: ")[2].partition(". Add them")[0]


@pytest.mark.parametrize("source", ["netbox", "nautobot"])
def test_first_object_of_a_type_is_named_until_the_update(trial: Trial, source: str) -> None:
    empty = ("wireless.wireless-lans", "vpn.tunnels", "plugins.backup.configs", "users.groups")
    server = trial.serve_source({"dcim.sites": [row("dcim.sites", 1, "AMS")]} | {name: [] for name in empty}, source)
    trial.serve_kinds(kind("Site"))
    init(trial, "--source", source)
    assert not read_tables(trial)

    server.rows |= {name: [row(name, 1, "staff")] for name in empty}
    del server.rows["vpn.tunnels"]
    assert read_tables(trial) == read_tables(trial, command="doctor") == "wireless.wireless-lans"
    init(trial, "--update")
    assert not read_tables(trial)
    assert "wireless.wireless-lans" in trial.read()


def test_first_object_stays_named_without_further_requests_until_it_is_gone(trial: Trial) -> None:
    server = LoggedServer("netbox")
    (site,) = server.create("dcim.sites", [{"name": "ams"}])
    without_log = trial.serve_source({"dcim.sites": server.read("dcim.sites"), "dcim.racks": []})
    trial.serve_kinds(kind("Site"))
    init(trial)
    trial.stack.enter_context(serve_rows(server))
    trial.environment["NETBOX_URL"] = server.url
    (trial.folder / "config.yml").write_text(trial.read().replace(without_log.url, server.url))
    assert not read_tables(trial)

    (rack,) = server.create("dcim.racks", [{"name": "r1"}])
    assert read_tables(trial) == "dcim.racks"
    server.requests.clear()
    server.update("dcim.sites", {"id": site, "name": "fra"})
    assert read_tables(trial) == "dcim.racks"
    assert not any("racks" in request.url.path for request in server.requests)
    assert read_tables(trial, "--full-extract") == "dcim.racks"

    server.delete("dcim.racks", {"id": rack})
    assert not read_tables(trial)


def test_first_row_of_a_file_is_named_if_a_kind_fits_even_with_an_older_lock(trial: Trial) -> None:
    files = {"devices.csv": "name\nsw1\n", "sites.csv": "name\n", "wishes.csv": "name\n"}
    for name, text in files.items():
        (trial.folder / name).write_text(text)
    trial.serve_kinds(kind("Device"), kind("Site"))
    init(trial, *CSV)
    lock = yaml.safe_load(trial.read("config.init.lock"))
    del lock["empty_endpoints"]
    (trial.folder / "config.init.lock").write_text(yaml.safe_dump(lock))
    init(trial, "--update")
    for name in ("sites.csv", "wishes.csv"):
        (trial.folder / name).write_text("name\nAMS\n")

    assert read_tables(trial) == "sites"


def test_column_is_watched_for_each_kind_of_an_endpoint(trial: Trial) -> None:
    device = row("dcim.devices", 1, "sw1")
    port = row("dcim.interfaces", 1, "eth0", device=device, type=choice("1000base-t"), tx_power=15)
    lag = row("dcim.interfaces", 2, "po1", device=device, type=choice("lag"), tx_power=None)
    trial.serve_source({"dcim.devices": [device], "dcim.interfaces": [port, lag]})
    parent = relationship("device", "AcmeDevice")
    trial.serve_kinds(kind("Device"), kind("Interface", parent), kind("Lag", parent))
    init(trial)
    assert not read_advice(trial)

    lag["tx_power"] = 9
    assert read_advice(trial) == "tx_power of dcim.interfaces ('sw1 / po1', id 2)"


def test_columns_of_a_file_are_named_if_they_have_a_field_and_the_user_has_not_decided(trial: Trial) -> None:
    sheet = trial.folder / "devices.csv"
    sheet.write_text("name,serial,note,password\nsw1,A1,,\n")
    trial.serve_kinds(kind("Device", *(attribute(name, optional=True) for name in ("serial", "memo", "cost_centre"))))
    init(trial, *CSV)
    config = yaml.safe_load(trial.read())
    config["schema_mapping"][0]["fields"][1:] = [{"name": "memo", "mapping": "note"}]
    (trial.folder / "config.yml").write_text(yaml.safe_dump(config))
    sheet.write_text("name,serial,note,Cost centre,password,token,mgmt.host,spare\nsw1,a,b,c,d,e,f,\n")

    assert read_advice(trial) == read_advice(trial, "doctor") == "Cost centre of devices ('sw1')"
    init(trial, "--update")
    assert not read_advice(trial, "doctor")


def test_without_an_extension_only_a_column_that_has_a_field_is_named(trial: Trial) -> None:
    (trial.folder / "devices.csv").write_text("name,owner,Notes\nsw1,,\n")
    trial.serve_kinds(kind("Device", attribute("serial", optional=True), attribute("comments", optional=True)))
    init(trial, *CSV, "--no-extension")
    (trial.folder / "devices.csv").write_text("name,owner,Notes,Serial,rank\nsw1,Kim,old,A1,1\n")

    assert read_advice(trial) == "Serial of devices ('sw1')"
    assert trial.list_creates("AcmeDevice") == {"sw1": {"comments": "old"}}  # Notes was mapped while it was empty.


def test_lock_without_columns_reveals_a_new_custom_field_after_an_update(trial: Trial) -> None:
    device = row("dcim.devices", 1, "sw1", custom_fields={})
    trial.serve_source({"dcim.devices": [device]})
    trial.serve_kinds(kind("Device"))
    init(trial)
    lock = yaml.safe_load(trial.read("config.init.lock")) | {"custom_fields": {"rank": ["dcim.device"]}}
    del lock["columns"]
    (trial.folder / "config.init.lock").write_text(yaml.safe_dump(lock))
    trial.run("init", "--update")
    device["custom_fields"] = {"owner": "Kim", "spare": None}

    assert read_advice(trial) == "custom_fields.owner of dcim.devices ('sw1', id 1)"
