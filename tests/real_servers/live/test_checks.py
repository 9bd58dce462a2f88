"""What the writer finds out about a lost response and a denied write on a real Infrahub."""

from collections.abc import Iterator

import pytest

from consumers.writer.recovery.checks import check_leftover_writes
from ledger.events.commit import Policy
from ledger.plan.model import RemovedObject
from tests.real_servers.live.writing import LiveWriter, create
from tests.support.plans import operations
from tests.support.proxies.http import HttpFault, HttpProxy
from tests.support.servers.live_infrahub import LiveInfrahub

pytestmark = [
    pytest.mark.live,
    pytest.mark.timeout(300),
    pytest.mark.parametrize("action", ["create", "update", "delete"]),
]

KIND = "BuiltinTag"
IDENTITY = {"name": "checked"}
_VIEW_ALL = """{ CoreObjectPermission(action__value: "view", name__value: "*", namespace__value: "*") {
  edges { node { id } } } }"""


@pytest.fixture(scope="module")
def viewer_token(live_infrahub: LiveInfrahub) -> Iterator[str]:
    """Yield the token of an account that may read everything and write nothing."""
    edges = live_infrahub.query(_VIEW_ALL)["CoreObjectPermission"]["edges"]
    name = {"value": "viewer-of-checks"}
    with (
        live_infrahub.create_temporary("CoreAccountRole", name=name, permissions=[edges[0]["node"]]) as role,
        live_infrahub.create_temporary("CoreAccountGroup", name=name, roles=[{"id": role}]) as group,
        live_infrahub.create_account(name["value"], member_of_groups=[{"id": group}]) as token,
    ):
        yield token


async def interrupt(writer: LiveWriter, action: str) -> None:
    """Apply a plan with one operation on a tag, which Infrahub does not confirm."""
    payload = IDENTITY | {"description": "new"}
    operation = operations.create(KIND, IDENTITY, payload)
    if action != "create":
        node_id = create(writer.live, KIND, name={"value": IDENTITY["name"]})
        operation = operations.update(KIND, IDENTITY, payload, destination_id=node_id)
    if action == "delete":
        tag = RemovedObject(id=node_id, kind=KIND, identity=IDENTITY, values=IDENTITY, links={}, secrets=[])
        operation = operations.delete(KIND, IDENTITY).model_copy(update={"destination_id": node_id, "cascade": [tag]})
    await writer.commit("run", [operation], policy=Policy(allow_deletes=True))
    assert (await writer.writer().drain("run", actor="ada")).ending == "run.interrupted"


async def test_write_with_lost_response_is_seen(action: str, live_writer: LiveWriter, relay: HttpProxy) -> None:
    relay.faults.append(HttpFault("lose response"))
    await interrupt(live_writer, action)

    async with live_writer.writer().claim() as session:
        await check_leftover_writes(session)

    observed = await live_writer.body("run", "write.observed")
    assert (observed["effect"], observed["adopted"]) == ("seen", False)
    assert (IDENTITY["name"] in live_writer.names(KIND)) == (action != "delete")


async def test_denied_write_is_checked_at_once(action: str, live_writer: LiveWriter, viewer_token: str) -> None:
    live_writer.token = viewer_token
    live_writer.changes["settle_seconds"] = 3600.0

    await interrupt(live_writer, action)

    assert (await live_writer.body("run", "operation.unknown"))["server_code"] == "PERMISSION_DENIED"
    assert (await live_writer.body("run", "write.observed"))["effect"] == "not_seen"
    assert (IDENTITY["name"] in live_writer.names(KIND)) == (action != "create")
