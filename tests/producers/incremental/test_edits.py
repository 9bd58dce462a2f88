"""After an edit, only the sources that it concerns plan. Each shortcut here is compared with a full plan."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ledger import Application, PlanOptions
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.shortcut import Shortcut
from producers.planner.result import Plan
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.plans.shortcuts import require_same_as_full_plan
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

OPTIONS = PlanOptions(prune=True, continue_on_error=True)
LINKS = [mapped("site", reference="LabSite"), mapped("serves", reference="LabSite")]
MAPPINGS = {
    "places": [entry("LabSite", "rows", ["name"], mapped("name"))],
    "net": [entry("LabDevice", "rows", ["name"], mapped("name"), mapped("note"), *LINKS)],
    "sheet": [entry("LabDevice", "rows", ["name"], mapped("name"), mapped("serial"), update_only=True)],
    "notes": [entry("LabDevice", "rows", ["name"], mapped("name"), mapped("note"), update_only=True)],
}


class Sources:
    """``places`` has sites and ``net`` devices. ``sheet`` adds serials, and ``notes`` maps a field of ``net``."""

    def __init__(self, app: Application, cli: CommandLine) -> None:
        self.app = app
        self.cli = cli
        self.store = cli.sandbox.store
        self.rows: dict[str, dict[str, dict[str, Any]]] = {
            "places": {"ams": {}, "ber": {}, "cph": {}},
            "net": {name: {"note": "old", "site": "ams", "serves": []} for name in ("sw1", "sw2", "sw3")},
            "sheet": {"sw1": {"serial": "A1"}},
            "notes": {"sw1": {"note": "old"}},
        }
        self.settings: dict[str, dict[str, Any]] = {name: {} for name in MAPPINGS}

    async def sync(self, source: str, **changes: dict[str, Any]) -> SyncResult:
        """Run a pass, after changing some columns of the named rows."""
        for name, columns in changes.items():
            self.rows[source][name] |= columns
        rows = [{"id": name, "name": name, **columns} for name, columns in self.rows[source].items()]
        folder = self.cli.folder / source
        folder.mkdir(exist_ok=True)
        keys = {"name": source, "destination": {"name": "infrahub"}, **self.settings[source]}
        return await self.app.sync(write_config(folder, {"rows": rows}, MAPPINGS[source], **keys).path, OPTIONS)

    async def list_planning(self, *sources: str) -> list[str]:
        """Run a pass of each source, and return those that did not take the shortcut."""
        return [source for source in sources if not (await self.sync(source)).shortcut]

    async def settle(self, *sources: str) -> None:
        for source in (*sources, *sources):
            await self.sync(source)

    def find(self, name: str) -> str:
        nodes = self.store.branches["main"].nodes
        return next(node_id for node_id, node in nodes.items() if node.values["name"] == name)

    def edit(self, name: str, /, **values: Any) -> None:
        self.store.update(self.find(name), values)

    def read_note(self, name: str) -> Any:
        return self.store.branches["main"].nodes[self.find(name)].values["note"]


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    attributes = [NAME, attribute("serial"), attribute("note"), attribute("unmapped")]
    links = [relationship("site", "LabSite", "site"), relationship("serves", "LabSite", "serves", cardinality="many")]
    device = kind("Device", attributes, links, hfid=BY_NAME)
    schema = {"main": "edits", "nodes": [kind("Site", [NAME], hfid=BY_NAME), device], "generics": []}
    with RunningSandbox(schema, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@pytest.fixture
async def sources(app: Application, cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> Sources:
    original = Shortcut.check

    async def check(shortcut: Shortcut) -> object:
        found = await original(shortcut)
        if isinstance(found, Plan):
            await require_same_as_full_plan(shortcut, found)
        return found

    monkeypatch.setattr(Shortcut, "check", check)
    sources = Sources(app, cli)
    await sources.sync("places")
    await sources.sync("net")
    return sources


@pytest.mark.long
async def test_update_is_planned_once_by_its_own_source(sources: Sources) -> None:
    await sources.settle("sheet", "places")
    for columns in ({"note": "new"}, {"site": "ber", "serves": ["ams", "cph"]}, {"note": None, "site": None}):
        assert (await sources.sync("net", sw1=columns)).plan.counts["update"] == 1
        assert await sources.list_planning("sheet", "places", "net") == [], columns

    await sources.sync("sheet", sw1={"serial": "A2"})
    assert await sources.list_planning("net", "sheet", "sheet") == []


@pytest.mark.long
async def test_manual_edit_is_planned_by_the_sources_that_read_its_field(sources: Sources) -> None:
    await sources.settle("sheet", "net")
    sources.edit("sw1", unmapped="by hand")
    assert await sources.list_planning("sheet", "net") == []

    sources.edit("sw1", site=sources.find("ber"))
    assert await sources.list_planning("sheet", "net") == ["net"]

    sources.store.create("LabDevice", {"name": "sw9"})
    assert await sources.list_planning("sheet", "net") == ["sheet", "net"]


@pytest.mark.parametrize("is_checked", [False, True], ids=["at once", "after a shortcut"])
async def test_written_value_that_somebody_sets_back_is_written_again(sources: Sources, is_checked: bool) -> None:
    sources.settings["net"] = sources.settings["net"] | {"on_drift": "overwrite"}
    await sources.sync("net", sw1={"note": "new"})
    if is_checked:
        assert await sources.list_planning("net") == []
    sources.edit("sw1", note="old")

    await sources.sync("net")

    assert sources.read_note("sw1") == "new"


@pytest.mark.long
async def test_claim_on_a_field_that_a_source_reads_makes_it_plan(sources: Sources) -> None:
    await sources.settle("notes", "sheet", "net")

    del sources.rows["notes"]["sw1"]["note"]
    silent = await sources.sync("notes")

    assert (silent.plan.has_changes, silent.plan.claims_count) == (False, 1)
    assert await sources.list_planning("sheet", "net") == ["net"]


@pytest.mark.long
async def test_release_of_a_value_is_announced_once(sources: Sources) -> None:
    sources.rows["sheet"]["sw2"] = {"serial": "B1"}
    await sources.sync("sheet")
    del sources.rows["sheet"]["sw1"]["serial"]

    assert (await sources.sync("sheet")).plan.warnings
    assert not (await sources.sync("sheet")).plan.warnings


@pytest.mark.long
async def test_waiting_request_makes_only_an_edit_of_its_own_objects_plan(sources: Sources) -> None:
    del sources.rows["net"]["sw2"], sources.rows["net"]["sw3"]
    request = (await sources.sync("net")).held_run
    assert request is not None

    await sources.sync("net", sw1={"note": "new"})
    repeated = await sources.sync("net")
    assert (repeated.shortcut, repeated.outcome, repeated.exit_code) == (True, "duplicate", request.exit_code)

    sources.edit("sw2", unmapped="by hand")  # The review of its delete shows every field.
    assert await sources.list_planning("net") == ["net"]


@pytest.mark.long
async def test_dropped_object_is_deleted_once_another_source_unlinks_it(sources: Sources) -> None:
    await sources.sync("net", sw1={"serves": ["ber"]})
    del sources.rows["places"]["ber"]
    await sources.settle("places")

    await sources.sync("net", sw1={"serves": ["ams"]})

    assert (await sources.sync("places")).plan.deletes_count == 1


async def test_object_is_no_longer_unclaimed_once_another_source_lists_it(sources: Sources) -> None:
    sources.store.create("LabSite", {"name": "dub"})
    assert (await sources.sync("places")).plan.omissions.unclaimed == 1

    await sources.sync("net", sw1={"serves": ["dub"]})

    assert (await sources.sync("places")).plan.omissions.unclaimed == 0


async def test_new_link_that_explains_a_former_name_is_followed_by_a_plan(sources: Sources) -> None:
    sources.edit("ber", name="berlin")
    assert (await sources.sync("net", sw1={"site": "berlin"}, sw2={"site": "ber"})).plan.findings

    assert (await sources.sync("net")).plan.counts["update"] == 1


@pytest.mark.long
async def test_new_drift_policy_of_another_source_makes_a_source_plan(sources: Sources) -> None:
    await sources.settle("notes", "net")

    sources.settings["notes"] = {"on_drift": "keep"}
    await sources.sync("notes")  # Its run has neither an operation nor a claim.

    assert await sources.list_planning("net") == ["net"]


@pytest.mark.long
@pytest.mark.parametrize("source", ["net", "sheet"])
async def test_restore_is_noticed_although_nobody_has_planned_since_the_write(sources: Sources, source: str) -> None:
    await sources.settle("sheet")
    backup = sources.store.back_up()
    await sources.sync("net", sw1={"note": "new"})
    assert await sources.list_planning("sheet") == []
    sources.store.restore(backup)

    server = (await sources.sync(source)).plan.manifest.server

    assert server is not None
    assert server.restore is not None
