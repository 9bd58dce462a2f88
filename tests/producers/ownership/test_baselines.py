"""The planner and ``drift`` agree on what a manual edit is, whatever the ledger itself has done before."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ledger import Application, PlanOptions, Policy
from ledger.app.sync.passes import SyncResult
from ledger.core.exit_codes import ExitCode
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.lab import BY_NAME, NAME, Inventory, Lab, is_settled
from tests.support.harness.pipeline import Pipeline, open_branch
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

KEEP: dict[str, Any] = {"config": {"on_drift": "keep"}}
DENIED = FaultAnswer("permission-denied")
PLACE = kind("Place", [NAME], hfid=BY_NAME, constraints=[BY_NAME]) | {"used_by": ["LabCampus", "LabRoom"]}
HOST_FIELDS = [NAME, attribute("serial", unique=True), attribute("bought", "DateTime"), attribute("note")]
HOST_LINKS = [
    relationship("place", "LabPlace", "place", max_count=1),
    relationship("serves", "LabPlace", "serves", cardinality="many"),
]
NODES = [
    kind("Campus", [NAME], hfid=BY_NAME, generics=["LabPlace"]),
    kind("Room", [NAME], hfid=BY_NAME, generics=["LabPlace"]),
    kind("Host", HOST_FIELDS, HOST_LINKS, hfid=BY_NAME),
]
BERLIN, UTC, TOKYO = "2026-03-01T10:00:00+01:00", "2026-03-01T09:00:00Z", "2026-03-01T18:00:00.000+09:00"


@pytest.fixture
def example(tmp_path: Path) -> Iterator[Pipeline]:
    """Yield a branch on which campuses and rooms share their names."""
    with RunningSandbox({"main": "places", "nodes": NODES, "generics": [PLACE]}, token="places-token") as running:
        yield open_branch(running, tmp_path)


def hosts(**fields: Any) -> Inventory:
    return {"Campus": {"ams": {}, "ber": {}}, "Tag": {"red": {}, "blue": {}}, "Host": {"h": fields}}


def write_place(example: Pipeline, place_kind: str) -> Path:
    links = [mapped(name, reference="LabPlace") for name in ("place", "serves")]
    mapping = [entry(f"Lab{name}", name, ["name"], mapped("name")) for name in ("Campus", "Room")]
    mapping.append(entry("LabHost", "Host", ["name"], mapped("name"), *links))
    rows: dict[str, list[dict[str, Any]]] = {"Campus": [{"id": 1, "name": "c"}], "Room": [{"id": 2, "name": "r"}]}
    rows[place_kind].append({"id": 3, "name": "p"})
    rows["Host"] = [{"id": 4, "name": "h", "place": {"id": 3}, "serves": [{"id": 1}, {"id": 3}]}]
    destination = {"name": "infrahub", "settings": {"url": example.sandbox.url, "branch": example.branch}}
    return write_config(example.folder, rows, mapping, on_drift="keep", destination=destination).path


async def sync_place(app: Application, example: Pipeline, place_kind: str, **options: Any) -> SyncResult:
    return await app.sync(write_place(example, place_kind), PlanOptions(**{"prune": True} | options))


def get_links(example: Pipeline) -> tuple[set[str], set[str]]:
    return Lab(example).get_peers("h", "place"), Lab(example).get_peers("h", "serves")


async def test_links_that_a_failed_run_removed_are_no_edits(app: Application, example: Pipeline) -> None:
    await sync_place(app, example, "Campus")
    example.sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAUTHORISED_401, mutation="LabCampusDelete"))
    await sync_place(app, example, "Room")
    assert get_links(example) == (set(), {"c"})
    assert await Lab(example).list_drift() == []
    await sync_place(app, example, "Campus")
    assert get_links(example) == ({"p"}, {"c", "p"})


@pytest.mark.long
@pytest.mark.parametrize("continue_on_error", [False, True])
async def test_links_are_restored_for_as_long_as_a_replacement_is_denied(
    app: Application, example: Pipeline, continue_on_error: bool
) -> None:
    await sync_place(app, example, "Campus")
    example.sandbox.faults.add(FaultRule(answer=DENIED, mutation="LabCampusDelete", count=None))
    for _ in range(2):
        result = await sync_place(app, example, "Room", continue_on_error=continue_on_error)
        assert result.exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
        assert (get_links(example), example.count("LabRoom")) == (({"p"}, {"c", "p"}), 1)
    assert await Lab(example).list_drift() == []
    example.sandbox.faults.clear()
    await sync_place(app, example, "Room")
    assert (get_links(example), example.count("LabRoom")) == (({"p"}, {"c", "p"}), 2)


async def approve_request(app: Application, result: SyncResult) -> ExitCode:
    assert result.held_run is not None
    await app.approve(result.held_run.run_id, reason="checked", expected_checksum=result.held_run.plan_checksum)
    return (await app.wait(result.held_run.run_id)).exit_code


@pytest.mark.long
@pytest.mark.parametrize("continue_on_error", [False, True])
async def test_next_pass_restores_the_links_of_an_approved_replacement_that_was_denied(
    app: Application, example: Pipeline, continue_on_error: bool
) -> None:
    await sync_place(app, example, "Campus")
    example.sandbox.faults.add(FaultRule(answer=DENIED, mutation="LabCampusDelete"))
    assert await approve_request(app, await sync_place(app, example, "Room", prune=False)) is not ExitCode.DONE
    assert get_links(example) == (set(), {"c"})

    held_again = await sync_place(app, example, "Room", prune=False, continue_on_error=continue_on_error)
    assert (get_links(example), example.count("LabRoom")) == (({"p"}, {"c", "p"}), 1)
    assert await approve_request(app, held_again) is ExitCode.DONE
    assert (get_links(example), example.count("LabRoom")) == (({"p"}, {"c", "p"}), 2)


@pytest.mark.long
async def test_replacement_does_not_wait_for_links_that_would_be_held_too(app: Application, example: Pipeline) -> None:
    await sync_place(app, example, "Campus")
    example.sandbox.faults.add(FaultRule(answer=DENIED, mutation="LabCampusDelete"))
    assert await approve_request(app, await sync_place(app, example, "Room", prune=False)) is not ExitCode.DONE
    example.sandbox.store.deployment_id = "another"  # This holds every change.

    held_again = await sync_place(app, example, "Room", prune=False)
    assert (await sync_place(app, example, "Room", prune=False)).outcome == "duplicate"
    assert await approve_request(app, held_again) is ExitCode.DONE
    assert (get_links(example), example.count("LabRoom")) == (({"p"}, {"c", "p"}), 2)


@pytest.mark.long
async def test_next_pass_restores_the_links_of_an_applied_replacement_that_is_denied_again(
    app: Application, example: Pipeline
) -> None:
    await sync_place(app, example, "Campus")
    example.sandbox.faults.add(FaultRule(answer=DENIED, mutation="LabCampusDelete", count=None))
    plan = await app.plan(write_place(example, "Room"), PlanOptions(prune=True))
    await app.commit(plan.run, expected_checksum=plan.plan_checksum, policy=Policy(allow_deletes=True))
    await app.wait(plan.run_id)
    assert get_links(example) == (set(), {"c"})
    await sync_place(app, example, "Room")
    assert get_links(example) == ({"p"}, {"c", "p"})


async def fail_second_write(lab: Lab, inventory: Inventory) -> None:
    run = await lab.plan("a", inventory, **KEEP)
    lab.pipeline.sandbox.faults.add(FaultRule(answer=DENIED, nth=2, branch=lab.pipeline.branch))
    assert await lab.apply(run) is not ExitCode.DONE
    assert await lab.list_drift() == []


async def test_value_that_was_cleared_for_a_swap_is_no_edit(example: Pipeline) -> None:
    lab = Lab(example)
    before: Inventory = {"Host": {"g": {"serial": "1"}, "h": {"serial": "2"}}}
    await lab.sync("a", before, **KEEP)
    await fail_second_write(lab, {"Host": {"g": {"serial": "2"}, "h": {"serial": "1"}}})
    await lab.sync("a", before, **KEEP)
    assert [lab.find(name).values["serial"] for name in "gh"] == ["1", "2"]


async def test_half_of_a_move_between_two_lists_is_no_edit(lab: Lab) -> None:
    def place_in(campus: str) -> Inventory:
        return hosts() | {"Campus": {name: {"hosts": ["h"] if name == campus else []} for name in ("ams", "ber")}}

    await lab.sync("a", place_in("ams"), **KEEP)
    await fail_second_write(lab, place_in("ber"))
    await lab.sync("a", place_in("ams"), **KEEP)
    assert lab.get_peers("h", "place") == {"ams"}


async def test_released_fields_keep_their_baselines(lab: Lab) -> None:
    await lab.sync("a", hosts(note="a", place="ams", tags=["red"]), **KEEP)
    await lab.sync("a", hosts(), **KEEP)
    await lab.sync("a", hosts(note="b", place=None, tags=[]), **KEEP)
    assert lab.find("h").values["note"] == "b"
    assert lab.get_peers("h", "place") == lab.get_peers("h", "tags") == set()


@pytest.mark.long
async def test_claim_that_lost_a_conflict_is_a_baseline_only_once_it_is_seen(lab: Lab) -> None:
    await lab.sync("a", hosts(note="a"))
    await lab.sync("b", hosts(note="b"), **KEEP)
    await lab.sync("a", hosts())
    lab.edit("h", note="mine")
    assert [hold.cause for hold in (await lab.plan("b", hosts(note="b"), **KEEP)).holds] == ["manual_edit"]
    lab.edit("h", note="b")
    await lab.sync("b", hosts(note="b"), **KEEP)
    lab.edit("h", note="a")
    assert is_settled(await lab.plan("b", hosts(note="b"), **KEEP))
    assert await lab.list_drift() == [("h", "note")]


async def test_source_that_follows_a_removal_ends_the_edit(lab: Lab) -> None:
    await lab.sync("a", hosts(note="a", place="ams", tags=["red"]), **KEEP)
    lab.edit("h", note=None, place=None, tags=[])
    await lab.sync("a", hosts(note=None, place=None, tags=[]), **KEEP)
    assert await lab.list_drift() == []
    run = await lab.plan("a", hosts(note="a", place="ams", tags=["red"]), **KEEP)
    assert (run.counts["update"], run.holds) == (1, ())


async def test_value_that_was_only_seen_can_drift(lab: Lab) -> None:
    lab.pipeline.add("LabHost", name="h", note="a")
    await lab.sync("a", hosts(note="a"))
    lab.edit("h", note="mine")
    assert await lab.list_drift() == [("h", "note")]


async def test_policy_of_the_owner_binds_another_source_until_it_changes(lab: Lab) -> None:
    inventory = hosts(note="a", community=None, place="ams", tags=["red"])
    await lab.sync("a", inventory, **KEEP)
    lab.edit("h", note="mine", community="mine", place=lab.find("ber").id, tags=[lab.find("blue").id])
    assert not (await lab.sync("b", inventory, config={"on_drift": "overwrite"})).has_changes
    await lab.sync("a", inventory, config={"on_drift": "overwrite"})
    lab.edit("h", note="mine")
    await lab.sync("b", inventory, config={"on_drift": "overwrite"})
    assert lab.find("h").values["note"] == "a"


async def test_equal_instants_are_no_change_no_conflict_and_no_edit(example: Pipeline) -> None:
    lab = Lab(example)
    await lab.sync("a", {"Host": {"h": {"bought": BERLIN}}}, **KEEP)
    run = await lab.sync("b", {"Host": {"h": {"bought": UTC}}})
    assert (run.has_changes, run.conflicts, list((await lab.get_state("h")).iter_conflicts())) == (False, {}, [])
    lab.edit("h", bought=TOKYO)
    assert await lab.list_drift() == []
    run = await lab.plan("a", {"Host": {"h": {"bought": "2026-03-01T09:00:00.000000001Z"}}}, **KEEP)
    lab.edit("h", bought=UTC)
    assert (run.counts["update"], await lab.apply(run)) == (1, ExitCode.DONE)


async def test_text_and_local_times_are_compared_as_they_are_spelt(example: Pipeline) -> None:
    lab = Lab(example)
    await lab.sync("a", {"Host": {"h": {"note": BERLIN, "bought": UTC}}})
    run = await lab.plan("b", {"Host": {"h": {"note": UTC, "bought": UTC.removesuffix("Z")}}})
    assert run.conflicts == {"open": 2}


async def test_key_in_another_unicode_composition_is_held(lab: Lab) -> None:
    lab.pipeline.add("LabHost", name="k\u00f6ln")
    run = await lab.plan("a", {"Host": {"ko\u0308ln": {}}})
    assert [hold.cause for hold in (run.held or run).holds] == ["similar_key"]


async def test_null_that_was_never_written_can_drift(lab: Lab) -> None:
    inventory = hosts(note=None, place=None)
    lab.pipeline.add("LabHost", name="h")
    await lab.sync("a", inventory, **KEEP)
    assert await lab.list_drift() == []
    lab.edit("h", note="mine", place=lab.find("ams").id, community="not mapped")
    assert (await lab.plan("a", inventory, **KEEP)).omissions.kept_edits == 2
    assert await lab.list_drift() == [("h", "note"), ("h", "place")]
