"""Syncs after the first load, with the real planner and writer against a sandbox."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from producers.errors import PlanRefusedError
from tests.support.harness.later_days import (
    NODES,
    Inventory,
    find_differences,
    host,
    plan,
    ports,
    read_lines,
    sync,
)
from tests.support.harness.pipeline import Pipeline, names, open_branch, operations
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox({"main": "later-days", "nodes": NODES, "generics": []}, token="later-days-token") as running:
        yield running


def numbered(endpoint: str, numbers: Sequence[int | None]) -> Inventory:
    return {endpoint: {f"{endpoint}{index}": {"number": number} for index, number in enumerate(numbers)}}


@pytest.mark.rules("A36", "A37")
async def test_update_keeps_manual_edit_of_another_field(pipeline: Pipeline) -> None:
    await sync(pipeline, host(note="first", mtu=1))
    run = await plan(pipeline, host(note="first", mtu=2))
    branch = pipeline.sandbox.store.branches[pipeline.branch]
    branch.set_values(next(iter(branch.iter_nodes("LabHost"))), {"note": "by hand"})
    await pipeline.apply(run)
    assert set(pipeline.mutations()[-1].data) == {"id", "mtu"}
    assert find_differences(pipeline, host(note="by hand", mtu=2)) == set()


async def test_null_removes_own_copy_of_default(pipeline: Pipeline) -> None:
    await sync(pipeline, host(mtu=1500))
    assert (await sync(pipeline, host(mtu=None))).counts["update"] == 1
    assert operations(await plan(pipeline, host(mtu=None))) == []


@pytest.mark.parametrize(("place", "version"), [("south", 3), (None, 100)])
async def test_changed_identifier_updates_node_and_not_its_children(
    pipeline: Pipeline, place: str | None, version: int
) -> None:
    children: Inventory = {"Port": {"p": {"host": "h"}}, "Address": {"a": {"port": "p"}}}
    await sync(pipeline, host() | children)
    run = await sync(pipeline, host(place=place) | children)
    (line,) = read_lines(run, "update")
    assert line.differences["place"].observed["identity"] == {"name": "north"}
    assert (len(operations(run)), run.manifest.format_version) == (1, version)


@pytest.mark.parametrize("ordered", [False, True])
async def test_primary_address_cycle_converges_in_one_run(pipeline: Pipeline, ordered: bool) -> None:
    cycle = host(main_address="a") | {"Port": {"p": {"host": "h"}}, "Address": {"a": {"port": "p"}}}
    run = await sync(pipeline, cycle, ordered=ordered)
    assert [operation.step for operation in operations(run) if operation.action == "update"] == [1]


@pytest.mark.slow
@pytest.mark.parametrize("ordered", [False, True])
async def test_peer_is_released_before_it_is_taken(pipeline: Pipeline, ordered: bool) -> None:
    await sync(pipeline, ports(p=["a"], q=[]))
    for inventory in (ports(p=[], q=["a"]), ports(p=["a"], q=["b"])):
        assert (await sync(pipeline, inventory, ordered=ordered)).manifest.format_version == 3
    assert len(operations(await sync(pipeline, ports(p=["b"], q=["a"]), ordered=ordered))) == 3


async def test_unique_values_shift_along_a_chain(pipeline: Pipeline) -> None:
    await sync(pipeline, numbered("Segment", [1, 2, 3]))
    assert len(operations(await sync(pipeline, numbered("Segment", [2, 3, 4, 1])))) == 4


@pytest.mark.slow
async def test_swaps_of_unique_values_take_turns_at_null(pipeline: Pipeline) -> None:
    await sync(pipeline, numbered("Asset", [1, 2, 3, 4]))
    assert len(operations(await sync(pipeline, numbered("Asset", [2, 1, 4, 3])))) == 6


@pytest.mark.parametrize(
    ("before", "after", "message"),
    [
        (numbered("Segment", [1, 2]), numbered("Segment", [2, 1]), "swaps its number"),
        (numbered("Asset", [1, 2, None]), numbered("Asset", [2, 1, None]), "neither can be left empty"),
        (numbered("Segment", [1, 2]), numbered("Segment", [2]), "number must be unique"),
        (ports(p=["a"]), ports(q=["a"]), "can have only one port.*map the port of the linked object"),
        (ports(p=[]), ports(p=[]) | {"Address": {"a": {"port": "p"}}}, "contradicts it in addresses"),
        (ports(p=[]), host(ports=[]), "would lose its mandatory host"),
    ],
    ids=["mandatory swap", "null in use", "value in use", "peer in use", "ends disagree", "mandatory other end"],
)
async def test_impossible_change_is_reported(
    pipeline: Pipeline, before: Inventory, after: Inventory, message: str
) -> None:
    await sync(pipeline, before)
    with pytest.raises(PlanRefusedError, match=message) as caught:
        await plan(pipeline, after)
    assert set(names(caught.value)) == {"InvalidRowError"}
    assert (await sync(pipeline, after, continue_on_error=True)).counts["skip"]


async def test_null_does_not_undo_link_set_from_other_end(pipeline: Pipeline) -> None:
    await sync(pipeline, ports(p=["a"]))
    assert operations(await plan(pipeline, ports(p=["a"]) | {"Address": {"a": {"port": None}, "b": {}}})) == []


def generate_inventory(random: Random, day: int, omitted: Mapping[str, str]) -> Inventory:
    """Return a consistent inventory, larger on each day, in which any value or link may have changed."""
    hosts, addresses = [f"h{n}" for n in range(2 + day)], [f"a{n}" for n in range(3 + day)]
    owners = {f"{name}-p{n}": name for name in hosts for n in range(2)}
    assigned = {address: random.choice([None, *owners]) for address in addresses}
    cabled = random.sample(list(owners), 4)
    links = dict(zip(cabled, reversed(cabled), strict=True))
    inventory: Inventory = {
        "Campus": {"north": {}, f"campus{day}": {}},
        "Host": {
            name: {
                "place": random.choice([None, "north", f"campus{day}"]),
                "note": random.choice([None, "", "note"]),
                "mtu": random.choice([None, 1500, 9000]),
                "main_address": random.choice([None, *addresses]),
                "uplink": random.choice([None, *owners]),
                "ports": [port for port in owners if owners[port] == name],
            }
            for name in hosts
        },
        "Port": {
            port: {"host": owner, "link": links.get(port), "addresses": [a for a in addresses if assigned[a] == port]}
            for port, owner in owners.items()
        },
        "Address": {address: {"port": port} for address, port in assigned.items()},
        **numbered("Asset", random.sample(range(4 + day), 4 + day)),
        **numbered("Segment", random.sample(range(5), random.randint(2, 4))),
    }
    for endpoint, field in omitted.items():
        for fields in inventory[endpoint].values():
            del fields[field]
    return inventory


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.rules("H31", "H32")
@settings(max_examples=15, deadline=None, derandomize=True)
@given(
    random=st.randoms(use_true_random=True),
    omitted=st.sampled_from([{}, {"Address": "port", "Host": "ports"}, {"Port": "addresses"}]),
    ordered=st.booleans(),
)
def test_one_sync_converges_or_reports_why_not(
    sandbox: RunningSandbox,
    tmp_path_factory: pytest.TempPathFactory,
    random: Random,
    omitted: dict[str, str],
    ordered: bool,
) -> None:
    async def run_days(pipeline: Pipeline) -> None:
        for day in (0, 0, 1):
            inventory = generate_inventory(random, day, omitted)
            run = await sync(pipeline, inventory, ordered=ordered, continue_on_error=True)
            # Only a segment's number has no intermediate state, or can be held by a dropped row.
            assert [line.reason for line in read_lines(run, "skip") if line.kind != "LabSegment"] == []
        again = await plan(pipeline, inventory, ordered=ordered, continue_on_error=True)
        assert (again.counts["create"], again.counts["update"]) == (0, 0)

    asyncio.run(run_days(open_branch(sandbox, tmp_path_factory.mktemp("days"))))
