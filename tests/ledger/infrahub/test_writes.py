"""Creates, updates and injected faults, on the sandbox."""

import asyncio
from typing import Any

import pytest

from ledger.infrahub.errors import (
    DestinationReadError,
    IncompleteExtractionError,
    OutcomeUnknownError,
    PeerAmbiguousError,
    PeerNotFoundError,
    StaleDestinationIdError,
)
from ledger.infrahub.mutations import derive_client_id
from ledger.infrahub.nodes import FieldSelection
from ledger.infrahub.reader import open_reader
from ledger.plan.model import PlannedOperation
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.fakes.scripted_infrahub import RUN_ID
from tests.support.harness.infrahub_client import ClientLab
from tests.support.plans.operations import create, many, one, update
from tests.support.servers.sandbox import dump_store

DC1 = {"peer_kind": "LabSite", "identity": {"name": "dc1"}}


def site(name: str = "dc1", **payload: Any) -> PlannedOperation:
    # Two sites without an asset would collide: the server compares the nulls of a unique attribute.
    return create("LabSite", {"name": name}, {"name": name, "asset": f"asset of {name}", **payload})


def tag(name: str) -> PlannedOperation:
    return create("LabTag", {"name": name}, {"name": name})


def device(name: str = "sw1", *references: Any, **payload: Any) -> PlannedOperation:
    return create(
        "LabDevice", {"name": name}, {"name": name, **payload}, one("site", "LabSite", name="dc1"), *references
    )


SPECIAL_STRINGS = [
    "$core",
    "$v0",
    "$data",
    'a"b',
    "it's",
    "two\nlines",
    "two\r\nlines",
    "\\\\",
    "\\",
    "\\u0041",
    "Ünï",
    "\U0001f600",
    "{ __typename }",
    '"}) { id } #',
    '""" block """',
    "%s {0} {{ x }} ${HOME}",
    "null",
    "true",
    "0",
    "a__b",
    "-",
    "<b>&amp;</b>",
    "a\u2028\u2029\u0085\u000bb",
    "\u202eabc",
    "'; DROP TABLE x; --",
]


AWKWARD: dict[str, Any] = {
    "settings": {"auth-token": 1, "1a": 2, "": 3, "$x": ["$y", 2**40, 'a"b', None, True]},
    "labels": ["$x", 1, "b", True],
    "notes": 'two\r\nlines\t\\ "q" Ünï 😀 $x, a lone \r too, ‐ 8‑Port',
    "height": 0,
    "enabled": False,
    "mac": "00:11:22:AA:BB:CC",
    "address": "10.0.0.1/32",
}


@pytest.mark.rules("P17", "P19", "P20", "P99")
async def test_values_round_trip(lab: ClientLab) -> None:
    _, node_id = await lab.apply(site(), device(**AWKWARD))
    fields = FieldSelection(attributes=tuple(AWKWARD), one=("site", "backup_site"))
    (item,) = await lab.read_all("LabDevice", fields)
    assert (item.id, item.kind, item.attributes) == (node_id, "LabDevice", AWKWARD)
    assert item.one["site"] is not None
    assert item.one["site"].kind == "LabSite"
    assert item.one["backup_site"] is None


@pytest.mark.rules("P17", "P77", "P79", "P99", "H30")
async def test_names_that_look_like_query_syntax_are_written_and_looked_up_unchanged(lab: ClientLab) -> None:
    tag_ids = await lab.apply(*(tag(name) for name in SPECIAL_STRINGS))
    await lab.apply(site(), device("sw1", many("tags", "LabTag", *({"name": name} for name in SPECIAL_STRINGS))))
    tags = await lab.read_all("LabTag", FieldSelection(("name",)))
    (stored,) = await lab.read_all("LabDevice", FieldSelection(many=("tags",)))
    assert [item.attributes["name"] for item in tags] == SPECIAL_STRINGS
    assert {peer.id for peer in stored.many["tags"]} == set(tag_ids)


@pytest.mark.rules("P36", "P40")
async def test_create_converges_on_key(lab: ClientLab) -> None:
    (first,) = await lab.apply(site(description="a"))
    (second,) = await lab.apply(site(description="b"), run_id="another-run")
    assert first == second
    assert lab.sandbox.store.count("LabSite") == 1


@pytest.mark.rules("P31", "P53")
async def test_keyless_kind_can_be_updated(lab: ClientLab) -> None:
    node_id = lab.sandbox.store.create("LabLog", {"name": "a"})
    await lab.apply(update("LabLog", {"name": "b"}, {"name": "b"}, destination_id=node_id))
    assert lab.sandbox.store.count("LabLog") == 1


@pytest.mark.rules("P27", "P38", "P39", "P55", "P133", "G5")
@pytest.mark.parametrize("case", ["never there", "deleted", "another kind", "deleted, and the key is there again"])
async def test_stale_id_is_proven_unwritten(lab: ClientLab, case: str) -> None:
    store = lab.sandbox.store
    node_id = "18ec9baa-2624-4515-e315-189fdf3551df"
    if case.startswith("deleted"):
        node_id = store.create("LabSite", {"name": "dc1"})
        store.delete(node_id)
    if case.endswith("again"):
        store.create("LabSite", {"name": "dc1"})
    if case == "another kind":
        node_id = store.create("LabTag", {"name": "dc1"})
    before = dump_store(store)
    with pytest.raises(StaleDestinationIdError, match="fresh plan"):
        await lab.apply(update("LabSite", {"name": "dc1"}, {"name": "dc1", "description": "x"}, destination_id=node_id))
    assert dump_store(store) == before


@pytest.mark.rules("P39", "P133", "G5")
async def test_peer_deleted_before_write_is_unknown(lab: ClientLab) -> None:
    (site_id, tag_id) = await lab.apply(site(), tag("a"))
    operation = update(
        "LabSite", {"name": "dc1"}, {"name": "dc1"}, many("tags", "LabTag", {"name": "a"}), destination_id=site_id
    )
    async with lab.open_surface() as surface:
        peers = surface.new_peer_resolver()
        peers.remember("LabTag", {"name": "a"}, tag_id)
        lab.sandbox.store.delete(tag_id)
        with pytest.raises(OutcomeUnknownError) as caught:
            await surface.apply_planned_operation(operation=operation, peers=peers)
    assert (caught.value.server_code, caught.value.sent) == ("NODE_NOT_FOUND", True)


@pytest.mark.rules("P93", "P94", "P95", "P96", "P97", "P98")
@pytest.mark.parametrize(
    ("planned", "expected"),
    [(["a", "c"], {"a", "c"}), (["c"], {"c"}), ([], set()), (None, {"a", "b"}), (["a", "a"], {"a"})],
    ids=lambda names: str(sorted(names) if isinstance(names, set) else names),
)
async def test_update_replaces_peer_set(lab: ClientLab, planned: list[str] | None, expected: set[str]) -> None:
    await lab.apply(site(), tag("a"), tag("b"), tag("c"))
    (node_id,) = await lab.apply(device("sw1", many("tags", "LabTag", {"name": "a"}, {"name": "b"})))
    before = len(lab.sandbox.journal)
    references = [] if planned is None else [many("tags", "LabTag", *({"name": name} for name in planned))]
    await lab.apply(update("LabDevice", {"name": "sw1"}, {"name": "sw1"}, *references, destination_id=node_id))
    assert len(lab.sandbox.journal) == before + 1, "any set takes one mutation"
    names = {item.id: item.attributes["name"] for item in await lab.read_all("LabTag", FieldSelection(("name",)))}
    (item,) = await lab.read_all("LabDevice", FieldSelection(many=("tags",)))
    assert {names[peer.id] for peer in item.many["tags"]} == expected


async def test_nulls_clear_attributes(lab: ClientLab) -> None:
    (node_id,) = await lab.apply(site(description="x", priority=3))
    clear = update(
        "LabSite", {"name": "dc1"}, {"name": "dc1", "description": None, "priority": None}, destination_id=node_id
    )
    await lab.apply(clear)
    (item,) = await lab.read_all("LabSite", FieldSelection(("description", "priority")))
    assert item.attributes == {"description": None, "priority": None}


@pytest.mark.rules("P77", "P78", "P79", "P84")
async def test_peers_are_found_by_attribute_relationship_and_id(lab: ClientLab) -> None:
    store = lab.sandbox.store
    ids = {name: store.create("LabSite", {"name": name, "asset": name}) for name in ("dc1", "dc2")}
    rack = store.create("LabRack", {"name": "r1", "site": ids["dc1"]})
    store.create("LabRack", {"name": "r1", "site": ids["dc2"]})
    sw1 = store.create("LabDevice", {"name": "sw1", "site": ids["dc1"]})
    port = store.create("LabPort", {"name": "p1", "device": sw1})
    async with lab.open_surface() as surface:
        peers = surface.new_peer_resolver()

        async def resolve_peer(kind: str, **identity: Any) -> str:
            return await peers.resolve(peer_kind=kind, identity=identity, referring_operation_id="op_0000000000000001")

        assert await resolve_peer("LabSite", name="dc2") == ids["dc2"]
        assert await resolve_peer("LabRack", name="r1", site=DC1) == rack
        assert await resolve_peer("LabPlace", name="r1", site=DC1) == rack
        assert (
            await resolve_peer("LabPort", name="p1", device={"peer_kind": "LabDevice", "identity": {"name": "sw1"}})
            == port
        )
        store.create("LabLog", {"name": "x"})
        store.create("LabLog", {"name": "x"})
        with pytest.raises(PeerAmbiguousError):
            await resolve_peer("LabLog", name="x")
        with pytest.raises(PeerNotFoundError):
            await resolve_peer("LabSite", name="DC1")
    assert len(lab.sandbox.journal) == 0


@pytest.mark.rules("P86", "P87", "P83")
async def test_peer_created_later_in_plan_is_not_found(lab: ClientLab) -> None:
    itself = create("LabSite", {"name": "dc1"}, {"name": "dc1"}, one("parent", "LabSite", name="dc1"))
    with pytest.raises(PeerNotFoundError):
        await lab.apply(itself)
    assert len(lab.sandbox.journal) == 0
    child = create("LabSite", {"name": "dc2"}, {"name": "dc2", "asset": "2"}, one("parent", "LabSite", name="dc1"))
    with pytest.raises(PeerNotFoundError):
        await lab.apply(child, site())
    assert len(await lab.apply(site(), child)) == 2


FAULTS = [answer for answer in FaultAnswer if answer not in (FaultAnswer.TRUE, FaultAnswer.TRUE_THEN_DISCONNECT)]


@pytest.mark.rules("G5", "G6", "P127", "P128", "P130", "P131")
@pytest.mark.parametrize("answer", FAULTS)
async def test_every_injected_fault_leaves_the_outcome_unknown(lab: ClientLab, answer: FaultAnswer) -> None:
    """The response is the same whether or not the server wrote."""
    node_id = lab.sandbox.store.create("LabSite", {"name": "dc1"})
    operation = update("LabSite", {"name": "dc1"}, {"name": "dc1", "description": "new"}, destination_id=node_id)
    for written in (False, True):
        lab.sandbox.faults.add(FaultRule(answer=answer, write=written))
        with pytest.raises(OutcomeUnknownError) as caught:
            await lab.apply(operation, attempts=1)
        assert caught.value.sent
    assert [entry.written for entry in lab.sandbox.journal.entries()] == [False, True]


def port() -> PlannedOperation:
    """Build a create for a kind that is keyed only by a constraint."""
    identity = {"name": "p1", "device": {"peer_kind": "LabDevice", "identity": {"name": "sw1"}}}
    return create("LabPort", identity, {"name": "p1"}, one("device", "LabDevice", name="sw1"))


def create_device(lab: ClientLab) -> str:
    store = lab.sandbox.store
    return store.create("LabDevice", {"name": "sw1", "site": store.create("LabSite", {"name": "dc1"})})


@pytest.mark.rules("G5")
async def test_operation_after_replacing_large_value_is_not_lost(lab: ClientLab) -> None:
    """The change event also contains the old value, whose size the client does not know."""
    device = create_device(lab)
    lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.TRUE_THEN_DISCONNECT))
    small = update("LabDevice", {"name": "sw1"}, {"name": "sw1", "notes": "small"}, destination_id=device)
    await lab.apply(small, create("LabSite", {"name": "b"}, {"name": "b", "asset": "b"}))
    assert [entry.written for entry in lab.sandbox.journal.entries()] == [True, True]


@pytest.mark.rules("G4", "G6", "G7", "P59")
async def test_retry_after_lost_response_finds_created_object(lab: ClientLab) -> None:
    create_device(lab)
    operation = port()
    lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, kind="LabPort"))
    with pytest.raises(OutcomeUnknownError):
        await lab.apply(operation)
    (node_id,) = await lab.apply(operation)
    expected = derive_client_id(lab.settings().binding, run_id=RUN_ID, operation_id=operation.operation_id)
    assert node_id == expected
    assert lab.sandbox.store.count("LabPort") == 1


async def test_invalid_token_and_unknown_branch_are_reported(lab: ClientLab) -> None:
    operation = create("LabSite", {"name": "dc1"}, {"name": "dc1"})
    with pytest.raises(DestinationReadError, match="token"):
        await lab.apply(operation, token="wrong")
    with pytest.raises(DestinationReadError, match="branch"):
        await lab.apply(operation, branch="no-such-branch")


@pytest.mark.rules("P127", "P131")
async def test_missing_permission_and_merged_branch_are_explained(lab: ClientLab) -> None:
    with pytest.raises(OutcomeUnknownError, match="missing permission"):
        await lab.apply(site(), token="reader")
    lab.sandbox.store.create_branch("done")
    lab.sandbox.store.merge_branch("done")
    with pytest.raises(OutcomeUnknownError, match="is not merged"):
        await lab.apply(site(), branch="done")


async def test_links_duplicated_by_overlapping_attempts_are_detected(lab: ClientLab) -> None:
    """This is why the writer waits for the settle period before it retries."""
    site_id, _ = await lab.apply(site(), tag("a"))
    tags = many("tags", "LabTag", {"name": "a"})
    operation = update("LabSite", {"name": "dc1"}, {"name": "dc1"}, tags, destination_id=site_id)
    fault = lab.sandbox.faults.add(FaultRule(hold="amid-write"))
    first_attempt = asyncio.create_task(lab.apply(operation))
    assert await asyncio.to_thread(fault.wait_reached, 30)
    await lab.apply(operation)
    fault.release()
    await first_attempt
    async with open_reader(lab.settings()) as reader:
        with pytest.raises(IncompleteExtractionError, match="2 links in tags"):
            await reader.read_protections("LabSite", {site_id: ["tags"]}, exclude_owner=None)
