"""Uncoordinated writers corrupt Infrahub objects; workers that share a lease do not."""

import asyncio
from collections.abc import Sequence
from typing import Any

import pytest

from tests.real_servers.live.lanes import Lane, WorkerFault, create_named_tags, open_lane
from tests.real_servers.live.objects import site_update, tags
from tests.real_servers.live.writing import LiveWriter, create
from tests.support.servers.live_infrahub import LiveBranch
from tests.support.servers.live_reading import BranchContent, make_object_key
from tests.support.servers.patient_client import AsyncPatientClient

pytestmark = pytest.mark.timeout(3600)

_ROUNDS = 40
_UPSERT = "mutation($data: LocationSiteUpsertInput!) { LocationSiteUpsert(data: $data) { ok object { id } } }"
_LONG_HOLD = 60.0
"""Longer than any worker needs to retry when there is no settle period."""


async def upsert_concurrently(branch: LiveBranch, *data: dict[str, Any]) -> list[bool]:
    """Send upserts concurrently and return the ``ok`` flag of each."""
    async with AsyncPatientClient(branch.url, token=branch.token) as client:
        bodies = [{"query": _UPSERT, "variables": {"data": item}} for item in data]
        responses = await asyncio.gather(*(client.post(f"/graphql/{branch.name}", json=body) for body in bodies))
    return [response.json()["data"]["LocationSiteUpsert"]["ok"] for response in responses]


@pytest.mark.live
async def test_concurrent_upserts_succeed_and_duplicate_relationship(live_branch: LiveBranch) -> None:
    red, blue = create_named_tags(live_branch, "red", "blue").values()
    for number in range(_ROUNDS):
        site = create(live_branch, "LocationSite", name={"value": f"s{number}"})
        data = {"id": site, "tags": [{"id": red}, {"id": blue}]}
        assert await upsert_concurrently(live_branch, data, data) == [True, True]
        query = "query($ids: [ID]) { LocationSite(ids: $ids) { edges { node { tags { count } } } } }"
        response = live_branch.query(query, {"ids": [site]})
        if response["LocationSite"]["edges"][0]["node"]["tags"]["count"] != 2:
            break
    else:
        raise AssertionError(f"no doubled relationship in {_ROUNDS} rounds: Infrahub may have fixed this race")
    # The comparison that the other live tests rely on must detect the duplicate.
    planned = site_update(f"s{number}", site, tags("red", "blue"))
    ids = {make_object_key("LocationSite", planned.identity): site}
    ids |= {make_object_key("BuiltinTag", {"name": name}): tag for name, tag in (("red", red), ("blue", blue))}
    content = await BranchContent.read(live_branch, {"LocationSite"})
    assert any("peers, the server counts" in line for line in content.differences(planned, ids))


@pytest.mark.live_crash
async def test_concurrent_upserts_make_object_unreadable(live_branch: LiveBranch) -> None:
    tenants = [create(live_branch, "OrganizationTenant", name={"value": f"t{n}"}) for n in range(8)]
    query = "query($ids: [ID]) { LocationSite(ids: $ids) { edges { node { tenant { node { id } } } } } }"
    for number in range(_ROUNDS):
        site = create(live_branch, "LocationSite", name={"value": f"s{number}"}, tenant={"id": tenants[0]})
        results = await upsert_concurrently(
            live_branch, *({"id": site, "tenant": {"id": tenant}} for tenant in tenants[1:])
        )
        assert all(results)
        errors = live_branch.post(query, {"ids": [site]}).json().get("errors") or []
        if any("At most, one relationship expected" in error["message"] for error in errors):
            return
    raise AssertionError(f"every object could be read after {_ROUNDS} rounds: Infrahub may have fixed this race")


async def run_lanes(writer: LiveWriter, admin_dsn: str, *lanes: Sequence[WorkerFault]) -> list[str]:
    """Run lanes concurrently and return all problems found."""

    async def run_lane(worker_faults: Sequence[WorkerFault]) -> list[str]:
        async with open_lane(writer, admin_dsn) as running:
            problems = [
                problem
                for turn, worker_fault in enumerate(worker_faults)
                for problem in await running.overlap(turn, worker_fault)
            ]
            await running.end()
            return problems

    return [problem for problems in await asyncio.gather(*map(run_lane, lanes)) for problem in problems]


@pytest.mark.live
@pytest.mark.rules("P93", "G2", "G4", "G6")
async def test_takeover_never_duplicates_writes(live_writer: LiveWriter, private_dsns: dict[str, str]) -> None:
    """A request is still in flight when the next attempt on the same object is due."""
    lanes: list[list[WorkerFault]] = [["frozen", "late"], ["killed", "frozen"]]
    assert await run_lanes(live_writer, private_dsns["admin"], *lanes) == []


@pytest.mark.live_crash
async def test_overlap_corrupts_object_without_settle_period(
    live_writer: LiveWriter, private_dsns: dict[str, str]
) -> None:
    """Negative control: the checks detect corruption after both a retry and a takeover."""

    async def corrupt(worker_fault: WorkerFault) -> list[str]:
        async with open_lane(live_writer, private_dsns["admin"], settle_seconds=0.0) as running:
            return await _overlap_until_corrupted(running, worker_fault)

    for problems in await asyncio.gather(corrupt("late"), corrupt("frozen")):
        assert "two attempts at one object overlapped" in problems


async def _overlap_until_corrupted(running: Lane, worker_fault: WorkerFault) -> list[str]:
    for turn in range(_ROUNDS):
        problems = await running.overlap(turn, worker_fault, hold_seconds=_LONG_HOLD)
        if any(problem.startswith("corrupted") for problem in problems):
            return problems
    raise AssertionError(f"{_ROUNDS} overlaps corrupted nothing, so the other overlap tests prove nothing")


@pytest.mark.live_crash
@pytest.mark.rules("P93", "G2", "G4", "G6")
async def test_two_hundred_overlaps_cause_no_corruption(live_writer: LiveWriter, private_dsns: dict[str, str]) -> None:
    """Mix retries by the same worker with takeovers by the other."""
    turns: list[WorkerFault] = ["late", "frozen", "late", "killed", "frozen"] * 7
    lanes = [turns] * 6
    assert sum(map(len, lanes)) >= 200
    assert await run_lanes(live_writer, private_dsns["admin"], *lanes) == []
