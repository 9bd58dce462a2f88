"""``drift`` lists every manual edit that a sync counts or asks about."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from ledger import Application
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.status import get_sync
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.installation import Installation
from tests.support.harness.lab import SCHEMA
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

FIELDS = [mapped("name"), mapped("note"), mapped("place", reference="LabCampus"), mapped("tags", reference="LabTag")]
BLANKS: dict[str, Any] = {"note": None, "place": None, "tags": []}
ALL_EDITS = [("sw1", "note"), ("sw1", "place"), ("sw1", "tags")]


@pytest.fixture
def settings_toml() -> str:
    return ""


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    """Yield a command line for the default branch of a sandbox of its own."""
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@dataclass
class Source:
    """A source of switches. If it has printers, a second entry maps only their names."""

    site: Installation
    switches: dict[str, dict[str, Any]] = field(default_factory=lambda: {"sw0": {}})
    printers: list[str] = field(default_factory=list)

    @property
    def app(self) -> Application:
        return self.site.app

    async def sync(self) -> SyncResult:
        rows = {
            "places": [{"name": "ams"}, {"name": "fra"}],
            "tags": [{"name": "red"}, {"name": "blue"}],
            "switches": [{"name": name} | BLANKS | values for name, values in self.switches.items()],
        }
        mapping = [
            entry("LabCampus", "places", ["name"], mapped("name")),
            entry("LabTag", "tags", ["name"], mapped("name")),
            entry("LabHost", "switches", ["name"], *FIELDS),
        ]
        if self.printers:
            rows["printers"] = [{"name": name} for name in self.printers]
            mapping.append(entry("LabHost", "printers", ["name"], mapped("name")))
        return await self.app.sync(write_config(self.site.cli.folder, rows, mapping, name="hosts").path)

    def edit(self, name: str, **fields: Any) -> None:
        self.site.cli.sandbox.store.update(self.site.find(name), fields, branch="main")

    def fill_in(self, name: str) -> None:
        self.edit(name, note="mine", place=self.site.find("fra"), tags=[self.site.find("blue")])

    def create_by_hand(self, name: str) -> None:
        self.site.cli.sandbox.store.create("LabHost", {"name": name}, branch="main")

    async def count_kept_edits(self) -> int:
        await self.sync()
        return (await get_sync(self.site.context, "hosts")).kept_edits

    async def list_drift(self) -> list[tuple[str, str | None]]:
        return sorted((item.name, item.field) for item in await self.app.drift())


@pytest.fixture(params=["one entry", "two entries"])
def source(site: Installation, request: pytest.FixtureRequest) -> Source:
    return Source(site, printers=["printer"] if request.param == "two entries" else [])


async def test_entered_value_link_and_tag_are_listed(source: Source) -> None:
    source.switches["sw1"] = {}
    await source.sync()
    source.fill_in("sw1")
    for name in source.printers:  # Its entry maps none of these fields.
        source.fill_in(name)
    for _ in range(3):  # The later passes take the shortcut.
        assert await source.count_kept_edits() == 3
        assert await source.list_drift() == ALL_EDITS

    source.edit("sw1", note=None, place=None, tags=[])
    assert await source.list_drift() == []


async def test_edits_after_both_sides_were_cleared_are_listed(source: Source) -> None:
    source.switches["sw1"] = {"note": "first", "place": "ams", "tags": ["red"]}
    await source.sync()
    source.edit("sw1", note=None, place=None, tags=[])
    source.switches["sw1"] = {}
    assert await source.count_kept_edits() == 0
    assert await source.list_drift() == []

    source.fill_in("sw1")
    assert await source.count_kept_edits() == 3
    assert await source.list_drift() == ALL_EDITS


async def test_tag_that_is_added_to_those_of_the_source_is_listed(source: Source) -> None:
    source.switches["sw1"] = {"tags": ["red"]}
    await source.sync()
    source.edit("sw1", tags=[source.site.find("red"), source.site.find("blue")])

    assert await source.count_kept_edits() == 1
    assert await source.list_drift() == [("sw1", "tags")]


async def test_entered_value_is_listed_while_its_overwrite_waits(source: Source) -> None:
    source.switches["sw1"] = {}
    await source.sync()
    source.edit("sw1", note="mine")
    source.switches["sw1"] = {"note": "theirs"}

    assert (await source.sync()).held_run is not None
    assert await source.list_drift() == [("sw1", "note")]


async def test_values_of_an_adopted_object_that_blanks_keep_are_listed(source: Source) -> None:
    await source.sync()
    source.create_by_hand("sw1")
    source.fill_in("sw1")
    source.switches["sw1"] = {}

    assert await source.count_kept_edits() == 3
    assert await source.list_drift() == ALL_EDITS


async def test_value_that_the_first_sync_keeps_is_listed(source: Source) -> None:
    source.create_by_hand("sw0")
    source.edit("sw0", note="mine")

    assert await source.count_kept_edits() == 1
    assert await source.list_drift() == [("sw0", "note")]


async def test_values_of_an_object_whose_adoption_waits_are_listed_before_and_after_the_decision(
    source: Source,
) -> None:
    await source.sync()
    source.create_by_hand("sw1")
    source.fill_in("sw1")
    source.switches["sw1"] = {"note": "theirs"}
    request = (await source.sync()).held_run
    assert request is not None
    assert await source.count_kept_edits() == 2
    assert await source.list_drift() == ALL_EDITS

    await source.app.reject(request.run_id, reason="Mine is right.")
    for _ in range(2):
        assert await source.count_kept_edits() == 3
        assert await source.list_drift() == ALL_EDITS
