"""``doctor`` and ``apply --dry-run`` against a real server."""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest

from ledger.cli.main import main
from tests.live.infrahub import LiveBranch, LiveInfrahub
from tests.live.program import LiveProgram
from tests.support.harness.cli import CONFIGURATION

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

_NEW_ACCOUNT = "mutation($data: CoreAccountCreateInput!) { CoreAccountCreate(data: $data) { ok object { id } } }"
_DELETE_ACCOUNT = "mutation($id: String!) { CoreAccountDelete(data: {id: $id}) { ok } }"
_NEW_TOKEN = 'mutation { InfrahubAccountTokenCreate(data: {name: "doctor"}) { object { token { value } } } }'


def _write_source(folder: Path, *rows: dict[str, Any]) -> Path:
    (folder / "data").mkdir(exist_ok=True)
    lines = "".join(json.dumps({"id": str(number), **row}) + "\n" for number, row in enumerate(rows))
    (folder / "data" / "tags.jsonl").write_text(lines, encoding="utf-8")
    path = folder / "config.yml"
    path.write_text(CONFIGURATION, encoding="utf-8")
    return path


def _run(
    program: LiveProgram,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    *arguments: str,
    token: str | None = None,
) -> tuple[int, dict[str, Any]]:
    """Run a command in this process and return its exit code and JSON output."""
    with monkeypatch.context() as patched:
        patched.chdir(program.folder)
        for name in os.environ.keys() - program.environment.keys():
            patched.delenv(name)
        for name, value in program.environment.items():
            patched.setenv(name, value)
        if token is not None:
            patched.setenv("INFRAHUB_API_TOKEN", token)
        capsys.readouterr()
        code = main([*arguments, "--output", "json"])
        captured = capsys.readouterr()
    document: dict[str, Any] = json.loads(captured.out) if captured.out else {"error": captured.err}
    return code, document


def _get_verdicts(document: dict[str, Any]) -> dict[str, str]:
    return {check["check"]: check["verdict"] for check in document["checks"] if check["subject"].startswith("http")}


@pytest.mark.rules("P43")
def test_doctor_passes_on_healthy_server(
    live_program: LiveProgram, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    config = str(_write_source(live_program.folder, {"name": "red"}))
    code, document = _run(live_program, monkeypatch, capsys, "doctor", "--config-file", config)
    assert code == 0, document
    verdicts = _get_verdicts(document)
    assert set(verdicts) >= {"version", "clock", "keep-alive", "token", "branch", "schema", "kinds", "permissions"}
    server_checks = [check for check in document["checks"] if check["subject"].startswith("http")]
    assert [check for check in server_checks if check["verdict"] != "good"] == []


@pytest.fixture
def unprivileged_token(live_infrahub: LiveInfrahub) -> Iterator[str]:
    """Yield the token of an account without roles."""
    name, password = "doctor-without-roles", "a-password-of-the-tests-1"
    data = {"name": {"value": name}, "password": {"value": password}}
    account = live_infrahub.query(_NEW_ACCOUNT, {"data": data})["CoreAccountCreate"]["object"]["id"]
    login = {"username": name, "password": password}
    session = httpx.post(f"{live_infrahub.url}/api/auth/login", json=login, trust_env=False, timeout=60).json()
    response = httpx.post(
        f"{live_infrahub.url}/graphql/main",
        json={"query": _NEW_TOKEN},
        headers={"authorization": f"Bearer {session['access_token']}"},
        trust_env=False,
        timeout=60,
    ).json()
    yield str(response["data"]["InfrahubAccountTokenCreate"]["object"]["token"]["value"])
    live_infrahub.query(_DELETE_ACCOUNT, {"id": account})


@pytest.mark.rules("G12")
def test_doctor_reports_missing_permissions(
    live_program: LiveProgram,
    live_branch: LiveBranch,
    unprivileged_token: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    config = str(_write_source(live_program.folder, {"name": "red"}))
    code, document = _run(
        live_program, monkeypatch, capsys, "doctor", "--config-file", config, token=unprivileged_token
    )
    assert code == 1
    verdicts = _get_verdicts(document)
    assert (verdicts["token"], verdicts["branch"], verdicts["permissions"]) == ("good", "good", "failure")
    (permissions,) = (check for check in document["checks"] if check["check"] == "permissions")
    assert permissions["facts"]["kinds"] == ["BuiltinTag"]
    assert set(permissions["facts"]["actions"]) == {"view", "create", "update"}
    # Confirm that the server really denies the write.
    response = live_branch.infrahub.__class__(live_branch.url, unprivileged_token).post(
        'mutation { BuiltinTagCreate(data: {name: {value: "x"}}) { ok } }', branch=live_branch.name
    )
    assert response.status_code == 403
    assert unprivileged_token not in json.dumps(document)


@pytest.mark.rules("G12")
def test_doctor_distinguishes_invalid_token_from_missing_branch(
    live_program: LiveProgram, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    config = str(_write_source(live_program.folder, {"name": "red"}))
    code, document = _run(live_program, monkeypatch, capsys, "doctor", "--config-file", config, token="no-token-of-it")
    assert (code, _get_verdicts(document)["token"], _get_verdicts(document)["branch"]) == (1, "failure", "skipped")
    monkeypatch.setattr(LiveProgram, "environment", _with_missing_branch(live_program))
    code, document = _run(live_program, monkeypatch, capsys, "doctor", "--config-file", config)
    assert (code, _get_verdicts(document)["token"], _get_verdicts(document)["branch"]) == (1, "good", "failure")


def _with_missing_branch(program: LiveProgram) -> dict[str, str]:
    return program.environment | {"INFRAHUB_DEFAULT_BRANCH": "no-such-branch"}


def _read_tags(branch: LiveBranch) -> dict[str, dict[str, Any]]:
    data = branch.query("query { BuiltinTag { edges { node { name { value } description { value } } } } }")
    nodes = [edge["node"] for edge in data["BuiltinTag"]["edges"]]
    return {node["name"]["value"]: {name: attribute["value"] for name, attribute in node.items()} for node in nodes}
