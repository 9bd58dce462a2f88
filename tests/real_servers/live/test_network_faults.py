"""Recorded outcomes stay accurate when requests or responses are lost, truncated or delayed."""

from collections import deque

import pytest

from ledger.plan.model import PlannedOperation
from tests.real_servers.live.writing import LONG_TIMEOUTS, LiveWriter, create
from tests.support.plans.inventory_operations import device_type, interface_template, manufacturer
from tests.support.plans.operations import many, update
from tests.support.proxies.http import HttpFault, HttpProxy, Kind

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

SHORT_TIMEOUTS = {"request_timeout": 10.0, "lease_ttl": 20.0, "settle_seconds": 10.0}
"""The request times out while the relay holds it, and is released before the settle period ends.

Reads have the same timeout, and a server that has just started takes up to 5 seconds for one.
"""
HOLD_SECONDS = 11.0
READS = (b"GET /api/schema", b"query Peer", b"query OwnId")
"""The reads of an apply: the schema, peer lookups, and the check for a create with a derived id."""
TIMEOUTS_BY_FAULT: dict[Kind, dict[str, float]] = {
    "cut request": LONG_TIMEOUTS,
    "hold request": SHORT_TIMEOUTS,
    "lose response": LONG_TIMEOUTS,
}


def prepare_tag_update(writer: LiveWriter) -> tuple[PlannedOperation, list[str]]:
    """Return an update that replaces a site's tags, and the ids of the new tags."""
    ids = {name: create(writer.live, "BuiltinTag", name={"value": name}) for name in ("old", "red", "blue")}
    site = create(writer.live, "LocationSite", name={"value": "s1"}, tags=[{"id": ids["old"]}])
    tags = many("tags", "BuiltinTag", {"name": "red"}, {"name": "blue"})
    payload = {"name": "s1", "description": "changed"}
    operation = update("LocationSite", {"name": "s1"}, payload, tags, destination_id=site)
    return operation, sorted([ids["red"], ids["blue"]])


async def apply_with_resumes(writer: LiveWriter, stored: list[PlannedOperation]) -> list[str]:
    """Resume a run until it finishes, checking its outcomes each time, and return its end events."""
    endings: list[str] = []
    while True:
        endings.append((await writer.writer().drain("run-1", actor="ada")).ending)
        for ordinal, recorded, _ in await writer.outcomes("run-1"):
            assert recorded in ("applied", "unknown"), "a lost response proves nothing"
            if recorded == "applied":
                assert ordinal is not None
                assert writer.is_written(stored[ordinal])
        if endings[-1] != "run.interrupted":
            return endings
        await writer.resume("run-1")


@pytest.mark.rules("P127", "P128", "P129", "G3", "G4", "G5", "G6")
@pytest.mark.parametrize("fault", TIMEOUTS_BY_FAULT)
async def test_run_recovers_from_network_fault_with_accurate_outcomes(
    fault: Kind, live_writer: LiveWriter, relay: HttpProxy
) -> None:
    live_writer.changes = dict(TIMEOUTS_BY_FAULT[fault])
    changed, tags = prepare_tag_update(live_writer)
    # Covers creates matched by key, an update with a set of peers, and a create matched by derived id.
    planned = [
        manufacturer("Arista"),
        changed,
        device_type("Arista", "7050"),
        interface_template("Arista", "7050", "eth0"),
    ]
    stored = await live_writer.commit("run-1", planned)
    for _ in stored:  # Each operation fails once, then succeeds.
        relay.faults += [HttpFault(fault, HOLD_SECONDS), HttpFault("pass")]

    endings = await apply_with_resumes(live_writer, stored)
    assert endings[-1] == "run.applied"
    assert len(endings) > len(stored)
    assert relay.max_in_flight == 1, "two attempts at one object overlapped"
    assert live_writer.names("OrganizationManufacturer") == ["Arista"]
    assert live_writer.names("DcimDeviceType") == ["7050"]
    assert live_writer.names("DcimInterfaceTemplate") == ["eth0"]
    assert live_writer.site(str(changed.destination_id)) == {"description": "changed", "tags": tags, "count": 2}


@pytest.mark.rules("P128", "P129", "G3", "G4", "G5", "G6")
@pytest.mark.parametrize("fault", ["lose response", "unavailable"])
async def test_lost_read_causes_no_duplicate_write(fault: Kind, live_writer: LiveWriter, relay: HttpProxy) -> None:
    create(live_writer.live, "OrganizationManufacturer", name={"value": "Arista"})
    stored = await live_writer.commit(
        "run-1", [device_type("Arista", "7050"), interface_template("Arista", "7050", "eth0")]
    )
    relay.read_faults = {marker: deque([HttpFault(fault)]) for marker in READS}
    relay.faults += [
        HttpFault("pass"),
        HttpFault("lose response"),
    ]  # The template is written, then retried.
    endings = await apply_with_resumes(live_writer, stored)
    assert endings[-1] == "run.applied"
    assert not any(relay.read_faults.values()), "each read failed once"
    assert live_writer.names("DcimDeviceType") == ["7050"]
    assert live_writer.names("DcimInterfaceTemplate") == ["eth0"]
