"""A value that seems to hold a password is left out, and the rest of its row syncs."""

from pathlib import Path
from typing import Any

import pytest

from ledger.core.labelled_passwords import has_password, mask_passwords
from ledger.core.schema import parse_schema
from producers.config.secret_names import holds_secret
from producers.errors import PlanRefusedError
from producers.planner.result import Plan
from tests.support.fakes.reader import FakeDestination
from tests.support.harness.cli import SYNC, CommandLine
from tests.support.harness.lab import BY_NAME, NAME, Lab
from tests.support.plans.planning import entry, mapped, operations, plan, write_config
from tests.support.plans.sandbox_schema import attribute, kind

pytestmark = pytest.mark.rules("G12")

SECRET = "Vx7-made-up-41"
NOTE = f"iLO password: {SECRET}"


def is_stored(folder: Path) -> bool:
    """Return whether the secret is in a file below a folder, apart from the source's own rows."""
    files = [path for path in folder.rglob("*") if path.is_file() and path.parent.name not in ("rows", "data")]
    return any(SECRET.encode() in path.read_bytes() for path in files)


async def plan_tag(folder: Path, row: dict[str, Any], **settings: Any) -> Plan:
    tags = entry("BuiltinTag", "tags", ["name"], mapped("name"), mapped("description") | settings)
    return await plan(write_config(folder, {"tags": [{"name": "a", **row}]}, [tags]), FakeDestination(), folder)


@pytest.mark.parametrize(
    "template",
    [
        "iLO password: {}",
        "PASSWORD={}",
        "iLO PW: {}",
        "root_pw={}",
        "SNMP community: {}",
        "snmpv2c RO community string = {}",
        "rootPassword = '{}'.",
        "user admin, pwd:{}, port 22",
        "**Password:** `{}`",
        "Password (root): {}",
        "password for admin: admin/{}",
        "Wi-Fi pre-shared key: {}",
        "Secret:\nPassword:\r\n{}",
        "password: see below\npsk: {}",
        '{{"passphrase": "{}", broken',
        "https://ilo.example/login?password={}",
    ],
)
def test_labelled_password_is_found_and_masked(template: str) -> None:
    text = template.format(SECRET)
    assert has_password(text)
    assert SECRET not in mask_passwords(text, "***")


@pytest.mark.parametrize(
    "text",
    [
        "The password is in the vault",
        "Password: stored in vault 7",
        "secret: rotated",
        "psk: ********",
        "password: https://vault.example/v1/sw",
        "password: network/oslo/sw1.",
        "password: vault:sw1-ilo",
        "password: CHG-12345",
        "password: (INC0012345)",
        "password: <password1>",
        "password: ${SW1_PASSWORD}",
        "password: {{sw1_password}}",
        "password: 2026-01-05",
        "password: 05-Jan-2026",
        "Password changed: 5Jan2026",
        "Secretary: room12b",
        "BGP community: AS65000-100",
        "ethpw: circuit100",
    ],
)
def test_note_about_a_password_is_no_password(text: str) -> None:
    assert not has_password(text)


@pytest.mark.parametrize("piece", ["psk=", "psk=1", "password ", "psk:/", "psk (", " "])
def test_hostile_text_is_searched_to_its_end(piece: str) -> None:
    """A search in quadratic time would take hours."""
    assert SECRET not in mask_passwords(f"psk{piece * 30_000} {NOTE}", "***")


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        ({"bmc": [{"password": "sesame"}]}, True),
        ('{"password": "sesame"}', True),
        ({"pin": 4711}, True),
        ({"notes": [NOTE]}, True),
        ({"tacacs": {"key": SECRET}}, True),
        ({"snmp": {"community": "sesame"}}, True),
        ({"macro": "{$SNMP_COMMUNITY}", "value": "sesame"}, True),
        ({"sort_key": "name", "password": "sesame"}, True),
        ({"sort_key": "name", "key": "owner"}, False),
        ({"password": None, "token": "", "has_password": True, "secrets": []}, False),
        ({"password": "{{ vault_password }}", "password_min_length": 12}, False),
        ({"bgp": {"community": "gold"}}, False),
    ],
)
def test_json_holds_a_secret_only_if_the_value_fits_the_key(value: Any, expected: bool) -> None:
    assert holds_secret(value, "context") is expected


@pytest.mark.parametrize("text", [NOTE, f'{{"api_token": "{SECRET}"}}'])
async def test_only_the_value_is_left_out(tmp_path: Path, text: str) -> None:
    run = await plan_tag(tmp_path, {"description": text})

    assert operations(run)[0].payload == {"name": "a"}
    assert run.warnings[0].startswith("BuiltinTag.description is not synced from tags row 1")
    assert not is_stored(tmp_path)


async def test_refuse_secrets_false_ends_the_check(tmp_path: Path) -> None:
    run = await plan_tag(tmp_path, {"description": NOTE}, refuse_secrets=False)

    assert operations(run)[0].payload == {"name": "a", "description": NOTE}
    assert not run.warnings


@pytest.mark.parametrize(
    ("row", "settings"),
    [
        ({"description": NOTE}, {"refuse_secrets": True}),
        ({"description": f'{{"password": "{SECRET}"}}'}, {"refuse_secrets": True}),
        ({"name": NOTE}, {}),
        ({"name": NOTE, "id": NOTE}, {}),
    ],
)
async def test_row_fails_if_the_field_refuses_secrets_or_identifies_it(
    tmp_path: Path, row: dict[str, Any], settings: dict[str, Any]
) -> None:
    with pytest.raises(PlanRefusedError) as refusal:
        await plan_tag(tmp_path, row, **settings)

    [finding] = refusal.value.findings
    assert "refuse_secrets" in finding.next_action
    assert SECRET not in finding.model_dump_json()
    assert not is_stored(tmp_path)


async def test_new_object_that_needs_the_value_says_why_it_is_missing(tmp_path: Path) -> None:
    host = kind("Host", [NAME, attribute("note", optional=False)], hfid=BY_NAME)
    destination = FakeDestination(parse_schema({"main": "hosts", "nodes": [host], "generics": []}), namespaces=())
    hosts = entry("LabHost", "hosts", ["name"], mapped("name"), mapped("note"))
    loaded = write_config(tmp_path, {"hosts": [{"name": "h", "note": NOTE}]}, [hosts])

    with pytest.raises(PlanRefusedError) as refusal:
        await plan(loaded, destination, tmp_path)

    assert "seems to hold a password" in refusal.value.findings[0].next_action


@pytest.mark.slow
async def test_links_stay_if_a_peer_is_named_by_a_password(lab: Lab) -> None:
    await lab.sync("a", {"Tag": {"t": {}}, "Host": {"h": {"tags": ["t"], "mtu": 1}}})

    await lab.sync("a", {"Tag": {"t": {}}, "Host": {"h": {"tags": [NOTE], "mtu": 2}}})

    assert lab.get_peers("h", "tags") == {"t"}
    assert lab.find("h").values["mtu"] == 2
    assert not is_stored(lab.pipeline.folder)


@pytest.mark.slow
@pytest.mark.parametrize("later", ["Floor 2", None])
async def test_old_value_stays_until_the_password_is_removed(lab: Lab, later: str | None) -> None:
    await lab.sync("a", {"Host": {"h": {"note": "Floor 1", "mtu": 1}}})

    await lab.sync("a", {"Host": {"h": {"note": NOTE, "mtu": 2}}})
    assert lab.find("h").values["note"] == "Floor 1"
    assert lab.find("h").values["mtu"] == 2

    run = await lab.sync("a", {"Host": {"h": {"note": later, "mtu": 2}}})
    assert lab.find("h").values["note"] == later
    assert not run.warnings


@pytest.mark.long
@pytest.mark.slow
def test_status_warns_and_the_export_has_no_password(cli: CommandLine, private_cli_database: Path) -> None:
    cli.data_dir = private_cli_database  # Other tests have a sync of this name too.
    cli.source({"name": "a", "description": NOTE})

    output = cli.expect(0, *SYNC)
    status = cli.expect(0, "status", "tags")
    cli.expect(0, "export", "evidence", "--branch", cli.branch)

    assert "seems to hold a password" in status
    assert SECRET not in output + status
    assert not is_stored(cli.folder)
