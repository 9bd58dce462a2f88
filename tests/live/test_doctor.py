"""``doctor`` against a real server."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import httpx
import pytest

from tests.live.infrahub import LiveInfrahub
from tests.live.program import LiveProgram
from tests.support.harness.cli import CONFIGURATION, run_main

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


def _run_doctor(program: LiveProgram, **environment: str) -> tuple[int, list[dict[str, str]]]:
    """Check a sync of one tag, and return the exit code and the results that are not ok."""
    command = ("doctor", "--config-file", str(_write_source(program.folder, {"name": "red"})), "--output", "json")
    result = run_main(command, cwd=program.folder, env=program.environment | environment)
    return result.returncode, [check for check in json.loads(result.stdout) if check["status"] != "ok"]


def test_doctor_passes_on_healthy_server(live_program: LiveProgram) -> None:
    assert _run_doctor(live_program) == (0, [])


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


def test_doctor_reports_missing_permissions(live_program: LiveProgram, unprivileged_token: str) -> None:
    code, problems = _run_doctor(live_program, INFRAHUB_API_TOKEN=unprivileged_token)
    assert code == 1
    assert "create BuiltinTag; update BuiltinTag" in problems[0]["message"]


@pytest.mark.parametrize(("variable", "text"), [("INFRAHUB_API_TOKEN", "401"), ("INFRAHUB_DEFAULT_BRANCH", "branch")])
def test_doctor_reports_a_wrong_token_or_branch(live_program: LiveProgram, variable: str, text: str) -> None:
    code, [problem] = _run_doctor(live_program, **{variable: "does-not-exist"})
    assert (code, text in problem["message"]) == (1, True)
