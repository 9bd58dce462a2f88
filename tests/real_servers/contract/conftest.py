"""Fixtures that run the same tests against the sandbox and a real server."""

from collections.abc import Iterator

import pytest

from tests.real_servers.contract.harness.default_branch import require_main_opt_in
from tests.real_servers.contract.harness.recording import open_target
from tests.real_servers.contract.harness.session import Session
from tests.support.servers.live_infrahub import LiveInfrahub
from tests.support.servers.probe_kinds import ensure_probe_kinds, sandbox_document
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture(
    scope="module",
    params=[pytest.param("sandbox", marks=pytest.mark.slow), pytest.param("real", marks=pytest.mark.live)],
)
def server(request: pytest.FixtureRequest) -> Iterator[tuple[str, str]]:
    """Provide the URL and token of a server that has the probe kinds."""
    if request.param == "sandbox":
        with RunningSandbox(
            sandbox_document(), token="contract-token", reader_token="reader-token", seed="own ids"
        ) as running:
            yield running.url, running.token
        return
    live: LiveInfrahub = request.getfixturevalue("live_infrahub")
    require_main_opt_in(live)
    ensure_probe_kinds(live.url, live.token)
    yield live.url, live.token


@pytest.fixture
def session(server: tuple[str, str], request: pytest.FixtureRequest) -> Iterator[Session]:
    """Provide a session on a new branch."""
    with open_target(*server, reader=("not used", "not used")) as target:
        session = Session(target, request.node.name)
        yield session
        session.close()
