"""Destroy and reconcile."""

import io
from typing import Any

import pytest
from rich.console import Console

from ledger.plan import read_saved_plan
from ledger.review.render import render_review
from producers.planner.result import Plan
from tests.support.harness.documents import DocumentLab, create, destroy, reconcile, update, upsert
from tests.support.harness.pipeline import operations


def render(run: Plan, *, detail: bool = False) -> str:
    render_review(read_saved_plan(run.run_dir), Console(file=(output := io.StringIO()), width=200), detail=detail)
    return output.getvalue()


@pytest.mark.rules("S30", "S32", "S33")
@pytest.mark.slow
async def test_destroy_removes_what_its_filter_selects(lab: DocumentLab) -> None:
    await lab.run(upsert("Site", "s"), upsert("Host", "a", "b", "c", d={"site": "#s"}), upsert("Tag", "t", "u"))
    hosts = destroy("Host", name="a"), destroy("Host", id=lab.find("b").id), destroy("Host", site="s")
    await lab.converge(destroy("Site"), *hosts, destroy("Label"))
    assert [lab.list_names(kind) for kind in ("Site", "Host", "Tag")] == [[], ["c"], []]


@pytest.mark.slow
@pytest.mark.rules("S7", "S31")
async def test_destroy_runs_first_so_that_an_upsert_recreates(lab: DocumentLab) -> None:
    document = upsert("Host", "a", b={"uplink": "#p"}), upsert("Port", p={"host": "#a"})
    await lab.run(*document)
    before = {name: lab.find(name).id for name in "abp"}
    await lab.run(*document, destroy("Host", name="a"))
    assert [name for name in before if lab.find(name).id == before[name]] == ["b"]
    assert lab.get_peers("b", "uplink") == {"p"}
    await lab.converge(destroy("Port"), upsert("Host", a={"ports": []}, b={"uplink": None}))


@pytest.mark.rules("S6", "S42")
async def test_references_and_other_sources_block_deletes(lab: DocumentLab) -> None:
    await lab.run(upsert("Role", "theirs"), source="other")
    racks = upsert("Rack", r={"site": "#s"})
    await lab.run(upsert("Site", "s"), racks, upsert("Tag", "t"), upsert("Host", a={"labels": ["#t"]}))
    site, tag, role = sorted(
        await lab.refuse(destroy("Site"), create("Site", "s"), racks, reconcile("Tag"), reconcile("Role"))
    )
    assert site.startswith("lab.ndjson:1, operation 1: LabSite 's' cannot be deleted")
    assert "(plan reference #r) still links to" in site
    assert "LabHost 'a' still links to" in tag
    assert "still used by source 'other'" in role


async def test_entry_cannot_refer_to_a_deleted_object(lab: DocumentLab) -> None:
    lab.pipeline.add("LabSite", name="s")
    host = upsert("Host", a={"site": "s"})
    assert "is destroyed" in (await lab.refuse(host, destroy("Site")))[0]
    assert "(plan reference #a) still links to" in (await lab.refuse(host, reconcile("Site")))[0]


@pytest.mark.slow
@pytest.mark.rules("S35", "S41", "S51", "S66")
async def test_reconcile_deletes_last_and_dependents_first(lab: DocumentLab) -> None:
    await lab.run(upsert("Site", "old"), upsert("Rack", kept={"site": "#old"}, dropped={"site": "#old"}))
    node_id = lab.find("kept").id
    run = await lab.converge(reconcile("Site", "new"), reconcile("Rack", kept={"site": "#new"}))
    steps = [f"{item.action} {item.identity['name']}" for item in operations(run)]
    assert steps == ["create new", "update kept", "delete dropped", "delete old"]
    assert lab.find("kept").id == node_id


@pytest.mark.rules("S18", "S38")
async def test_changed_entry_collides_when_reconciled_by_value(lab: DocumentLab) -> None:
    await lab.converge(reconcile("Host", on="*", a={"note": "x"}))
    (message,) = await lab.refuse(reconcile("Host", on="*", a={"note": "y"}))
    assert "already exists with the same name, but the entry only matches an object" in message


@pytest.mark.slow
@pytest.mark.rules("S24", "S40", "S47", "S48", "S49")
async def test_reconcile_covers_all_variants_unless_scoped(lab: DocumentLab) -> None:
    await lab.run(upsert("Tag", "t"), upsert("Role", "r"))
    await lab.run(reconcile("Label", scope={"@type": "LabTag"}))
    assert (lab.list_names("Tag"), lab.list_names("Role")) == ([], ["r"])
    await lab.run(reconcile("Label", r={"@type": "LabTag"}))
    assert (lab.list_names("Tag"), lab.list_names("Role")) == (["r"], [])


@pytest.mark.rules("S43", "S44", "S50")
async def test_scope_needs_all_of_its_fields(lab: DocumentLab) -> None:
    await lab.run(upsert("Cable", a={"note": "x", "serial": "1"}, b={"note": "x"}, c={"note": "y", "serial": "1"}))
    await lab.converge(reconcile("Cable", on=["name"], scope={"note": "x", "serial": "1"}))
    assert lab.list_names("Cable") == ["b", "c"]


@pytest.mark.rules("S67", "S68")
async def test_reconcile_spares_what_other_operations_match(lab: DocumentLab) -> None:
    await lab.run(upsert("Host", *"abcd"))
    run = await lab.converge(
        upsert("Host", "a", "e"), reconcile("Host"), reconcile("Host", "b"), update("Host", "c", note="x")
    )
    assert (run.counts["remove"], lab.list_names("Host")) == (1, list("abce"))


@pytest.mark.slow
@pytest.mark.rules("S67")
@pytest.mark.main_scenario
async def test_reconcile_does_not_cascade_to_a_matched_object(lab: DocumentLab) -> None:
    await lab.run(upsert("Host", "a"), upsert("Port", p={"host": "#a"}, q={"host": "#a"}))
    (message,) = await lab.refuse(reconcile("Host"), upsert("Port", p={"host": "a"}))
    assert "(plan reference #p), which is matched by this plan" in message
    await lab.converge(reconcile("Host", "b"), upsert("Port", on=["name"], p={"host": "#b"}))
    assert (lab.list_names("Host"), lab.list_names("Port")) == (["b"], ["p"])


@pytest.mark.slow
@pytest.mark.parametrize("scope", [None, {"note": "ours"}])
async def test_reconcile_that_omits_most_objects_waits_unless_allowed(lab: DocumentLab, scope: Any) -> None:
    await lab.run(reconcile("Host", *"abcd", scope=scope))
    await lab.run(reconcile("Host", *"abc", scope=scope))
    emptied = reconcile("Host", scope=scope)
    run = await lab.compile(emptied)
    (hold,) = run.holds
    assert hold.cause == "mass_delete"
    assert "any of its 3 LabHost objects" in hold.reason
    await lab.run(emptied, allow_rowcount_drop=True)
    assert lab.list_names("Host") == []


@pytest.mark.parametrize(("listed", "causes"), [("a", ["mass_delete"]), ("ab", [])])
async def test_first_reconcile_is_measured_against_what_it_finds(
    lab: DocumentLab, listed: str, causes: list[str]
) -> None:
    for name in "abcd":
        lab.pipeline.add("LabHost", name=name)
    run = await lab.compile(reconcile("Host", *listed))
    assert [hold.cause for hold in (run.held or run).holds] == [
        *causes,
        "unconfirmed_delete",
    ]  # They were made by hand.


async def test_reconcile_waits_if_it_cascades_to_objects_that_the_document_never_listed(lab: DocumentLab) -> None:
    host = lab.pipeline.add("LabHost", name="a")
    for name in "pqrstu":
        lab.pipeline.add("LabPort", name=name, host=host)
    run = await lab.compile(reconcile("Host", b={"uplink": None}))
    assert run.held is not None
    assert (run.deletes_count, run.held.deletes_count) == (0, 7)
    assert [hold.cause for hold in run.held.holds] == ["unconfirmed_delete"]  # One removal is not a mass delete.

    assert (await lab.compile(reconcile("Host"), allow_rowcount_drop=True)).holds == run.held.holds
    destroying = await lab.compile(destroy("Host"))
    assert (destroying.deletes_count, list(destroying.holds)) == (7, [])


async def test_reconcile_cascades_without_approval_to_objects_that_the_document_has_listed(lab: DocumentLab) -> None:
    await lab.run(upsert("Host", "a"), upsert("Port", p={"host": "#a"}, q={"host": "#a"}))
    await lab.run(upsert("Host", "a"), upsert("Port", p={"host": "#a"}))  # This releases the port q.
    run = await lab.compile(reconcile("Host"))
    assert (run.deletes_count, list(run.holds)) == (3, [])


@pytest.mark.rules("S44")
async def test_cascade_stays_inside_the_scope(lab: DocumentLab) -> None:
    ports = upsert("Port", p={"host": "#a", "tenant": "#blue"})
    await lab.run(upsert("Tenant", "red", "blue"), upsert("Host", a={"tenant": "#red"}), ports)
    (message,) = await lab.refuse(reconcile("Host", scope={"tenant": "red"}))
    assert "is outside the scope, because it has a different tenant" in message


async def test_component_without_the_fields_of_the_scope_goes_with_its_parent(lab: DocumentLab) -> None:
    add, scope = lab.pipeline.add, {"tenant": "red", "note": "ours"}
    add("LabPort", name="p", host=add("LabHost", name="a", note="ours", tenant=add("LabTenant", name="red")))
    assert (await lab.compile(reconcile("Host", scope=scope))).deletes_count == 2


@pytest.mark.slow
async def test_teardown_keeps_the_claims_on_other_objects(lab: DocumentLab) -> None:
    await lab.run(upsert("Host", "a", "b"), source="other")
    await lab.converge(destroy("Host", name="a"), source="other")
    assert "still used by source 'other'" in (await lab.refuse(reconcile("Host")))[0]


async def test_review_counts_the_objects_that_a_document_releases(lab: DocumentLab) -> None:
    await lab.run(upsert("Host", "a", "b", "c"))
    text = render(await lab.compile(destroy("Host", name="a"), upsert("Host", "b")), detail=True)
    assert "Left alone (1): no longer mapped by this source" in text
    assert "mapping entry" not in text


async def test_destroy_without_a_match_gives_a_warning(lab: DocumentLab) -> None:
    lab.pipeline.add("LabHost", name="a")
    run = await lab.compile(destroy("Host", name="typo"), destroy("Host", site="typo"), destroy("Host", name="a"))
    assert list(run.warnings) == [
        f"lab.ndjson:{n}, operation {n}: the destroy operation matches no LabHost." for n in (1, 2)
    ]


async def test_review_names_the_ends_of_a_deleted_cable(lab: DocumentLab) -> None:
    await lab.run(upsert("Host", "a"), create("Cable", c={"ends": ["#a"]}))
    assert "ends: was [LabHost 'a']" in render(await lab.compile(destroy("Cable")))


async def test_cascade_is_in_order_of_name(lab: DocumentLab) -> None:
    host = lab.pipeline.add("LabHost", name="a")
    for name in "dbec":
        lab.pipeline.add("LabPort", name=name, host=host)
    (delete,) = operations(await lab.compile(destroy("Host")))
    assert [item.identity["name"] for item in delete.cascade or ()] == list("abcde")


async def test_entry_cannot_take_the_key_of_an_object_outside_its_scope(lab: DocumentLab) -> None:
    lab.pipeline.add("LabHost", name="a", note="theirs")
    (message,) = await lab.refuse(reconcile("Host", "a", scope={"note": "ours"}))
    assert "LabHost 'a'" in message
