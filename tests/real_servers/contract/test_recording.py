"""The sandbox and a real server both match the recorded responses."""

import json
from collections.abc import Iterator

import httpx
import pytest

from tests.real_servers.contract.harness.catalog import CASES
from tests.real_servers.contract.harness.comparison import find_differences, find_obsolete, find_unexpected
from tests.real_servers.contract.harness.default_branch import require_main_opt_in
from tests.real_servers.contract.harness.recording import (
    Transcript,
    open_target,
    read_recording,
    recorded_version,
    run_case,
)
from tests.real_servers.contract.harness.session import Target
from tests.support.servers.live_infrahub import LiveInfrahub
from tests.support.servers.probe_kinds import (
    SERVED_FILE,
    ensure_probe_kinds,
    fetch_probe_kinds,
    sandbox_document,
    sort_fields,
)
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture(scope="module")
def target() -> Iterator[Target]:
    """Provide a branch on a sandbox with the inventory and probe kinds."""
    with (
        RunningSandbox(
            sandbox_document(), token="contract-token", reader_token="reader-token", seed="contract"
        ) as running,
        open_target(running.url, running.token, reader=("reader-token", "a token of long ago")) as target,
    ):
        yield target


@pytest.fixture(scope="module")
def responses() -> dict[str, Transcript]:
    return read_recording()


@pytest.mark.parametrize("name", CASES)
@pytest.mark.slow
def test_sandbox_matches_recording(name: str, target: Target, responses: dict[str, Transcript]) -> None:
    result = find_differences(name, responses[name], run_case(target, CASES[name]))
    assert [str(item) for item in find_unexpected(result)] == []
    assert [f"{entry.case} {entry.where}" for entry in find_obsolete(name, result)] == [], (
        "a listed entry no longer exists"
    )


def test_recording_covers_exactly_the_cases(responses: dict[str, Transcript]) -> None:
    assert sorted(responses) == sorted(CASES)


@pytest.fixture(scope="module")
def real_target(live_infrahub: LiveInfrahub) -> Iterator[Target]:
    """Provide a branch on a real server that has the probe kinds."""
    require_main_opt_in(live_infrahub)
    ensure_probe_kinds(live_infrahub.url, live_infrahub.token)
    with open_target(live_infrahub.url, live_infrahub.token) as target:
        yield target


@pytest.mark.live
@pytest.mark.timeout(600)  # A merge takes ten seconds on an idle machine, and minutes on a busy one.
@pytest.mark.parametrize("name", CASES)
def test_server_matches_recording(name: str, real_target: Target, responses: dict[str, Transcript]) -> None:
    result = find_differences(name, run_case(real_target, CASES[name]), responses[name])
    assert [str(item) for item in result] == [], "the recording (labelled as sandbox) is out of date"


@pytest.mark.live
def test_server_has_the_recorded_version_and_schema(real_target: Target) -> None:
    assert httpx.get(f"{real_target.url}/api/info", trust_env=False).json()["version"] == recorded_version()
    served = fetch_probe_kinds(real_target.url, real_target.token)
    assert sort_fields(served) == sort_fields(json.loads(SERVED_FILE.read_text(encoding="utf-8")))
