"""``init --update`` on the next day, and the messages of a sync that lead to it."""

from pathlib import Path
from unittest.mock import AsyncMock

import httpx
import pytest
import yaml

from ledger.infrahub.reader import InfrahubReader
from ledger.plan.files import DurableFile
from producers.scaffold.schema import Schema
from tests.support.harness.scaffold import Trial, read_values
from tests.support.plans.acme_schema import dropdown, kind
from tests.support.plans.lab_schema import attribute, relationship
from tests.support.plans.netbox_rows import Row, choice, row
from tests.support.proxies.tls import serve_tls, write_certificates
from tests.support.servers.rest_source import RestServer

pytestmark = pytest.mark.slow

FILES = ("config.yml", "schema-extension.yml", "config.init.lock")
UPDATE = ("init", "--update")
DOCTOR = ("doctor", "--config-file", "config.yml")
PLAN = ("plan", "--config-file", "config.yml")
AMS = row("dcim.sites", 1, "AMS")
RETAIL = row("tenancy.tenants", 1, "Retail")


def start(trial: Trial, *options: str) -> dict[str, list[Row]]:
    """Run ``init`` on the first day, and return the rows of the source."""
    role = row("dcim.device-roles", 1, "ToR-Switch")
    rows = {
        "dcim.sites": [AMS],
        "dcim.device-roles": [role],
        "dcim.devices": [row("dcim.devices", 1, "sw1", site=AMS, role=role, description="", custom_fields={})],
        "tenancy.tenants": [],
        "extras.custom-fields": [],
    }
    add_custom_field(rows, "rank")
    server = trial.serve_source(rows)
    device = kind("Device", dropdown("role", "tor_switch", "spine_switch"), relationship("site", "AcmeSite"))
    trial.serve_kinds(kind("Site", dropdown("status", "active")), device)
    trial.run("init", *options)
    return server.rows


def add_device(rows: dict[str, list[Row]], role_name: str, **columns: object) -> None:
    number = len(rows["dcim.devices"]) + 1
    role = row("dcim.device-roles", number, role_name)
    rows["dcim.device-roles"].append(role)
    rows["dcim.devices"].append(
        rows["dcim.devices"][0] | row("dcim.devices", number, f"sw{number}", role=role, **columns)
    )


def add_custom_field(rows: dict[str, list[Row]], name: str) -> None:
    number = len(rows["extras.custom-fields"]) + 1
    definition = row("extras.custom-fields", number, name, type=choice("text"), object_types=["dcim.device"])
    rows["extras.custom-fields"].append(definition)
    for device in rows["dcim.devices"]:
        device["custom_fields"] = device["custom_fields"] | {name: "x"}


def add_tenant(rows: dict[str, list[Row]]) -> None:
    rows["tenancy.tenants"].append(RETAIL)
    for device in rows["dcim.devices"]:
        device["tenant"] = RETAIL


def edit(trial: Trial, old: str, new: str, name: str = "config.yml") -> None:
    assert old in trial.read(name)
    (trial.folder / name).write_text(trial.read(name).replace(old, new))


def read_files(trial: Trial) -> dict[str, str]:
    return {name: trial.read(name) for name in FILES if (trial.folder / name).exists()}


def require_no_change(trial: Trial) -> None:
    before = read_files(trial)
    assert "Nothing is new." in trial.run(*UPDATE)
    assert read_files(trial) == before


def test_update_reads_files_that_were_saved_again_on_windows(trial: Trial) -> None:
    rows = start(trial)
    for name in FILES:
        (trial.folder / name).write_text(trial.read(name), encoding="utf-16", newline="\r\n")
    assert "Nothing is new." in trial.run(*UPDATE)

    add_custom_field(rows, "owner")
    trial.run(*UPDATE)

    assert b"{name: owner, mapping: custom_fields.owner}\r\n" in (trial.folder / "config.yml").read_bytes()


@pytest.mark.long
@pytest.mark.parametrize("is_loaded", [True, False], ids=["loaded", "not loaded"])
def test_update_adds_what_is_new_once_and_keeps_edits(trial: Trial, is_loaded: bool) -> None:
    rows = start(trial)
    if is_loaded:
        trial.load_extension()
    require_no_change(trial)
    edit(trial, "  - name: AcmeDevice\n", "  # Ask Kim first.\n  - name: AcmeDevice\n")
    edit(trial, "mapping: site, reference: AcmeSite}", "mapping: site.name, reference: AcmeSite}  # By name.")
    add_device(rows, "Spine-Switch")
    add_device(rows, "Firewall")
    add_custom_field(rows, "owner")
    add_tenant(rows)
    output = trial.run(*UPDATE)

    assert "+      - {name: owner, mapping: custom_fields.owner}" in output
    assert "--- schema-extension.yml" in output
    assert "next: infrahubctl schema load schema-extension.yml --wait 60" in output
    assert "  # Ask Kim first.\n  - name: AcmeDevice\n" in trial.read()
    assert "mapping: site.name, reference: AcmeSite}  # By name.\n" in trial.read()
    require_no_change(trial)
    trial.load_extension()
    require_no_change(trial)
    devices = trial.list_creates("AcmeDevice")
    assert [devices[name]["role"] for name in ("sw1", "sw2", "sw3")] == ["tor_switch", "spine_switch", "firewall"]
    assert (devices["sw1"]["owner"], devices["sw1"]["tenant"]) == ("x", "Retail")


@pytest.mark.long
def test_removed_entry_and_field_stay_away_and_nothing_new_refers_to_them(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    rows = start(trial)
    rows["tenancy.tenants"].append(RETAIL)
    add_custom_field(rows, "owner")
    trial.run(*UPDATE)
    config = yaml.safe_load(trial.read())
    config["schema_mapping"] = [entry for entry in config["schema_mapping"] if entry["mapping"] != "tenancy.tenants"]
    for entry in config["schema_mapping"]:
        entry["fields"] = [field for field in entry["fields"] if field["name"] != "owner"]
    (trial.folder / "config.yml").write_text(yaml.safe_dump(config))
    rows["dcim.devices"][0]["tenant"] = RETAIL
    trial.run(*UPDATE)
    trial.load_extension()
    require_no_change(trial)

    assert "tenancy.tenants" not in trial.read()
    assert "owner" not in trial.list_creates("AcmeDevice")["sw1"]
    assert "init --update" not in trial.run(*PLAN)


def test_update_remembers_the_options_and_needs_no_address_in_the_environment(trial: Trial) -> None:
    rows = start(trial, "--no-extension", "--pair", "dcim.sites=none")
    del trial.environment["NETBOX_URL"], trial.environment["INFRAHUB_ADDRESS"]
    add_device(rows, "Spine-Switch")
    add_custom_field(rows, "owner")
    trial.run(*UPDATE)

    assert "spine_switch" in trial.read()
    assert "dcim.sites" not in trial.read()
    assert not (trial.folder / "schema-extension.yml").exists()


def test_without_the_lock_a_field_stays_and_the_new_one_is_shown(trial: Trial) -> None:
    rows = start(trial)
    (trial.folder / "config.init.lock").unlink()
    edit(trial, "mapping: role.slug", "mapping: role.name")
    add_device(rows, "Spine-Switch")
    add_custom_field(rows, "owner")
    output = " ".join(trial.run(*UPDATE).split())

    assert "custom_fields.owner" in trial.read()
    assert 'spine-switch: "spine_switch"' in output
    assert "spine_switch" not in trial.read()


def test_no_file_changes_unless_all_can_be_written(trial: Trial, monkeypatch: pytest.MonkeyPatch) -> None:
    rows = start(trial)
    add_custom_field(rows, "owner")
    before = read_files(trial)

    def fail_for_lock(path: Path) -> DurableFile:
        return DurableFile(path / "missing" if path.suffix == ".lock" else path)

    monkeypatch.setattr("ledger.app.init.update.DurableFile", fail_for_lock)
    assert "Cannot write" in trial.run(*UPDATE, code=1)
    assert read_files(trial) == before
    assert not list(trial.folder.glob("*.tmp"))


def test_private_file_stays_private_and_its_token_is_not_shown(trial: Trial) -> None:
    rows = start(trial)
    config = yaml.safe_load(trial.read())
    config["destination"] = config.pop("destination")
    config["destination"]["settings"] = {"token": "hunter2"}
    (trial.folder / "config.yml").write_text(yaml.safe_dump(config, sort_keys=False, default_flow_style=None))
    (trial.folder / "config.yml").chmod(0o600)
    add_tenant(rows)
    output = trial.run(*UPDATE)

    assert "{token: ***}" in output
    assert (trial.folder / "config.yml").stat().st_mode & 0o777 == 0o600


def test_extension_that_is_not_loaded_is_one_error(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    start(trial)
    output = trial.run(*PLAN, code=3)

    assert output.count("error: ") == 1
    assert "error: Infrahub lacks a part of the schema extension." in output


@pytest.mark.long
def test_plan_names_each_next_step(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    update = "`apply-ledger init --update --config-file config.yml`"
    load = "`infrahubctl schema load schema-extension.yml --wait 60`"

    def plan(code: int) -> str:
        return " ".join(trial.run(*PLAN, code=code).split())

    rows = start(trial)
    trial.load_extension()
    add_device(rows, "Firewall")
    edit(trial, "      - {name: device_role, mapping: role, reference: DcimDeviceRole}\n", "")
    assert f"add the choice with {update}" in plan(3)
    trial.run(*UPDATE)
    assert load in plan(3)
    assert load in " ".join(trial.run("doctor", "--config-file", "config.yml").split())
    trial.load_extension()

    add_custom_field(rows, "owner")
    output = plan(0)
    assert "now have values are not mapped: custom_fields.owner of dcim.devices" in output
    assert f"Add them with {update}" in output
    trial.run(*UPDATE)
    assert load in plan(3)
    trial.load_extension()
    assert "init --update" not in plan(0)


@pytest.mark.long
def test_rest_of_a_sheet_syncs_until_the_extension_is_loaded(
    trial: Trial, cli_database: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    sheet = trial.folder / "devices.csv"
    sheet.write_text("Name,Serial\nsw1,A1\n")
    sandbox = trial.serve_kinds(kind("Device", attribute("serial", optional=True)))
    trial.run("init", "devices.csv", "--name", "cost-sheet")  # `status` finds a name on any destination of the ledger.
    sheet.write_text("Name,Serial,Cost centre\nsw1,A1,CC-1\nsw2,A2,\n")
    trial.run(*UPDATE, "--add", "Cost centre")
    trial.run("sync", "--config-file", "config.yml", "--continue-on-error", "--yes")

    assert read_values(sandbox, "AcmeDevice", "serial") == {"sw1": "A1", "sw2": "A2"}
    status = " ".join(trial.run("status", "cost-sheet").split())
    assert "Not synced yet: AcmeDevice.cost_centre." in status
    assert "infrahubctl schema load schema-extension.yml" in status

    checks = " ".join(trial.run(*DOCTOR).split())
    assert "Not synced yet: AcmeDevice.cost_centre." in checks
    assert "2 of 2 objects will arrive" in checks
    assert "Map the values" not in checks

    # Only the ledger knows that a field has been removed from Infrahub, and so cannot wait.
    extension = trial.folder / "schema-extension.yml"
    document = yaml.safe_load(extension.read_text())
    document["extensions"]["nodes"][0]["attributes"].append({"name": "serial", "kind": "Text", "optional": True})
    extension.write_text(yaml.safe_dump(document))
    without_serial = Schema({"nodes": [kind("Device")], "generics": []}).parsed
    monkeypatch.setattr(InfrahubReader, "schema", AsyncMock(return_value=without_serial))
    assert "FAIL  Infrahub lacks a part of the schema extension." in trial.run(*DOCTOR, code=1)

    del trial.environment["APPLY_LEDGER_DATA_DIR"]
    output = " ".join(trial.run(*DOCTOR).split())
    assert "Not synced yet: AcmeDevice.serial, AcmeDevice.cost_centre." in output
    assert not (trial.folder / "ledger").exists()


def test_row_that_needs_a_relaxed_link_names_the_extension(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    trial.serve_source({"tenancy.tenants": [RETAIL], "dcim.devices": [row("dcim.devices", 1, "sw1", tenant=None)]})
    trial.serve_kinds(kind("Tenant"), kind("Device", relationship("tenant", "AcmeTenant", optional=False)))
    trial.run("init")

    assert "infrahubctl schema load" in " ".join(trial.run(*PLAN, code=3).split())


def test_entries_for_peers_and_nested_rows_stay_as_they_are(trial: Trial) -> None:
    devices = trial.folder / "devices.jsonl"
    devices.write_text('{"name": "sw1", "members": [{"name": "sw1b"}]}\n')
    trial.serve_kinds(kind("Site"), kind("Device", attribute("serial", optional=True)))
    trial.run("init", "--no-extension", "--source", "jsonl", "--source-setting", "directory=.")
    own = "  - {name: AcmeSite, identifiers: [name]}\n  - name: AcmeDevice\n    mapping: devices\n"
    own += "    for_each: members\n    identifiers: [name]\n    fields:\n      - {name: name, mapping: name}\n"
    edit(trial, "schema_mapping:\n", f"order: [AcmeDevice]\nschema_mapping:\n{own}")
    devices.write_text('{"name": "sw1", "serial": "A1", "members": [{"name": "sw1b", "serial": "B1"}]}\n')
    (trial.folder / "sites.jsonl").write_text('{"name": "AMS"}\n')
    output = trial.run(*UPDATE)

    assert "sites is left out, because the mapping entry for AcmeSite is only used to look up linked objects." in output
    assert f"order: [AcmeDevice]\nschema_mapping:\n{own}" in trial.read()
    assert trial.list_creates("AcmeDevice") == {"sw1": {"serial": "A1"}, "sw1b": {}}


def test_unreadable_endpoint_stops_the_update_if_it_is_mapped(trial: Trial, monkeypatch: pytest.MonkeyPatch) -> None:
    start(trial)
    respond, forbidden = RestServer.respond, ["tenants"]

    def forbid(server: RestServer, request: httpx.Request) -> httpx.Response:
        is_forbidden = any(name in request.url.path for name in forbidden)
        return httpx.Response(403, json={}) if is_forbidden else respond(server, request)

    monkeypatch.setattr(RestServer, "respond", forbid)
    assert "Not counted: tenancy.tenants" in trial.run(*UPDATE)
    forbidden.append("sites")
    assert "dcim/sites" in trial.run(*UPDATE, code=3)


def test_item_of_the_extension_without_a_name_is_refused(trial: Trial) -> None:
    start(trial)
    edit(trial, "- {name: rank, kind: Text, optional: true}", "- rank", "schema-extension.yml")
    assert "extensions.nodes.AcmeDevice.attributes is not a list of items" in trial.run(*UPDATE, code=1)


def test_connection_settings_of_init_serve_the_update_and_each_request(trial: Trial) -> None:
    write_certificates(trial.folder)
    server = trial.serve_source({"dcim.sites": [AMS]})
    trial.serve_kinds(kind("Site"))
    settings = ["ca_file=ca.pem", "cert_file=client.pem", "key_file=client.key"]
    with serve_tls(server.url, trial.folder) as url:
        trial.environment["NETBOX_URL"] = url
        trial.run("init", "--config-file", "etc/config.yml", *(f"--source-setting={item}" for item in settings))
        trial.run(*UPDATE, "--config-file", "etc/config.yml")

    # A description that cannot be fetched is no error, so only the server can tell.
    assert [request.url.path for request in server.requests].count("/api/schema/") == 2


def test_update_relaxes_a_link_only_for_a_row_that_lacks_it(trial: Trial) -> None:
    device = row("dcim.devices", 1, "sw1", tenant=RETAIL)
    server = trial.serve_source({"tenancy.tenants": [RETAIL], "dcim.devices": [device]})
    trial.serve_kinds(kind("Tenant"), kind("Device", relationship("tenant", "AcmeTenant", optional=False)))
    trial.run("init")
    server.rows.update({"tenancy.tenants": [], "dcim.devices": []})
    assert "Nothing is new." in trial.run(*UPDATE)

    server.rows.update({"tenancy.tenants": [RETAIL], "dcim.devices": [device | {"tenant": None}]})
    assert "Made optional" in trial.run(*UPDATE)
