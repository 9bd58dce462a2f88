"""The ``doctor`` command."""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from ledger.infrahub import server
from ledger.infrahub.gateway import InfrahubGateway
from ledger.store.ledger import Ledger
from tests.support.harness.cli import (
    CONFIGURATION,
    CommandLine,
    make_tags,
)
from tests.support.harness.workers import run_worker
from tests.support.permissions import parse_permission, read_documented_role
from tests.support.servers.logged_source import LoggedServer, build_permission
from tests.support.servers.postgres import run_in_thread
from tests.support.servers.rest_source import serve_rows

CHECK_SYNC = ("doctor", "--config-file", "config.yml")
PROPOSE = 'deliver = "proposed_change"'


@pytest.fixture(autouse=True)
def _write_source(cli: CommandLine) -> None:
    cli.source(*make_tags("a"))


def find_problems(cli: CommandLine, code: int, *command: str, **environment: str) -> list[str]:
    results = cli.read(code, *command, **environment)
    return [f"{item['subject']}: {item['message']}" for item in results if item["status"] == "failed"]


def report_permissions(monkeypatch: pytest.MonkeyPatch, *identifiers: str) -> None:
    """Answer the query for permissions, which the sandbox does not know."""
    read = InfrahubGateway.read
    report: dict[str, Any] = {"global_permissions": {"edges": []}, "object_permissions": {"edges": []}}
    for identifier in identifiers:
        scope, fields = parse_permission(identifier)
        report[f"{scope}_permissions"]["edges"].append({"node": fields})

    async def answer(gateway: InfrahubGateway, query: str, *arguments: Any, **options: Any) -> Mapping[str, Any]:
        if query.startswith("query Permissions"):
            return {"InfrahubPermissions": report}
        return await read(gateway, query, *arguments, **options)

    monkeypatch.setattr(InfrahubGateway, "read", answer)


def test_healthy_installation_passes(cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    report_permissions(monkeypatch, "global:super_admin:allow_all")
    cli.get_dsns()
    text = cli.expect(0, *CHECK_SYNC)
    assert "The account has the permissions for direct writes." in text
    assert "can apply plans" in text
    assert text.endswith("0 warnings, 0 failed\n")
    assert cli.mutations() == 0


@pytest.mark.parametrize(
    ("state", "column", "expected"),
    [
        ({}, "name", "ok: The source can be read incrementally. To sync edits sooner, give the token's user"),
        ({"permissions": [build_permission("users.objectpermission")]}, "name", "can be read incrementally.\n"),
        ({"may_view_log": False}, "name", "whole source, because the change log cannot be read; the token needs"),
        ({"version": "4.0"}, "name", "whole source, because this version of the server does not log all changes."),
        ({"version": ""}, "name", "whole source, because the header API-Version is missing"),
        ({}, "owner", "warning: Every pass reads all of dcim.devices, because the change log does not cover"),
    ],
)
def test_source_that_is_always_read_in_full_gets_a_warning_with_the_reason(
    cli: CommandLine, state: dict[str, Any], column: str, expected: str
) -> None:
    netbox = LoggedServer("netbox")
    netbox.add_entry("dcim.devices", 1)
    vars(netbox).update(state)
    cli.declare('[[sync]]\nname = "tags"\nconfig_file = "config.yml"\nschedule = "@daily"')
    configuration = CONFIGURATION.replace("jsonl\n  settings: {directory: data}", "netbox")
    configuration = configuration.replace("mapping: tags", "mapping: dcim.devices")
    (cli.folder / "config.yml").write_text(configuration.replace("mapping: description", f"mapping: {column}"))
    with serve_rows(netbox):
        results = cli.read(0, "doctor", NETBOX_URL=netbox.url, NETBOX_TOKEN=netbox.token)
    assert expected in "".join(f"{item['status']}: {item['message']}\n" for item in results)


def test_problems_after_the_tenth_are_counted(cli: CommandLine) -> None:
    unknown_fields = "".join(f"      - {{name: field{number}, mapping: name}}\n" for number in range(12))
    (cli.folder / "config.yml").write_text(CONFIGURATION + unknown_fields, encoding="utf-8")
    assert "Sync: And 2 more problems." in find_problems(cli, 1, *CHECK_SYNC)


def test_missing_ledger_passes_and_is_not_created(cli: CommandLine) -> None:
    assert "There is no ledger yet" in cli.expect(0, "doctor", APPLY_LEDGER_DATA_DIR=str(cli.folder / "nowhere"))
    assert not (cli.folder / "nowhere").exists()


@pytest.mark.rules("G12")
def test_wrong_token_fails_once_and_is_not_shown(cli: CommandLine) -> None:
    text = cli.expect(1, "doctor", INFRAHUB_API_TOKEN="canary-another-token")
    assert "canary-another-token" not in text
    assert "401" in text
    assert text.endswith("1 failed\n")


@pytest.mark.slow
def test_missing_permissions_fail_only_for_a_login_that_writes(
    cli: CommandLine, monkeypatch: pytest.MonkeyPatch
) -> None:
    report_permissions(monkeypatch, *read_documented_role("Planning"), "object:*:*:update:allow_all")
    assert find_problems(cli, 1, *CHECK_SYNC, "--branch", "main") == [
        "Sync: The account lacks the global permission edit_default_branch, which is required for direct writes.",
        "Sync: The account may not create BuiltinTag on the default branch.",
    ]
    text = cli.expect(0, *CHECK_SYNC, "--branch", "main", APPLY_LEDGER_DSN=cli.get_dsns().reader)
    assert "can only read and plan" in text


def test_permissions_are_checked_for_a_document(cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    report_permissions(monkeypatch, "object:*:*:any:allow_all", "object:Builtin:Tag:create:deny")
    document = {"@type": "upsert", "object": "BuiltinTag", "value": {"a": {"name": "a"}}}
    (cli.folder / "tags.yml").write_text(json.dumps(document))
    problems = find_problems(cli, 1, "doctor", "--document", "tags.yml", "--name", "sites")
    assert problems == ["Sync: The account may not create BuiltinTag on other branches."]


def check_schedule(cli: CommandLine, code: int, *, destination: str = "", sync: str = "") -> list[str]:
    """Check a schedule that writes to the default branch, and return the complaints about the account."""
    settings = f"""
        [[destination]]
        url = "{cli.sandbox.url}"
        {destination}
        [[sync]]
        config_file = "config.yml"
        schedule = "@daily"
        {sync}
    """
    (cli.folder / "apply-ledger.toml").write_text(settings)
    no_ledger = str(cli.folder / "nowhere")
    results = cli.read(code, "doctor", INFRAHUB_DEFAULT_BRANCH="main", APPLY_LEDGER_DATA_DIR=no_ledger)
    return [item["message"] for item in results if item["status"] != "ok" and "account" in item["message"]]


@pytest.mark.parametrize(
    ("role", "destination", "sync"), [("Direct writes", "", ""), ("Proposals", PROPOSE, ""), ("Proposals", "", PROPOSE)]
)
def test_documented_role_suffices_for_its_delivery(
    cli: CommandLine, monkeypatch: pytest.MonkeyPatch, role: str, destination: str, sync: str
) -> None:
    report_permissions(monkeypatch, *read_documented_role(role, ["Builtin"]))
    assert check_schedule(cli, 0, destination=destination, sync=f"prune = true\n{sync}") == []


def test_role_for_direct_writes_cannot_propose(cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> None:
    report_permissions(monkeypatch, *read_documented_role("Direct writes", ["Builtin"]))
    problems = check_schedule(cli, 1, sync=PROPOSE)
    assert "The account may not update BuiltinTag on other branches." in problems
    assert "The account may not create CoreProposedChange on the default branch." in problems


@pytest.mark.parametrize(("sync", "code"), [("prune = true", 1), ("", 0)])
def test_missing_permission_to_delete_fails_only_a_sync_that_prunes(
    cli: CommandLine, monkeypatch: pytest.MonkeyPatch, sync: str, code: int
) -> None:
    report_permissions(monkeypatch, *read_documented_role("Direct writes", ["Builtin"]), "object:Builtin:*:delete:deny")
    assert check_schedule(cli, code, sync=sync) == ["The account may not delete BuiltinTag on the default branch."]


@pytest.mark.parametrize(
    ("version", "code", "text"),
    [
        ("1.13.0", 0, "not been tested"),
        ("1.12.7", 0, "is supported"),
        ("1.10.0", 0, "is supported"),
        ("1.9.9", 1, "not supported"),
    ],
)
def test_other_version_is_reported(
    cli: CommandLine, monkeypatch: pytest.MonkeyPatch, version: str, code: int, text: str
) -> None:
    async def read_version(_gateway: InfrahubGateway) -> str:
        return version

    monkeypatch.setattr(server, "read_version", read_version)
    assert text in cli.expect(code, "doctor")


def test_superuser_gets_a_warning(cli: CommandLine) -> None:
    assert "privileges to rewrite the ledger" in cli.expect(0, "doctor", APPLY_LEDGER_DSN=cli.get_dsns().admin)


@pytest.mark.slow
def test_mistakes_in_a_sync_are_reported_with_the_error_that_planning_would_give(cli: CommandLine) -> None:
    (cli.folder / "data/tags.jsonl").write_text("")
    assert "no rows in tags" in cli.expect(0, *CHECK_SYNC)
    (cli.folder / "data/tags.jsonl").unlink()
    [problem] = find_problems(cli, 1, *CHECK_SYNC)
    assert "tags.jsonl" in problem
    (cli.folder / "config.yml").write_text(CONFIGURATION.replace("BuiltinTag", "BuiltinTagg"))
    [problem] = find_problems(cli, 1, *CHECK_SYNC)
    assert "BuiltinTagg" in problem


def test_exemption_of_an_unknown_kind_or_a_generic_gets_a_warning(cli: CommandLine) -> None:
    cli.declare('require_approval = { deletes = { except = ["BuiltinTagg", "BuiltinIPAddress", "IpamNamespace"] } }')
    report = " ".join(cli.expect(0, "doctor").split())
    assert "BuiltinTagg (did you mean BuiltinTag?)" in report
    assert "because BuiltinIPAddress is a generic" in report
    assert "IpamNamespace" not in report


def test_scope_entry_that_matches_no_kind_gets_a_warning(cli: CommandLine) -> None:
    cli.declare('scopes = { tags = ["BuiltinTagg", "Dcmi*", "Builtin*", "DcimCableEnd"] }')
    problem = cli.expect(0, "doctor")
    assert "did you mean BuiltinTag?" in problem
    assert "Dcmi*" in problem
    assert "Builtin*" not in problem
    assert "DcimCableEnd" not in problem


@pytest.mark.slow
def test_every_destination_sync_and_receiver_of_the_settings_is_checked(cli: CommandLine) -> None:
    def declare(kind: str) -> None:
        cli.declare(
            f'require_approval = {{ kinds = ["{kind}"] }}',
            '[[sync]]\nname = "sites"\ndocument = "tags.yml"\nschedule = "@daily"',
            '[[notification]]\nname = "chat"\nurl_env = "CHAT_URL"',
        )
        document = {"@type": "upsert", "object": kind, "value": {"a": {"name": "a"}}}
        (cli.folder / "tags.yml").write_text(json.dumps(document))

    declare("BuiltinTag")
    assert find_problems(cli, 0, "doctor", CHAT_URL="json://chat.example") == []
    assert find_problems(cli, 0, "doctor", "--name", "sites") == []
    declare("BuiltinTags")
    policy, document, receiver = find_problems(cli, 1, "doctor")
    assert "did you mean BuiltinTag?" in policy
    assert document.startswith("Sync sites: ")
    assert "CHAT_URL is unset" in receiver


@pytest.mark.long
@pytest.mark.slow
def test_worker_and_doctor_name_a_setting_that_was_removed_from_the_file(cli: CommandLine) -> None:
    cli.declare("max_deletes = 10000", "require_scope = false", "require_approval = { deletes = true }")
    cli.sync()
    cli.declare("require_approval = { deletes = true }")
    with run_worker(cli) as worker:
        worker.wait_until(lambda: "still in force" in worker.log.read_text())
    for text in (worker.log.read_text(), cli.expect(0, "doctor")):
        assert text.count("still in force") == 1
        assert "max_deletes = 10000" in text
        assert "set max_deletes = 100 there" in text


@pytest.mark.slow
def test_service_that_signs_no_checkpoints_is_a_warning(cli: CommandLine) -> None:
    cli.sync()
    cli.declare("[[sync]]", 'config_file = "config.yml"', 'schedule = "@daily"')
    assert "signs no checkpoints" in cli.expect(0, "doctor")
    cli.variables["APPLY_LEDGER_CHECKPOINT_SECONDS"] = "900"
    assert "There is no signing key" in cli.expect(0, "doctor")
    cli.expect(0, "checkpoint", "key", "new", "service")
    assert "A worker signs checkpoints with 'service'" in cli.expect(0, "doctor")


@pytest.mark.long
@pytest.mark.slow
def test_token_that_expires_soon_is_reported_until_it_has_a_successor(
    cli: CommandLine, private_cli_database: Path
) -> None:
    def list_warnings() -> list[str]:
        return [item["message"] for item in cli.read(0, "doctor") if item["subject"] == "Tokens"]

    async def sign_in(dsn: str) -> None:
        async with await Ledger.open(dsn) as ledger:
            await ledger.tokens.sign_in(
                "0" * 16, digest=bytes(32), name="ci", subject="s", roles=["reader"], seconds=3600
            )

    cli.data_dir = private_cli_database
    cli.declare()
    cli.expect(0, "token", "create", "later", "--role", "reader", "--expires-in", "15")
    cli.expect(0, "token", "create", "ci", "--role", "approver")
    run_in_thread(sign_in(cli.get_dsns().admin))
    old = cli.read(0, "token", "create", "ci", "--role", "reader", "--expires-in", "13")["token_id"]
    [warning] = list_warnings()
    assert old in warning

    assert f"token revoke {old}" in cli.expect(0, "token", "create", "ci", "--role", "reader", "--expires-in", "90")
    assert list_warnings() == []
    assert cli.expect(0, "token", "revoke", old).count("Revoked") == 1
