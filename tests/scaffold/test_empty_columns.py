"""The advice to run ``init --update`` once a column that was empty or absent has a value."""

from __future__ import annotations

from pathlib import Path

import pytest
import yaml

from tests.scaffold.conftest import Trial, choice, kind, row
from tests.support.plans.lab_schema import attribute, relationship
from tests.support.servers.logged_source import LoggedServer
from tests.support.servers.rest_source import serve_rows

pytestmark = pytest.mark.slow

CSV = ("--source", "csv", "--source-setting", "directory=.")


@pytest.fixture(autouse=True)
def _use_ledger(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)


def init(trial: Trial, *options: str) -> None:
    trial.run("init", *options)
    if (trial.folder / "schema-extension.yml").exists():
        trial.load_extension()


def read_advice(trial: Trial, command: str = "plan") -> str:
    """Return the columns for which a command names ``init --update``."""
    output = " ".join(trial.run(command, "--config-file", "config.yml").split())
    columns = output.partition("now have values are not mapped: ")[2].partition(". Add them")[0]
    assert ("init --update" in output) == bool(columns)
    return columns


@pytest.mark.parametrize("source", ["netbox", "nautobot"])
def test_empty_column_of_a_server_is_named_until_the_update(trial: Trial, source: str) -> None:
    device = row("dcim.devices", 1, "sw1", serial="", comments="", last_updated=None)
    trial.serve_source({"dcim.devices": [device]}, source)
    trial.serve_kinds(kind("Device"))
    init(trial, "--source", source)
    assert not read_advice(trial)

    device |= {"serial": "A1", "last_updated": "2026-01-01"}
    assert read_advice(trial) == read_advice(trial, "doctor") == "serial of dcim.devices (such as 'sw1', id 1)"
    init(trial, "--update")
    assert not read_advice(trial)
    assert trial.list_creates("AcmeDevice")["sw1"]["serial"] == "A1"


def test_column_stays_named_until_a_full_read_finds_it_empty(trial: Trial) -> None:
    server = LoggedServer("netbox")
    first, second = server.create("dcim.sites", [{"name": name, "facility": ""} for name in ("ams", "fra")])
    without_log = trial.serve_source({"dcim.sites": server.read("dcim.sites")})  # Only this one lists its endpoints.
    trial.serve_kinds(kind("Site"))
    init(trial)
    trial.stack.enter_context(serve_rows(server))
    trial.environment["NETBOX_URL"] = server.url
    (trial.folder / "config.yml").write_text(trial.read().replace(without_log.url, server.url))
    assert not read_advice(trial)

    server.update("dcim.sites", {"id": first, "facility": "AM7"})
    assert read_advice(trial) == "facility of dcim.sites (such as 'ams', id 1)"
    for name in ("fra2", "fra3"):
        server.update("dcim.sites", {"id": second, "name": name})
        assert read_advice(trial) == "facility of dcim.sites (such as 'ams', id 1)"

    server.update("dcim.sites", {"id": first, "facility": ""})
    assert read_advice(trial)  # Another row may have a value, for all that an incremental read knows.
    assert "facility" not in trial.run("plan", "--config-file", "config.yml", "--full-extract")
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
    port = row("dcim.interfaces", 1, "eth0", device=device, type=choice("1000base-t"), mtu=1500)
    lag = row("dcim.interfaces", 2, "po1", device=device, type=choice("lag"), mtu=None)
    trial.serve_source({"dcim.devices": [device], "dcim.interfaces": [port, lag]})
    parent = relationship("device", "AcmeDevice")
    trial.serve_kinds(kind("Device"), kind("Interface", parent), kind("Lag", parent))
    init(trial)
    assert not read_advice(trial)

    lag["mtu"] = 9000
    assert read_advice(trial) == "mtu of dcim.interfaces (such as 'sw1 / po1', id 2)"


def test_columns_of_a_file_are_named_if_they_have_a_field_and_the_user_has_not_decided(trial: Trial) -> None:
    sheet = trial.folder / "devices.csv"
    sheet.write_text("name,serial,note,Cost centre,password\nsw1,A1,,,\n")
    trial.serve_kinds(kind("Device", *(attribute(name, optional=True) for name in ("serial", "memo", "cost_centre"))))
    init(trial, *CSV)
    config = yaml.safe_load(trial.read())
    config["schema_mapping"][0]["fields"][1:] = [{"name": "memo", "mapping": "note"}]
    (trial.folder / "config.yml").write_text(yaml.safe_dump(config))
    sheet.write_text("name,serial,note,Cost centre,password,token,mgmt.host,spare\nsw1,a,b,c,d,e,f,\n")

    assert read_advice(trial) == read_advice(trial, "doctor") == "Cost centre of devices (such as 'sw1')"
    init(trial, "--update")
    assert not read_advice(trial, "doctor")


def test_without_an_extension_only_a_column_that_has_a_field_is_named(trial: Trial) -> None:
    (trial.folder / "devices.csv").write_text("name,owner,Notes\nsw1,,\n")
    trial.serve_kinds(kind("Device", attribute("serial", optional=True), attribute("comments", optional=True)))
    init(trial, *CSV, "--no-extension")
    (trial.folder / "devices.csv").write_text("name,owner,Notes,Serial,rank\nsw1,Kim,old,A1,1\n")

    assert read_advice(trial) == "Notes, Serial of devices (such as 'sw1')"


def test_lock_of_an_earlier_release_still_reveals_a_new_custom_field(trial: Trial) -> None:
    device = row("dcim.devices", 1, "sw1", custom_fields={})
    trial.serve_source({"dcim.devices": [device]})
    trial.serve_kinds(kind("Device"))
    init(trial)
    lock = yaml.safe_load(trial.read("config.init.lock")) | {"custom_fields": {"rank": ["dcim.device"]}}
    del lock["columns"]
    (trial.folder / "config.init.lock").write_text(yaml.safe_dump(lock))
    device["custom_fields"] = {"rank": 1, "owner": "Kim", "spare": None}

    assert read_advice(trial) == "custom_fields.owner of dcim.devices (such as 'sw1', id 1)"
