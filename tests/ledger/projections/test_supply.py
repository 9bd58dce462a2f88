"""Who supplies what: the claims in ``blame``, the numbers by kind and field, and the values behind them."""

from typing import Any

import pytest

from ledger.app.ownership.conflicts import list_conflicts
from ledger.app.reports.supply import Supply, ValueStatus, list_values, read_supply
from ledger.audit.history.lookup import get_node
from ledger.audit.history.object_history import Blame, get_blame
from ledger.core.binding import DestinationBinding
from ledger.events.bodies.policy import PolicyChanged, Precedence
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.describe import SENSITIVE
from tests.support.ledgers.audit_scenario import TAG
from tests.support.ledgers.branches import close_branch, get_head, open_branch
from tests.support.ledgers.recorded_runs import recorder
from tests.support.ledgers.tags import BLUE, RED, Tags, claim, enrich


async def set_precedence(tags: Tags, **lists: Any) -> None:
    policy = tags.recording.build_event("policy.changed", PolicyChanged(precedence=Precedence(**lists)), key=1)
    await tags.recording.writer.append(tags.recording.lease, [policy])


async def blame_red(tags: Tags, at: int | None = None) -> Blame:
    await tags.ledger.projections.catch_up(tags.binding_id)
    return await get_blame(tags.ledger, await get_node(tags.ledger, tags.binding_id, RED), at=at)


def list_claims(blame: Blame, field: str) -> list[tuple[str, Any, str]]:
    return [(item.source, item.value, item.status) for item in blame.get_field(field).claims]


async def count(tags: Tags) -> Supply:
    row = await tags.ledger.bindings.get_by_id(tags.binding_id)
    assert row is not None
    return await read_supply(tags.ledger, row)


async def list_names(tags: Tags, status: ValueStatus, *, start: int = 0, limit: int = 50, **where: str) -> list[str]:
    supply = await count(tags)
    page = await list_values(tags.ledger, supply, supply.select(status, **where), start=start, limit=limit)
    assert len(page.values) == min(limit, page.total - start)  # The count and the list agree.
    return [item.node.name for item in page.values]


async def test_blame_shows_what_each_source_says(tags: Tags) -> None:
    await tags.run("netbox", claims=[claim("red", color="1", size=1, links={"parent": BLUE}), claim("blue")])
    await tags.run("sheet", claims=[enrich("red", color="2", links={"parent": BLUE})])
    blame = await blame_red(tags)
    assert (blame.claimed_by, blame.enriched_by) == (["netbox"], ["sheet"])
    assert list_claims(blame, "color") == [("netbox", "1", "owner"), ("sheet", "2", "open")]
    assert [item.update_only for item in blame.get_field("color").claims] == [False, True]
    blue = {"identity": {"name": "blue"}, "peer_kind": TAG}
    assert list_claims(blame, "parent") == [("netbox", blue, "owner"), ("sheet", blue, "agrees")]
    assert [item.owner_reason for item in blame.fields] == ["first", "first", None]


async def test_conflicts_can_be_counted_alone(tags: Tags) -> None:
    await tags.run("netbox", claims=[claim("red", color="1", size=1), claim("blue", color="1")])
    await tags.run("sheet", claims=[enrich("red", color="2", size=1), enrich("blue", color="1")])

    conflicts = await tags.ledger.ownership.count_claimed_values(tags.binding_id, only_conflicts=True)

    assert conflicts == (await count(tags)).select("open")
    assert [(item.field, item.source, item.number) for item in conflicts] == [("color", "sheet", 1)]


async def test_blame_says_why_the_owner_has_won(tags: Tags) -> None:
    await tags.run("a", claims=[claim("red", color="1", size=1, shape="round")])
    await tags.run("b", claims=[claim("red", color="2", size=2, shape="flat", forced=["size"])])
    before_precedence, _ = await get_head(tags.recording)
    await set_precedence(tags, fields={f"{TAG}.color": ["b"]})
    assert list_claims(await blame_red(tags), "color") == [("a", "1", "owner"), ("b", "2", "prevails")]

    await tags.run("b", claims=[claim("red", color="2", size=2, shape="flat")])
    blame = await blame_red(tags)
    reasons = {item.field: (item.owner, item.owner_reason) for item in blame.fields}
    assert reasons == {"color": ("b", "precedence"), "size": ("b", "taken"), "shape": ("a", "first")}
    assert list_claims(blame, "color") == [("b", "2", "owner"), ("a", "1", "overruled")]
    assert list_claims(await blame_red(tags, before_precedence), "color") == [("a", "1", "owner"), ("b", "2", "open")]


async def test_source_that_returns_finds_an_owner_that_came_first(tags: Tags) -> None:
    await tags.run("a", claims=[claim("red", color="1")])
    await tags.run("b", claims=[claim("red", color="2")])
    await tags.run("a", claims=[claim("red")])
    await tags.run("a", claims=[claim("red", color="1")])
    color = (await blame_red(tags)).get_field("color")
    assert (color.owner, color.owner_reason) == ("b", "first")


async def test_blame_shows_the_peers_that_each_source_adds_to_a_list(tags: Tags) -> None:
    for source, peer in (("a", BLUE), ("b", "node-green")):
        listed = Claim(identity={"name": "red"}, peers={"related": [peer]})
        await tags.run(source, claims=[ClaimChange(kind=TAG, node=RED, claim=listed)])
    claims = (await blame_red(tags)).get_field("related").claims
    assert [(item.peer_ids, item.status) for item in claims] == [([BLUE], "merged"), (["node-green"], "merged")]


@pytest.mark.rules("G12")
async def test_claims_on_a_field_that_is_named_like_a_secret_are_masked(tags: Tags) -> None:
    await tags.run("a", claims=[claim("red", api_key="hunter1")])
    await tags.run("b", claims=[claim("red", api_key="hunter2")])
    assert list_claims(await blame_red(tags), "api_key") == [("a", SENSITIVE, "owner"), ("b", SENSITIVE, "open")]
    [conflict] = await list_conflicts(tags.ledger, (await count(tags)).binding)
    assert (conflict.owner_value, conflict.value) == (SENSITIVE, SENSITIVE)


async def test_each_number_leads_to_its_objects(tags: Tags) -> None:
    names = ("red", "blue", "green")
    await tags.run("a", claims=[claim(name, color="1", size=1, links={"parent": BLUE}) for name in names])
    await set_precedence(tags, fields={f"{TAG}.size": ["a"]})
    others = [enrich("red", color="2", size=1.0, shape="flat"), enrich("blue", color="1", links={"parent": RED})]
    await tags.run("b", claims=others)

    [kind] = (await count(tags)).list_kinds()
    assert [(tally.field, tally.sources) for tally in kind.fields] == [
        ("color", {"a": {"owned": 3}, "b": {"agreed": 1, "open": 1}}),
        ("parent", {"a": {"owned": 3}, "b": {"open": 1}}),
        ("size", {"a": {"owned": 3}, "b": {"resolved": 1}}),
        ("shape", {"b": {"owned": 1}}),
    ]
    assert await list_names(tags, "open") == ["red", "blue"]
    assert await list_names(tags, "agreed", source="b") == ["blue"]
    assert await list_names(tags, "resolved", field="size") == ["red"]
    assert await list_names(tags, "owned", field="color", limit=2) == ["blue", "green"]
    assert await list_names(tags, "owned", field="color", start=2) == ["red"]
    assert await list_names(tags, "owned", start=5, limit=3) == ["red", "red", "blue"]  # Of parent, shape and size.


async def test_conflict_on_an_object_that_no_source_maps_is_listed(tags: Tags) -> None:
    await tags.run("a", claims=[enrich("red", color="1")])
    await tags.run("b", claims=[enrich("red", color="2")])
    [conflict] = await list_conflicts(tags.ledger, (await count(tags)).binding)
    assert (conflict.node_id, [conflict.name]) == (RED, await list_names(tags, "open"))


async def test_branch_counts_only_its_own_conflicts(
    tags: Tags, ledger_dsns: dict[str, str], binding: DestinationBinding
) -> None:
    await tags.run("a", claims=[claim("red", color="1", size=1), claim("blue", color="1")])
    await tags.run("b", claims=[claim("red", color="2", forced=["color"])])
    async with recorder(ledger_dsns, DestinationBinding(url=binding.url, branch=f"{binding.branch}-one")) as recording:
        branch = Tags(recording, runs=100)
        await open_branch(recording, tags.recording)
        await branch.run("b", claims=[claim("red", color="2", size=2)])

        supply = await count(branch)
        assert [item.field for item in supply.select("open")] == ["size"]
        assert [item.field for item in await list_conflicts(branch.ledger, supply.binding)] == ["size"]
        assert await list_names(branch, "open") == ["red"]
        assert await list_names(branch, "owned", field="color") == ["red"]
        assert (await blame_red(branch)).get_field("color").owner_reason == "taken"

        assert branch.binding_id in await tags.ledger.ownership.list_binding_ids_with_claims()
        await close_branch(recording, tags.recording)
        assert branch.binding_id not in await tags.ledger.ownership.list_binding_ids_with_claims()
        assert await list_names(tags, "open") == ["red", "red"]
