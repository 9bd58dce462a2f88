"""Which writes attach a number to a pool, detach it or are not sent, on the sandbox."""

import random
from contextlib import suppress

import pytest

from ledger.infrahub.errors import OutcomeUnknownError, ProvenUnwrittenError
from ledger.plan.model import PartialUpdate
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.infrahub_client import ClientLab
from tests.support.plans.number_pools import SANDBOX_SCHEMA
from tests.support.plans.operations import create, update
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

KEY = {"name": "users"}


@pytest.fixture
def pools():
    with RunningSandbox(SANDBOX_SCHEMA, token="lab-token") as sandbox:
        yield ClientLab(sandbox)


def add_pool(lab, name, *ranges, attribute="vid", kind="LabVlan"):
    store = lab.sandbox.store
    pool_id = store.create("CoreNumberPool", {"name": name, "node": kind, "node_attribute": attribute})
    for start, end in ranges:
        store.create("CoreNumberPoolRange", {"pool": pool_id, "start": start, "end": end})
    return pool_id


async def add_vlan(lab, **values):
    [node_id] = await lab.apply(create("LabVlan", KEY, KEY | values))
    return node_id


async def change(lab, node_id, *, branch="main", **values):
    await lab.apply(update("LabVlan", KEY, KEY | values, destination_id=node_id), branch=branch)


def get_pool(lab, node_id, attribute="vid"):
    return lab.sandbox.store.get(node_id).sources.get(attribute)


def get_last_input(lab):
    return dict(lab.sandbox.journal.entries()[-1].data)


@pytest.mark.parametrize(
    ("number", "is_tracked"),
    [(0, False), (1, True), (9, True), (10, False), (100, True), (10**12, True), (None, False)],
)
async def test_new_number_is_attached_if_it_is_in_a_range(pools, number, is_tracked):
    pool_id = add_pool(pools, "open", (None, 9), (100, None))

    assert get_pool(pools, await add_vlan(pools, vid=number)) == (pool_id if is_tracked else None)


async def test_pool_of_a_generic_tracks_only_its_own_attribute(pools):
    pool_id = add_pool(pools, "weights", (1, 9), attribute="weight", kind="LabSegment")

    node_id = await add_vlan(pools, vid=5, weight=5)

    assert pools.sandbox.store.get(node_id).sources == {"weight": pool_id}


async def test_number_moves_to_the_pool_that_has_it(pools):
    add_pool(pools, "low", (1, 9))
    high = add_pool(pools, "high", (10, 19))
    node_id = await add_vlan(pools, vid=1)

    await change(pools, node_id, vid=10)

    assert get_pool(pools, node_id) == high


async def test_reset_number_is_detached(pools):
    add_pool(pools, "low", (1, 9))
    operation = update("LabVlan", KEY, KEY | {"vid": None}, destination_id=await add_vlan(pools, vid=1))

    await pools.apply(PartialUpdate.model_construct(**dict(operation), observed={"vid": 1}))

    assert get_last_input(pools)["vid"] == {"is_default": True, "from_pool": None}


async def test_number_stays_in_its_pool_although_another_pool_has_it_too(pools):
    first = add_pool(pools, "first", (1, 9))
    node_id = await add_vlan(pools, vid=1)
    add_pool(pools, "second", (1, 9))

    await change(pools, node_id, vid=2)

    assert get_pool(pools, node_id) == first


@pytest.mark.rules("G5")
async def test_unique_number_that_two_pools_have_is_not_sent(pools):
    add_pool(pools, "first", (1, 9))
    add_pool(pools, "second", (1, 9))

    with pytest.raises(ProvenUnwrittenError, match="'first' and 'second'"):
        await add_vlan(pools, vid=1)
    assert pools.sandbox.journal.entries() == []


async def test_number_that_may_repeat_is_written_without_a_pool_if_two_have_it(pools):
    add_pool(pools, "first", (1, 9), attribute="weight")
    add_pool(pools, "second", (1, 9), attribute="weight")

    await add_vlan(pools, weight=1)

    assert get_last_input(pools)["weight"] == {"value": 1}


async def test_number_that_may_repeat_is_written_without_a_pool_that_cannot_track_it(pools):
    add_pool(pools, "weights", (1, 9), attribute="weight")
    node_id = await add_vlan(pools, weight=500)
    pools.sandbox.store.create_branch("staging")

    await change(pools, node_id, weight=1)

    assert get_last_input(pools)["weight"] == {"value": 1}


@pytest.mark.parametrize(("written", "other"), [("staging", "main"), ("main", "staging")])
@pytest.mark.parametrize("number", [None, 10, 500])
async def test_number_does_not_leave_its_pool_while_another_branch_has_it(pools, number, written, other):
    low = add_pool(pools, "low", (1, 9))
    add_pool(pools, "high", (10, 19))
    node_id = await add_vlan(pools, vid=1)
    pools.sandbox.store.create_branch("staging")

    with pytest.raises(ProvenUnwrittenError, match=f"still has it on branch '{other}'"):
        await change(pools, node_id, branch=written, vid=number)
    assert get_pool(pools, node_id) == low


async def test_number_that_may_repeat_leaves_its_pool_only_on_the_default_branch(pools):
    add_pool(pools, "weights", (1, 9), attribute="weight")
    node_id = await add_vlan(pools, weight=1)
    pools.sandbox.store.create_branch("staging")

    with pytest.raises(ProvenUnwrittenError):
        await change(pools, node_id, branch="staging", weight=500)
    await change(pools, node_id, weight=500)

    assert get_pool(pools, node_id, "weight") is None


@pytest.mark.parametrize("values", [{}, {"number": None}])
async def test_object_is_not_created_with_a_unique_default_that_a_pool_offers(pools, values):
    add_pool(pools, "areas", (1, 9), kind="LabArea", attribute="number")

    with pytest.raises(ProvenUnwrittenError, match="its default, 1"):
        await pools.apply(create("LabArea", KEY, KEY | values))
    assert pools.sandbox.journal.entries() == []


async def test_number_is_not_reset_to_a_unique_default_that_its_pool_offers(pools):
    add_pool(pools, "areas", (1, 9), kind="LabArea", attribute="number")
    [node_id] = await pools.apply(create("LabArea", KEY, KEY | {"number": 2}))
    operation = update("LabArea", KEY, KEY | {"number": None}, destination_id=node_id)

    with pytest.raises(ProvenUnwrittenError, match="its default, 1"):
        await pools.apply(PartialUpdate.model_construct(**dict(operation), observed={"number": 2}))


async def test_number_that_is_unique_across_kinds_is_not_taken_from_another_kinds_pool(pools):
    add_pool(pools, "paths", (1, 9), kind="LabPath", attribute="label")

    with pytest.raises(ProvenUnwrittenError, match="tracks only LabPath"):
        await pools.apply(create("LabTunnel", KEY, KEY | {"label": 1}))


async def test_number_is_not_detached_if_the_default_branch_cannot_be_read(pools):
    low = add_pool(pools, "low", (1, 9))
    node_id = await add_vlan(pools, vid=1)
    pools.sandbox.store.create_branch("staging")
    pools.sandbox.faults.add(
        FaultRule(answer=FaultAnswer.PERMISSION_DENIED, operation="query", contains="Numbers", branch="main")
    )

    with pytest.raises(OutcomeUnknownError):
        await change(pools, node_id, branch="staging", vid=500)
    assert get_pool(pools, node_id) == low


async def test_default_outside_the_pools_is_left_to_the_server(pools):
    add_pool(pools, "areas", (2, 9), kind="LabArea", attribute="number")

    await pools.apply(create("LabArea", KEY, KEY))

    assert "number" not in get_last_input(pools)


@pytest.mark.parametrize("seed", range(3))
async def test_random_writes_on_several_branches_leave_every_number_of_a_pool_tracked(pools, seed):
    chance = random.Random(seed)
    store = pools.sandbox.store
    pool_by_hundred = {1: add_pool(pools, "low", (100, 199)), 2: add_pool(pools, "high", (200, 299))}
    branches = {"main": store.default_branch}

    for step in range(25):
        branch = chance.choice(sorted(branches))
        existing = sorted(branches[branch].by_kind.get("LabVlan", {}).values(), key=lambda node: node.read("name"))
        values = {"vid": chance.choice([100 + step, 200 + step, 500 + step])}
        if chance.random() < 0.1:
            store.create_branch(f"branch-{step}")
            branches[f"branch-{step}"] = store.branches[f"branch-{step}"]
        elif existing and chance.random() < 0.7:
            node = chance.choice(existing)
            key = {"name": node.read("name")}
            with suppress(ProvenUnwrittenError):
                await pools.apply(update("LabVlan", key, key | values, destination_id=node.id), branch=branch)
        else:
            key = {"name": f"vlan-{step}"}
            await pools.apply(create("LabVlan", key, key | values), branch=branch)

        for content in branches.values():
            for node in content.by_kind.get("LabVlan", {}).values():
                assert node.sources.get("vid") == pool_by_hundred.get(node.read("vid") // 100)


async def test_run_notices_a_range_that_it_has_written_itself(pools):
    pool_id = add_pool(pools, "low", (1, 9))
    [range_id] = pools.sandbox.store.default_branch.by_kind["CoreNumberPoolRange"]
    widen = update("CoreNumberPoolRange", {"id": range_id}, {"end": 19}, destination_id=range_id)
    other = {"name": "other"}

    *_, node_id = await pools.apply(
        create("LabVlan", other, other | {"vid": 1}), widen, create("LabVlan", KEY, KEY | {"vid": 10})
    )

    assert get_pool(pools, node_id) == pool_id


async def test_server_without_ranges_is_told_of_no_pool(lab):
    key = {"name": "dc1"}
    [node_id] = await lab.apply(create("LabSite", key, key | {"priority": 5}))

    await lab.apply(update("LabSite", key, key | {"priority": None}, destination_id=node_id))

    assert get_last_input(lab)["priority"] == {"value": None}


@pytest.mark.rules("G5")
async def test_number_is_not_sent_if_the_pools_cannot_be_read(pools):
    outage = FaultRule(answer=FaultAnswer.UNAVAILABLE_503, operation="query", contains="NumberPools", count=None)
    pools.sandbox.faults.add(outage)

    with pytest.raises(OutcomeUnknownError) as caught:
        await add_vlan(pools, vid=1)
    assert not caught.value.sent
    assert pools.sandbox.journal.entries() == []
