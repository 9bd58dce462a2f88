from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.harness.branching import BranchTeam, build_team
from tests.support.harness.cli import SCHEMA, TOKEN
from tests.support.servers.live_infrahub import LiveInfrahub
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture
def sandbox() -> Iterator[RunningSandbox]:
    """Run a sandbox of its own, because these tests change the default branch."""
    with RunningSandbox(SCHEMA, token=TOKEN) as running:
        yield running


@pytest.fixture
def team(tmp_path: Path, cli_database: Path, sandbox: RunningSandbox) -> BranchTeam:
    return build_team(tmp_path, cli_database, LiveInfrahub(sandbox.url, TOKEN))
