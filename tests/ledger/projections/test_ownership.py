"""The ownership table: when claims take effect, how they pass between sources, and their earlier versions."""

from typing import Any

import pytest

from ledger.core.errors import TamperingError, UnavailableError
from ledger.events.bodies.policy import PolicyChanged, Precedence
from ledger.ownership.rules import Conflict
from ledger.plan.claims import ClaimChange
from ledger.projections.ownership_table import StoredOwnership
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import TAG, changed_tag, tag
from tests.support.ledgers.recorded_runs import make_plan
from tests.support.ledgers.tags import BLUE, RED, Tags, claim, delete_tags, transfer
from tests.support.plans.operations import create, many, one, step


async def test_field_passes_to_next_claimant_and_last_one_leaves_orphan(tags: Tags) -> None:
    red = tag("red", color="1")
    await tags.run("a", red, claims=[claim("red", node=red.operation_id, color="1")])
    await tags.run("b", claims=[claim("red", color="2")])
    assert list((await tags.read_owned())[RED].iter_conflicts()) == [Conflict("color", "a", "1", "b", "2")]
    await tags.run("a", claims=[ClaimChange(kind=TAG, node=RED)])
    assert not (await tags.ledger.ownership.read_conflicts(tags.binding_id)).objects
    assert (await tags.read_owned())[RED].owners == {"color": "b"}
    await tags.run("b", claims=[ClaimChange(kind=TAG, node=RED)])
    [orphan] = (await tags.read_owned()).values()
    assert (orphan.claims, orphan.owners, orphan.created_by, orphan.orphan_of) == ({}, {}, "a", "b")


async def test_claim_waits_for_its_operation(tags: Tags) -> None:
    claims = [claim("red", color="1"), claim("blue", color="1", forced=["color"])]
    plan = await tags.run(
        "a", changed_tag("red", color="1"), observed={"red": {"color": "0"}}, claims=claims, stop_at=0
    )
    assert list(await tags.read_owned()) == ["node-blue"]
    await tags.run("b", claims=[claim("blue", color="2", forced=["color"])])
    await tags.resume(plan, 0)  # This must not force blue again.
    assert {node: owned.owners["color"] for node, owned in (await tags.read_owned()).items()} == {
        RED: "a",
        "node-blue": "b",
    }


async def test_fields_wait_for_steps_and_new_peers(tags: Tags) -> None:
    red, green = tag("red", color="1"), tag("green").model_copy(update={"tier": 2})
    claims = [
        claim("red", node=red.operation_id, color="1", size=2),
        claim("blue", links={"parent": green.operation_id}),
    ]
    plan = await tags.run("a", red, step(red, {"size": 2}), green, claims=claims, stop_at=1)
    objects = await tags.read_owned()
    assert (objects[RED].owners, objects["node-blue"].owners) == ({"color": "a"}, {})
    await tags.resume(plan, 1)
    objects = await tags.read_owned()
    assert objects[RED].claims["a"].values == {"color": "1", "size": 2}
    assert objects["node-blue"].claims["a"].links == {"parent": "node-green"}


async def test_plan_without_claims_owns_what_it_writes(tags: Tags) -> None:
    links = one("parent", TAG, name="blue"), many("related", TAG, {"name": "blue"}, {"name": "unknown"})
    await tags.run("a", tag("blue"))
    await tags.run("a", create(TAG, {"name": "red"}, {"name": "red", "color": "1", "size": 1}, *links))
    await tags.run("b", changed_tag("red", color="2", size=None), observed={"red": {"color": "1", "size": 1}})
    await tags.run("a")

    objects = await tags.read_owned()
    assert objects[RED].owners == {"name": "a", "color": "b", "size": "a", "parent": "a"}
    assert objects[RED].claims["a"].peers == {"related": [BLUE]}
    assert list((await tags.ledger.ownership.read(tags.binding_id, [RED, "other"])).objects) == [RED]


@pytest.mark.rules("G9")
async def test_precedence_transfer_and_release_move_fields(tags: Tags) -> None:
    await tags.run("a", tag("red", color="1"), tag("blue"), tag("green"))
    policy = tags.recording.build_event("policy.changed", PolicyChanged(precedence=Precedence(sources=["b"])), key=1)
    await tags.recording.writer.append(tags.recording.lease, [policy])
    await tags.run("b", claims=[claim("red", color="2")])
    await transfer(tags, "a", "c")
    objects = await tags.read_owned()
    assert objects[RED].owners == {"name": "c", "color": "b"}
    assert [owned.created_by for owned in objects.values()] == ["c"] * 3

    await transfer(tags, "b", None)
    assert (await tags.read_owned())[RED].owners == {"name": "c", "color": "c"}


async def test_delete_drops_claims_once_confirmed_even_on_links_that_lost(tags: Tags) -> None:
    await tags.run("a", claims=[claim("red", links={"parent": "node-green"}), claim("blue"), claim("green")])
    await tags.run("b", claims=[claim("red", links={"parent": BLUE})])
    plan = await tags.run("a", delete_tags("blue"), claims=[ClaimChange(kind=TAG, node=BLUE)], last="unknown")
    assert (await tags.read_owned())[BLUE].claimants == ["a"]

    await tags.resume(plan, 0, attempt=2)
    objects = await tags.read_owned()
    assert BLUE not in objects
    assert (objects[RED].claims["a"].links, objects[RED].claims["b"].links) == ({"parent": "node-green"}, {})


async def test_ownership_before_and_after_a_run_survives_later_runs(tags: Tags) -> None:
    await tags.run("a", claims=[claim("red", color="1"), claim("blue"), claim("green")])
    claims = [claim("red", color="2", forced=["color"]), claim("pink")]
    plan = await tags.run("b", delete_tags("blue"), claims=claims)
    await tags.run("a", claims=[claim("red", color="3", forced=["color"])])

    before, after, changed = await tags.ledger.ownership.read_for_run(tags.binding_id, plan.run_id, ["node-green"])
    assert changed == {RED, BLUE, "node-pink"}
    assert (list(before), list(after)) == ([BLUE, "node-green", RED], ["node-green", "node-pink", RED])
    assert (before[RED].get_value("color"), after[RED].get_value("color")) == ("1", "2")


async def test_views_show_present_claims_and_owners(tags: Tags) -> None:
    await tags.run("a", claims=[claim("red", color="0")])
    await tags.run("a", claims=[claim("red", color="1", links={"parent": BLUE})])
    await tags.run("b", claims=[claim("red", color="2")])
    claims = await tags.select("source, values ->> 'color', owned_fields", "claim", "source")
    assert claims == [("a", "1", ["color", "parent"]), ("b", "2", [])]
    owners = await tags.select("field, source, value", "field_owner", "field")
    assert owners == [("color", "a", '"1"'), ("parent", "a", f'"{BLUE}"')]


async def test_claimed_numbers_keep_their_exact_form(tags: Tags) -> None:
    await tags.run("a", claims=[claim("red", sizes=[1e22, -0.0, 1.0])])
    assert repr((await tags.read_owned())[RED].get_value("sizes")) == "[1e+22, -0.0, 1.0]"


async def test_read_only_login_does_not_decide_on_tables_that_are_behind(
    tags: Tags, ledger_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ledger.store.ownership.PROJECTOR_TIMEOUT", 0)
    await tags.run("a", tag("red"))
    async with await Ledger.open(ledger_dsns["reader"], allow_unsafe_fsync=True) as reader:
        with pytest.raises(UnavailableError):
            await reader.ownership.wait_until_current(tags.binding_id)
        await tags.ledger.ownership.wait_until_current(tags.binding_id)
        refused = make_plan("never-started")
        await tags.recording.commit(refused)
        await tags.recording.refused(refused)
        await reader.ownership.wait_until_current(tags.binding_id)
        assert list((await reader.ownership.read(tags.binding_id)).objects) == [RED]


def test_edited_row_is_reported_without_its_values() -> None:
    row: Any = {"node_id": RED, "is_empty": False, "document": '{"kind": "Tag", "claims": "hunter2"}'}
    stored = StoredOwnership([row])
    with pytest.raises(TamperingError) as raised:
        stored[RED]
    assert "hunter2" not in str(raised.value)
