"""A uniqueness constraint reveals a rename only if it has an attribute, and none of its values is blank."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.harness.sheets import Sheets, get_labels, sheets
from tests.support.plans.planning import entry, mapped
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

__all__ = ["sheets"]

pytestmark = pytest.mark.slow


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    links = [relationship("bay", "LabBay", "bay"), relationship("shelf", "LabShelf", "shelf")]
    attributes = [NAME, attribute("slot", "Number"), attribute("serial")]
    nodes = [
        kind("Bay", [NAME], hfid=BY_NAME),
        kind("Shelf", [NAME], hfid=BY_NAME),
        kind("Module", attributes, links, hfid=BY_NAME, constraints=[["bay"], ["shelf", "slot__value"]]),
    ]
    with RunningSandbox({"main": "modules", "nodes": nodes, "generics": []}, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


async def test_same_bay_blank_values_and_another_serial_number_are_no_evidence(sheets: Sheets) -> None:
    links = [mapped("bay", reference="LabBay"), mapped("shelf", reference="LabShelf")]
    sheets.syncs["sheets"] = [entry("LabModule", "modules", ["name"], *map(mapped, ["name", "slot", "serial"]), *links)]
    for name in ("b1", "b2", "b3", "b4", "b5"):
        sheets.cli.sandbox.store.create("LabBay", {"name": name}, branch="main")
    sheets.cli.sandbox.store.create("LabShelf", {"name": "top"}, branch="main")
    rows = ["old-renamed,b1,top,1,", "old-no-shelf,b2,,2,", "old-no-slot,b3,top,,", "old-swapped,b4,top,4,old-SN4"]
    sheets.files = {"modules": "\n".join(["name,bay,shelf,slot,serial", *rows, "stays,b5,top,5,\n"])}
    assert not (await sheets.sync()).plan.findings

    sheets.replace("old-", "new-")
    result = await sheets.sync()

    assert get_labels(result).title == "Rename old-renamed to new-renamed"
    [replacements] = result.other_requests
    assert replacements.request_labels.title.startswith("Delete")
