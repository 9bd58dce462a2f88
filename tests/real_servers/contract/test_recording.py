"""The sandbox and a real server both match the recorded responses."""

import json
from collections.abc import Iterator

import pytest

from ledger.infrahub.versions import parse_series
from tests.real_servers.contract.harness.catalog import CASES
from tests.real_servers.contract.harness.comparison import find_differences, find_obsolete, find_unexpected
from tests.real_servers.contract.harness.default_branch import require_main_opt_in
from tests.real_servers.contract.harness.recording import (
    Transcript,
    get_recording_file,
    open_target,
    read_recording,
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


@pytest.fixture(scope="module")
def real_responses(live_infrahub: LiveInfrahub) -> dict[str, Transcript]:
    return read_recording(parse_series(live_infrahub.fetch_version()))


@pytest.mark.live
@pytest.mark.timeout(600)  # A merge takes ten seconds on an idle machine, and minutes on a busy one.
@pytest.mark.parametrize("name", CASES)
def test_server_matches_recording(name: str, real_target: Target, real_responses: dict[str, Transcript]) -> None:
    result = find_differences(name, run_case(real_target, CASES[name]), real_responses[name])
    assert [str(item) for item in result] == [], "the recording (labelled as sandbox) is out of date"


@pytest.mark.live
def test_series_of_the_server_has_a_recording(live_infrahub: LiveInfrahub) -> None:
    assert get_recording_file(parse_series(live_infrahub.fetch_version())).exists()


@pytest.mark.live
def test_server_has_the_recorded_schema(real_target: Target) -> None:
    served = fetch_probe_kinds(real_target.url, real_target.token)
    assert sort_fields(served) == sort_fields(json.loads(SERVED_FILE.read_text(encoding="utf-8")))
