"""The recording still matches a real server."""

from __future__ import annotations

import json
from collections.abc import Iterator

import httpx
import pytest

from tests.contract.harness.catalog import CASES
from tests.contract.harness.comparison import find_differences
from tests.contract.harness.default_branch import require_main_opt_in
from tests.contract.harness.recording import Transcript, open_target, read_recording, recorded_version, run_case
from tests.contract.harness.schema import SERVED_FILE, ensure_probe_kinds, fetch_probe_kinds, sort_fields
from tests.contract.harness.session import Target
from tests.e2e.live.infrahub import LiveInfrahub

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]
"""A merge takes ten seconds on an idle machine, and minutes on a busy one."""


@pytest.fixture(scope="module")
def target(live_infrahub: LiveInfrahub) -> Iterator[Target]:
    """Provide a branch on a real server that has the probe kinds."""
    require_main_opt_in(live_infrahub)
    ensure_probe_kinds(live_infrahub.url, live_infrahub.token)
    with open_target(live_infrahub.url, live_infrahub.token) as target:
        yield target


@pytest.fixture(scope="module")
def responses() -> dict[str, Transcript]:
    return read_recording()


@pytest.mark.parametrize("name", CASES)
def test_server_matches_recording(name: str, target: Target, responses: dict[str, Transcript]) -> None:
    result = find_differences(name, run_case(target, CASES[name]), responses[name])
    assert [str(item) for item in result] == [], "the recording (labelled as sandbox) is out of date"


def test_probe_schema_matches_recording(target: Target) -> None:
    served = fetch_probe_kinds(target.url, target.token)
    assert sort_fields(served) == sort_fields(json.loads(SERVED_FILE.read_text(encoding="utf-8")))


def test_server_version_matches_recording(live_infrahub: LiveInfrahub) -> None:
    version = httpx.get(f"{live_infrahub.url}/api/info", trust_env=False).json()["version"]
    assert version == recorded_version()
