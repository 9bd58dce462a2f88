"""The sandbox matches the recording of a real server, except for the known differences."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.contract.harness.catalog import CASES
from tests.contract.harness.comparison import find_differences, find_obsolete, find_unexpected
from tests.contract.harness.known_differences import KNOWN_DIFFERENCES
from tests.contract.harness.recording import Transcript, open_target, read_recording, run_case
from tests.contract.harness.schema import sandbox_document
from tests.contract.harness.session import Target
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.contract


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
def test_sandbox_matches_recording(name: str, target: Target, responses: dict[str, Transcript]) -> None:
    result = find_differences(name, responses[name], run_case(target, CASES[name]))
    assert [str(item) for item in find_unexpected(result)] == []
    assert [f"{entry.case} {entry.where}" for entry in find_obsolete(name, result)] == [], (
        "a listed entry no longer exists"
    )


def test_recording_covers_exactly_the_cases(responses: dict[str, Transcript]) -> None:
    assert sorted(responses) == sorted(CASES)


def test_known_differences_have_case_and_reason() -> None:
    assert [entry for entry in KNOWN_DIFFERENCES if entry.case not in CASES or len(entry.reason) < 20] == []
