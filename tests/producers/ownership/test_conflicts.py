"""Several sources on one destination, with the real planner, writer and projection against a sandbox."""

from dataclasses import replace
from datetime import UTC, datetime
from typing import Any
from unittest import mock

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.policy import ApprovalRules, Precedence
from ledger.ownership.rules import ObjectOwnership
from ledger.plan import read_saved_plan
from ledger.plan.manifest import PlanHeader
from ledger.plan.read import load_plan_artifact
from ledger.plan.write import write_plan_artifact
from ledger.review.document import build_review_document
from ledger.review.listing import ChangeList
from ledger.review.render import render_markdown
from producers.errors import PlanRefusedError
from producers.planner.result import Plan
from producers.run_directory import create_run_directory
from tests.support.harness.held_claims import read_waiting_claims
from tests.support.harness.lab import Inventory, Lab, is_settled, review
from tests.support.harness.pipeline import operations
from tests.support.plans.reviewed import render_text


def get_deletes(run: Plan) -> dict[str, str | None]:
    resources = review(run)["resources"]
    return {item["identity"]["name"]: item["orphan_of"] for item in resources if item["action"] == "remove"}


def host(**fields: Any) -> Inventory:
    inventory: Inventory = {"Host": {"h": fields}}
    if "place" in fields:
        inventory["Campus"] = {"north": {}, "south": {}}
    if "tags" in fields:
        inventory["Tag"] = {name: {} for name in fields["tags"]}
    return inventory


async def test_owner_keeps_its_field_and_tags_are_merged(lab: Lab) -> None:
    await lab.sync("a", host(note="a", tags=["red", "both"]))
    run = await lab.sync("b", host(note="b", mtu=9000, tags=["blue", "both"]))
    assert (lab.find("h").read("note"), lab.find("h").read("mtu")) == ("a", 9000)
    assert lab.get_peers("h", "tags") == {"red", "both", "blue"}
    text = render_text(run.run_dir)
    assert '* LabHost \'h\' note: this source has "b", the owner a has "a"' in text
    assert "shared with a\n" in text
    assert "1 update affects an object shared with another source: a (1)" in render_text(run.run_dir, verbose=True)
    async with lab.pipeline.open_ledger() as ledger:
        assert (await ledger.ownership.count_open_conflicts())[lab.pipeline.binding] == 1
    assert is_settled(await lab.plan("a", host(note="a", tags=["red", "both"])))
    await lab.sync("a", host(note="a", tags=[]))
    assert lab.get_peers("h", "tags") == {"both", "blue"}


@pytest.mark.slow
async def test_conflict_follows_node_across_identifiers(lab: Lab) -> None:
    await lab.sync("a", host(place="north", note="a1"), by_place=True)
    early = await lab.plan("b", host(note="b"))
    await lab.sync("a", host(place="north", note="a2"), by_place=True)
    assert await lab.apply(early) is ExitCode.STALE
    run = await lab.sync("b", host(note="b"))
    assert (run.counts["none"], run.counts["skip"], lab.find("h").read("note")) == (0, 1, "a2")
    values = {"field": "note", "value": "b", "owner": "a", "owner_value": "a2", "status": "open"}
    assert review(run)["conflicts"] == [{"kind": "LabHost", "identity": {"name": "h"}, **values}]


@pytest.mark.slow
@pytest.mark.rules("G12")
async def test_conflict_can_refuse_plan_or_be_forced_without_showing_secrets(lab: Lab) -> None:
    await lab.sync("a", host(community="hunter1"))
    await lab.sync("b", host(community="hunter2"))
    with pytest.raises(PlanRefusedError, match=r"community of LabHost .*'a' owns the field") as refusal:
        await lab.plan("b", host(community="hunter2"), on_conflict="fail")
    run = await lab.sync("b", host(community="hunter2"), on_conflict="fail", force_conflicts=True)
    assert (await lab.get_state("h")).owners == {"name": "a", "community": "b"}
    assert lab.find("h").read("community") == "hunter2"
    text = render_text(run.run_dir, detail=True)
    assert "this source wins with --force-conflicts (1)" in text
    assert "hunter" not in f"{refusal.value}{text}{review(run)}"


@pytest.mark.slow
async def test_precedence_resolves_known_conflict_despite_force(lab: Lab) -> None:
    await lab.sync("a", host(note="a"))
    await lab.sync("b", host(note="b"))
    for first, status in (("a", "overruled"), ("b", "prevails")):
        ownership = replace(await lab.read_ownership(), precedence=Precedence(fields={"LabHost.note": [first]}))
        run = await lab.plan("b", host(note="b"), ownership=ownership, on_conflict="fail", force_conflicts=True)
        assert run.conflicts == {status: 1}
        assert run.counts["update"] == review(run)["plan"]["claims_count"] == int(first == "b")


@pytest.mark.slow
async def test_null_clears_only_what_no_other_source_asserts(lab: Lab) -> None:
    lab.pipeline.add("LabHost", name="h", community="by hand")
    await lab.sync("a", host(note="a", mtu=1, place="north"))
    run = await lab.sync("b", host(note=None, mtu=1, place=None, community=None), config={"on_drift": "overwrite"})
    assert (run.conflicts, [item.field_values for item in operations(run)]) == ({}, [{"name": "h", "community": None}])
    await lab.sync("a", host(note=None, mtu=None, place=None))
    assert (lab.find("h").read("note"), lab.find("h").read("mtu"), lab.get_peers("h", "place")) == (None, 1, set())
    assert (await lab.get_state("h")).owners == {"name": "a", "mtu": "b"}


@pytest.mark.slow
@pytest.mark.parametrize("later", [host(), {"Host": {}}, {"Tag": {}}], ids=["field", "row", "kind"])
async def test_source_releases_what_it_no_longer_maps(lab: Lab, later: Inventory) -> None:
    await lab.sync("a", host(note="a", tags=["red"]))
    await lab.sync("a", later, config={"diffsync_flags": ["SKIP_UNMATCHED_DST"]})
    await lab.sync("b", host(note="b", tags=[]))
    assert (lab.find("h").read("note"), lab.get_peers("h", "tags")) == ("b", {"red"})


@pytest.mark.slow
@pytest.mark.parametrize("fault", [{"mtu": "large"}, {"place": "nowhere"}, {"name": None}])
async def test_skipped_row_releases_nothing(lab: Lab, fault: dict[str, Any]) -> None:
    fields = {"place": "north", "note": "a", "tags": ["red"]}
    children: Inventory = {"Port": {"p": {"host": "north__h"}}}
    await lab.sync("a", host(**fields) | children, by_place=True)
    run = await lab.plan("a", host(**fields | fault) | children, by_place=True, continue_on_error=True)
    assert run.findings
    assert is_settled(run)
    assert get_deletes(run) == {}


@pytest.mark.slow
async def test_skipped_row_keeps_links_recorded_on_its_peers(lab: Lab) -> None:
    await lab.sync("a", host() | {"Campus": {"north": {"hosts": ["h"]}}})
    assert is_settled(await lab.plan("a", host() | {"Campus": {"north": {"hosts": ["x"]}}}, continue_on_error=True))


@pytest.mark.slow
async def test_node_deleted_by_hand_is_released_and_created_again(lab: Lab) -> None:
    await lab.sync("a", host(tags=["red"]))
    old = lab.find("red").id
    lab.pipeline.sandbox.store.delete(old, branch=lab.pipeline.branch)
    await lab.sync("b", host(tags=["blue"]), config={"on_drift": "overwrite"})
    await lab.sync("a", host(tags=["red"]), config={"on_drift": "overwrite"})
    assert lab.get_peers("h", "tags") == {"red", "blue"}
    assert not (await lab.read_ownership()).objects[old].claims


@pytest.mark.slow
async def test_both_ends_of_link_share_one_owner(lab: Lab) -> None:
    await lab.sync("a", host(place="north", tags=["red"]))
    other: Inventory = {
        "Campus": {"north": {"hosts": []}, "south": {"hosts": ["h"]}},
        "Tag": {"red": {"hosts": []}, "blue": {"hosts": ["h"]}},
    }
    run = await lab.sync("b", other)
    expected = "LabHost 'h' place: this source has LabCampus 'south', the owner a has LabCampus 'north'"
    assert expected in render_text(run.run_dir)
    assert lab.get_peers("h", "place") == {"north"}
    await lab.sync("b", other, force_conflicts=True)
    assert (await lab.sync("a", host(place="north", tags=["red"]))).conflicts == {"open": 1}
    assert (lab.get_peers("h", "place"), lab.get_peers("h", "tags")) == ({"south"}, {"red", "blue"})


@pytest.mark.slow
@pytest.mark.parametrize("blank", [host(place=None), {"Campus": {"north": {"hosts": []}, "south": {"hosts": []}}}])
async def test_mirror_leaves_a_link_that_another_source_supplies_but_does_not_own_yet(lab: Lab, blank) -> None:
    mirror = {"on_drift": "overwrite"}
    await lab.sync("a", host(place="north"), config=mirror)
    await lab.sync("b", host(place="south"), config=mirror)
    await lab.sync("a", host(place=None), config=mirror)
    lab.edit("h", place=lab.find("south").id)

    await lab.sync("c", blank, config=mirror)

    assert lab.get_peers("h", "place") == {"south"}


@pytest.mark.slow
@pytest.mark.parametrize("is_moved_by_hand", [False, True])
async def test_forced_request_lasts_until_the_source_gives_the_link_up(lab: Lab, is_moved_by_hand: bool) -> None:
    await lab.sync("a", host(place="north"))
    unlinked: Inventory = {"Campus": {"north": {"hosts": []}, "south": {"hosts": []}}}
    await lab.sync("b", unlinked)
    if is_moved_by_hand:  # Nothing is left to write, so the request has only a claim.
        lab.edit("h", place=lab.find("south").id)
    wanted: Inventory = {"Campus": {"north": {"hosts": []}, "south": {"hosts": ["h"]}}}
    request = await lab.plan("b", wanted, force_conflicts=True)
    await lab.pipeline.request_approval(request, ledger_position=len(lab.pipeline.log))
    async with lab.pipeline.open_ledger() as ledger:
        state: dict[str, Any] = {
            "waiting": await ledger.approvals.list_waiting_changes(lab.pipeline.binding_id, "b"),
            "waiting_claims": await read_waiting_claims(ledger, lab.pipeline.binding_id, "b"),
        }

    assert (await lab.plan("b", wanted, **state)).manifest.withdraws is None
    repeated = await lab.plan("b", wanted, force_conflicts=True, approval="always", **state)
    assert repeated.duplicate_of == request.run_id
    given_up = await lab.plan("b", unlinked, **state)
    assert lab.find("h").id in (given_up.manifest.withdraws or {})[request.run_id]


async def test_lost_one_to_one_link_does_not_claim_its_free_end(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"x": {"twin": "y"}, "y": {}}})
    assert (await lab.sync("b", {"Host": {"z": {"twin": "y"}}})).conflicts == {"open": 1}
    assert (lab.get_peers("y", "twin"), (await lab.get_state("z")).owners) == ({"x"}, {"name": "b"})


async def leave_link_with_one_owned_end(lab: Lab, suppliers: str = "b") -> None:
    """Source b supplies the link between z and w. It has inherited the end of z, and nobody owns the end of w."""
    hosts = {"w": {}, "x": {}, "y": {}}
    await lab.sync("a", {"Host": hosts | {"z": {"twin": "y"}}})
    for source in suppliers:
        await lab.sync(source, {"Host": {"z": {"twin": "w"}}})
    await lab.sync("a", {"Host": hosts | {"z": {"twin": "w"}}})
    await lab.sync("a", {"Host": hosts | {"z": {"twin": None}}})
    assert "twin" not in (await lab.get_state("w")).owners


TAKERS = [{"w": {"twin": "x"}, "x": {"twin": None}}, {"w": {"twin": None}, "x": {"twin": "w"}}]


@pytest.mark.slow
@pytest.mark.parametrize("rows", TAKERS)
async def test_unowned_end_of_another_sources_link_is_a_conflict(lab: Lab, rows: dict[str, Any]) -> None:
    await leave_link_with_one_owned_end(lab)

    run = await lab.sync("a", {"Host": rows | {"y": {"note": "new"}, "z": {"twin": None}}})

    assert run.conflicts == {"open": 1}
    assert lab.get_peers("w", "twin") == {"z"}
    assert "twin" not in (await lab.get_state("w")).owners


@pytest.mark.slow
@pytest.mark.parametrize("rows", TAKERS)
async def test_force_takes_the_unowned_end_of_another_sources_link(lab: Lab, rows: dict[str, Any]) -> None:
    await leave_link_with_one_owned_end(lab)

    run = await lab.sync("a", {"Host": rows | {"y": {}, "z": {"twin": None}}}, force_conflicts=True)

    assert [(item["owner"], item["status"]) for item in review(run)["conflicts"]] == [("b", "forced")]
    assert lab.get_peers("w", "twin") == {"x"}
    assert (await lab.sync("b", {"Host": {"z": {"twin": "w"}}})).conflicts == {"open": 1}


@pytest.mark.slow
async def test_force_takes_an_unowned_end_from_two_suppliers(lab: Lab) -> None:
    await leave_link_with_one_owned_end(lab, suppliers="bc")

    await lab.sync("a", {"Host": TAKERS[0] | {"y": {}, "z": {"twin": None}}}, force_conflicts=True)

    assert lab.get_peers("w", "twin") == {"x"}


@pytest.mark.slow
async def test_force_on_an_unowned_end_is_refused_if_the_review_hides_it(lab: Lab) -> None:
    await leave_link_with_one_owned_end(lab)

    with mock.patch("producers.planner.ownership.claims._ChangeBuilder._find_contested", return_value={}):
        run = await lab.plan("a", {"Host": TAKERS[0] | {"y": {}, "z": {"twin": None}}}, force_conflicts=True)

    assert await lab.apply(run) is ExitCode.STALE
    assert lab.get_peers("w", "twin") == {"z"}


@pytest.mark.slow
async def test_forced_one_to_one_link_unlinks_previous_peer(lab: Lab) -> None:
    first: Inventory = {"Host": {"x": {"twin": "y"}, "y": {}}}
    await lab.sync("a", first)
    await lab.sync("b", {"Host": {"x": {"twin": None}, "z": {"twin": "y"}}}, force_conflicts=True)
    assert (await lab.sync("a", first)).conflicts == {"open": 1}
    assert (lab.get_peers("x", "twin"), lab.get_peers("y", "twin")) == (set(), {"z"})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("field", "inventory"),
    [
        ("note", {"Host": {"x": {"note": "b"}, "y": {"note": "b"}}}),
        ("place", {"Host": {"x": {"place": "south"}, "y": {"place": "south"}}}),
        ("place", {"Campus": {"north": {"hosts": []}, "south": {"hosts": ["x", "y"]}}, "Host": {"x": {}, "y": {}}}),
    ],
)
async def test_review_shows_a_forced_field_that_the_report_omits(lab: Lab, field: str, inventory: Inventory) -> None:
    owned = {"note": "a", "place": "north"}
    await lab.sync("a", {"Host": {"x": owned, "y": owned}, "Campus": {"north": {}, "south": {}}})
    run = await lab.plan("b", inventory, force_conflicts=True)
    plan = load_plan_artifact(run.run_dir)
    coverage = []
    for line in plan.coverage or ():
        shown = [item for item in line.conflicts if item.locate(line.kind, line.identity) != ("LabHost", {"name": "y"})]
        coverage.append(line.model_copy(update={"conflicts": shown}))
    header = PlanHeader(**{name: getattr(plan.manifest, name) for name in PlanHeader.model_fields})
    header, now = header.model_copy(update={"source_snapshot": []}), datetime.now(UTC)
    forged = create_run_directory(run.run_dir.parent, now)
    write_plan_artifact(forged, header, plan.operations, created_at=now, coverage=coverage, claims=plan.claims)

    for saved in (read_saved_plan(run.run_dir), read_saved_plan(forged)):
        conflicts = build_review_document(saved)["conflicts"]
        assert sorted((item["identity"]["name"], item["field"]) for item in conflicts) == [("x", field), ("y", field)]
        assert f"LabHost 'y' {field}" in render_text(saved.run_dir)
        assert f"LabHost 'y' {field}" in render_markdown(saved)
        listing = ChangeList(saved.operations, saved.coverage or (), list(saved.claims or ()))
        assert len(listing.filter("'y'", None, "conflict")) == 1


@pytest.mark.slow
async def test_held_plan_shows_a_forced_link_whose_line_is_in_the_safe_plan(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"x": {"place": "north"}, "y": {"place": "north"}}, "Campus": {"north": {}}})
    await lab.sync("b", {"Campus": {"south": {}, "west": {}}})
    lab.edit("y", place=lab.find("west").id)  # The line of west shows this conflict, but has no write to hold.
    campuses: Inventory = {"Campus": {"south": {"hosts": ["x"]}, "west": {"hosts": ["y"]}}}
    inventory = campuses | {"Host": {"x": {"place": "south"}}, "Tag": {"safe": {}}}
    run = await lab.plan("b", inventory, force_conflicts=True, approval=ApprovalRules(forced_conflicts=True))
    assert [await lab.apply(part) for part in run.parts] == [ExitCode.DONE, ExitCode.APPROVAL_MISSING]
    assert [item["status"] for item in review(run.parts[1])["conflicts"]] == ["forced", "forced"]


@pytest.mark.slow
async def test_held_plan_can_force_a_value_that_the_node_already_has(lab: Lab) -> None:
    await lab.sync("a", host(note="a"))
    lab.edit("h", note="b")
    inventory = host(note="b") | {"Tag": {"safe": {}}}
    run = await lab.plan("b", inventory, force_conflicts=True, approval=ApprovalRules(forced_conflicts=True))
    safe, held = run.parts
    assert await lab.apply(safe) is ExitCode.DONE
    assert await lab.apply(held) is ExitCode.APPROVAL_MISSING
    await lab.pipeline.decide("plan.approved", held.run_id)
    assert (await lab.pipeline.drain(held.run_id)).exit_code is ExitCode.DONE
    assert (await lab.get_state("h")).owners["note"] == "b"


@pytest.mark.slow
async def test_lost_key_names_object_and_children_by_current_key(lab: Lab) -> None:
    await lab.sync("a", host(place="north") | {"Port": {"p": {"host": "north__h"}}}, by_place=True)
    ports: Inventory = {"Port": {name: {"host": "south__h"} for name in "pq"}}
    run = await lab.sync("b", host(place="south", note="b") | ports, by_place=True)
    assert (run.conflicts, run.counts["create"]) == ({"open": 1}, 1)
    assert (lab.get_peers("h", "place"), lab.get_peers("q", "host")) == ({"north"}, {"h"})
    assert lab.find("h").read("note") == "b"
    assert "south" in str((await lab.get_state("q")).claims["b"].identity)


async def test_keyless_peer_of_unmapped_kind_is_kept_by_node_id(lab: Lab) -> None:
    peers = [lab.pipeline.add("LabNote", name="memo"), lab.pipeline.add("LabTag", name="by hand")]
    lab.pipeline.add("LabHost", name="h", tags=peers)
    run = await lab.sync("a", host(tags=["red"]))
    assert (lab.get_peers("h", "tags"), run.manifest.format_version) == ({"by hand", "memo", "red"}, 100)
    assert "LabNote" not in render_text(run.run_dir, detail=True)


@pytest.mark.slow
async def test_deletes_are_orphans_and_unclaimed_objects(lab: Lab) -> None:
    lab.pipeline.add("LabTag", name="by hand")
    await lab.sync("a", {"Tag": {"dropped": {}, "shared": {}, "listed": {}}})
    await lab.sync("b", {"Tag": {"theirs": {}, "shared": {}}, "Host": {"h": {"tags": ["listed"]}}})
    run = await lab.sync("a", {"Tag": {}})
    assert get_deletes(run) == {"by hand": None, "dropped": "a"}
    assert "orphans of a, which no longer maps them\n    - LabTag 'dropped'" in render_text(run.run_dir)
    for source, expected in (("a", {"dropped": "a"}), ("c", {})):
        assert get_deletes(await lab.plan(source, {"Tag": {}}, config={"ignore_unclaimed": True})) == expected


async def test_review_counts_dropped_rows_when_deletes_are_off(lab: Lab) -> None:
    config = {"diffsync_flags": ["SKIP_UNMATCHED_DST"]}
    first = await lab.sync("a", {"Host": {"g": {}, "h": {}, "i": {}}}, config=config)
    assert "no longer mapped" not in render_text(first.run_dir)
    run = await lab.plan("a", {"Host": {"g": {}, "h": {}}}, config=config)
    assert "Left alone (1): no longer mapped by this source\n  1 LabHost" in render_text(run.run_dir)


async def test_late_release_does_not_hand_a_field_to_a_source_that_has_disputed_it_meanwhile(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"h": {"note": "first"}}})
    release = await lab.plan("a", {"Host": {"h": {}}})
    await lab.sync("b", {"Host": {"h": {"note": "never written"}}})

    assert await lab.apply(release) is ExitCode.DONE

    assert "note" not in (await lab.get_state("h")).owners


async def test_waiting_release_that_lists_no_vacated_fields_is_not_asked_again(lab: Lab) -> None:
    await lab.sync("a", {"Host": {f"h{number}": {} for number in range(6)}})
    cut_off: Inventory = {"Host": {"h0": {}}}
    with mock.patch.object(ObjectOwnership, "list_vacated", return_value=[]):  # As in an older plan.
        request = await lab.plan("a", cut_off)
    assert await lab.apply(request) is ExitCode.APPROVAL_MISSING
    async with lab.pipeline.open_ledger() as ledger:
        waiting_claims = await read_waiting_claims(ledger, lab.pipeline.binding_id, "a")

    repeated = await lab.plan("a", cut_off, waiting_claims=waiting_claims)

    assert repeated.duplicate_of == request.run_id
