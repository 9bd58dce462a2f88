"""``doctor`` against a real server."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.harness.cli import CONFIGURATION, run_main
from tests.support.harness.live_program import LiveProgram
from tests.support.servers.live_infrahub import LiveInfrahub

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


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
    with live_infrahub.create_account("doctor-without-roles") as token:
        yield token


def test_doctor_reports_missing_permissions(live_program: LiveProgram, unprivileged_token: str) -> None:
    code, problems = _run_doctor(live_program, INFRAHUB_API_TOKEN=unprivileged_token)
    assert code == 1
    assert "The account may not update BuiltinTag on other branches." in [problem["message"] for problem in problems]


@pytest.mark.parametrize(("variable", "text"), [("INFRAHUB_API_TOKEN", "401"), ("INFRAHUB_DEFAULT_BRANCH", "branch")])
def test_doctor_reports_a_wrong_token_or_branch(live_program: LiveProgram, variable: str, text: str) -> None:
    code, [problem] = _run_doctor(live_program, **{variable: "does-not-exist"})
    assert (code, text in problem["message"]) == (1, True)
