"""The files, errors and report of ``init``, and the same report in ``doctor``."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import httpx
import pytest
import yaml

from ledger.core.errors import ConfigurationError
from ledger.infrahub.gateway import open_gateway
from ledger.infrahub.server import check_schema_file
from ledger.infrahub.settings import InfrahubSettings
from tests.support.harness.scaffold import Trial
from tests.support.plans.acme_schema import dropdown, kind
from tests.support.plans.lab_schema import attribute, relationship
from tests.support.plans.netbox_rows import choice, row
from tests.support.servers.rest_source import RestServer

AMS = row("dcim.sites", 1, "AMS")


@pytest.mark.parametrize("name", ["config.yml", "schema-extension.yml"])
def test_existing_file_is_never_overwritten(trial: Trial, name: str) -> None:
    trial.serve_source({"dcim.sites": [AMS], "tenancy.tenants": [row("tenancy.tenants", 1, "Retail")]})
    trial.serve_kinds(kind("Site"))
    (trial.folder / name).write_text("mine")
    assert f"{name} already exists" in trial.run("init", "--config-file", "config.yml", code=1)
    assert [(path.name, path.read_text()) for path in trial.folder.glob("*.yml")] == [(name, "mine")]


def test_extension_of_an_earlier_run_may_stay_if_it_is_the_same(trial: Trial) -> None:
    trial.serve_source({"tenancy.tenants": [row("tenancy.tenants", 1, "Retail")]})
    trial.serve_kinds(kind("Site"))
    trial.run("init")
    first = trial.read()
    (trial.folder / "config.yml").unlink()
    trial.run("init")
    assert trial.read() == first


def test_progress_is_shown_without_a_terminal(trial: Trial, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ledger.cli.output.LINE_INTERVAL", 0)
    trial.serve_source({"dcim.sites": [AMS]})
    trial.serve_kinds(kind("Site"))
    output = trial.run("init")
    assert "reading the source: 1 row" in output
    assert "1 rows" not in output


def test_file_that_cannot_be_written_is_named(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS]})
    trial.serve_kinds(kind("Site"))
    (trial.folder / "taken").touch()
    assert "Cannot write" in trial.run("init", "--config-file", "taken/config.yml", code=1)


def test_nautobot_behind_the_address_of_netbox_is_noticed(trial: Trial) -> None:
    trial.serve_source({"extras.statuses": []})
    trial.serve_kinds(kind("Site"))
    assert "use --source nautobot" in " ".join(trial.run("init", code=1).split())


def test_credential_is_not_written_to_the_file(trial: Trial) -> None:
    trial.serve_kinds(kind("Site"))
    output = trial.run("init", "--source-setting", "token=hunter2", code=64)
    assert "Set NETBOX_TOKEN" in output
    assert "hunter2" not in output


def test_endpoint_that_the_token_may_not_read_is_reported(trial: Trial, monkeypatch: pytest.MonkeyPatch) -> None:
    respond = RestServer.respond

    def forbid_racks(server: RestServer, request: httpx.Request) -> httpx.Response:
        return httpx.Response(403, json={}) if "racks" in request.url.path else respond(server, request)

    monkeypatch.setattr(RestServer, "respond", forbid_racks)
    trial.serve_source({"dcim.sites": [AMS], "dcim.racks": [row("dcim.racks", 1, "R1")]})
    trial.serve_kinds(kind("Site"), kind("Rack"))
    assert "Not counted: dcim.racks" in trial.run("init")
    assert "AcmeRack" not in trial.read()


def test_unreadable_endpoints_are_reported_by_cause(trial: Trial, monkeypatch: pytest.MonkeyPatch) -> None:
    respond = RestServer.respond
    statuses = {"devices": 403, "platforms": 404, "racks": 403}

    def fail(server: RestServer, request: httpx.Request) -> httpx.Response:
        status = statuses.get(Path(request.url.path).name)
        return httpx.Response(status) if status else respond(server, request)

    monkeypatch.setattr(RestServer, "respond", fail)
    trial.serve_source({"dcim.sites": [AMS]} | {f"dcim.{name}": [] for name in statuses})
    trial.serve_kinds(kind("Site"))
    output = " ".join(trial.run("init").split())

    assert re.search(r"Not counted: dcim.devices, dcim.racks. Cannot read \S+ HTTP 403", output)
    assert re.search(r"Not counted: dcim.platforms. Cannot read \S+ HTTP 404", output)


def test_long_list_of_unreadable_endpoints_is_shortened(trial: Trial, monkeypatch: pytest.MonkeyPatch) -> None:
    respond = RestServer.respond

    def forbid_parts(server: RestServer, request: httpx.Request) -> httpx.Response:
        return httpx.Response(403, json={}) if "parts" in request.url.path else respond(server, request)

    monkeypatch.setattr(RestServer, "respond", forbid_parts)
    trial.serve_source({"dcim.sites": [AMS]} | {f"dcim.parts{number:02}": [] for number in range(1, 14)})
    trial.serve_kinds(kind("Site"))

    assert "dcim.parts10 and 3 more. Cannot read" in " ".join(trial.run("init").split())


def test_invalid_rows_are_reported_and_the_next_command_skips_them(trial: Trial) -> None:
    sites = [AMS | {"status": choice("active")}, row("dcim.sites", 2, "FRA", status=choice("retired"))]
    trial.serve_source({"dcim.sites": sites})
    sandbox = trial.serve_kinds(kind("Site", dropdown("status", "active", default_value="active")))
    sandbox.store.create_branch("day-one")
    output = trial.run("init", "--no-extension", "--branch", "day-one")

    assert "1 of 2 objects will arrive (50%)" in output
    assert "retired" in output
    assert "apply-ledger sync netbox --branch day-one --continue-on-error" in output


def test_next_command_goes_to_the_server_that_init_has_read(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS]})
    sandbox = trial.serve_kinds(kind("Site"))
    trial.environment["INFRAHUB_ADDRESS"] = "http://other.example"
    output = trial.run("init", "--no-extension", "--url", sandbox.url, "--config-file", "a.yml")

    assert f"env INFRAHUB_ADDRESS={sandbox.url} apply-ledger sync netbox\n" in output


def test_objects_that_may_be_created_again_under_another_name_are_reported(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS, row("dcim.sites", 2, "FRA")], "dcim.racks": []})
    store = trial.serve_kinds(kind("Site"), kind("Rack")).store
    for kind_name, name in (("AcmeSite", "AMS"), ("AcmeSite", "Frankfurt"), ("AcmeRack", "R1")):
        store.create(kind_name, {"name": name})

    assert "objects that match no row: AcmeSite (1)." in trial.run("init")


def test_object_arrives_without_its_optional_link_to_an_invalid_row(trial: Trial) -> None:
    invalid = row("dcim.sites", 2, "FRA", status=choice("retired"))
    sites = [AMS | {"status": choice("active")}, invalid]
    trial.serve_source({"dcim.sites": sites, "dcim.racks": [row("dcim.racks", 1, "R1", site=invalid)]})
    site = kind("Site", dropdown("status", "active", default_value="active"))
    trial.serve_kinds(site, kind("Rack", relationship("site", "AcmeSite")))
    output = " ".join(trial.run("init", "--no-extension").split())

    assert "2 of 3 objects will arrive" in output
    assert "1 object has a link" in output


def test_doctor_notices_a_new_custom_field_and_a_new_endpoint(trial: Trial) -> None:
    server = trial.serve_source({"dcim.sites": [AMS], "dcim.racks": []})
    trial.serve_kinds(kind("Site"))
    trial.run("init")
    server.rows["dcim.sites"] = [AMS | {"custom_fields": {"cost_center": "007", "unused": None}}]
    server.rows["dcim.racks"] = [row("dcim.racks", 1, "R1")]
    output = trial.run("doctor", "--config-file", "config.yml")

    assert "1 of 2 objects will arrive (50%)" in output
    assert "the mapping has no entry for them: dcim.racks (1)" in output
    assert "not mapped: dcim.sites: custom_fields.cost_center (1)." in output


def test_doctor_counts_each_row_once_if_entries_query_one_endpoint(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS, row("dcim.sites", 2, "FRA", asn=1), row("dcim.sites", 3, "LON")]})
    trial.serve_kinds(kind("Site"), kind("Office"))
    trial.run("init", "--no-extension")
    config = yaml.safe_load(trial.read())
    (sites,) = config["schema_mapping"]
    config["schema_mapping"] = [
        sites | {"mapping": "dcim.sites?id__gt=1"},
        sites | {"mapping": "dcim.sites?id__gt=2", "name": "AcmeOffice"},
    ]
    (trial.folder / "config.yml").write_text(yaml.safe_dump(config))
    output = trial.run("doctor", "--config-file", "config.yml")

    assert "2 of 3 objects will arrive" in output
    assert "query excludes them: dcim.sites (1)" in output
    assert "dcim.sites: asn" in output


def test_csv_is_matched_by_name_and_type(trial: Trial) -> None:
    (trial.folder / "data").mkdir()
    lines = ["Hostname,Serial Number,site,ports,mtu,status", "sw1,007,AMS,48,jumbo,Active", "sw2,008,AMS,,large,"]
    (trial.folder / "data/devices.csv").write_text("\n".join(lines))
    (trial.folder / "data/invoices.csv").write_text("number\n1\n")
    numbers = [attribute(name, "Number", optional=True) for name in ("ports", "mtu")]
    device = kind(
        "Device", attribute("serial"), *numbers, dropdown("status", "active"), relationship("site", "AcmeSite")
    )
    trial.serve_kinds(kind("Site"), device)
    output = trial.run("init", "--no-extension", "--source", "csv", "--source-setting", "directory=data")

    assert trial.list_creates("AcmeDevice") == {
        "sw1": {"serial": "007", "ports": 48, "status": "active", "site": "AMS"},
        "sw2": {"serial": "008", "site": "AMS"},
    }
    assert "invoices (1)" in output
    assert "not mapped: its values do not suit mtu" in output


def test_json_lines_refer_to_each_other_by_id(trial: Trial) -> None:
    (trial.folder / "sites.jsonl").write_text('{"id": 7, "name": "AMS"}\n')
    (trial.folder / "devices.jsonl").write_text('{"id": 1, "name": "sw1", "site": {"id": 7}, "serial": 5}\n')
    trial.serve_kinds(kind("Site"), kind("Device", attribute("serial"), relationship("site", "AcmeSite")))
    trial.run("init", "--source", "jsonl", "--source-setting", "directory=.", "--config-file", "sub/config.yml")
    assert "directory: ..\n" in trial.read("sub/config.yml")

    trial.run("init", "--source", "jsonl", "--source-setting", "directory=.")
    assert trial.list_creates("AcmeDevice") == {"sw1": {"serial": "5", "site": "AMS"}}


def test_column_that_some_json_lines_lack_is_converted(trial: Trial) -> None:
    (trial.folder / "devices.jsonl").write_text('{"name": "sw1", "serial": 5, "status": "Up"}\n{"name": "sw2"}\n')
    trial.serve_kinds(kind("Device", attribute("serial", optional=True), dropdown("status", "up")))
    trial.run("init", "--source", "jsonl", "--source-setting", "directory=.")

    assert trial.list_creates("AcmeDevice") == {"sw1": {"serial": "5", "status": "up"}, "sw2": {}}


def test_name_of_a_rack_is_completed_by_the_site_of_the_row(trial: Trial) -> None:
    (trial.folder / "racks.csv").write_text("site,name\nAMS,R1\nFRA,R1\n")
    (trial.folder / "devices.csv").write_text("name,site,rack\nsw1,FRA,R1\nsw2,AMS,\n")
    site = relationship("site", "AcmeSite", optional=False)
    rack = kind("Rack", site, key=("site__name__value", "name__value"))
    trial.serve_kinds(kind("Site"), rack, kind("Device", relationship("rack", "AcmeRack")))
    trial.run("init", "--no-extension", "--source", "csv", "--source-setting", "directory=.")

    [link] = [
        link for operation in trial.plan() if operation.kind == "AcmeDevice" for link in operation.relationships or ()
    ]
    assert "FRA" in str(link.peers)


async def check(status: int, body: Mapping[str, Any]) -> bool:
    transport = httpx.MockTransport(lambda _: httpx.Response(status, json=body))
    settings = InfrahubSettings(url="http://infrahub.example.com", branch="main")
    async with open_gateway(settings, factory=lambda: transport) as gateway:
        return await check_schema_file(gateway, {"version": "1.0"})


@pytest.mark.slow
async def test_schema_check_tells_acceptance_from_refusal_and_from_no_answer() -> None:
    assert await check(202, {"diff": {}})
    assert not await check(403, {"errors": [{"message": "Forbidden"}]})
    assert not await check(503, {"errors": [{"message": "Unable to connect to the database"}]})
    with pytest.raises(ConfigurationError, match="name is reserved"):
        await check(422, {"data": None, "errors": [{"message": "name is reserved", "extensions": {"code": 422}}]})


def test_config_contexts_are_listed_beside_the_percentage_without_their_values(trial: Trial) -> None:
    context = row("extras.config-contexts", 1, "time", data={"ntp": "198.51.100.1"})
    device = row("dcim.devices", 1, "sw1", local_context_data={"peer": "198.51.100.2"})
    trial.serve_source({"extras.config-contexts": [context], "dcim.devices": [device]})
    trial.serve_kinds(kind("Device"))
    output = trial.run("init")

    assert "%).\n  Left out on purpose, and not counted: extras.config-contexts (1), local_context_data (1)." in output
    assert "198.51.100" not in output
