"""Events recorded for runs that fail against a real server."""

import pytest

from tests.real_servers.live.objects import delete_node, site, site_update
from tests.real_servers.live.writing import LiveWriter, create
from tests.support.plans.committed import tag
from tests.support.plans.inventory_operations import device_type, manufacturer
from tests.support.plans.operations import create as planned
from tests.support.plans.operations import one
from tests.support.proxies.http import HttpProxy

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]


def count_mutations(relay: HttpProxy) -> int:
    return sum(b"mutation" in request for request in relay.requests)


async def apply_run(writer: LiveWriter) -> str:
    ending: str = (await writer.writer().drain("run-1", actor="ada")).ending
    return ending


@pytest.mark.rules("P37", "P65", "P66", "P86", "P87", "G3", "G5")
async def test_ledger_distinguishes_applied_failed_and_unattempted(live_writer: LiveWriter, relay: HttpProxy) -> None:
    """The plan creates a device type before its manufacturer exists."""
    existing_id = create(live_writer.live, "OrganizationManufacturer", name={"value": "Known"})
    stored = await live_writer.commit(
        "run-1", [manufacturer("Known", description="ours"), device_type("Late", "7050"), manufacturer("Late")]
    )
    assert await apply_run(live_writer) == "run.failed"
    assert await live_writer.outcomes("run-1") == [(0, "applied", 1), (1, "failed", 1)]
    events = [event for event in await live_writer.events("run-1") if event.operation_id is not None]
    assert [event.operation_id for event in events] == [operation.operation_id for operation in stored[:2]]
    assert (await live_writer.body("run-1", "operation.applied"))["node_id"] == existing_id
    refused = await live_writer.body("run-1", "operation.failed")
    assert refused["error"] == "PeerNotFoundError"
    assert stored[1].operation_id in refused["message"]
    assert (await live_writer.body("run-1", "run.failed"))["failed_operation"] == stored[1].operation_id
    assert count_mutations(relay) == 1, "only the first operation was sent"
    assert live_writer.names("OrganizationManufacturer") == ["Known"]
    assert live_writer.names("DcimDeviceType") == []


@pytest.mark.rules("P55", "P66", "G3", "G5")
async def test_stale_id_is_recorded_as_failed_and_ends_run(live_writer: LiveWriter) -> None:
    deleted_id = create(live_writer.live, "LocationSite", name={"value": "gone"})
    delete_node(live_writer.live, "LocationSite", deleted_id)
    stored = await live_writer.commit("run-1", [site("first"), site_update("gone", deleted_id), tag("behind")])
    assert await apply_run(live_writer) == "run.failed"
    assert await live_writer.outcomes("run-1") == [(0, "applied", 1), (1, "failed", 1)]
    failed = await live_writer.body("run-1", "operation.failed")
    assert failed["error"] == "StaleDestinationIdError"
    assert "fresh plan" in failed["next_action"]
    assert (await live_writer.body("run-1", "run.failed"))["failed_operation"] == stored[1].operation_id
    assert live_writer.names("LocationSite") == ["first"]
    assert live_writer.names("BuiltinTag") == []


@pytest.mark.rules("P65", "P66", "G3", "G5", "G11")
async def test_unkeyed_create_refuses_plan_before_first_write(live_writer: LiveWriter, relay: HttpProxy) -> None:
    """Admission runs the same checks as the write surface, so nothing is written."""
    reference = one("manufacturer", "OrganizationManufacturer", name="Arista")
    unkeyed = planned("DcimDeviceType", {"name": "7050"}, {"name": "7050"}, reference)
    await live_writer.commit("run-1", [manufacturer("Arista"), unkeyed, tag("behind")])
    assert await apply_run(live_writer) == "plan.refused"
    refused = await live_writer.body("run-1", "plan.refused")
    assert [finding["code"] for finding in refused["findings"]] == ["UnkeyedCreateRefusedError"]
    assert await live_writer.outcomes("run-1") == []
    assert count_mutations(relay) == 0
    assert live_writer.names("OrganizationManufacturer") == []
