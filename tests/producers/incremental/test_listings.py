"""Patching the listing of a kind from its newest objects."""

from collections.abc import AsyncIterator, Iterator
from datetime import UTC, datetime, timedelta

import pytest

from ledger.infrahub.listings import Listing
from ledger.infrahub.reader import InfrahubReader, open_reader
from ledger.infrahub.revisions import Revision
from scripts.servers.sandbox.faults import FaultRule
from tests.support.harness.infrahub_client import ClientLab
from tests.support.plans.sandbox_schema import sandbox_schema
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

TAG = "LabTag"


class Tags:
    """A hundred tags, of which the first is the oldest. Each write comes one ``step`` after the previous one."""

    def __init__(self) -> None:
        self.now, self.step = datetime.now(UTC), timedelta(seconds=1)
        self.sandbox = RunningSandbox(sandbox_schema(), token="lab-token", clock=lambda: self.now)
        self.store = self.sandbox.store
        self._writes = 0
        self.ids = [self.create() for _ in range(100)]

    def create(self) -> str:
        return self.store.create(TAG, self._prepare_write())

    def edit(self, *numbers: int) -> None:
        for number in numbers:
            self.store.update(self.ids[number], self._prepare_write())

    def _prepare_write(self) -> dict[str, str]:
        self.now += self.step
        self._writes += 1
        return {"name": f"t{self._writes}"}


@pytest.fixture
def tags() -> Iterator[Tags]:
    tags = Tags()
    with tags.sandbox:
        yield tags


@pytest.fixture
async def reader(tags: Tags) -> AsyncIterator[InfrahubReader]:
    async with open_reader(ClientLab(tags.sandbox).settings()) as reader:
        yield reader


async def list_tags(reader: InfrahubReader) -> tuple[Listing, Revision]:
    await reader.start_watch()
    listing, revision = await reader.read_timestamps(TAG), reader.get_kind_revision(TAG)
    assert revision is not None
    return listing, revision


async def can_patch(reader: InfrahubReader, earlier: tuple[Listing, Revision]) -> bool:
    """Return whether a listing can be patched, and check the result against a new listing."""
    expected, _ = await list_tags(reader)
    patched = await reader.patch_timestamps(TAG, *earlier)
    assert patched is None or list(patched.items()) == list(expected.items())
    return patched is not None


@pytest.mark.parametrize(("edits", "requests"), [(0, 0), (1, 1), (10, 1), (50, 2)])
async def test_requests_follow_the_edits(tags: Tags, reader: InfrahubReader, edits: int, requests: int) -> None:
    earlier = await list_tags(reader)
    tags.edit(*range(edits))
    reads = tags.sandbox.faults.add(FaultRule(operation="query", contains="query Changes", count=None))

    assert await can_patch(reader, earlier)
    assert reads.fired == requests


async def test_kind_is_listed_if_most_of_it_has_changed(tags: Tags, reader: InfrahubReader) -> None:
    earlier = await list_tags(reader)
    tags.edit(*range(90))

    assert not await can_patch(reader, earlier)


async def test_create_does_not_hide_a_delete(tags: Tags, reader: InfrahubReader) -> None:
    earlier = await list_tags(reader)
    tags.create()
    assert await can_patch(reader, earlier)

    tags.store.delete(tags.ids[0])
    assert not await can_patch(reader, earlier)


@pytest.mark.parametrize("later_edits", [0, 1, 30])
async def test_edits_do_not_hide_a_restore(tags: Tags, reader: InfrahubReader, later_edits: int) -> None:
    backup = tags.store.back_up()
    tags.edit(0)
    earlier = await list_tags(reader)
    tags.store.restore(backup)
    tags.edit(*range(100 - later_edits, 100))

    assert not await can_patch(reader, earlier)


async def test_slow_write_is_found_in_the_overlap(tags: Tags, reader: InfrahubReader) -> None:
    earlier = await list_tags(reader)
    tags.edit(*range(20, 40))
    tags.now -= timedelta(seconds=29.5)
    tags.edit(0)

    assert await can_patch(reader, earlier)


async def test_all_objects_with_the_last_known_time_are_read(tags: Tags, reader: InfrahubReader) -> None:
    tags.edit(0)
    tags.step = timedelta(0)
    tags.edit(*range(1, 20))
    earlier = await list_tags(reader)
    tags.edit(50)
    tags.step = timedelta(seconds=1)
    tags.edit(51)

    assert await can_patch(reader, earlier)


async def test_listing_of_a_busy_kind_can_be_patched(tags: Tags, reader: InfrahubReader) -> None:
    for query in ("query Timestamps", "query Changes"):
        tags.sandbox.faults.add(FaultRule(operation="query", contains=query), before=lambda: tags.edit(0))
    earlier = await list_tags(reader)
    await reader.start_watch()

    assert await reader.patch_timestamps(TAG, *earlier) == await reader.read_timestamps(TAG)
    assert await reader.refresh_timestamps(TAG, *earlier) is None  # The watch's revision lacks the last edit.
    expected, _ = await list_tags(reader)
    assert await reader.refresh_timestamps(TAG, *earlier) == expected
