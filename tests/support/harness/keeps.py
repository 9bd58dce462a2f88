"""A network whose deletes an approver rejects, and the fixtures ``policy``, ``net`` and ``token`` for it."""

from collections.abc import AsyncIterator

import pytest
from pydantic import SecretStr

from ledger import Application
from ledger.app.context import Context
from ledger.app.settings import load_settings
from ledger.app.sync.status import get_sync
from ledger.app.tokens import Role, create_token
from tests.support.harness.cli import CommandLine
from tests.support.harness.network import Network, get_request


@pytest.fixture
def policy() -> list[str]:
    """Return settings under which at most three deletes are routine, and only an address goes without approval."""
    return ['require_approval = { deletes = { except = ["LabAddress"] } }', "max_deletes = 3"]


@pytest.fixture
async def net(context: Context, cli: CommandLine, policy: list[str]) -> AsyncIterator[Network]:
    cli.declare(*policy)
    async with Context.open(load_settings()) as declared:
        network = Network(Application(declared), declared, cli)
        network.add("addresses", "ip2", port=None)  # So that the loss of the other one is no mass delete.
        await network.sync()
        yield network


@pytest.fixture
async def token(net: Network) -> SecretStr:
    return SecretStr((await create_token(net.context, "grace", Role.APPROVER)).text)


async def drop_and_reject(net: Network, token: SecretStr, *names: str, only: tuple[str, ...] = ()) -> str:
    net.delete(*names, hold=False)
    run_id = get_request(await net.sync())
    await net.app.reject(run_id, reason="It is still there.", token=token, only=only)
    return run_id


async def read_state(net: Network) -> tuple[str, int]:
    status = await get_sync(net.context, "net")
    return status.state, status.kept_objects
