"""The status of a sync drops a conflict as soon as the ledger shows that the conflict has ended."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from ledger import Application, PlanOptions, load_settings
from ledger.app.context import Context
from ledger.app.sync.status import get_sync
from ledger.lifecycle.sync_status import OpenProblem
from tests.support.harness.cli import CONFIGURATION, TOKEN, CommandLine
from tests.support.harness.installation import Installation
from tests.support.harness.metrics import read_metric
from tests.support.ledgers.store import connection_to
from tests.support.plans.sandbox_schema import attribute, kind
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow


@pytest.fixture
def settings_toml() -> str:
    return ""


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    """Yield a command line for the default branch of a sandbox of its own."""
    attributes = [attribute("name", optional=False, unique=True), attribute("description"), attribute("community")]
    schema = {"main": "conflicts", "nodes": [kind("Tag", attributes, hfid=["name__value"])], "generics": []}
    with RunningSandbox(schema, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@dataclass
class Sources:
    """The source ``assets`` owns the descriptions of the tags a and b. The source ``inventory`` has other values."""

    site: Installation
    reader_dsn: str

    def write(self, source: str, descriptions: dict[str, str | None], **fields: str) -> Path:
        folder = self.site.cli.folder / source
        folder.mkdir(exist_ok=True)
        rows = [{"name": name, "description": description, **fields} for name, description in descriptions.items()]
        (folder / "tags.jsonl").write_text("\n".join(map(json.dumps, rows)))
        text = CONFIGURATION.replace("BuiltinTag", "LabTag").replace("name: tags", f"name: {source}")
        text += "".join(f"      - {{name: {name}, mapping: {name}}}\n" for name in fields)
        file = folder.with_suffix(".yml")
        file.write_text(text.replace("directory: data", f"directory: {source}"))
        return file

    async def sync(self, source: str, **descriptions: str | None) -> None:
        await self.site.app.sync(self.write(source, descriptions))

    async def list_problems(self) -> list[OpenProblem]:
        """Return the problems of ``inventory``, and assert that its state, SQL and the metrics agree with them."""
        status = await get_sync(self.site.context, "inventory")
        async with connection_to(self.reader_dsn) as connection:
            in_view = await connection.fetchval("select problems from ledger.sync where name = 'inventory'")
        assert in_view == len(status.problems)
        assert (await read_metric(self.site, "sync_problems", by="sync"))["inventory"] == len(status.problems)
        if not status.waiting_run:
            assert (status.state == "problems") == bool(status.problems)
        return list(status.problems)


@pytest.fixture
async def sources(site: Installation, private_dsns: dict[str, str]) -> Sources:
    sources = Sources(site, private_dsns["reader"])
    await sources.sync("assets", a="old", b="old")
    await sources.sync("inventory", a="new", b="new")
    return sources


async def test_conflict_ends_when_the_owner_is_corrected(sources: Sources) -> None:
    [problem] = await sources.list_problems()
    assert problem.count == 2

    await sources.sync("assets", a="new", b="old")
    [problem] = await sources.list_problems()
    assert problem.count == 1
    assert problem.message == "assets owns description of 1 LabTag object, but inventory has a different value."

    await sources.sync("assets", a="new", b="new")
    assert await sources.list_problems() == []


@pytest.mark.parametrize("owner_rows", [{"a": None, "b": None}, {"other": "old"}], ids=["blank cells", "rows removed"])
async def test_status_follows_the_conflicts_of_the_ledger(sources: Sources, owner_rows: dict[str, Any]) -> None:
    await sources.site.app.sync(sources.write("assets", owner_rows), PlanOptions(allow_rowcount_drop=True))

    assert await sources.site.app.conflicts() == []
    assert await sources.list_problems() == []
    assert (await get_sync(sources.site.context, "inventory")).state == "pending"  # Its values are not written yet.


async def test_conflict_ends_when_the_source_follows_the_owner_without_a_pass(sources: Sources) -> None:
    plan = await sources.site.app.plan(sources.write("inventory", {"a": "old", "b": "old"}))
    await sources.site.app.apply(plan.run, expected_checksum=None)

    assert await sources.list_problems() == []


@pytest.mark.parametrize(
    ("setting", "remaining"),
    [
        ('sources = ["assets"]', 0),
        ('kinds = { LabTag = ["inventory", "assets"] }', 0),
        ('fields = { "LabTag.description" = ["assets"] }', 0),
        ('fields = { "LabTag.community" = ["assets"] }', 1),
    ],
)
async def test_conflict_ends_when_a_precedence_decides_it(sources: Sources, setting: str, remaining: int) -> None:
    sources.site.cli.declare("[destination.precedence]", setting)
    async with Context.open(load_settings()) as context:
        await Application(context).sync(sources.write("assets", {"a": "old", "b": "old", "c": "old"}))

    assert len(await sources.list_problems()) == remaining


async def test_conflict_that_continues_with_another_value_does_not_quote_the_former_value(sources: Sources) -> None:
    await sources.sync("assets", a="third", b="old")

    [problem] = await sources.list_problems()
    assert problem.count == 2
    assert "old" not in problem.message


async def test_conflict_that_ends_and_returns_is_reported(sources: Sources) -> None:
    await sources.sync("assets", a="new", b="new")
    await sources.sync("assets", a="old", b="new")

    [problem] = await sources.list_problems()
    assert problem.count == 1


@pytest.mark.long
async def test_later_conflict_that_has_ended_hides_no_other(sources: Sources) -> None:
    await sources.sync("assets", a="new", b="old")
    await sources.sync("inventory", a="new", b="new")
    await sources.sync("assets", a="typo", b="old")
    await sources.sync("assets", a="new", b="old")

    [problem] = await sources.list_problems()
    assert problem.count == 1


async def test_change_of_another_field_leaves_the_problem_as_it_is(sources: Sources) -> None:
    before = await sources.list_problems()
    await sources.site.app.sync(sources.write("assets", {"a": "old", "b": "old"}, community="public"))

    assert await sources.list_problems() == before


async def test_conflict_whose_claim_waits_for_a_decision_is_still_reported(sources: Sources) -> None:
    site = sources.site
    await site.app.sync(sources.write("inventory", {"a": "old", "b": "new"}, community="public"))
    site.cli.sandbox.store.update(site.find("a"), {"community": "edited"}, branch=site.cli.branch)
    await site.app.sync(sources.write("inventory", {"a": "new", "b": "new"}, community="public"))
    assert len(await site.app.conflicts()) == 1

    await sources.sync("assets", a="old", b="new")
    assert await site.app.conflicts() == []
    [problem] = await sources.list_problems()
    assert problem.count == 1
