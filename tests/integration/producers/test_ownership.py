"""Several sources on one destination, with the real planner, writer and projection against a sandbox."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from consumers.sandbox import RunningSandbox
from ledger.core.exit_codes import ExitCode
from ledger.events.precedence import Precedence
from ledger.ownership.model import ObjectOwnership, Ownership
from ledger.plan import read_saved_plan
from ledger.review.document import build_review_document
from producers.errors import ConflictsRefusedError, PlanRefusedError
from producers.planning.sync import PlannedRun
from tests.support.harness.pipeline import Pipeline, operations
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.reviewed import render_text
from tests.support.plans.sandbox_schema import attribute, kind, relationship

NAME = attribute("name", optional=False, unique=True)
BY_NAME = ["name__value"]
LABEL = kind("Label", []) | {"used_by": ["LabTag", "LabNote"]}
NODES = [
    kind("Campus", [NAME], [relationship("hosts", "LabHost", "place", cardinality="many")], hfid=BY_NAME),
    kind(
        "Tag",
        [NAME],
        [relationship("hosts", "LabHost", "tags", cardinality="many")],
        hfid=BY_NAME,
        generics=["LabLabel"],
    ),
    kind("Note", [attribute("name")], generics=["LabLabel"]),
    kind(
        "Host",
        [NAME, attribute("note"), attribute("community"), attribute("mtu", "Number")],
        [
            relationship("place", "LabCampus", "place", max_count=1),
            relationship("tags", "LabLabel", "tags", cardinality="many"),
            relationship("twin", "LabHost", "twin", max_count=1),
        ],
        hfid=BY_NAME,
    ),
    kind(
        "Port",
        [attribute("name", optional=False)],
        [relationship("host", "LabHost", "host", optional=False, min_count=1, max_count=1)],
        hfid=["host__name__value", "name__value"],
        constraints=[["host", "name__value"]],
    ),
]
REFERENCES = {"place": "LabCampus", "tags": "LabTag", "hosts": "LabHost", "host": "LabHost", "twin": "LabHost"}

Inventory = dict[str, dict[str, dict[str, Any]]]
"""Fields by kind and row id, which is also the default name. Peers are given by name."""


@dataclass
class Lab:
    """Sources that map exactly the fields that their rows have."""

    pipeline: Pipeline

    async def read_ownership(self) -> Ownership:
        return await self.pipeline.ledger.read_ownership(1)

    async def plan(
        self,
        source: str,
        inventory: Inventory,
        *,
        by_place: bool = False,
        config: dict[str, Any] | None = None,
        **options: Any,
    ) -> PlannedRun:
        rows = {name: [{"name": key} | row for key, row in items.items()] for name, items in inventory.items()}
        identifiers = {"Port": ["host", "name"], "Host": ["place", "name"] if by_place else ["name"]}
        mapping = []
        for name, items in rows.items():
            fields = [
                mapped(field, reference=REFERENCES.get(field)) for field in sorted({"name"}.union(*items) - {"id"})
            ]
            mapping.append(entry(f"Lab{name}", name, identifiers.get(name, ["name"]), *fields))
        loaded = write_config(self.pipeline.folder, rows, mapping, name=source, **(config or {}))
        return await self.pipeline.plan_loaded(loaded, **{"ownership": await self.read_ownership(), **options})

    async def apply(self, run: PlannedRun) -> ExitCode:
        return (await self.pipeline.apply(run, ledger_position=len(self.pipeline.ledger.log))).exit_code

    async def sync(self, source: str, inventory: Inventory, **options: Any) -> PlannedRun:
        """Plan and apply, and check that another pass would neither write nor claim anything."""
        run = await self.plan(source, inventory, **options)
        assert await self.apply(run) is ExitCode.DONE, self.pipeline.ledger.log[-2:]
        assert is_settled(await self.plan(source, inventory, **options))
        return run

    def find(self, name: str) -> Any:
        nodes = self.pipeline.sandbox.store.branches[self.pipeline.branch].nodes
        (node,) = (node for node in nodes.values() if node.values["name"] == name)
        return node

    def get_peers(self, name: str, field: str) -> set[str]:
        nodes, node = self.pipeline.sandbox.store.branches[self.pipeline.branch].nodes, self.find(name)
        return {nodes[peer].values["name"] for peer in node.peer_ids(node.kind.ends[field].slot)}

    async def get_state(self, name: str) -> ObjectOwnership:
        return (await self.read_ownership()).objects[self.find(name).id]


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox({"main": "ownership", "nodes": NODES, "generics": [LABEL]}, token="ownership-token") as running:
        yield running


@pytest.fixture
def lab(sandbox: RunningSandbox, tmp_path: Path) -> Lab:
    name = f"branch-{len(sandbox.store.branches)}"
    sandbox.store.create_branch(name)
    return Lab(Pipeline(tmp_path, sandbox, name))


def is_settled(run: PlannedRun) -> bool:
    return not (run.counts["create"] or run.counts["update"] or read_saved_plan(run.run_dir).claims)


def review(run: PlannedRun) -> dict[str, Any]:
    return build_review_document(read_saved_plan(run.run_dir))


def get_deletes(run: PlannedRun) -> dict[str, str | None]:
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
    assert '* LabHost(name="h") note: this source has "b", the owner a has "a"' in text
    assert "1 update affects an object shared with another source: a (1)" in text
    assert is_settled(await lab.plan("a", host(note="a", tags=["red", "both"])))
    await lab.sync("a", host(note="a", tags=[]))
    assert lab.get_peers("h", "tags") == {"both", "blue"}


async def test_conflict_follows_node_across_identifiers(lab: Lab) -> None:
    await lab.sync("a", host(place="north", note="a1"), by_place=True)
    early = await lab.plan("b", host(note="b"))
    await lab.sync("a", host(place="north", note="a2"), by_place=True)
    assert await lab.apply(early) is ExitCode.STALE
    run = await lab.sync("b", host(note="b"))
    assert (run.counts["none"], run.counts["skip"], lab.find("h").read("note")) == (0, 1, "a2")
    values = {"field": "note", "value": "b", "owner": "a", "owner_value": "a2", "status": "open"}
    assert review(run)["conflicts"] == [{"kind": "LabHost", "identity": {"name": "h"}, **values}]


@pytest.mark.rules("G12")
async def test_conflict_can_refuse_plan_or_be_forced_without_showing_secrets(lab: Lab) -> None:
    await lab.sync("a", host(community="hunter1"))
    await lab.sync("b", host(community="hunter2"))
    with pytest.raises(ConflictsRefusedError, match="a owns community of LabHost") as refusal:
        await lab.plan("b", host(community="hunter2"), on_conflict="fail")
    run = await lab.sync("b", host(community="hunter2"), on_conflict="fail", force_conflicts=True)
    assert (await lab.get_state("h")).owners == {"name": "a", "community": "b"}
    assert lab.find("h").read("community") == "hunter2"
    text = render_text(run.run_dir, detail=True)
    assert "taken over with --force-conflicts (1)" in text
    assert "hunter" not in f"{refusal.value}{text}{review(run)}"


async def test_precedence_resolves_known_conflict_despite_force(lab: Lab) -> None:
    await lab.sync("a", host(note="a"))
    await lab.sync("b", host(note="b"))
    for first, status in (("a", "overruled"), ("b", "prevails")):
        ownership = replace(await lab.read_ownership(), precedence=Precedence(fields={"LabHost.note": [first]}))
        run = await lab.plan("b", host(note="b"), ownership=ownership, on_conflict="fail", force_conflicts=True)
        assert run.conflicts == {status: 1}
        assert run.counts["update"] == review(run)["plan"]["claims_count"] == int(first == "b")


async def test_null_clears_only_what_no_other_source_asserts(lab: Lab) -> None:
    lab.pipeline.add("LabHost", name="h", community="by hand")
    await lab.sync("a", host(note="a", mtu=1, place="north"))
    run = await lab.sync("b", host(note=None, mtu=1, place=None, community=None))
    assert (run.conflicts, [item.field_values for item in operations(run)]) == ({}, [{"name": "h", "community": None}])
    await lab.sync("a", host(note=None, mtu=None, place=None))
    assert (lab.find("h").read("note"), lab.find("h").read("mtu"), lab.get_peers("h", "place")) == (None, 1, set())
    assert (await lab.get_state("h")).owners == {"name": "a", "mtu": "b"}


@pytest.mark.parametrize("later", [host(), {"Host": {}}, {"Tag": {}}], ids=["field", "row", "kind"])
async def test_source_releases_what_it_no_longer_maps(lab: Lab, later: Inventory) -> None:
    await lab.sync("a", host(note="a", tags=["red"]))
    await lab.sync("a", later, config={"diffsync_flags": ["SKIP_UNMATCHED_DST"]})
    await lab.sync("b", host(note="b", tags=[]))
    assert (lab.find("h").read("note"), lab.get_peers("h", "tags")) == ("b", set())


@pytest.mark.parametrize("fault", [{"mtu": "large"}, {"place": "nowhere"}, {"name": None}])
async def test_skipped_row_releases_nothing(lab: Lab, fault: dict[str, Any]) -> None:
    fields = {"place": "north", "note": "a", "tags": ["red"]}
    children: Inventory = {"Port": {"p": {"host": "north__h"}}}
    await lab.sync("a", host(**fields) | children, by_place=True)
    run = await lab.plan("a", host(**fields | fault) | children, by_place=True, continue_on_error=True)
    assert run.findings
    assert is_settled(run)
    assert get_deletes(run) == {}


async def test_skipped_row_keeps_links_recorded_on_its_peers(lab: Lab) -> None:
    await lab.sync("a", host() | {"Campus": {"north": {"hosts": ["h"]}}})
    assert is_settled(await lab.plan("a", host() | {"Campus": {"north": {"hosts": ["x"]}}}, continue_on_error=True))


async def test_node_deleted_by_hand_is_released_and_created_again(lab: Lab) -> None:
    await lab.sync("a", host(tags=["red"]))
    old = lab.find("red").id
    lab.pipeline.sandbox.store.delete(old, branch=lab.pipeline.branch)
    await lab.sync("b", host(tags=["blue"]))
    await lab.sync("a", host(tags=["red"]))
    assert lab.get_peers("h", "tags") == {"red", "blue"}
    assert not (await lab.read_ownership()).objects[old].claims


async def test_both_ends_of_link_share_one_owner(lab: Lab) -> None:
    await lab.sync("a", host(place="north", tags=["red"]))
    other: Inventory = {
        "Campus": {"north": {"hosts": []}, "south": {"hosts": ["h"]}},
        "Tag": {"red": {"hosts": []}, "blue": {"hosts": ["h"]}},
    }
    run = await lab.sync("b", other)
    expected = (
        'LabHost(name="h") place: this source has LabCampus(name="south"), the owner a has LabCampus(name="north")'
    )
    assert expected in render_text(run.run_dir)
    assert lab.get_peers("h", "place") == {"north"}
    await lab.sync("b", other, force_conflicts=True)
    assert (await lab.sync("a", host(place="north", tags=["red"]))).conflicts == {"open": 1}
    assert (lab.get_peers("h", "place"), lab.get_peers("h", "tags")) == ({"south"}, {"red", "blue"})


async def test_lost_one_to_one_link_does_not_claim_its_free_end(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"x": {"twin": "y"}, "y": {}}})
    assert (await lab.sync("b", {"Host": {"z": {"twin": "y"}}})).conflicts == {"open": 1}
    assert (lab.get_peers("y", "twin"), (await lab.get_state("z")).owners) == ({"x"}, {"name": "b"})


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
    assert (lab.get_peers("h", "tags"), run.manifest.format_version) == ({"memo", "red"}, 4)
    assert "LabNote" not in render_text(run.run_dir, detail=True)


async def test_deletes_are_orphans_and_unclaimed_objects(lab: Lab) -> None:
    lab.pipeline.add("LabTag", name="by hand")
    await lab.sync("a", {"Tag": {"dropped": {}, "shared": {}, "listed": {}}})
    await lab.sync("b", {"Tag": {"theirs": {}, "shared": {}}, "Host": {"h": {"tags": ["listed"]}}})
    run = await lab.sync("a", {"Tag": {}})
    assert get_deletes(run) == {"by hand": None, "dropped": "a"}
    assert 'orphans of a, which no longer maps them\n    - LabTag(name="dropped")' in render_text(run.run_dir)
    for source, expected in (("a", {"dropped": "a"}), ("c", {})):
        assert get_deletes(await lab.plan(source, {"Tag": {}}, config={"ignore_unclaimed": True})) == expected


TRACKED = {"track_renames": True}


def numbered(*names: str, first_id: int = 1) -> Inventory:
    """Return hosts whose ids are their positions, each with one port."""
    ids = range(first_id, first_id + len(names))
    return {
        "Host": {name: {"id": row_id} for row_id, name in zip(ids, names, strict=True)},
        "Port": {f"port{row_id}": {"id": row_id, "name": "eth0", "host": {"id": row_id}} for row_id in ids},
    }


def count_changes(run: PlannedRun) -> dict[str, int]:
    return {action: count for action, count in run.counts.items() if count and action != "none"}


async def test_rename_keeps_node_id_and_children(lab: Lab) -> None:
    await lab.sync("a", numbered("old"), config=TRACKED)
    before = lab.find("old").id, lab.find("eth0").id
    assert count_changes(await lab.plan("a", numbered("new"))) == {"create": 2, "remove": 2}
    assert count_changes(await lab.sync("a", numbered("new"), config=TRACKED)) == {"update": 1}
    assert (lab.find("new").id, lab.find("eth0").id) == before


async def test_other_source_does_not_create_old_name_again(lab: Lab) -> None:
    await lab.sync("a", numbered("old"), config=TRACKED)
    await lab.sync("b", numbered("old"))
    await lab.sync("a", numbered("new"), config=TRACKED)
    assert count_changes(await lab.sync("b", numbered("old"))) == {"skip": 1}
    (conflict,) = (await lab.get_state("new")).iter_conflicts()
    assert (conflict.field, conflict.source, conflict.value) == ("name", "b", "old")


async def test_old_name_finds_renamed_peer_for_source_that_links_to_it(lab: Lab) -> None:
    def peers(suffix: str) -> Inventory:
        return {name: {name + suffix: {"id": 1}} for name in ("Campus", "Tag", "Host")}

    naming: Inventory = {"Host": {"h": {"place": "Campus1", "tags": ["Tag1"]}}, "Port": {"eth0": {"host": "Host1"}}}
    await lab.sync("a", peers("1"), config=TRACKED)
    await lab.sync("b", naming)
    await lab.sync("a", peers("2"), config=TRACKED)
    run = await lab.sync("b", naming)
    assert count_changes(run) == {}
    assert "'Campus1', which has been renamed to LabCampus(name=\"Campus2\")" in run.warnings[0]
    with pytest.raises(PlanRefusedError):
        await lab.plan("stranger", naming)
    await lab.sync("c", {"Campus": {"Campus1": {}}})
    await lab.sync("b", naming)
    assert lab.get_peers("h", "place") == {"Campus1"}


async def test_row_with_new_id_and_same_key_keeps_its_node(lab: Lab) -> None:
    await lab.sync("a", numbered("old"), config=TRACKED)
    assert count_changes(await lab.sync("a", numbered("old", first_id=7), config=TRACKED)) == {}
    assert count_changes(await lab.sync("a", numbered("new", first_id=7), config=TRACKED)) == {"update": 1}


@pytest.mark.parametrize("names", ["yxz", "yz", "nxyz"], ids=["swapped", "line removed", "line inserted"])
async def test_reassigned_ids_are_refused_until_rebound(lab: Lab, names: str) -> None:
    await lab.sync("a", numbered(*"xyz"), config=TRACKED)
    with pytest.raises(PlanRefusedError, match="--rebind-rows"):
        await lab.plan("a", numbered(*names), config=TRACKED)
    assert (await lab.sync("a", numbered(*names), config=TRACKED, rebind_rows=True)).counts["update"] == 0
    assert is_settled(await lab.plan("a", numbered(*names), config=TRACKED))


async def test_renaming_most_objects_needs_confirmation(lab: Lab) -> None:
    await lab.sync("a", numbered(*"abcdefghij"), config=TRACKED)
    with pytest.raises(PlanRefusedError, match="10 of 10"):
        await lab.plan("a", numbered(*"klmnopqrst"), config=TRACKED)


async def test_confirmed_renames_pass_names_on(lab: Lab) -> None:
    await lab.sync("a", numbered("x", "y"), config=TRACKED)
    before = lab.find("x").id, lab.find("y").id
    run = await lab.sync("a", numbered("y", "z", "x"), config=TRACKED, confirm_renames=True)
    assert count_changes(run) == {"create": 2, "update": 2}
    assert (lab.find("y").id, lab.find("z").id) == before


async def test_row_that_fits_two_nodes_is_skipped_with_its_dependants(lab: Lab) -> None:
    await lab.sync("a", numbered("x"), config=TRACKED)
    await lab.sync("b", {"Host": {"y": {}}})
    run = await lab.sync("a", numbered("y"), config=TRACKED)
    assert count_changes(run) == {"skip": 2}
    assert "whose rename is left out" in str(review(run)["resources"])
    assert any(lab.find("x").id in warning and lab.find("y").id in warning for warning in run.warnings)


async def test_review_counts_dropped_rows_when_deletes_are_off(lab: Lab) -> None:
    config = {"diffsync_flags": ["SKIP_UNMATCHED_DST"]}
    first = await lab.sync("a", {"Host": {"g": {}, "h": {}, "i": {}}}, config=config)
    assert "No longer mapped" not in render_text(first.run_dir)
    run = await lab.plan("a", {"Host": {"g": {}, "h": {}}}, config=config)
    assert "by this source (1). These objects stay at the destination.\n  1 LabHost" in render_text(run.run_dir)
