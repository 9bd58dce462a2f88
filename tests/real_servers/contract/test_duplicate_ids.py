"""Concurrent creates with the same id on a real server."""

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

import pytest

from ledger.infrahub.gateway import open_gateway
from ledger.infrahub.mutations import build_client_id_query, count_objects_with_id
from ledger.infrahub.settings import InfrahubSettings
from tests.real_servers.contract.harness.session import Session, peer, values
from tests.real_servers.contract.harness.write_surface import create_site_and_device
from tests.support.servers.patient_client import AsyncPatientClient

pytestmark = [pytest.mark.live, pytest.mark.parametrize("server", ["real"], indirect=True)]

_TRIES = 40
"""The maximum number of attempts to trigger the race. On an idle server the first usually succeeds."""

_PAIRS = 10


async def create_concurrently(session: Session, kind: str, inputs: Sequence[Mapping[str, Any]]) -> int:
    """Send creates in parallel over warm connections, and return how many succeeded."""
    text = f"mutation Create($data: {kind}CreateInput!) {{ {kind}Create(data: $data) {{ ok }} }}"
    bodies = [{"query": text, "variables": {"data": data}} for data in inputs]
    async with AsyncPatientClient(session.target.url, token=session.target.token) as client:
        await asyncio.gather(*(client.get("/api/info") for _ in bodies))
        path = f"/graphql/{session.target.branch}"
        responses = await asyncio.gather(*(client.post(path, json=body) for body in bodies))
    return sum("errors" not in response.json() for response in responses)


async def count_objects(session: Session, kind: str, node_id: str) -> int:
    """Count the objects with an id, as the write surface does."""
    settings = InfrahubSettings(url=session.target.url, branch=session.target.branch, token=session.target.token)
    async with open_gateway(settings) as gateway:
        return count_objects_with_id(node_id, await gateway.read(build_client_id_query(kind), {"ids": [node_id]}), kind)


@pytest.mark.rules("G5", "G6")
async def test_duplicates_appear_as_one_row_with_count_two(session: Session) -> None:
    for number in range(_TRIES):
        client_id = session.new_id(f"own {number}")
        inputs = [{"id": client_id, **values(entry=f"{number} {which}")} for which in range(2)]
        if await create_concurrently(session, "ProbeLog", inputs) == 2:
            break
    rows = session.read("ProbeLog", client_id, "id").document["data"]["ProbeLog"]["edges"]
    assert (len(rows), await count_objects(session, "ProbeLog", client_id)) == (1, 2)
    for left in (1, 0):
        assert session.write("ProbeLogDelete", {"id": client_id}).ok
        assert await count_objects(session, "ProbeLog", client_id) == left


@pytest.mark.rules("P59", "G5")
async def test_constrained_kind_gets_no_duplicate_id(session: Session) -> None:
    """Client ids are used only for such kinds. The two creates differ in their constrained fields."""
    create_site_and_device(session)
    device = session.find("ProbeDevice", {"name__value": session.name("device")}, "id").node["id"]
    created = []
    for number in range(_PAIRS):
        client_id = session.new_id(f"own {number}")
        names = (f"{number} a", f"{number} b")
        inputs = [{"id": client_id, **values(name=name), "device": peer(device)} for name in names]
        created.append(
            (
                await create_concurrently(session, "ProbePort", inputs),
                await count_objects(session, "ProbePort", client_id),
            )
        )
    assert created == [(1, 1)] * _PAIRS
