"""Blank text is no value: it owns nothing, differs from no null, and is released where it was recorded."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.catalog import Precedence
from ledger.plan import read_saved_plan
from ledger.plan.errors import OwnershipConflictError
from tests.support.harness.lab import BY_NAME, NAME, Inventory, Lab, is_settled
from tests.support.harness.pipeline import open_branch
from tests.support.plans.planning import operations
from tests.support.plans.sandbox_schema import attribute, kind
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

POLICIES = ["overwrite", "keep", "hold"]


def host(**fields: Any) -> Inventory:
    return {"Host": {"h": fields}}


def on_drift(policy: str) -> dict[str, Any]:
    return {"config": {"on_drift": policy}}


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


# Adoption


@pytest.mark.parametrize("policy", POLICIES)
async def test_what_an_adopted_object_had_is_an_edit_where_the_source_has_nothing(lab: Lab, policy: str) -> None:
    place, tag = lab.pipeline.add("LabCampus", name="ams"), lab.pipeline.add("LabTag", name="red")
    lab.pipeline.add("LabHost", name="h", note="mine", community="mine", mtu=1, place=place, tags=[tag])
    inventory = host(note="", community=None, mtu=2, place=None, tags=[])
    run = await lab.plan("netbox", inventory, **on_drift(policy))

    (update,) = operations(run.held or run)
    erased = set() if policy == "keep" else {"note", "community", "place", "tags"}
    assert update.field_values.keys() == {"name", "mtu", *erased}
    holds = [hold.cause for hold in (run.held or run).manifest.holds or ()]
    assert holds == (["manual_edit"] if policy == "hold" else [])
    if policy == "keep":
        await lab.sync("netbox", inventory, **on_drift(policy))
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
