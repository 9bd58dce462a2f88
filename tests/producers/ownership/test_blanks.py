"""Blank text is no value: it owns nothing, differs from no null, and erases nothing that a person has entered."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.policy import Precedence
from ledger.plan import read_saved_plan
from ledger.plan.errors import OwnershipConflictError
from tests.support.harness.lab import BY_NAME, NAME, Inventory, Lab, is_settled
from tests.support.harness.pipeline import open_branch
from tests.support.plans.planning import entry, mapped, operations, write_config
from tests.support.plans.sandbox_schema import attribute, kind
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

POLICIES = ["overwrite", "keep", "hold"]


def host(**fields: Any) -> Inventory:
    return {"Host": {"h": fields}}


def on_drift(policy: str | None) -> dict[str, Any]:
    return {"config": {"on_drift": policy} if policy else {}}


@contextmanager
def blanks_as_values() -> Iterator[None]:
    """Plan like version 0.4.0, which wrote and claimed blank text."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("producers.planner.extract.cells.convert_blank", lambda _, value: value)
        patch.setattr("producers.planner.ownership.claims.omit_blanks", dict)
        patch.setattr("producers.planner.ownership.conflicts.is_blank", lambda value: value is None)
        patch.setattr("ledger.ownership.rules.is_blank", lambda value: value is None)
        yield


@pytest.fixture
def strict_lab(tmp_path: Path) -> Iterator[Lab]:
    """Yield a lab whose hosts have a mandatory note, and a community with a default."""
    fields = [NAME, attribute("note", optional=False), attribute("community") | {"default_value": "public"}]
    schema = {"main": "blanks", "nodes": [kind("Host", fields, hfid=BY_NAME)], "generics": []}
    with RunningSandbox(schema, token="blanks-token") as running:
        yield Lab(open_branch(running, tmp_path))


@pytest.mark.parametrize("blank", ["", " \t"])
async def test_second_source_fills_a_blank_and_the_first_leaves_it(lab: Lab, blank: str) -> None:
    await lab.sync("netbox", host(note=blank))
    await lab.sync("assets", host(note="A1"))
    assert is_settled(await lab.plan("netbox", host(note=blank)))
    assert lab.find("h").values["note"] == "A1"
    assert (await lab.get_state("h")).owners["note"] == "assets"


@pytest.mark.main_scenario
async def test_blank_clears_the_value_of_its_own_source(lab: Lab) -> None:
    await lab.sync("netbox", host(note="a"))
    await lab.sync("netbox", host(note=""))
    assert lab.find("h").values["note"] is None
    assert "note" not in (await lab.get_state("h")).owners


@pytest.mark.parametrize("policy", POLICIES)
async def test_blank_in_infrahub_is_no_edit_and_makes_no_plan_stale(lab: Lab, policy: str) -> None:
    await lab.sync("netbox", host(note=None, community=None), **on_drift(policy))
    lab.edit("h", note="")
    assert is_settled(await lab.plan("netbox", host(note=None, community=None), **on_drift(policy)))
    assert await lab.list_drift() == []

    run = await lab.plan("netbox", host(note="a", community="b"), **on_drift(policy))
    lab.edit("h", note=None, community=" ")
    assert await lab.apply(run) is ExitCode.DONE
    assert (lab.find("h").values["note"], lab.find("h").values["community"]) == ("a", "b")


async def test_mandatory_text_receives_a_blank_that_owns_nothing(strict_lab: Lab) -> None:
    lab = strict_lab
    await lab.sync("netbox", host(note="", community=""), **on_drift("hold"))
    assert (lab.find("h").values["note"], lab.find("h").values["community"]) == ("", "public")
    assert await lab.list_drift() == []

    await lab.sync("assets", host(note="A1"))
    assert is_settled(await lab.plan("netbox", host(note="", community=""), **on_drift("hold")))
    assert lab.find("h").values["note"] == "A1"

    await lab.sync("assets", host(note=""))
    assert lab.find("h").values["note"] == ""


# Values that a person has entered


async def test_entered_value_stays_until_the_source_supplies_one(lab: Lab) -> None:
    await lab.sync("netbox", host(note=""))
    lab.edit("h", note="mine")
    for mtu, blank in enumerate(["", None, " "]):  # Each pass writes the host, and records a new claim on it.
        run = await lab.sync("netbox", host(note=blank, mtu=mtu))
        assert (lab.find("h").read("note"), lab.find("h").read("mtu")) == ("mine", mtu)
        assert (run.omissions.kept_edits, run.held) == (1, None)
    assert await lab.list_drift() == [("h", "note")]

    run = await lab.plan("netbox", host(note="theirs"))
    assert [hold.cause for hold in (run.held or run).holds] == ["manual_edit"]


async def test_drift_lists_an_entered_value_only_where_the_entry_of_the_object_maps_it(lab: Lab) -> None:
    names = ("mapped", "unmapped", "seeded")
    rows: dict[str, list[dict[str, Any]]] = {name: [{"id": name, "name": name, "note": None}] for name in names}
    mapping = [
        entry("LabHost", "mapped", ["name"], mapped("name"), mapped("note")),
        entry("LabHost", "unmapped", ["name"], mapped("name")),
        entry("LabHost", "seeded", ["name"], mapped("name"), mapped("note") | {"create_only": True}),
    ]
    loaded = write_config(lab.pipeline.folder, rows, mapping, name="netbox", track_renames=True)
    await lab.apply(await lab.pipeline.plan_loaded(loaded, ownership=await lab.read_ownership()))
    assert await lab.list_drift() == []

    for name in rows:
        lab.edit(name, note="mine")
    assert await lab.list_drift() == [("mapped", "note")]


@pytest.mark.long
async def test_value_that_is_entered_after_the_source_has_cleared_its_own_stays(lab: Lab) -> None:
    await lab.sync("netbox", host(note="a", mtu=1500))
    await lab.sync("netbox", host(note=None, mtu=None))
    lab.edit("h", note="a", mtu=0)
    assert is_settled(await lab.plan("netbox", host(note=None, mtu=None)))
    assert await lab.list_drift() == [("h", "mtu"), ("h", "note")]


async def test_blank_clears_only_the_value_that_the_source_has_supplied_whoever_typed_it(lab: Lab) -> None:
    await lab.sync("netbox", host(note=None, mtu=0))
    lab.edit("h", note="agreed")
    await lab.sync("netbox", host(note="agreed", mtu=0))
    lab.edit("h", mtu=9000)
    await lab.sync("netbox", host(note=None, mtu=None))
    assert lab.find("h").read("note") is None
    assert lab.find("h").read("mtu") == 9000


async def test_blank_after_a_marker_clears_only_the_value_of_the_source(lab: Lab) -> None:
    source = {"name": "jsonl", "settings": {"directory": "rows", "na_values": ["TBD"]}}
    markers: dict[str, Any] = {"config": {"source": source}}
    await lab.sync("sheet", host(note="a", community=""), **markers)
    lab.edit("h", community="mine")
    await lab.sync("sheet", host(note="TBD", community="TBD"), **markers)
    assert lab.find("h").read("note") == "a"
    await lab.sync("sheet", host(note="", community=""), **markers)
    assert (lab.find("h").read("note"), lab.find("h").read("community")) == (None, "mine")


@pytest.mark.parametrize("first_source", ["maps it", "has dropped it", "only enriches it"])
async def test_later_source_keeps_what_was_entered_in_a_synced_object(lab: Lab, first_source: str) -> None:
    lab.pipeline.add("LabHost", name="h")
    await lab.sync("first", host(mtu=1500), entries={"Host": {"update_only": first_source == "only enriches it"}})
    if first_source == "has dropped it":
        await lab.sync("first", {"Host": {}}, allow_rowcount_drop=True)
    lab.edit("h", note="mine")

    run = await lab.sync("later", host(note=None))
    assert (lab.find("h").read("note"), run.omissions.kept_edits) == ("mine", 1)
    assert await lab.list_drift() == [("h", "note")]

    run = await lab.plan("third", host(note="theirs"))
    assert [hold.cause for hold in (run.held or run).holds] == ["manual_edit"]


async def test_entered_value_stays_in_place_of_a_default_or_of_mandatory_blank_text(strict_lab: Lab) -> None:
    lab, blanks = strict_lab, host(note="", community="")
    await lab.sync("netbox", host(note="a", community="private"))
    await lab.sync("netbox", blanks)
    assert (await lab.plan("netbox", blanks)).omissions.kept_edits == 0

    lab.edit("h", note="mine", community="mine")
    run = await lab.plan("netbox", blanks)
    assert (is_settled(run), run.omissions.kept_edits) == (True, 2)
    assert await lab.list_drift() == [("h", "community"), ("h", "note")]


@pytest.mark.parametrize(
    ("of_file", "of_note", "cleared"),
    [
        ("overwrite", None, {"note", "mtu"}),
        (None, "overwrite", {"note"}),
        ("keep", "overwrite", {"note"}),
        ("overwrite", "keep", {"mtu"}),
        ("overwrite", "hold", {"mtu"}),
    ],
)
async def test_only_overwrite_clears_an_entered_value(
    lab: Lab, of_file: str | None, of_note: str | None, cleared: set[str]
) -> None:
    await lab.sync("netbox", host(note=None, mtu=None))
    lab.edit("h", note="mine", mtu=9000)
    settings = {"note": {"on_drift": of_note}} if of_note else {}
    run = await lab.plan("netbox", host(note=None, mtu=None), settings=settings, **on_drift(of_file))

    (update,) = operations(run)
    assert update.payload == {"name": "h", **dict.fromkeys(cleared)}
    assert not run.holds


@pytest.mark.parametrize(("policy", "cleared"), [(None, []), ("overwrite", [{"name": "h", "note": None}])])
async def test_strict_mirror_needs_overwrite_in_every_source_that_maps_the_field(
    lab: Lab, policy: str | None, cleared: list[dict[str, Any]]
) -> None:
    await lab.sync("netbox", host(note=None), **on_drift(policy))
    await lab.sync("strict", host(note=None), **on_drift("overwrite"))
    lab.edit("h", note="mine")

    run = await lab.plan("strict", host(note=None), **on_drift("overwrite"))
    assert [update.payload for update in operations(run)] == cleared
    assert run.held_part is None


async def test_blank_keeps_links_that_a_person_has_added(lab: Lab) -> None:
    inventory = host(note=None, place=None, tags=[]) | {"Campus": {"ams": {}}, "Tag": {"red": {}}}
    await lab.sync("netbox", inventory)
    lab.edit("h", note="mine", place=lab.find("ams").id, tags=[lab.find("red").id])
    await lab.sync("netbox", inventory)
    assert lab.get_peers("h", "place") == {"ams"}
    assert lab.get_peers("h", "tags") == {"red"}
    assert lab.find("h").read("note") == "mine"


# Adoption


async def test_object_that_was_only_listed_as_a_peer_keeps_its_values_when_it_is_adopted(lab: Lab) -> None:
    lab.pipeline.add("LabHost", name="h", note="mine")
    await lab.sync("facilities", {"Campus": {"ams": {"hosts": ["h"]}}})
    await lab.sync("netbox", host(note=None))
    assert lab.find("h").read("note") == "mine"


@pytest.mark.parametrize("policy", [None, *POLICIES])
async def test_what_an_adopted_object_had_is_an_edit_where_the_source_has_nothing(lab: Lab, policy: str | None) -> None:
    place, tag = lab.pipeline.add("LabCampus", name="ams"), lab.pipeline.add("LabTag", name="red")
    lab.pipeline.add("LabHost", name="h", note="mine", community="mine", mtu=1, place=place, tags=[tag])
    inventory = host(note="", community=None, mtu=2, place=None, tags=[])
    run = await lab.plan("netbox", inventory, overwrite_edits=True, **on_drift(policy))

    (update,) = operations(run.held or run)
    erased = {"note", "community", "place", "tags"} if policy == "overwrite" else set()
    assert update.field_values.keys() == {"name", "mtu", *erased}
    assert run.held_part is None
    if policy != "overwrite":
        await lab.sync("netbox", inventory, overwrite_edits=True, **on_drift(policy))
        assert (lab.find("h").values["note"], lab.get_peers("h", "place")) == ("mine", {"ams"})


# Blanks that an earlier version has claimed


@pytest.mark.parametrize("policy", POLICIES)
async def test_next_pass_releases_recorded_blanks_without_a_write_or_a_hold(lab: Lab, policy: str) -> None:
    inventory: Inventory = {"Host": {f"h{number}": {"note": ""} for number in range(6)}}
    with blanks_as_values():
        await lab.sync("netbox", inventory, **on_drift(policy))
    assert (await lab.get_state("h0")).owners["note"] == "netbox"

    run = await lab.sync("netbox", inventory, **on_drift(policy))
    assert (operations(run), run.held, run.manifest.holds) == ((), None, None)
    state = await lab.get_state("h0")
    assert (state.owners, state.baseline_overrides.fields) == ({"name": "netbox"}, [])
    assert lab.find("h0").values["note"] == ""
    assert await lab.list_drift() == []


@pytest.mark.parametrize("order", [("assets", "netbox"), ("netbox", "assets")])
@pytest.mark.parametrize("was_kept_out", [True, False])
async def test_recorded_blank_keeps_no_value_out(lab: Lab, order: tuple[str, str], was_kept_out: bool) -> None:
    inventories = {"netbox": host(note=""), "assets": host(note="A1")}
    with blanks_as_values():
        await lab.sync("netbox", inventories["netbox"], **on_drift("hold"))
        if was_kept_out:
            await lab.sync("assets", inventories["assets"], **on_drift("hold"))
    assert lab.find("h").values["note"] == ""
    async with lab.pipeline.open_ledger() as ledger:
        assert await ledger.ownership.list_conflicts(lab.pipeline.binding_id) == []

    for source in order:
        run = await lab.sync(source, inventories[source], **on_drift("hold"))
        assert run.counts["update"] == int(source == "assets")
    assert lab.find("h").values["note"] == "A1"
    assert (await lab.get_state("h")).owners["note"] == "assets"
    assert await lab.list_drift() == []


async def test_writer_refuses_an_old_plan_whose_blank_erases_a_value_by_precedence(lab: Lab) -> None:
    lab.pipeline.precedence = Precedence(sources=["netbox", "assets"])
    await lab.sync("assets", host(note="A1"))
    with blanks_as_values():
        run = await lab.plan("netbox", host(note=""))
    assert [item.payload for item in operations(run)] == [{"name": "h", "note": ""}]
    assert await lab.apply(run) is ExitCode.STALE
    assert OwnershipConflictError.code in str(lab.pipeline.body("plan.refused"))

    run = await lab.sync("netbox", host(note=""))
    assert lab.find("h").values["note"] == "A1"
    assert [change.contested for change in read_saved_plan(run.run_dir).claims or ()] == [{}]
