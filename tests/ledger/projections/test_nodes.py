"""The tables of nodes, their names and the writes to their fields."""

from typing import Any

import pytest

from ledger.database.connections import Record, Session
from ledger.database.queries import get_query
from ledger.plan.canonical import object_key
from tests.support.ledgers.audit_scenario import TAG, changed_tag, tag
from tests.support.ledgers.tags import BLUE, RED, Tags, claim, delete_tags
from tests.support.plans.operations import create, delete, many, one, step, update


async def list_writes(tags: Tags, field: str, columns: str = "old, new", node: str = RED) -> list[tuple[Any, ...]]:
    return await tags.select(columns, "field_write", "position", f"field = '{field}' and node_id = '{node}'")


async def find_nodes(tags: Tags, name: str) -> list[str]:
    key = object_key(TAG, {"name": name})
    return (await tags.ledger.ownership.find_nodes_by_key(tags.binding_id, [key])).get(key, [])


async def test_old_value_is_what_the_plan_observed_or_the_run_wrote(tags: Tags) -> None:
    await tags.run("a", tag("red", color="1"))
    main = changed_tag("red", color="3", size=1)
    await tags.run("a", main, step(main, {"color": "4", "shape": "o"}), observed={"red": {"color": "2", "shape": None}})
    assert await list_writes(tags, "color") == [(None, '"1"'), ('"2"', '"3"'), ('"3"', '"4"')]
    assert await list_writes(tags, "size") == [("1", "1")]
    assert await list_writes(tags, "shape") == [("null", '"o"')]


async def test_partial_update_writes_its_key_only_for_a_rename(tags: Tags) -> None:
    await tags.run("a", changed_tag("red", color="1"), observed={"red": {"color": "0"}}, partial_updates=True)
    await tags.run("a", changed_tag("red"), observed={"red": {"name": "rose"}}, partial_updates=True)
    assert await list_writes(tags, "name") == [('"rose"', '"red"')]


async def test_only_unknown_and_applied_outcomes_may_have_written(tags: Tags) -> None:
    for color, outcome in enumerate(("failed", "unknown", "applied")):
        await tags.run("a", changed_tag("red", color=color), observed={"red": {"color": 9}}, last=outcome)
    await tags.run("a", delete(TAG, {"name": "blue"}), last="skipped")
    assert await list_writes(tags, "color", "new, confirmed") == [("1", False), ("2", True)]
    assert await tags.select("node_id, created_position, deleted_position", "node", "node_id") == [
        (BLUE, None, None),
        (RED, None, None),
    ]


async def test_null_relationship_that_was_not_sent_is_no_write(tags: Tags) -> None:
    plan = await tags.run("a", changed_tag("red", parent=None), observed={"red": {"name": "x"}}, last="unknown")
    assert await list_writes(tags, "parent", "confirmed") == [(False,)]
    await tags.resume(plan, 0, attempt=2, omitted_fields=["parent"])
    assert await list_writes(tags, "parent") == []


async def test_unknown_create_may_have_written_to_the_node_that_has_its_name(tags: Tags) -> None:
    await tags.run("a", tag("red", color="0"), last="unknown")
    await tags.run("a", tag("red", color="1"))
    await tags.run("a", tag("red", color="2"), last="unknown")
    rename = update(TAG, {"name": "pink"}, {"name": "pink"}, destination_id=RED)
    plan = await tags.start("a", rename, observed={"pink": {"name": "red"}})
    await tags.recording.outcome(plan, 0, "applied")
    await tags.recording.ended(plan, "run.applied")
    await tags.run("a", tag("red", color="3"), last="unknown")
    assert await list_writes(tags, "color", "new, confirmed") == [('"1"', True), ('"2"', False)]


async def test_create_that_hits_a_known_node_does_not_create_it(tags: Tags) -> None:
    await tags.run("a", claims=[claim("red")])
    await tags.run("b", tag("red"), tag("blue"))
    assert await tags.select("node_id", "node", "node_id", "created_position is not null") == [(BLUE,)]
    assert [owned.created_by for owned in (await tags.read_owned()).values()] == ["b", None]
    assert await tags.select("node_id, action, old", "field_write", "node_id") == [
        (BLUE, "create", None),
        (RED, "update", None),
    ]


async def test_node_is_found_by_every_name_and_shown_under_that_of_its_owner(tags: Tags) -> None:
    named = claim("Straße", node="node-pink")
    assert named.claim
    named.claim.values["name"] = "Straße"
    await tags.run("a", changed_tag("pink"), observed={"pink": {"name": "red"}})
    await tags.run("b", tag("red"), claims=[named])

    assert await find_nodes(tags, "red") == ["node-pink", RED]
    assert await find_nodes(tags, "Straße") == ["node-pink"]
    assert await tags.select("name", "node", "node_id") == [("pink",), ("red",)]
    assert await tags.select("name", "node_name", "name", "search_name = 'strasse'") == [("Straße",)]


async def test_rename_that_failed_gives_no_name(tags: Tags) -> None:
    await tags.run("a", changed_tag("pink"), observed={"pink": {"name": "red"}}, claims=[claim("pink")], last="failed")
    assert await tags.select("name", "node_name", "name") == [("red",)]


async def test_links_to_a_large_cascade_are_found_in_parts_and_removed_once(
    tags: Tags, monkeypatch: pytest.MonkeyPatch
) -> None:
    fetch_all = Session.fetch_all
    peer_counts = []

    async def count_peers(session: Session, name: str, /, *numbered: Any, **named: Any) -> list[Record]:
        if "peer_ids && :peer_ids" in get_query(name):
            peer_counts.append(len(named["peer_ids"]))
        return await fetch_all(session, name, *numbered, **named)

    monkeypatch.setattr(Session, "fetch_all", count_peers)
    names = [f"t{number:03}" for number in range(120)]
    first, last = names[0], names[-1]
    await tags.run("a", tag(first), tag(last))
    peers = many("related", TAG, {"name": first}, {"name": last})
    await tags.run("a", create(TAG, {"name": "red"}, {"name": "red"}, peers))

    await tags.run("a", delete_tags(*names, linked_to=RED))

    assert await list_writes(tags, "related", "action, cardinality(peer_ids)") == [("create", 2), ("unlink", 0)]
    assert peer_counts == [50, 50, 20] * 2  # Once for the written links, and once for the claimed ones.


async def test_delete_empties_its_cascade_and_removes_links_to_it(tags: Tags) -> None:
    await tags.run("a", tag("blue", color="1"), tag("green"))
    peers = many("related", TAG, {"name": "blue"}, {"name": "grey"}, {"name": "unknown"})
    red = create(TAG, {"name": "red"}, {"name": "red"}, one("parent", TAG, name="green"), peers)
    await tags.run("a", red, claims=[claim("grey")])
    plan = await tags.run("b", delete_tags("green", "blue", linked_to=RED), last="unknown")
    assert await find_nodes(tags, "blue") == [BLUE]

    await tags.resume(plan, 0, attempt=2)
    assert await find_nodes(tags, "blue") == []
    assert await list_writes(tags, "name", "action, old, new, confirmed", BLUE) == [
        ("create", None, '"blue"', True),
        ("delete", '"blue"', "null", False),
        ("delete", '"blue"', "null", True),
    ]
    assert (await list_writes(tags, "color", node=BLUE))[-1] == (None, "null")
    assert (await list_writes(tags, "parent", "action, new, peer_ids"))[-1] == ("unlink", "null", [])
    assert await list_writes(tags, "related", "jsonb_array_length(new), peer_ids") == [
        (3, [BLUE, "node-grey", None]),
        (2, ["node-grey", None]),
    ]


async def test_repeats_count_consecutive_runs_that_changed_the_field(tags: Tags) -> None:
    async def rewrite(color: Any) -> None:
        await tags.run("a", changed_tag("red", color=color), observed={"red": {"color": "0"}})

    await rewrite(1e22)
    await tags.run("a", tag("green"))
    for color in (1e22, 1e22, 1e22):
        await rewrite(color)
    await tags.run("a", tag("blue"))  # By now, a pass may have left the write out.
    for color in (1e22, 1, True):
        await rewrite(color)
    assert await list_writes(tags, "color", "repeats") == [(1,), (1,), (2,), (3,), (4,), (1,), (1,)]
    assert set(await list_writes(tags, "name", "repeats")) == {(1,)}
