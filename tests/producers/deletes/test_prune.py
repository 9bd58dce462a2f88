"""Pruning with the real planner and writer: what is deleted, in which order, and what blocks it."""

from collections.abc import Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.plan.read import load_plan_artifact
from producers.errors import PlanningError, PlanRefusedError
from producers.planner.result import Plan
from tests.support.harness.lab import BY_NAME, NAME, REFERENCES, Inventory, Lab
from tests.support.harness.pipeline import Pipeline, operations
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

MANY: dict[str, Any] = {"cardinality": "many", "kind": "Generic"}
LINKS = {
    "Campus": [relationship("hosts", "LabHost", "place", **MANY)],
    "Tag": [],
    "Kit": [relationship("tags", "LabTag", "kit", on_delete="cascade", **MANY)],
    "Host": [
        relationship("place", "LabCampus", "place"),
        relationship("tags", "LabTag", "tags", **MANY),
        relationship("cards", "LabCard", "host", on_delete="cascade", **MANY),
        relationship("address", "LabAddress", "address"),
    ],
    "Card": [
        relationship("host", "LabHost", "host", optional=False),
        relationship("cable", "LabCable", "cable"),
        relationship("kit", "LabKit", "card_kit", on_delete="cascade"),
    ],
    "Address": [relationship("card", "LabCard", "card")],
    "Cable": [relationship("cards", "LabCard", "cable", optional=False, **MANY)],
    "Pair": [relationship("slots", "LabSlot", "pair", on_delete="cascade", **MANY)],
    "Slot": [relationship("pair", "LabPair", "pair"), relationship("backup", "LabPair", "backup", optional=False)],
    "Stack": [relationship("units", "LabLink", "stack", optional=False, **MANY)],
    "Folder": [
        relationship("above", "LabFolder", "folder", direction="outbound"),
        relationship("below", "LabFolder", "folder", direction="inbound", on_delete="cascade", **MANY),
    ],
}
ATTRIBUTES = [NAME, attribute("mtu", "Number"), attribute("key", "Password"), attribute("mode", default_value="auto")]
NODES = [
    *(kind(name, ATTRIBUTES, links, hfid=BY_NAME) for name, links in LINKS.items()),
    kind("Pool", [NAME], hfid=BY_NAME) | {"branch": "agnostic"},
    kind("Asset", [NAME, attribute("serial", unique=True)], hfid=BY_NAME, constraints=[BY_NAME, ["serial__value"]]),
    kind("Lease", [NAME], [relationship("asset", "LabAsset", "asset", optional=False)], hfid=BY_NAME),
    kind("Order", [NAME], [relationship("asset", "LabAsset", "ordered")], hfid=BY_NAME),
    *(kind(name, ATTRIBUTES, hfid=BY_NAME, generics=["LabLink"]) for name in ("Single", "Bundle")),
    kind(
        "Unit", [NAME], [relationship("stack", "LabStack", "stack", optional=False)], hfid=BY_NAME, generics=["LabLink"]
    ),
]
LINK = kind("Link", [NAME], constraints=[BY_NAME]) | {"used_by": ["LabSingle", "LabBundle", "LabUnit"]}
HOST: Inventory = {"Host": {"h": {}}, "Card": {"c": {"host": "h"}}}


@pytest.fixture(scope="module")
def lab_sandbox() -> Iterator[RunningSandbox]:
    schema = {"main": "prune", "nodes": NODES, "generics": [LINK]}
    with RunningSandbox(schema, token="prune-token") as running, pytest.MonkeyPatch.context() as patch:
        for link in (link for node in NODES for link in node["relationships"]):
            patch.setitem(REFERENCES, link["name"], link["peer"])
        yield running


def empty(inventory: Inventory) -> Inventory:
    return {name: {} for name in inventory}


async def load(lab: Lab, inventory: Inventory, source: str = "a") -> None:
    assert await lab.apply(await lab.plan(source, inventory)) is ExitCode.DONE


async def prune(lab: Lab, inventory: Inventory, **options: Any) -> Plan:
    """Plan and apply, and check that exactly the reviewed objects disappear."""
    pipeline, defaults = lab.pipeline, {"prune": True, "allow_rowcount_drop": True}
    run = await lab.plan("a", inventory, **defaults | options)
    before = set(pipeline.sandbox.store.branches[pipeline.branch].nodes)
    outcome = await pipeline.apply(run, policy=Policy(allow_deletes=True), ledger_position=len(pipeline.log))
    assert outcome.exit_code is ExitCode.DONE, pipeline.log[-2:]
    reviewed = [item.id for operation in operations(run) for item in operation.cascade or ()]
    assert sorted(before - set(pipeline.sandbox.store.branches[pipeline.branch].nodes)) == sorted(reviewed)
    return run


def list_writes(run: Plan) -> list[str]:
    return [
        " ".join(
            [item.action, item.identity["name"], *sorted(one.identity["name"] for one in (item.cascade or [])[1:])]
        )
        for item in operations(run)
        if not item.is_recorded_delete
    ]


def get_blocked(run: Plan) -> dict[str, str]:
    lines = load_plan_artifact(run.run_dir).coverage or ()
    return {line.identity["name"]: line.blocker for line in lines if line.blocker}


async def test_dependents_go_first_even_around_a_cycle(lab: Lab) -> None:
    inventory = HOST | {"Campus": {"ams": {}}, "Address": {"ip": {"card": "c"}}, "Cable": {"w": {"cards": ["c"]}}}
    await load(lab, inventory | {"Host": {"h": {"place": "ams", "address": "ip"}}})
    create, first, *cycle, last = list_writes(await prune(lab, empty(inventory) | {"Campus": {"fra": {}}}))
    assert (create, first, sorted(cycle), last) == ("create fra", "delete w", ["delete h c", "delete ip"], "delete ams")


@pytest.mark.slow
async def test_cascades_that_require_each_other_are_taken_apart(lab: Lab) -> None:
    slots = {"s": {"pair": "p", "backup": "q"}, "t": {"pair": "q", "backup": "p"}}
    await load(lab, {"Pair": {"p": {}, "q": {}}, "Slot": slots})
    assert (await prune(lab, {"Pair": {}, "Slot": {}})).deletes_count == 4


@pytest.mark.slow
@pytest.mark.rules("G12")
async def test_adopted_object_needs_its_option_and_is_stored_without_passwords(lab: Lab) -> None:
    campus = lab.pipeline.add("LabCampus", name="ams")
    lab.pipeline.add("LabHost", name="h", mtu=9000, key="hunter2", place=campus)
    lab.pipeline.add("LabHost", name="never mapped")
    await load(lab, {"Host": {"h": {}}})
    assert list_writes(await prune(lab, {"Host": {}})) == []
    run = await lab.plan("a", {"Host": {}}, prune_adopted=True, allow_rowcount_drop=True)
    assert run.held_part is not None
    (item,) = (item for operation in operations(run.held_part) for item in operation.cascade or ())
    assert (item.values, item.secrets) == ({"name": "h", "mtu": 9000}, ["key"])
    assert item.links == {"place": {campus: "LabCampus"}}


@pytest.mark.slow
@pytest.mark.main_scenario
async def test_only_the_last_claimant_prunes(lab: Lab) -> None:
    await load(lab, {"Tag": {"mine": {}, "theirs": {}, "shared": {}}}, "b")
    await load(lab, {"Tag": {"mine": {}, "shared": {}}})
    await load(lab, {"Tag": {"shared": {}}}, "b")
    assert list_writes(await prune(lab, {"Tag": {}})) == ["delete mine"]


async def test_prune_after_a_doubtful_read_is_held(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    await load(lab, {"Tag": {name: {} for name in "pqr"}})
    monkeypatch.setattr("producers.sources.files.JsonLinesSource.incomplete_read", "it gave no total", raising=False)
    run = await lab.plan("a", {"Tag": {name: {} for name in "pqs"}}, prune=True)
    assert list_writes(run) == ["create s"]
    assert run.held is not None
    assert [hold.cause for hold in run.held.manifest.holds or ()] == ["incomplete_source"]


@pytest.mark.slow
@pytest.mark.rules("C55")
async def test_prune_of_most_of_a_kind_is_held_unless_allowed(lab: Lab) -> None:
    for names in ("pqrs", "pq"):  # Rows that earlier passes dropped count too.
        await load(lab, {"Tag": {name: {} for name in names}})
    half = await lab.plan("a", {"Tag": {"p": {}, "q": {}}}, prune=True)
    assert (half.deletes_count, half.manifest.holds, half.held) == (2, None, None)

    replaced: Inventory = {"Tag": {name: {} for name in "pxyz"}, "Campus": {"ams": {}}}
    run = await lab.plan("a", replaced, prune=True)
    assert run.held is not None
    assert list_writes(run) == ["create ams"]
    assert (run.held.counts["create"], run.held.deletes_count) == (3, 3)
    assert [hold.cause for hold in run.held.manifest.holds or ()] == ["mass_delete"]
    assert (await prune(lab, replaced, allow_rowcount_drop=True)).deletes_count == 3


@pytest.mark.slow
async def test_objects_in_use_count_toward_a_mass_delete(lab: Lab) -> None:
    await lab.sync("a", {"Campus": {"ams": {}, "ber": {}, "unused": {}}})
    await lab.sync("b", {"Host": {"x": {"place": "ams"}, "y": {"place": "ber"}}})
    run = await lab.plan("a", {"Campus": {}}, prune=True)
    assert (list_writes(run), [hold.cause for hold in run.holds]) == (["delete unused"], ["mass_delete"])


@pytest.mark.slow
@pytest.mark.parametrize(("confirmed", "reason"), [({"token": "old"}, "the token of"), (None, "missing from source")])
async def test_prune_is_held_until_the_settings_are_confirmed(
    lab: Lab, confirmed: dict[str, str] | None, reason: str
) -> None:
    first = await lab.sync("a", {"Tag": {"p": {}, "q": {}}})
    current = first.manifest.source_fingerprints or {}
    earlier = current | confirmed if confirmed else {}
    run = await lab.plan("a", {"Tag": {"p": {}, "new": {}}}, prune=True, fingerprints=earlier)
    assert run.held is not None
    [hold] = run.held.manifest.holds or []
    assert (list_writes(run), list_writes(run.held), reason in hold.reason) == (["create new"], ["delete q"], True)
    assert (run.manifest.source_fingerprints or {}, run.held.manifest.source_fingerprints) == (earlier, current)


@pytest.mark.slow
async def test_foreign_child_blocks_its_parent_and_what_that_needs(lab: Lab) -> None:
    inventory = HOST | {"Tag": {"t": {}, "free": {}}, "Host": {"h": {"tags": ["t"]}}}
    await load(lab, inventory)
    lab.pipeline.add("LabCard", name="manual", host=lab.find("h").id)
    run = await prune(lab, empty(inventory))
    assert list_writes(run) == ["delete free"]
    assert get_blocked(run) == {
        "h": "that would also delete LabCard 'manual', which does not belong to source 'a'",
        "c": "it is part of LabHost 'h', which cannot be deleted",
        "t": "LabHost 'h' still links to it (field tags)",
    }
    assert sorted(problem.examples for problem in run.findings) == [["LabHost 'h'", "LabCard 'c'"], ["LabTag 't'"]]


@pytest.mark.slow
async def test_claim_of_another_source_blocks_the_cascade(lab: Lab) -> None:
    await load(lab, HOST)
    await load(lab, {"Card": {"c": {}}}, "b")
    assert get_blocked(await prune(lab, empty(HOST))) == {
        "h": "that would also delete LabCard 'c', which is still used by source 'b'"
    }


@pytest.mark.slow
async def test_cascade_within_a_kind_would_reach_the_parent(lab: Lab) -> None:
    await load(lab, {"Folder": {"top": {}, "sub": {"above": "top"}}})
    assert "also delete LabFolder 'top'" in get_blocked(await prune(lab, {"Folder": {"top": {}}}))["sub"]


@pytest.mark.slow
async def test_agnostic_kind_is_pruned_only_on_the_default_branch(lab: Lab, tmp_path: Path) -> None:
    main = Lab(Pipeline(tmp_path / "main", lab.pipeline.sandbox, "main"))
    await load(lab, {"Pool": {"p": {}}})
    await load(main, {"Pool": {"q": {}}})
    assert "branch-agnostic" in get_blocked(await prune(lab, {"Pool": {}}))["p"]
    assert list_writes(await prune(main, {"Pool": {}})) == ["delete q"]


@pytest.mark.slow
async def test_child_that_moves_away_survives_unless_its_row_is_skipped(lab: Lab) -> None:
    await load(lab, HOST)
    run = await prune(lab, {"Host": {"g": {}}, "Card": {"c": {"host": "g", "mtu": "x"}}}, continue_on_error=True)
    assert get_blocked(run) == {"h": "that would also delete LabCard 'c', which may still be in the source"}
    assert list_writes(await prune(lab, {"Host": {"g": {}}, "Card": {"c": {"host": "g"}}})) == ["update c", "delete h"]


@pytest.mark.slow
async def test_row_without_a_usable_key_protects_its_kind(lab: Lab) -> None:
    await load(lab, {"Tag": {"t": {}}})
    assert list_writes(await prune(lab, {"Tag": {"t": {"name": None}}}, continue_on_error=True)) == []


@pytest.mark.slow
async def test_unique_value_is_freed_between_two_writes(lab: Lab) -> None:
    tracked = {"track_renames": True}  # Without row ids, the same serial number would look like a rename.
    spare = {"spare": {"id": 1, "serial": "0"}}
    first: Inventory = {"Asset": spare | {"old": {"id": 2, "serial": "1"}}, "Lease": {"l": {"id": 1, "asset": "old"}}}
    await lab.sync("a", first, config=tracked)
    assets = spare | {"new": {"id": 3, "serial": "1"}}
    moved: Inventory = {"Asset": assets, "Lease": {"l": {"id": 1, "asset": "new"}}}
    with pytest.raises(PlanRefusedError, match=r"LabAsset 'old' .* is still in use"):
        await prune(lab, moved, config=tracked)
    run = await prune(lab, moved, config=tracked, continue_on_error=True)
    assert (list_writes(run), list(get_blocked(run))) == ([], ["old"])
    run = await prune(lab, {"Asset": assets, "Lease": {"l": {"id": 1, "asset": "spare"}}}, config=tracked)
    assert list_writes(run) == ["update l", "delete old", "create new"]


@pytest.mark.slow
@pytest.mark.parametrize("is_pruned", [False, True])
@pytest.mark.parametrize(
    "assets",
    [{"old": {"id": 2, "serial": "2"}}, {"spare": {"id": 2, "serial": "2"}, "new": {"id": 3, "serial": "1"}}],
    ids=["takes the key", "takes a unique value"],
)
async def test_blocked_delete_holds_back_only_its_replacement(
    lab: Lab, assets: dict[str, Any], is_pruned: bool
) -> None:
    tracked = {"track_renames": True}
    await lab.sync("a", {"Asset": {"old": {"id": 1, "serial": "1"}, "spare": {"id": 2, "serial": "2"}}}, config=tracked)
    lab.pipeline.add("LabLease", name="by hand", asset=lab.find("old").id)
    *_, replacement = assets
    run = await lab.plan(
        "a", {"Asset": assets, "Order": {"o": {"asset": replacement}}}, config=tracked, prune=is_pruned
    )
    assert (list_writes(run), list(get_blocked(run))) == (["create o"], ["old"])
    assert [(problem.held_back, problem.unlinked) for problem in run.findings] == [(1, 1)]


@pytest.mark.slow
async def test_cable_is_deleted_before_its_replacement_takes_the_card(lab: Lab) -> None:
    await load(lab, HOST | {"Cable": {"old": {"cards": ["c"]}}})
    assert list_writes(await prune(lab, HOST | {"Cable": {"new": {"cards": ["c"]}}})) == ["delete old", "create new"]


@pytest.mark.slow
@pytest.mark.parametrize("was_dropped_earlier", [False, True])
async def test_links_that_an_object_made_do_not_block_its_delete(lab: Lab, was_dropped_earlier: bool) -> None:
    hosts: Inventory = {"Host": {"g": {}, "h": {}}}
    spare: dict[str, dict[str, Any]] = {"spare": {"hosts": []}}
    await load(lab, hosts | {"Campus": spare | {"old": {"hosts": ["g"]}, "kept": {"hosts": ["h"]}}})
    lab.pipeline.add("LabHost", name="by hand", place=lab.find("kept").id)
    if was_dropped_earlier:
        await load(lab, hosts | {"Campus": spare})
    run = await prune(lab, hosts | {"Campus": {"new": {"hosts": ["g"]}}})
    assert (list_writes(run), list(get_blocked(run))) == (["delete old", "create new", "delete spare"], ["kept"])


@pytest.mark.slow
@pytest.mark.parametrize("was_dropped_earlier", [False, True])
async def test_hand_made_link_from_a_mapped_object_blocks_a_delete(lab: Lab, was_dropped_earlier: bool) -> None:
    hosts: Inventory = {"Host": {name: {} for name in "fgh"}}
    remaining = hosts | {"Campus": {"kept": {"hosts": ["f"]}}}
    await load(lab, hosts | {"Campus": {"kept": {"hosts": ["f"]}, "old": {"hosts": ["g"]}}})
    lab.edit("h", place=lab.find("old").id)
    if was_dropped_earlier:
        await load(lab, remaining)
    assert list(get_blocked(await prune(lab, remaining))) == ["old"]
    lab.edit("h", place=None)
    assert list_writes(await prune(lab, remaining)) == ["delete old"]


@pytest.mark.slow
async def test_row_that_changes_its_kind_is_held_without_prune(lab: Lab) -> None:
    await load(lab, {"Single": {"po1": {}, "gone": {}, "e1": {"mtu": 1}}, "Bundle": {}})
    run = await lab.plan("a", {"Single": {"e1": {"mtu": 2}}, "Bundle": {"po1": {}}})
    assert run.held is not None
    assert (list_writes(run), list_writes(run.held)) == (["update e1"], ["delete po1", "create po1"])
    assert "an object changes its kind from LabSingle to LabBundle" in [hold.reason for hold in run.held.holds]


@pytest.mark.slow
async def test_child_that_its_parent_lists_is_pruned(lab: Lab) -> None:
    await load(lab, HOST | {"Host": {"h": {"cards": ["c"]}}})
    run = await prune(lab, {"Host": {"h": {"cards": ["d"]}}, "Card": {"d": {"host": "h"}}})
    assert (run.deletes_count, lab.get_peers("h", "cards")) == (1, {"d"})


async def test_deleted_peer_of_a_link_that_both_ends_require_is_explained(lab: Lab) -> None:
    stack = lab.pipeline.add("LabStack", name="s", units=[lab.pipeline.add("LabSingle", name="first")])
    lab.edit("s", units=[lab.pipeline.add("LabUnit", name=name, stack=stack) for name in "uv"])
    await load(lab, {"Unit": {"u": {}, "v": {}}})
    options: dict[str, Any] = {"prune_adopted": True, "settings": {"units": {"reference": "LabUnit"}}}
    options["config"] = {"on_drift": "overwrite"}  # Otherwise the list keeps the unit that no source has supplied.
    with pytest.raises(PlanRefusedError, match=r"LabUnit 'v' .* can be neither deleted nor unlinked first"):
        await prune(lab, {"Stack": {"s": {"units": ["u"]}}, "Unit": {"u": {}}}, **options)


async def test_prune_is_refused_if_the_flags_ignore_objects_without_a_row(lab: Lab) -> None:
    await load(lab, {"Tag": {"t": {}}})
    with pytest.raises(PlanningError):
        await prune(lab, {"Tag": {}}, config={"diffsync_flags": ["SKIP_UNMATCHED_DST"]})


def draw_inventory(random: Random, share: float) -> Inventory:
    """Return a share of three objects per kind, with random links."""
    kinds = ("Tag", "Kit", "Host", "Card", "Address")
    tags, kits, hosts, cards, addresses = ([f"{k}{n}" for n in range(3) if random.random() < share] for k in kinds)
    cards = cards if hosts else []

    def pick(names: list[str]) -> str | None:
        return random.choice([None, *names])

    def pick_tags() -> list[str]:
        return [name for name in tags if random.random() < 0.4]

    return {
        "Tag": {name: {} for name in tags},
        "Kit": {name: {"tags": pick_tags()} for name in kits},
        "Host": {name: {"tags": pick_tags(), "address": pick(addresses)} for name in hosts},
        "Card": {name: {"host": random.choice(hosts), "kit": pick(kits)} for name in cards},
        "Address": {name: {"card": pick(cards)} for name in addresses},
    }


@pytest.mark.parametrize("seed", [*range(3), *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(3, 12))])
async def test_random_graph_loses_exactly_what_was_reviewed(lab: Lab, seed: int) -> None:
    random = Random(seed)
    before, after = draw_inventory(random, 1), draw_inventory(random, random.choice([0, 0.3, 0.6]))
    await load(lab, before)
    name, field, peer = random.choice(
        [("Kit", "tags", "Tag0"), ("Card", "host", "Host0"), ("Address", "card", "Card0")]
    )
    lab.pipeline.add(
        f"Lab{name}", name="manual", **{field: [lab.find(peer).id] if field == "tags" else lab.find(peer).id}
    )

    run = await prune(lab, after)

    removed = [item.identity["name"] for operation in operations(run) for item in operation.cascade or ()]
    dropped = [key for name, rows in before.items() for key in rows if key not in after[name]]
    assert sorted([*removed, *get_blocked(run)]) == sorted(dropped)
    assert lab.get_peers("manual", field) == {peer}
    assert list_writes(await lab.plan("a", after, prune=True)) == []
