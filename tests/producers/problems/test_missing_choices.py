"""A choice that a dropdown lacks is a problem of that field, and the rest of its row syncs."""

from collections.abc import Iterator
from typing import Any

import pytest

from producers.errors import PlanRefusedError
from tests.support.harness.lab import BY_NAME, NAME, Inventory, Lab
from tests.support.plans.artifacts import read_coverage
from tests.support.plans.sandbox_schema import STATUS, attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

UPDATE_ONLY = {"Host": {"update_only": True}}


@pytest.fixture(scope="module")
def lab_sandbox() -> Iterator[RunningSandbox]:
    state = attribute("state", "Dropdown", choices=STATUS)
    host = relationship("host", "LabHost", "host", optional=False)
    nodes = [
        kind("Host", [NAME, attribute("note"), state], hfid=BY_NAME),
        kind("Port", [attribute("name", optional=False)], [host], hfid=["host__name__value", "name__value"]),
        kind("Mandatory", [NAME, attribute("note"), state | {"optional": False}], hfid=BY_NAME),
        kind("Defaulted", [NAME, attribute("note"), state | {"default_value": "active"}], hfid=BY_NAME),
        kind("Keyed", [attribute("name", "Dropdown", choices=STATUS), attribute("note")], hfid=BY_NAME),
    ]
    with RunningSandbox({"main": "choices", "nodes": nodes, "generics": []}, token="choices-token") as running:
        yield running


def hosts(**fields: Any) -> Inventory:
    return {"Host": {"h": fields}}


async def test_new_object_arrives_with_its_components_but_without_the_choice(lab: Lab) -> None:
    inventory = hosts(state="loaned", note="new") | {"Port": {"p": {"host": "h"}}}
    with pytest.raises(PlanRefusedError, match="loaned"):
        await lab.plan("a", inventory)

    run = await lab.sync("a", inventory, continue_on_error=True)

    (problem,) = run.findings
    assert "loaned" in problem.message
    assert problem.extent == ""
    assert (lab.find("h").values.get("state"), lab.get_peers("p", "host")) == (None, {"h"})
    assert "state" not in (await lab.get_state("h")).claims["a"].values
    (line,) = (line for line in read_coverage(run.run_dir) if line.kind == "LabHost")
    assert "a value is not set" in (line.reason or "")


@pytest.mark.parametrize("name", ["Host", "Mandatory", "Defaulted"])
async def test_existing_object_keeps_its_value_and_syncs_the_rest(lab: Lab, name: str) -> None:
    await lab.sync("a", {name: {"h": {"state": "drained", "note": "old"}}})
    await lab.sync("a", {name: {"h": {"state": "loaned", "note": "new"}}}, continue_on_error=True)

    assert (lab.find("h").values["state"], lab.find("h").values["note"]) == ("drained", "new")
    assert await lab.list_drift() == await lab.list_drift(unconfirmed=True) == []

    assert not (await lab.sync("a", {name: {"h": {"state": "active", "note": "new"}}})).findings
    assert lab.find("h").values["state"] == "active"


@pytest.mark.parametrize("entries", [{}, UPDATE_ONLY], ids=["ordinary", "update_only"])
async def test_earlier_claim_still_defends_its_value_and_can_be_taken_back(lab: Lab, entries: dict[str, Any]) -> None:
    await lab.sync("b", hosts())
    await lab.sync("a", hosts(state="drained"), entries=entries)
    await lab.sync("a", hosts(state="loaned", note="new"), entries=entries, continue_on_error=True)

    rival = await lab.plan("b", hosts(state="active"), on_conflict="skip")
    assert "'a' owns the field" in rival.findings[0].message
    assert lab.find("h").values["note"] == "new"

    await lab.sync("a", hosts(state=None, note="new"), entries=entries)
    assert lab.find("h").values.get("state") is None


async def test_value_that_was_unconfirmed_stays_so(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"h": {"state": "drained"}, "other": {"state": "active"}}})
    await lab.sync("a", {"Host": {"h": {}, "other": {"state": "active"}}})
    await lab.sync("a", {"Host": {"h": {"state": "loaned"}, "other": {"state": "active"}}}, continue_on_error=True)

    claim = (await lab.get_state("h")).claims["a"]
    assert (claim.values["state"], claim.unstated) == ("drained", ["state"])


async def test_earlier_value_is_not_written_over_a_manual_edit(lab: Lab) -> None:
    await lab.sync("a", hosts(state="drained"))
    lab.edit("h", state="active")
    run = await lab.sync("a", hosts(state="loaned"), continue_on_error=True)

    assert lab.find("h").values["state"] == "active"
    assert [line.disposition for line in read_coverage(run.run_dir)] == ["problem"]


async def test_choice_that_would_not_be_written_is_no_problem(lab: Lab) -> None:
    settings = {"state": {"create_only": True}}
    await lab.sync("a", hosts(state="drained"), settings=settings)

    assert not (await lab.sync("a", hosts(state="loaned"), settings=settings)).findings


@pytest.mark.parametrize(
    ("name", "row", "settings"),
    [
        ("Mandatory", {"state": "loaned"}, {}),
        ("Defaulted", {"state": "loaned"}, {}),
        ("Host", {"state": "loaned"}, {"state": {"create_only": True}}),
        ("Keyed", {"name": "loaned"}, {}),
    ],
    ids=["mandatory", "default", "create_only", "identifier"],
)
async def test_object_that_needs_the_choice_is_not_created(
    lab: Lab, name: str, row: dict[str, Any], settings: dict[str, Any]
) -> None:
    run = await lab.sync("a", {name: {"h": row}}, settings=settings, continue_on_error=True)

    (problem,) = run.findings
    assert "loaned" in problem.message
    assert lab.pipeline.count(f"Lab{name}") == 0


@pytest.mark.parametrize(
    ("name", "change"),
    [("Keyed", {"name": "loaned"}), ("Host", {"state": "NULL"}), ("Host", {"state": "loaned", "note": "NULL"})],
    ids=["identifier", "other fault of the dropdown", "fault of another field"],
)
async def test_other_invalid_values_still_stop_their_row(lab: Lab, name: str, change: dict[str, Any]) -> None:
    row, config = {"id": 1, "name": "active", "note": "old"}, {"track_renames": True}
    await lab.sync("a", {name: {"1": row}}, config=config)
    run = await lab.sync("a", {name: {"1": row | {"note": "new"} | change}}, config=config, continue_on_error=True)

    assert len(run.findings) == len(change)
    assert lab.find("active").values["note"] == "old"
