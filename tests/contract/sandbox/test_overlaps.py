"""Races between writes that act on stale reads."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from scripts.servers.sandbox import FaultRule
from tests.support.harness.graphql_client import GraphQLClient, values
from tests.support.servers.sandbox import RunningSandbox, dump_store

pytestmark = pytest.mark.contract

TAGS = "tags { count edges { node { display_label } } }"
BACKUP = "backup_site { node { display_label } }"


@contextmanager
def hold_during_write(sandbox: RunningSandbox, write: Callable[[GraphQLClient], Any]) -> Iterator[None]:
    """Hold a write after its read, and let it finish when the context exits."""
    fault = sandbox.faults.add(FaultRule(hold="amid-write"))

    def send() -> None:
        with GraphQLClient(sandbox) as other:
            write(other)

    thread = threading.Thread(target=send)
    thread.start()
    try:
        assert fault.wait_reached(20)
        yield
    finally:
        fault.release()
        thread.join(20)


@pytest.fixture
def device(lab: GraphQLClient) -> str:
    site = lab.write("LabSiteUpsert", values(name="dc1", asset="1"))
    return lab.write("LabDeviceUpsert", {**values(name="sw1"), "site": {"id": site}})


def test_concurrent_writes_duplicate_edges(lab: GraphQLClient, sandbox: RunningSandbox, device: str) -> None:
    tags = [lab.write("LabTagUpsert", values(name=name)) for name in "ab"]
    data = {"id": device, "tags": [{"id": tag} for tag in tags]}
    with hold_during_write(sandbox, lambda other: other.write("LabDeviceUpsert", data)):
        lab.write("LabDeviceUpsert", data)
    read = lab.node("LabDevice", device, TAGS)["tags"]
    assert (read["count"], len(read["edges"])) == (4, 2)
    lab.write("LabDeviceUpsert", {"id": device, "tags": []})
    assert lab.node("LabDevice", device, TAGS)["tags"]["count"] == 2, (
        "clearing removes only one edge of each duplicate pair"
    )


def test_sequential_writes_do_not_duplicate_edges(lab: GraphQLClient, device: str) -> None:
    tags = [lab.write("LabTagUpsert", values(name=name)) for name in "ab"]
    for _ in range(2):
        lab.write("LabDeviceUpsert", {"id": device, "tags": [{"id": tag} for tag in tags]})
    assert lab.node("LabDevice", device, TAGS)["tags"]["count"] == 2


def test_concurrent_single_peer_writes_make_object_unreadable(
    lab: GraphQLClient, sandbox: RunningSandbox, device: str
) -> None:
    sites = [lab.write("LabSiteUpsert", values(name=name, asset=name)) for name in ("dc2", "dc3")]
    data = [{"id": device, "backup_site": {"id": site}} for site in sites]
    with hold_during_write(sandbox, lambda other: other.write("LabDeviceUpsert", data[0])):
        lab.write("LabDeviceUpsert", data[1])
    document = lab.post(f"{{ LabDevice {{ edges {{ node {{ {BACKUP} }} }} }} }}").json()
    assert document["data"] is None
    (error,) = document["errors"]
    assert error["message"] == "At most, one relationship expected"
    assert (error["extensions"]["code"], error["extensions"]["http_status"]) == ("UNDEFINED_ERROR", 500)
    assert lab.node("LabDevice", device, "name { value }") == {"name": {"value": "sw1"}}, (
        "other fields are still readable"
    )


def test_last_write_wins_for_attributes(lab: GraphQLClient, sandbox: RunningSandbox, device: str) -> None:
    late = {"id": device, **values(notes="late")}
    with hold_during_write(sandbox, lambda other: other.write("LabDeviceUpsert", late)):
        lab.write("LabDeviceUpsert", {"id": device, **values(notes="early", height=3)})
    assert lab.node("LabDevice", device, "notes { value } height { value }") == {
        "notes": {"value": "late"},
        "height": {"value": 3},
    }


CLIENT_ID = "0d3f3f3a-6a0e-4c52-9d5c-3c2c55c6f7aa"


def test_concurrent_creates_duplicate_id_without_constraint(lab: GraphQLClient, sandbox: RunningSandbox) -> None:
    with hold_during_write(
        sandbox, lambda other: other.write("LabLogCreate", {"id": CLIENT_ID, **values(name="first")})
    ):
        lab.write("LabLogCreate", {"id": CLIENT_ID, **values(name="second")})
    read = lab.query("{ LabLog { count edges { node { id } } } }")["LabLog"]
    assert (read["count"], read["edges"]) == (2, [{"node": {"id": CLIENT_ID}}])
    for left in (1, 0):
        lab.mutate("LabLogDelete", {"id": CLIENT_ID}, "ok")
        assert lab.query("{ LabLog { count } }")["LabLog"]["count"] == left


def test_key_prevents_duplicate_id(lab: GraphQLClient, sandbox: RunningSandbox) -> None:
    data = {"id": CLIENT_ID, **values(name="t")}
    refusals: list[dict[str, Any]] = []
    with hold_during_write(sandbox, lambda other: refusals.append(other.refused("LabTagCreate", data))):
        lab.write("LabTagCreate", data)
    assert [refusal["message"] for refusal in refusals] == [f"{CLIENT_ID} is already in use at id"]
    assert sandbox.store.count("LabTag") == 1


def test_content_shows_duplicate_edges(lab: GraphQLClient, sandbox: RunningSandbox, device: str) -> None:
    tag = lab.write("LabTagUpsert", values(name="a"))
    data = {"id": device, "tags": [{"id": tag}]}
    lab.write("LabDeviceUpsert", data)
    original = dump_store(sandbox.store)
    lab.write("LabDeviceUpsert", {"id": device, "tags": []})
    with hold_during_write(sandbox, lambda other: other.write("LabDeviceUpsert", data)):
        lab.write("LabDeviceUpsert", data)
    doubled = dump_store(sandbox.store)
    assert doubled != original
