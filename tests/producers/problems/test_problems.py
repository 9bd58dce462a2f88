"""A bad optional link costs the link, and each root cause is reported once."""

from io import StringIO
from pathlib import Path
from typing import Any

import pyarrow.parquet as pq
import pytest
from rich.console import Console

from ledger.app.lookup import read_plan_origin
from ledger.plan import read_saved_plan
from ledger.review.render import render_review
from producers.planner.result import Plan
from tests.support.harness.lab import BY_NAME, NAME, Inventory, Lab
from tests.support.harness.pipeline import open_branch
from tests.support.plans.planning import entry, mapped
from tests.support.plans.sandbox_schema import kind, relationship
from tests.support.servers.sandbox import RunningSandbox


def render(run: Plan, *, detail: bool = False) -> str:
    text = StringIO()
    origin = read_plan_origin(run.run_dir)
    render_review(read_saved_plan(run.run_dir), Console(file=text, width=1000), detail=detail, origin=origin)
    return text.getvalue()


@pytest.mark.parametrize("hidden", [{"id": 2}, "hidden"])
async def test_link_to_a_filtered_peer_is_left_out_and_names_the_filter(lab: Lab, hidden: Any) -> None:
    rows: dict[str, list[dict[str, Any]]] = {
        "tags": [{"id": 1, "name": "red"}, {"id": 2, "name": "hidden"}],
        "hosts": [{"name": "h", "tags": [{"id": 1}, hidden]}],
        "ports": [{"name": "p", "host": "h"}],
    }
    filters = [{"field": "name", "operation": "!=", "value": "hidden"}]
    mapping = [
        entry("LabTag", "tags", ["name"], mapped("name"), filters=filters),
        entry("LabHost", "hosts", ["name"], mapped("name"), mapped("tags", reference="LabTag")),
        entry("LabPort", "ports", ["host", "name"], mapped("name"), mapped("host", reference="LabHost")),
    ]
    run = await lab.pipeline.plan(rows, mapping)
    await lab.apply(run)
    assert not run.findings
    assert "excluded by the filter `name != 'hidden'`" in render(run, detail=True)
    assert (lab.get_peers("h", "tags"), lab.get_peers("p", "host")) == ({"red"}, {"h"})

    rows["hosts"][0]["tags"] = [hidden]
    await lab.apply(await lab.pipeline.plan(rows, mapping, ownership=await lab.read_ownership()))
    assert not lab.get_peers("h", "tags")


async def test_existing_links_stay_with_their_claims(lab: Lab) -> None:
    lab.pipeline.add("LabTag", name="foreign")
    peers: Inventory = {"Campus": {"ams": {}}, "Tag": {"red": {}, "blue": {}}}
    await lab.sync("a", {**peers, "Host": {"h": {"place": "ams", "tags": ["red", "foreign"]}}})
    host = {"place": {"no": "id"}, "tags": ["blue", "misspelt"], "mtu": 9}
    await lab.sync("a", {**peers, "Host": {"h": host}}, continue_on_error=True)
    assert (lab.get_peers("h", "place"), lab.get_peers("h", "tags")) == ({"ams"}, {"blue", "foreign", "red"})
    claim = (await lab.get_state("h")).claims["a"]
    assert set(claim.list_peers()) == {lab.find(name).id for name in ("ams", "blue", "foreign", "red")}
    assert claim.values["mtu"] == 9

    await lab.sync("a", {**peers, "Host": {"h": {"place": "ams", "tags": ["blue"], "mtu": 9}}})
    assert lab.get_peers("h", "tags") == {"blue"}


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize(("max_count", "tags"), [(2, {"red", "green"}), (3, {"red", "green", "blue"})])
async def test_list_with_a_typo_gains_a_member_only_if_it_fits(tmp_path: Path, max_count: int, tags: set[str]) -> None:
    link = relationship("tags", "LabTag", "tags", cardinality="many", max_count=max_count)
    nodes = [kind("Tag", [NAME], hfid=BY_NAME), kind("Host", [NAME], [link], hfid=BY_NAME)]
    peers: Inventory = {"Tag": {"red": {}, "green": {}, "blue": {}}}
    with RunningSandbox({"main": "limits", "nodes": nodes, "generics": []}, token="limits-token") as sandbox:
        lab = Lab(open_branch(sandbox, tmp_path))
        await lab.sync("a", {**peers, "Host": {"h": {"tags": ["red", "green"]}}})
        run = await lab.sync("a", {**peers, "Host": {"h": {"tags": ["blue", "gren"]}}}, continue_on_error=True)
        assert lab.get_peers("h", "tags") == tags
        assert len(run.findings) == 1

        await lab.sync("a", {**peers, "Host": {"h": {"tags": ["blue", "green"]}}})
        assert lab.get_peers("h", "tags") == {"blue", "green"}


@pytest.mark.parametrize("has_own_link", [False, True], ids=["by another list", "by its own row"])
async def test_only_its_own_row_moves_a_member_out_of_a_list_with_a_typo(lab: Lab, has_own_link: bool) -> None:
    hosts: dict[str, dict[str, Any]] = {"g": {}, "h": {}, "i": {}}
    await lab.sync("a", {"Campus": {"ams": {"hosts": ["g", "h", "i"]}, "fra": {"hosts": []}}, "Host": hosts})
    hosts["i"] = {"place": "fra"} if has_own_link else {}
    campuses = {"ams": {"hosts": ["g", "hh"]}, "fra": {"hosts": ["i"]}}
    run = await lab.sync("a", {"Campus": campuses, "Host": hosts}, continue_on_error=True)
    assert len(run.findings) == (1 if has_own_link else 2)
    assert lab.get_peers("ams", "hosts") == ({"g", "h"} if has_own_link else {"g", "h", "i"})


@pytest.mark.parametrize(("by_place", "counts"), [(False, (1, 0)), (True, (0, 1))])
async def test_skipped_peer_costs_the_object_only_if_it_is_in_the_key(
    lab: Lab, by_place: bool, counts: tuple[int, int]
) -> None:
    inventory: Inventory = {
        "Campus": {"1": {"name": "ams", "hosts": []}, "2": {"name": "ams", "hosts": None}},
        "Host": {"h": {"place": "ams"}},
    }
    run = await lab.sync("a", inventory, by_place=by_place, continue_on_error=True)
    assert [(problem.unlinked, problem.held_back) for problem in run.findings] == [counts]
    assert lab.pipeline.count("LabHost") == counts[0]


async def test_one_cause_is_one_short_problem_without_warnings_about_skipped_objects(lab: Lab) -> None:
    places = [f"c{number}" for number in range(13)]
    inventory: Inventory = {
        "Campus": {place: {} for place in places},
        "Host": {place: {"name": "closet", "place": place} for place in places},
        "Port": {place + name: {"name": name, "host": f"{place}__closet"} for place in places for name in "abcd"},
    }
    run = await lab.plan("a", inventory, by_place=True, continue_on_error=True)
    (problem,) = run.findings
    assert (problem.count, len(problem.examples), problem.held_back) == (13, 3, 52)
    assert run.warnings == ()
    assert render(run).count("closet") < 10
    assert render(run, detail=True).count("closet") > 65
    assert pq.read_table(run.run_dir / "errors.parquet").num_rows == 13


async def test_problem_keeps_its_key_while_its_objects_change(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"h": {"note": "a"}, "i": {"note": "a"}}})
    first = await lab.plan("b", {"Host": {"h": {"note": "b"}, "x": {"mtu": "big"}}}, continue_on_error=True)
    rows = {"y": {"mtu": "small"}, "z": {"mtu": "?"}, "h": {"note": "c"}, "i": {"note": "d"}}
    second = await lab.plan("b", {"Host": rows}, continue_on_error=True)
    assert [problem.key for problem in first.findings] == [problem.key for problem in second.findings]
    assert [problem.count for problem in second.findings] == [2, 2]
