"""Which losses the guard against mass loss holds."""

import io
from collections.abc import Iterable
from typing import Any

import pytest
from rich.console import Console

from ledger.plan import read_saved_plan
from ledger.review.render import render_review
from producers.planner.result import Plan
from tests.support.harness.lab import Inventory, Lab

pytestmark = pytest.mark.slow


def hosts(count: int, *, changed: int = 0, **fields: Any) -> Inventory:
    """Return some hosts, of which the first ``changed`` have other ``fields``."""
    usual = {"note": "n", "mtu": 1500, "place": "ams", "tags": ["red"]}
    rows = {f"h{number}": usual | fields if number < changed else usual for number in range(count)}
    return {"Campus": {"ams": {}}, "Tag": {"red": {}}, "Host": rows}


def list_reasons(run: Plan) -> list[str]:
    return [hold.reason for part in run.parts for hold in part.holds]


@pytest.mark.parametrize("sources", ["a", "ab"])
async def test_emptied_value_link_or_list_is_held_even_if_nothing_is_written(lab: Lab, sources: str) -> None:
    for source in sources:
        await lab.sync(source, hosts(6))
    emptied: list[tuple[str, Any]] = [("note", None), ("note", ""), ("place", None), ("tags", [])]
    for field, empty in emptied:
        run = await lab.plan("a", hosts(6, changed=5, **{field: empty}))
        assert list_reasons(run) == [f"5 of 6 LabHost.{field} values are missing from the source"]
    assert not list_reasons(await lab.plan("a", hosts(6, changed=6, mtu=0)))


@pytest.mark.parametrize(("total", "lost", "is_held"), [(5, 4, False), (10, 5, False), (9, 5, True)])
async def test_loss_is_held_from_five_objects_and_above_half(lab: Lab, total: int, lost: int, is_held: bool) -> None:
    await lab.sync("a", hosts(total))
    for inventory in (hosts(total - lost), hosts(total, changed=lost, note=None)):
        assert bool(list_reasons(await lab.plan("a", inventory))) is is_held
        assert not list_reasons(await lab.plan("a", inventory, allow_rowcount_drop=True))


@pytest.mark.parametrize("update_only", [False, True])
async def test_field_is_measured_against_the_objects_that_had_a_value(lab: Lab, update_only: bool) -> None:
    await lab.sync("other", hosts(14, changed=6, note=None, place=None, tags=[]))
    empty: dict[str, Any] = {"note": None, "place": None, "tags": []}
    inventory = hosts(6)
    inventory["Host"] |= {f"h{number}": empty for number in range(6, 14)}  # The other source has values for these.
    entries = {"Host": {"update_only": update_only}}
    await lab.sync("a", inventory, entries=entries)

    for field, blank in empty.items():
        blanked = {name: row | {field: blank} for name, row in inventory["Host"].items()}
        run = await lab.plan("a", inventory | {"Host": blanked}, entries=entries)
        assert list_reasons(run) == [f"6 of 6 LabHost.{field} values are missing from the source"]


async def test_first_pass_is_measured_against_the_values_that_it_finds(lab: Lab) -> None:
    await lab.sync("a", {"Host": {f"h{number}": {} for number in range(12)}})
    for number in range(12):
        lab.edit(f"h{number}", note="n")
    assert not list_reasons(await lab.plan("a", hosts(12, changed=7, note=None)))  # By default, the notes stay.
    mirror = {"on_drift": "overwrite"}
    assert not list_reasons(await lab.plan("a", hosts(12, changed=5, note=None), config=mirror))
    assert list_reasons(await lab.plan("a", hosts(12, changed=7, note=None), config=mirror)) == [
        "7 of 12 LabHost.note values are missing from the source"
    ]


async def test_emptied_lists_are_measured_against_all_lists_whose_peers_have_the_claim(lab: Lab) -> None:
    members: Inventory = {"Host": {f"h{number}": {} for number in range(12)}}
    campuses = {f"c{number}": {"hosts": [f"h{number}"]} for number in range(12)}
    await lab.sync("a", members | {"Campus": campuses})
    campuses |= {f"c{number}": {"hosts": []} for number in range(5)}
    assert not list_reasons(await lab.plan("a", members | {"Campus": campuses}))


async def test_one_write_that_unlinks_most_of_a_kind_is_held(lab: Lab) -> None:
    members: Inventory = {"Host": {name: {} for name in "uvwxyz"}}
    await lab.sync("a", members | {"Campus": {"ams": {"hosts": list("uvwxyz")}}})
    run = await lab.plan("a", members | {"Campus": {"ams": {"hosts": ["u"]}}})
    assert (run.counts["update"], [hold.cause for hold in run.holds]) == (1, ["mass_delete"])


async def test_review_says_what_becomes_of_a_loss_that_writes_nothing(lab: Lab) -> None:
    def render(run: Plan) -> str:
        output = io.StringIO()
        render_review(read_saved_plan(run.run_dir), Console(file=output, width=200))
        return output.getvalue()

    await lab.sync("a", hosts(6))
    assert "the source stops owning them" in render(await lab.plan("a", hosts(1)))
    delayed = {"prune_after": "7d"}
    assert "due to be deleted" in render(await lab.plan("a", hosts(1), config=delayed, prune=True))

    await lab.sync("b", hosts(6))  # The second source keeps the notes from being cleared.
    assert "leaves their values in Infrahub" in render(await lab.plan("a", hosts(6, changed=5, note=None)))


async def test_kind_that_leaves_the_mapping_is_lost(lab: Lab) -> None:
    await lab.sync("a", hosts(5))
    run = await lab.plan("a", {"Tag": {"red": {}}})
    (reason,) = list_reasons(run)
    assert "any of its 5 LabHost objects" in reason


@pytest.mark.parametrize(
    ("before", "after", "is_held"),
    [
        ("abcdef", "00000f", True),
        ("abcdef", "0000ef", False),
        ("abcdef", "uvwxyz", False),
        ("aabbccddee", "0000000000", False),
        ("abcdefghij", "00000fghij", False),
        ("abcdefghij", "00000 ghij", True),
        ("abcdefghij", "0000011111", True),
    ],
)
async def test_different_values_that_become_the_same_are_lost(lab: Lab, before: str, after: str, is_held: bool) -> None:
    def export(notes: str) -> Inventory:
        return {"Host": {f"h{number}": {"note": note} for number, note in enumerate(notes)}}

    await lab.sync("a", export(before))
    assert bool(list_reasons(await lab.plan("a", export(after)))) is is_held


async def test_undoing_different_edits_is_no_loss(lab: Lab) -> None:
    await lab.sync("a", hosts(5))
    for number in range(5):
        lab.edit(f"h{number}", note=f"edit {number}")
    assert not list_reasons(await lab.plan("a", hosts(5), config={"on_drift": "overwrite"}))


def export_column(field: str, values: Iterable[Any]) -> Inventory:
    return {"Host": {f"h{number}": {field: value} for number, value in enumerate(values)}}


@pytest.mark.parametrize(
    ("before", "after", "moved"),
    [
        ("abcdef", "bcdefa", "6 of 6"),
        ("abcdef", "badcef", None),
        ("abcdefghij", "bcdeafghij", None),
        ("aabbccddee", "bbccddeeaa", None),
        ("a b c d e ", " a b c d e", "5 of 5"),
    ],
    ids=["sorted", "fewer than five", "only half", "not distinct", "into blank cells"],
)
async def test_values_that_move_to_other_objects_are_lost(lab: Lab, before: str, after: str, moved: str | None) -> None:
    await lab.sync("a", export_column("note", before))
    expected = [f"{moved} LabHost.note values have moved to other objects"] if moved else []
    assert list_reasons(await lab.plan("a", export_column("note", after))) == expected


async def test_numbers_may_move(lab: Lab) -> None:
    await lab.sync("a", export_column("mtu", range(1, 9)))
    assert not list_reasons(await lab.plan("a", export_column("mtu", range(2, 10))))
