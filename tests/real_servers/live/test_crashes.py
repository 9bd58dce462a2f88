"""Runs resume correctly after Infrahub's API or database is killed during an apply."""

import asyncio
import json
import os
import statistics
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import pytest

from ledger.plan.model import PlannedOperation
from scripts.servers.infrahub.server import InfrahubServer
from tests.real_servers.live.writing import LiveWriter, create
from tests.support.plans.inventory_operations import device_type, interface_template, manufacturer
from tests.support.plans.operations import many, update
from tests.support.proxies.http import HttpFault, HttpProxy, Kind
from tests.support.servers.live_infrahub import HOME

pytestmark = [pytest.mark.live_crash, pytest.mark.timeout(1800)]

MANUFACTURER_COUNT = 12
LONG_TIMEOUTS = {"request_timeout": 20.0, "lease_ttl": 30.0, "settle_seconds": 2.0}
API_CRASHES: dict[str, tuple[Kind, int, float]] = {
    "as it arrives": ("pass", 4, 0.0),
    "in the middle": ("pass", 30, 0.02),
    "when it is written": ("lose response", 55, 0.0),
}
"""The relay's action, the ordinal of the affected write, and the delay before the kill in seconds."""
WARMUP_WRITES = 5
CRASH_POINTS = (0.5, 0.8, 0.65, 0.9, 0.7, 1.0)
"""When to kill, as fractions of the median write time. The commit comes near the end."""


@pytest.fixture
async def server() -> AsyncIterator[InfrahubServer]:
    """Yield a server that the test may kill, and restart it afterwards."""
    if HOME not in os.environ:
        raise RuntimeError("a crash test kills its server, so it needs a local one: use `make live`")
    server = InfrahubServer(Path(os.environ[HOME]))
    yield server
    await asyncio.to_thread(server.revive)


def build_operations(writer: LiveWriter) -> list[PlannedOperation]:
    """Build five operations per manufacturer: creates by key and by derived id, and an update with peers."""
    red, blue = (create(writer.live, "BuiltinTag", name={"value": name}) for name in ("red", "blue"))
    assert blue
    operations = []
    for number in range(MANUFACTURER_COUNT):
        name = f"maker-{number:02}"
        site = create(writer.live, "LocationSite", name={"value": name}, tags=[{"id": red}])
        tags = many("tags", "BuiltinTag", {"name": "blue"}, {"name": "red"})
        operations += [
            manufacturer(name),
            device_type(name, f"model of {name}"),
            interface_template(name, f"model of {name}", f"eth0 of {name}"),
            interface_template(name, f"model of {name}", f"eth1 of {name}"),
            update("LocationSite", {"name": name}, {"name": name, "description": "d"}, tags, destination_id=site),
        ]
    return operations


def assert_written_once(writer: LiveWriter, operations: list[PlannedOperation]) -> None:
    """Assert that the branch has every planned object and relationship exactly once."""
    for kind in ("OrganizationManufacturer", "DcimDeviceType", "DcimInterfaceTemplate"):
        planned = sorted(str((op.payload or {})["name"]) for op in operations if op.kind == kind)
        assert writer.names(kind) == planned
    for operation in operations:
        if operation.action == "update":
            site = writer.site(str(operation.destination_id))
            assert (site["description"], site["count"], len(set(site["tags"]))) == ("d", 2, 2)


async def assert_outcomes_accurate(writer: LiveWriter, operations: list[PlannedOperation]) -> None:
    """Assert that applied operations exist and none is recorded as failed, which a crash cannot prove."""
    for ordinal, outcome, _ in await writer.outcomes("run-1"):
        assert ordinal is not None
        assert outcome in ("applied", "unknown")
        if outcome == "applied":
            assert writer.is_written(operations[ordinal])


async def apply_until_crash(writer: LiveWriter) -> int | None:
    """Apply until the server is killed, and return the ordinal of the write in flight, if any."""
    ending = (await writer.writer().drain("run-1", actor="ada")).ending
    assert ending == "run.interrupted", "the crash did not interrupt the run"
    ordinal, outcome, _ = (await writer.outcomes("run-1"))[-1]
    assert outcome == "unknown"
    return ordinal if (await writer.body("run-1", "operation.unknown"))["sent"] else None


async def finish(writer: LiveWriter, operations: list[PlannedOperation]) -> None:
    """Resume until the run is applied, since a restarted server may time out or fail again."""
    ending = "run.interrupted"
    while ending == "run.interrupted":
        await writer.resume("run-1")
        ending = (await writer.writer().drain("run-1", actor="ada")).ending
        await assert_outcomes_accurate(writer, operations)
    assert ending == "run.applied"
    assert_written_once(writer, operations)


def make_kill_hook(kill: Callable[[], None], *, after: float = 0.0) -> Callable[[], Awaitable[None]]:
    """Return a relay hook that calls ``kill`` when a mutation has run for ``after`` seconds."""

    async def strike() -> None:
        await asyncio.sleep(after)  # Varies the crash point; no assertion depends on it.
        await asyncio.to_thread(kill)

    return strike


@pytest.mark.rules("P127", "P128", "P129", "G3", "G4", "G5", "G6")
@pytest.mark.parametrize(("kind", "ordinal", "after"), API_CRASHES.values(), ids=API_CRASHES)
async def test_run_resumes_after_api_is_killed_during_write(
    kind: Kind, ordinal: int, after: float, server: InfrahubServer, live_writer: LiveWriter, relay: HttpProxy
) -> None:
    live_writer.changes = dict(LONG_TIMEOUTS)
    stored = await live_writer.commit("run-1", build_operations(live_writer))
    relay.faults += [HttpFault("pass")] * ordinal + [
        HttpFault(kind, strike=make_kill_hook(server.kill_api, after=after))
    ]
    in_flight = await apply_until_crash(live_writer)
    assert in_flight is not None, "no write was in flight"
    assert in_flight == ordinal or after, "the write in flight must be the unknown one"
    await asyncio.to_thread(server.start_api)
    if kind == "lose response":
        assert live_writer.is_written(stored[ordinal]), "the write succeeded although its response was lost"
    await assert_outcomes_accurate(live_writer, stored)
    await finish(live_writer, stored)


@pytest.mark.rules("P127", "P128", "P129", "G3", "G4", "G5", "G6")
async def test_run_resumes_after_database_is_killed_during_write(
    server: InfrahubServer, live_writer: LiveWriter, relay: HttpProxy
) -> None:
    """Database errors arrive as HTTP 200 and may hide a committed write, so none may count as unwritten.

    Hitting a committed write is a matter of timing. This test tries several crash points; the API test forces the case.
    """
    live_writer.changes = dict(LONG_TIMEOUTS)
    stored = await live_writer.commit("run-1", build_operations(live_writer))
    relay.faults += [HttpFault("pass")] * WARMUP_WRITES
    interrupted_writes = 0
    for turn, fraction in enumerate(CRASH_POINTS):
        if turn:
            relay.faults = deque([HttpFault("pass")])  # The retry of the unknown operation.
            await live_writer.resume("run-1")
        after = fraction * await median_write_seconds(live_writer)
        relay.faults.append(HttpFault("pass", strike=make_kill_hook(server.kill_database, after=after)))
        in_flight = await apply_until_crash(live_writer)
        await asyncio.to_thread(server.start_database)
        await assert_outcomes_accurate(live_writer, stored)
        interrupted_writes += in_flight is not None
        if in_flight is not None and live_writer.is_written(stored[in_flight]):
            break
    assert interrupted_writes, "no write was in flight"
    await finish(live_writer, stored)


async def median_write_seconds(writer: LiveWriter) -> float:
    """Return the median duration of the writes so far."""
    applied = [json.loads(event.body) for event in await writer.events("run-1") if event.kind == "operation.applied"]
    return statistics.median(body["duration_ms"] for body in applied) / 1000 if applied else 0.05
