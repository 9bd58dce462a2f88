"""The health checks of a destination."""

from __future__ import annotations

import asyncio
import json
import math
import socket
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any

import pytest

from ledger.core.diagnostics import CheckResult, Diagnosis, Verdict, run_checks
from ledger.core.schema import DestinationSchema, parse_schema
from ledger.infrahub.doctor import Identities, open_destination_checks, reachability
from ledger.infrahub.doctor.kinds import analyze_key
from ledger.infrahub.settings import InfrahubSettings
from scripts.paths import ROOT
from tests.support.fakes.doctor_infrahub import CERTIFICATE, TOKEN, DoctorInfrahub, serve_doctor_infrahub
from tests.support.plans.lab_schema import attribute, lab_document, lab_schema

REAL = parse_schema(json.loads((ROOT / "examples/data/schema-api.json").read_text(encoding="utf-8")))
ALL = [
    "host name",
    "port",
    "HTTP",
    "version",
    "clock",
    "keep-alive",
    "token",
    "branch",
    "role",
    "schema",
    "kinds",
    "permissions",
]
IDENTITIES = {"LabSite": ("name",), "LabVlan": ("place", "vid")}


def _identities(_schema: DestinationSchema) -> Mapping[str, Sequence[str]]:
    return IDENTITIES


async def _run_checks(
    server: DoctorInfrahub | str, *, identities: Identities | None = _identities, **changes: Any
) -> dict[str, list[Diagnosis]]:
    """Run all checks, assert that none reveals the token, and return the results by name."""
    url = server if isinstance(server, str) else server.url
    values = {"url": url, "branch": "main", "token": TOKEN, "retry_wait": 0, "attempts": 1, "request_timeout": 5}
    report: dict[str, list[Diagnosis]] = {}
    async with open_destination_checks(InfrahubSettings(**{**values, **changes}), identities, keepalive=0.15) as checks:
        async for result in run_checks(url, checks):
            assert isinstance(result, CheckResult)
            assert TOKEN not in json.dumps(result.to_dict())
            report.setdefault(result.check, []).append(result.diagnosis)
    return report


def _verdicts(report: dict[str, list[Diagnosis]]) -> dict[str, Verdict]:
    order = list(Verdict)
    return {name: max((item.verdict for item in diagnoses), key=order.index) for name, diagnoses in report.items()}


@pytest.mark.rules("P43", "G12")
async def test_healthy_server_passes_without_writes() -> None:
    async with serve_doctor_infrahub() as server:
        report = await _run_checks(server)
        assert server.writes == []
    assert list(report) == ALL
    assert set(_verdicts(report).values()) == {Verdict.GOOD}, report
    assert report["token"][0].facts == {"account": "Writer"}
    assert report["kinds"][0].facts["table"] == [
        {
            "kind": "LabSite",
            "converges_on": "human-friendly id",
            "key": ["name__value"],
            "identity": ["name"],
            "problem": "",
        },
        {
            "kind": "LabVlan",
            "converges_on": "constraint",
            "key": ["place", "vid__value"],
            "identity": ["place", "vid"],
            "problem": "",
        },
    ]


async def test_kind_checks_are_skipped_without_configuration() -> None:
    async with serve_doctor_infrahub() as server:
        report = await _run_checks(server, identities=None)
    assert [name for name, verdict in _verdicts(report).items() if verdict is not Verdict.GOOD] == [
        "kinds",
        "permissions",
    ]
    assert _verdicts(report)["kinds"] is Verdict.SKIPPED


async def test_closed_port_skips_later_checks() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
    report = await _run_checks(f"http://127.0.0.1:{port}")
    assert report["port"][0].verdict is Verdict.FAILURE
    assert "refused" in report["port"][0].found
    later = ALL[ALL.index("port") + 1 :]
    assert {report[name][0].found for name in later} == {"skipped because the port check failed"}


async def test_unresolvable_host_fails() -> None:
    report = await _run_checks("http://nobody.invalid:8000")
    assert report["host name"][0].verdict is Verdict.FAILURE
    assert report["port"][0].verdict is Verdict.SKIPPED


async def test_untrusted_certificate_needs_ca_file() -> None:
    async with serve_doctor_infrahub(tls=True) as server:
        untrusted = await _run_checks(server)
        trusted = await _run_checks(server, ca_file=CERTIFICATE)
        unchecked = await _run_checks(server, verify_tls=False)
    assert untrusted["TLS"][0].verdict is Verdict.FAILURE
    assert "ca_file" in untrusted["TLS"][0].next_action
    assert untrusted["HTTP"][0].verdict is Verdict.SKIPPED
    assert trusted["TLS"][0].verdict is Verdict.GOOD
    assert _verdicts(trusted)["permissions"] is Verdict.GOOD
    assert unchecked["TLS"][0].verdict is Verdict.WARNING


async def test_https_on_plain_http_port_fails() -> None:
    def refuse(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(refuse, "127.0.0.1", 0) as server:
        report = await _run_checks(f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}")
    assert report["TLS"][0].verdict is Verdict.FAILURE
    assert "http://" in report["TLS"][0].next_action


@pytest.mark.parametrize(
    ("version", "verdict"),
    [
        ("1.11.9", Verdict.GOOD),
        ("1.11.0", Verdict.GOOD),
        ("1.12.1", Verdict.WARNING),
        ("1.4.2", Verdict.WARNING),
        ("1.0.0-dev0", Verdict.FAILURE),
        ("0.16.3", Verdict.FAILURE),
        ("2.0.0", Verdict.FAILURE),
        ("latest", Verdict.FAILURE),
    ],
)
async def test_version_support(version: str, verdict: Verdict) -> None:
    async with serve_doctor_infrahub(version=version) as server:
        report = await _run_checks(server, identities=None)
    assert report["version"][0].verdict is verdict
    assert version in report["version"][0].found


@pytest.mark.parametrize(("behind", "direction"), [(90, "behind"), (-90, "ahead of")])
async def test_clock_skew_warning_includes_offset(behind: int, direction: str) -> None:
    async with serve_doctor_infrahub(behind=timedelta(seconds=behind)) as server:
        (report,) = (await _run_checks(server, identities=None))["clock"]
    assert report.verdict is Verdict.WARNING
    assert direction in report.found
    assert abs(abs(report.facts["seconds"]) - 90) <= 2


async def test_clock_check_is_skipped_without_date_header() -> None:
    async with serve_doctor_infrahub(sends_date=False) as server:
        assert (await _run_checks(server, identities=None))["clock"][0].verdict is Verdict.SKIPPED


@pytest.mark.rules("G5")
@pytest.mark.parametrize(
    ("headers", "keepalive", "verdict"),
    [("", 60, Verdict.WARNING), ("connection: close\r\n", 60, Verdict.WARNING), ("", 1e-9, Verdict.GOOD)],
    ids=["closed before ours", "no keep-alive", "closed after ours"],
)
async def test_server_keepalive_must_exceed_client_keepalive(
    headers: str, keepalive: float, verdict: Verdict, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reachability, "_WATCH_FACTOR", math.inf)  # Wait until the server has closed the connection.
    async with serve_doctor_infrahub(keeps_alive=False, headers=headers) as server:
        settings = InfrahubSettings.model_validate({"url": server.url, "branch": "main", "token": TOKEN})
        diagnosis = await reachability.ReachabilityChecks(settings, keepalive).check_keepalive()
    assert diagnosis.verdict is verdict


@pytest.mark.rules("G12")
async def test_invalid_token_fails_without_leaking() -> None:
    wrong = "canary-of-a-token-that-nobody-knows"
    async with serve_doctor_infrahub() as server:
        report = await _run_checks(server, token=wrong)
    assert report["HTTP"][0].verdict is Verdict.GOOD
    assert report["token"][0].verdict is Verdict.FAILURE
    assert wrong not in str(report)
    assert report["branch"][0].found == "skipped because the token check failed"


async def test_inactive_account_fails() -> None:
    account = {"display_label": "Old", "status": {"value": "inactive"}}
    async with serve_doctor_infrahub(account=account) as server:
        (report,) = (await _run_checks(server, identities=None))["token"]
    assert report.verdict is Verdict.FAILURE
    assert "inactive" in report.found


async def test_token_is_accepted_by_server_without_accounts() -> None:
    async with serve_doctor_infrahub(knows_accounts=False) as server:
        report = await _run_checks(server)
    assert report["token"][0].verdict is Verdict.GOOD
    assert [report[name][0].verdict for name in ("role", "permissions")] == [Verdict.SKIPPED, Verdict.SKIPPED]


@pytest.mark.parametrize(
    "status", ["MERGED", "DELETING", "MERGING", "MERGE_FAILED", "NEED_REBASE", "NEED_UPGRADE_REBASE"]
)
async def test_read_only_branch_fails(status: str) -> None:
    async with serve_doctor_infrahub(branches={"main": "OPEN", "lab1": status}) as server:
        (report,) = (await _run_checks(server, branch="lab1", identities=None))["branch"]
    assert report.verdict is Verdict.FAILURE
    assert report.facts == {"branch": "lab1", "status": status, "is_default": False}


async def test_unknown_branch_status_warns() -> None:
    async with serve_doctor_infrahub(branches={"lab1": "FROZEN"}) as server:
        assert (await _run_checks(server, branch="lab1", identities=None))["branch"][0].verdict is Verdict.WARNING


async def test_missing_branch_skips_schema_check() -> None:
    async with serve_doctor_infrahub() as server:
        report = await _run_checks(server, branch="nowhere")
    assert report["branch"][0].verdict is Verdict.FAILURE
    assert report["schema"][0].found == "skipped because the branch check failed"


async def test_default_branch_needs_global_permission() -> None:
    async with serve_doctor_infrahub(global_permissions=[("merge_branch", 6), ("edit_default_branch", 4)]) as server:
        on_main = await _run_checks(server, identities=None)
        on_branch = await _run_checks(server, branch="lab1", identities=None)
    assert on_main["role"][0].verdict is Verdict.FAILURE
    assert "edit_default_branch" in on_main["role"][0].next_action
    assert on_branch["role"][0].verdict is Verdict.GOOD


async def test_permissions_depend_on_branch() -> None:
    permissions = {"LabSite": {"create": "ALLOW_OTHER", "update": "ALLOW_OTHER"}}
    async with serve_doctor_infrahub(permissions=permissions) as server:
        on_main = await _run_checks(server)
        on_branch = await _run_checks(server, branch="lab1")
    assert on_branch["permissions"][0].verdict is Verdict.GOOD
    (report,) = on_main["permissions"]
    assert report.verdict is Verdict.FAILURE
    assert report.facts == {"kinds": ["LabSite"], "actions": ["create", "update"]}


async def test_missing_permissions_are_grouped() -> None:
    none = {"view": "DENY", "create": "DENY", "update": "DENY"}
    async with serve_doctor_infrahub(permissions=dict.fromkeys(IDENTITIES, none)) as server:
        (report,) = (await _run_checks(server))["permissions"]
    assert (
        report.found == "all 2 kinds: the account may not view or create or update; planning needs the view permission"
    )


@pytest.mark.rules("P40", "P43", "P45", "P60")
def test_key_problems_are_explained() -> None:
    kinds = lab_schema().kinds
    uncovered = analyze_key(kinds["LabRack"], ("name",))
    assert (uncovered.converges_on, uncovered.problem) == (
        "human-friendly id",
        "site__name__value is not in the identity",
    )
    keyless = analyze_key(kinds["LabNote"], ("text",))
    assert keyless.converges_on == "nothing"
    assert "add a duplicate" in keyless.problem
    # The key comes from the schema, not from the configured identifiers.
    assert analyze_key(kinds["LabSite"], ("description", "name")).key == ("name__value",)


@pytest.mark.rules("P43", "P63")
async def test_reserved_field_names_are_reported() -> None:
    document = lab_document()
    (site,) = (raw for raw in document["nodes"] if raw["kind"] == "LabSite")
    site["attributes"] += [attribute("items", optional=True), attribute("get", optional=True)]
    async with serve_doctor_infrahub(schema_document=document) as server:
        report = (await _run_checks(server))["kinds"]
    assert [item.found for item in report if item.verdict is Verdict.FAILURE] == [
        "LabSite: a field named 'get' makes the server reject creates and updates",
        "LabSite: a field named 'items' makes the server reject updates",
    ]


@pytest.mark.rules("P43")
def test_keys_of_real_schema() -> None:
    identities = {"InterfacePhysical": ("device", "name"), "IpamVLAN": ("vlan_group", "vlan_id")}
    keys = {kind: analyze_key(REAL.kinds[kind], identity) for kind, identity in identities.items()}
    assert keys["InterfacePhysical"].key == ("device__name__value", "name__value")
    assert keys["IpamVLAN"].converges_on == "constraint"
    assert [key.problem for key in keys.values()] == ["", ""]
