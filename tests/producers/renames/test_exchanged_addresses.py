"""A person exchanges keys that have no room for a temporary name, so that no plan can swap them back."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from ledger import Application
from tests.producers.renames.doubts import CabledSheets, list_causes
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.plans.planning import entry, mapped
from tests.support.plans.sandbox_schema import attribute, kind
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

FIRST, SECOND, SPARE = "10.0.0.1/24", "10.0.0.2/24", "10.0.0.9/24"


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    fields = [attribute("name", "IPHost", optional=False, unique=True), attribute("note")]
    nodes = [kind("Address", fields, hfid=["name__value"])]
    with RunningSandbox({"main": "addresses", "nodes": nodes, "generics": []}, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@pytest.fixture
async def sheets(app: Application, cli: CommandLine) -> CabledSheets:
    sheets = CabledSheets(app, cli)
    sheets.files = {"addresses": f"name,note\n{FIRST},printer\n{SECOND},camera\n"}
    sheets.syncs = {"sheets": [entry("LabAddress", "addresses", ["name"], mapped("name"), mapped("note"))]}
    await sheets.sync()
    return sheets


@pytest.mark.parametrize("is_approved", [True, False], ids=["approved", "rejected"])
async def test_exchanged_addresses_are_a_question_and_no_error(sheets: CabledSheets, is_approved: bool) -> None:
    printer_id, camera_id = sheets.find(FIRST), sheets.find(SECOND)
    for node_id, address in ((printer_id, SPARE), (camera_id, FIRST), (printer_id, SECOND)):
        sheets.edit(node_id, name=address)

    waiting = await sheets.ask()
    assert list_causes(waiting) == ["doubted_match"]
    await (sheets.approve(waiting) if is_approved else sheets.reject(waiting))

    await sheets.assert_quiet()
    assert sheets.read()[camera_id]["note"] == ("printer" if is_approved else "camera")


async def test_shifted_addresses_are_manual_edits_that_can_be_undone(sheets: CabledSheets) -> None:
    original = sheets.read()
    sheets.edit(sheets.find(FIRST), name=SPARE)
    sheets.edit(sheets.find(SECOND), name=FIRST)

    waiting = await sheets.ask()
    assert list_causes(waiting) == ["manual_edit"]
    await sheets.approve(waiting)

    assert sheets.read() == original
