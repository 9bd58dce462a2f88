"""Contacts and the tables of plug-ins, which ``init`` maps only on request."""

import shlex
from pathlib import Path

import pytest
import yaml

from tests.support.harness.scaffold import Trial
from tests.support.plans.acme_schema import kind
from tests.support.plans.netbox_rows import Row, choice, row

pytestmark = pytest.mark.slow

BACKUPS = "plugins.golden-config.backups"
CONTACTS = {"netbox": "tenancy.contacts", "nautobot": "extras.contacts"}
SW1 = row("dcim.devices", 1, "sw1")


@pytest.fixture(autouse=True)
def _use_ledger(trial: Trial, cli_database: Path) -> None:
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)


def serve(trial: Trial, source: str = "netbox") -> None:
    dana = row(CONTACTS[source], 1, "Dana Quill", phone="+1 555 0100")
    rows: dict[str, list[Row]] = {
        "dcim.devices": [SW1],
        CONTACTS[source]: [dana],
        BACKUPS: [row(BACKUPS, 1, "backup", device=SW1, text="tacacs-server key hunter2")],
    }
    if source == "netbox":
        link = {"type": choice("object"), "object_types": ["dcim.device"], "related_object_type": "tenancy.contact"}
        rows["extras.custom-fields"] = [row("extras.custom-fields", 1, "keeper", **link)]
        rows["dcim.devices"] = [SW1 | {"custom_fields": {"keeper": dana}}]
    else:  # Nautobot has no slugs, so init would map them like any unknown column.
        rows = {endpoint: [item | {"slug": None} for item in items] for endpoint, items in rows.items()}
    trial.serve_source(rows, source)
    trial.serve_kinds(kind("Device"))


def run(trial: Trial, *arguments: str, code: int = 0) -> str:
    return " ".join(trial.run(*arguments, code=code).split())


def list_endpoints(trial: Trial) -> set[str]:
    return {entry["mapping"] for entry in yaml.safe_load(trial.read())["schema_mapping"]}


@pytest.mark.parametrize("source", ["netbox", "nautobot"])
def test_contacts_and_backups_stay_out_until_the_printed_command_adds_one(trial: Trial, source: str) -> None:
    serve(trial, source)
    output = trial.run("init", "--source", source)
    text = " ".join(output.split())

    assert "1 of 1 object will arrive" in text
    offer = text.partition("only on request, and not counted: ")[2].partition(". ")[0]
    assert set(offer.split(", ")) == {f"{BACKUPS} (1)", f"{CONTACTS[source]} (1)"}
    assert "the ledger keeps every synced value permanently" in text
    assert trial.list_creates("AcmeDevice") == {"sw1": {}}  # Not even the contact's name arrives.
    assert list_endpoints(trial) == {"dcim.devices"}

    (command,) = [line for line in output.splitlines() if "--add" in line]
    assert f"not counted: {BACKUPS} (1)." in run(trial, *shlex.split(command)[1:])
    trial.load_extension()
    assert list_endpoints(trial) == {"dcim.devices", CONTACTS[source]}
    assert trial.list_creates("TenancyContact") == {"Dana Quill": {"phone": "+1 555 0100"}}
    if source == "netbox":
        assert trial.list_creates("AcmeDevice") == {"sw1": {"keeper": "Dana Quill"}}


def test_table_at_two_addresses_is_offered_once(trial: Trial) -> None:
    sessions = [row("plugins.bgp.session", 1, "to-isp")]
    rows = {"plugins.bgp.bgpsession": sessions, "plugins.bgp.session": sessions}
    trial.serve_source({"dcim.devices": [SW1], "plugins.bgp.policy": [row("plugins.bgp.policy", 1, "in")], **rows})
    trial.serve_kinds(kind("Device"))

    assert "not counted: plugins.bgp.policy (1), plugins.bgp.session (1)." in run(trial, "init")
    assert "not counted: plugins.bgp.policy (1)." in run(trial, "init", "--update", "--add", "plugins.bgp.session")


def test_request_must_name_an_offered_table(trial: Trial) -> None:
    serve(trial)

    assert "did you mean tenancy.contacts" in run(trial, "init", "--add", "tenancy.contact", code=64)
    assert "--pair tenancy.contacts=KIND" in run(trial, "init", "--add", "tenancy.contacts=name", code=64)


@pytest.mark.long
def test_earlier_mapping_keeps_its_entries_and_doctor_notes_them(trial: Trial) -> None:
    serve(trial)
    trial.run("init", "--add", BACKUPS, "--pair", "tenancy.contacts=new")
    trial.load_extension()
    lock = yaml.safe_load(trial.read("config.init.lock")) | {"added": {}, "pairs": {}, "maps_empty_columns": False}
    (trial.folder / "config.init.lock").write_text(yaml.safe_dump(lock))

    assert "Nothing is new." in run(trial, "init", "--update")
    output = run(trial, "doctor", "netbox")
    assert "3 of 3 objects will arrive" in output
    assert f"warn The mapping includes {BACKUPS}, tenancy.contacts, which `init` leaves out by default." in output

    trial.run(*shlex.split(output.partition("To keep the tables, run `")[2].partition("`")[0]))
    assert f"ok The mapping includes {BACKUPS}, tenancy.contacts" in run(trial, "doctor", "netbox")


def test_removed_table_stays_away_until_it_is_requested_again(trial: Trial) -> None:
    serve(trial)
    trial.run("init", "--add", BACKUPS)
    config = yaml.safe_load(trial.read())
    config["schema_mapping"] = [entry for entry in config["schema_mapping"] if entry["mapping"] != BACKUPS]
    (trial.folder / "config.yml").write_text(yaml.safe_dump(config))

    trial.run("init", "--update")
    assert list_endpoints(trial) == {"dcim.devices"}
    trial.run("init", "--update", "--add", BACKUPS)
    assert list_endpoints(trial) == {"dcim.devices", BACKUPS}
