"""Paging through a kind whose objects come and go, or whose server cannot be trusted."""

import json
import random
from collections.abc import Callable
from dataclasses import dataclass, field

import httpx
import pytest

from ledger.infrahub.errors import IncompleteExtractionError
from ledger.infrahub.nodes import FieldSelection
from tests.support.fakes.scripted_infrahub import ScriptedInfrahub, graphql, lab_reader

pytestmark = pytest.mark.rules("C37")

KIND, NO_FIELDS = "LabSite", FieldSelection()
IDS = [f"{number:06}" for number in range(10_000, 610_000, 10_000)]
Slicer = Callable[[list[str], int, int], list[str]]


def slice_page(ids: list[str], offset: int, limit: int) -> list[str]:
    return ids[offset : offset + limit]


@dataclass
class BusyServer(ScriptedInfrahub):
    """Lists and counts in two steps, as Infrahub does. After each step, the next of ``changes`` is made.

    A change is a set of ids. Those that exist are deleted, and the others are created.
    """

    ids: set[str] = field(default_factory=lambda: set(IDS))
    changes: list[set[str]] = field(default_factory=list)
    select: Slicer = slice_page

    def __post_init__(self) -> None:
        self.lasting = set(self.ids)
        self.enqueue(*[self._answer] * 10_000)

    def _answer(self, request: httpx.Request) -> httpx.Response:
        variables = json.loads(request.content).get("variables") or {}
        page = self.select(sorted(self.ids), variables.get("offset", 0), variables.get("limit", 1))
        self._change()
        count = len(self.ids)
        self._change()
        edges = [{"node": {"id": node_id, "__typename": KIND}} for node_id in page]
        return graphql({"data": {KIND: {"count": count, "edges": edges}}})

    def _change(self) -> None:
        if self.changes:
            self.ids ^= self.changes.pop(0)
            self.lasting &= self.ids


async def assert_read_is_complete(server: BusyServer, method: str = "read", page_size: int = 10) -> None:
    async with lab_reader(server, page_size=page_size) as reader:
        if method == "find":
            objects = await reader.find(KIND, NO_FIELDS, {"name": ["any"]})
        else:
            objects = [item async for item in reader.read(KIND, NO_FIELDS)]
    ids = [item.id for item in objects]
    assert len(ids) == len(set(ids))
    assert server.lasting <= set(ids)


CHANGES = {
    "create before": {"000001"},
    "create after": {"999999"},
    "many creates before": {f"{number:06}" for number in range(500)},
    "delete before": {IDS[0]},
    "delete after": {IDS[-1]},
    "delete of the last that arrived": {IDS[27]},
    "many deletes around": set(IDS[1:50]),
    "delete of all": set(IDS),
    "delete before and create after": {IDS[0], "999999"},
    "create before and delete after": {"000001", IDS[-1]},
}


@pytest.mark.parametrize("method", ["read", "find"])
@pytest.mark.parametrize("name", CHANGES)
async def test_read_survives_a_change_after_its_third_page(name: str, method: str) -> None:
    await assert_read_is_complete(BusyServer(changes=[*[set()] * 5, CHANGES[name]]), method)


async def test_delete_between_listing_and_counting_does_not_end_the_read() -> None:
    await assert_read_is_complete(BusyServer(changes=[{IDS[0]}]), page_size=len(IDS) - 1)


@pytest.mark.parametrize("seed", range(20))
async def test_every_lasting_object_arrives_once_under_random_changes(seed: int) -> None:
    generator = random.Random(seed)
    changing = [*generator.sample(IDS, 40), *(f"{generator.randrange(700_000):06}" for _ in range(40))]
    changes = [set(generator.sample(changing, generator.choice([0, 0, 0, 1, 2, 15]))) for _ in range(60)]

    await assert_read_is_complete(
        BusyServer(changes=changes), generator.choice(["read", "find"]), generator.randint(3, 30)
    )


def hide_from_first_page(ids: list[str], offset: int, limit: int) -> list[str]:
    return slice_page(ids if offset else ids[1:], offset, limit)


LIES: dict[str, Slicer] = {
    "ends early": lambda ids, offset, limit: slice_page(ids[:25], offset, limit),
    "has no second page": lambda ids, offset, limit: [] if offset else ids[:limit],
    "ignores the offset": lambda ids, offset, limit: ids[:limit],
    "leaves a hole": lambda ids, offset, limit: [item for item in slice_page(ids, offset, limit) if item != IDS[4]],
    "hides an object": lambda ids, offset, limit: slice_page(ids[1:], offset, limit),
    "lists more than it counts": lambda ids, offset, limit: slice_page([*ids, "z"], offset, limit),
    "does not sort": lambda ids, offset, limit: slice_page(ids[::-1], offset, limit),
}


@pytest.mark.parametrize("is_busy", [False, True])
@pytest.mark.parametrize("lie", LIES)
async def test_unreliable_server_fails_the_read(lie: str, is_busy: bool) -> None:
    server = BusyServer(select=LIES[lie], changes=[set(), {"999999"}] if is_busy else [])

    with pytest.raises(IncompleteExtractionError, match=KIND):
        await assert_read_is_complete(server)


async def test_full_pages_that_add_up_to_less_than_the_count_fail_the_read() -> None:
    with pytest.raises(IncompleteExtractionError, match="counts 60 objects, but lists 59"):
        await assert_read_is_complete(BusyServer(select=hide_from_first_page))


async def test_search_fails_if_its_pages_repeat() -> None:
    with pytest.raises(IncompleteExtractionError, match="listed twice"):
        await assert_read_is_complete(BusyServer(select=LIES["ignores the offset"]), "find")
