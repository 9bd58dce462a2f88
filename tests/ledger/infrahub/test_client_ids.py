"""Creates with a client id, for kinds that an upsert cannot match."""

import uuid
from typing import Any

import pytest

from ledger.core.binding import DestinationBinding
from ledger.core.errors import Remedy
from ledger.events.commit import NAMESPACE
from ledger.infrahub.errors import OutcomeUnknownError
from ledger.infrahub.mutations import derive_client_id
from ledger.plan.model import PlannedOperation
from tests.support.fakes.scripted_infrahub import (
    RUN_ID,
    ScriptedInfrahub,
    ScriptedResponse,
    applied,
    error,
    found,
    graphql,
    open_surface,
    refused,
    text,
)
from tests.support.plans.operations import create, one, update

SITE = found("LabSite", {"id": "s-1", "name": {"value": "dc1"}})
PLACE = {"peer_kind": "LabSite", "identity": {"name": "dc1"}}
VLAN = create("LabVlan", {"vid": 7, "place": PLACE}, {"vid": 7}, one("place", "LabSite", name="dc1"))
CLIENT_ID = derive_client_id(
    DestinationBinding(url="http://infrahub.test", branch="lab1"), run_id=RUN_ID, operation_id=VLAN.operation_id
)


def in_use() -> ScriptedResponse:
    item = error(
        f"{CLIENT_ID} is already in use at id",
        field_name="LabVlanCreate",
        code="ATTRIBUTE_CONSTRAINT_VIOLATION",
        http_status=422,
        data={"node_kind": "LabVlan", "field_name": "id", "constraint": f"{CLIENT_ID} is already in use"},
    )
    return refused("LabVlanCreate", item)


async def apply(server: ScriptedInfrahub, *responses: ScriptedResponse, operation: PlannedOperation = VLAN) -> str:
    server.enqueue(*responses)
    async with open_surface(server) as surface:
        node_id: str = await surface.apply_planned_operation(operation=operation, peers=surface.new_peer_resolver())
    return node_id


@pytest.mark.rules("P59", "P23", "P26", "P32")
async def test_constraint_only_kind_is_created_with_client_id() -> None:
    server = ScriptedInfrahub()
    assert await apply(server, SITE, applied("LabVlanCreate", CLIENT_ID)) == CLIENT_ID
    assert server.mutations == [
        {
            "query": "mutation Create($data: LabVlanCreateInput!) { LabVlanCreate(data: $data) { ok object { id } } }",
            "variables": {"data": {"vid": {"value": 7}, "place": {"id": "s-1"}, "id": CLIENT_ID}},
        }
    ]


@pytest.mark.rules("P53", "P32")
async def test_constraint_only_kind_is_updated_by_recorded_id() -> None:
    server = ScriptedInfrahub()
    operation = update("LabVlan", {"vid": 7}, {"vid": 7}, destination_id="v-1")
    assert await apply(server, applied("LabVlanUpsert", "v-1"), operation=operation) == "v-1"
    assert server.mutations[0]["variables"]["data"]["id"] == "v-1"


@pytest.mark.rules("G7")
def test_client_id_is_stable_and_unique() -> None:
    places = [("http://a.test", "main"), ("http://a.test", "lab"), ("http://b.test", "main")]
    ids = {
        derive_client_id(DestinationBinding(url=url, branch=branch), run_id=run_id, operation_id=operation_id)
        for url, branch in places
        for run_id in ("run-1", "run-2")
        for operation_id in ("op_0000000000000001", "op_0000000000000002")
    }
    assert len(ids) == 12
    again = derive_client_id(
        DestinationBinding(url="HTTP://A.test:80/", branch="main"), run_id="run-1", operation_id="op_0000000000000001"
    )
    assert again in ids


def test_client_id_is_lower_case_uuid5() -> None:
    name = f'["http://infrahub.test","lab1","{RUN_ID}","{VLAN.operation_id}"]'
    assert str(uuid.uuid5(NAMESPACE, name)) == CLIENT_ID == CLIENT_ID.lower()


@pytest.mark.rules("G6", "P3")
async def test_id_in_use_is_confirmed_by_read_back() -> None:
    server = ScriptedInfrahub()
    assert await apply(server, SITE, in_use(), found("LabVlan", {"id": CLIENT_ID})) == CLIENT_ID
    assert server.sent[-1] == {
        "query": "query OwnId($ids: [ID!]!) { LabVlan(ids: $ids) { count edges { node { id } } } }",
        "variables": {"ids": [CLIENT_ID]},
    }
    assert str(server.requests[-1].url).endswith("/graphql/lab1")


@pytest.mark.rules("G5", "G6", "G11")
async def test_id_in_use_without_object_requires_fresh_plan() -> None:
    """The id is derived from the run, so every retry in that run would fail in the same way."""
    with pytest.raises(OutcomeUnknownError, match="already in use") as caught:
        await apply(ScriptedInfrahub(), SITE, in_use(), found("LabVlan"))
    assert (caught.value.sent, caught.value.remedy) == (True, Remedy.REPLAN)
    assert "fresh plan" in caught.value.next_action
    assert "resume" not in caught.value.next_action


def build_rows(count: Any, *ids: str) -> ScriptedResponse:
    return graphql({"data": {"LabVlan": {"count": count, "edges": [{"node": {"id": node_id}} for node_id in ids]}}})


@pytest.mark.rules("G5", "G6", "G11")
@pytest.mark.parametrize("ids", [(CLIENT_ID,), (CLIENT_ID, CLIENT_ID)], ids=["one row", "two rows"])
async def test_duplicate_client_id_is_not_applied(ids: tuple[str, ...]) -> None:
    """Overlapping attempts can each create an object. The server returns one row with a count of two."""
    with pytest.raises(OutcomeUnknownError, match="2 objects have its id") as caught:
        await apply(ScriptedInfrahub(), SITE, in_use(), build_rows(2, *ids))
    assert (caught.value.sent, caught.value.remedy) == (True, Remedy.REPLAN)
    assert all(word in caught.value.next_action for word in ("delete", "fresh plan"))


INCONCLUSIVE: dict[str, ScriptedResponse] = {
    "another": found("LabVlan", {"id": "another"}),
    "more rows than counted": build_rows(1, CLIENT_ID, CLIENT_ID),
    "a row and none counted": build_rows(0, CLIENT_ID),
    "one counted and no row": build_rows(1),
    "counted as truth": build_rows(True, CLIENT_ID),
    "not counted": graphql({"data": {"LabVlan": {"edges": [{"node": {"id": CLIENT_ID}}]}}}),
    "500": text("broken", 500),
}


@pytest.mark.rules("G5", "G6", "G11")
@pytest.mark.parametrize("read_back", INCONCLUSIVE.values(), ids=INCONCLUSIVE)
async def test_inconclusive_read_back_can_be_resumed(read_back: ScriptedResponse) -> None:
    with pytest.raises(OutcomeUnknownError, match="id is already in use, but") as caught:
        await apply(ScriptedInfrahub(), SITE, in_use(), *[read_back] * 4)
    assert (caught.value.sent, caught.value.remedy) == (True, Remedy.RETRY)
    assert "resume the run" in caught.value.next_action
