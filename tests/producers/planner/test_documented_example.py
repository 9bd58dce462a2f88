"""The example in the mapping reference produces the documented plan, and the reference is complete."""

import re
from pathlib import Path
from typing import Any, get_args

import pytest
import yaml

from producers.config.model import ConfigTable, EntryTable, FieldTable, FilterOperation, SyncConfiguration
from producers.config_loader import load_configuration
from producers.planner.result import Plan
from scripts.paths import ROOT
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import operations, plan

REFERENCE = (ROOT / "docs/reference/mapping.md").read_text(encoding="utf-8")


def _write_example(folder: Path) -> dict[str, Any]:
    """Write the example's files to a folder and return its configuration."""
    (folder / "data").mkdir()
    for name, lines in re.findall(r'^```json title="(\w+)\.jsonl"\n(.*?)^```$', REFERENCE, re.MULTILINE | re.DOTALL):
        (folder / "data" / f"{name}.jsonl").write_text(lines, encoding="utf-8")
    (configuration,) = re.findall(r"^```yaml\n(.*?)^```$", REFERENCE, re.MULTILINE | re.DOTALL)
    document: dict[str, Any] = yaml.safe_load(configuration)
    document["destination"]["settings"] = {"url": "http://infrahub.example:8000"}
    (folder / "sync.yml").write_text(yaml.safe_dump(document, sort_keys=False), encoding="utf-8")
    return document


async def _plan_example(folder: Path) -> Plan:
    return await plan(load_configuration(folder / "sync.yml"), FakeDestination(), folder)


async def test_example_produces_documented_plan(tmp_path: Path) -> None:
    _write_example(tmp_path)
    run = await _plan_example(tmp_path)
    by_name = {(operation.kind, operation.identity["name"]): operation for operation in operations(run)}
    assert {name for kind, name in by_name if kind == "LocationSite"} == {"Berlin", "Paris"}
    berlin, r1 = by_name["LocationSite", "Berlin"], by_name["LocationRack", "R1"]
    assert berlin.payload == {"facility": "Berlin", "name": "Berlin", "status": "active"}
    [tags] = berlin.relationships or []
    assert [peer["name"] for peer in tags.peers] == ["core", "edge"]
    assert (r1.payload or {})["facility_id"] == "r1"
    assert {item.field: [peer["name"] for peer in item.peers] for item in r1.relationships or ()} == {
        "site": ["Berlin"],
        "tenant": ["acme"],
    }
    assert [item.field for item in by_name["LocationRack", "R2"].relationships or ()] == ["site"]
    assert run.warnings == ()
    rows = run.source_rows["sites"]
    assert (rows.read, rows.left_out) == (3, 1)


async def test_static_peer_needs_no_mapping_entry(tmp_path: Path) -> None:
    document = _write_example(tmp_path)
    (field,) = re.findall(r"`(\{name: tenant, static[^`]*)`", REFERENCE)
    document["schema_mapping"] = [item for item in document["schema_mapping"] if item["name"] != "OrganizationTenant"]
    document["schema_mapping"][1]["fields"][-1] = yaml.safe_load(field)
    (tmp_path / "sync.yml").write_text(yaml.safe_dump(document, sort_keys=False), encoding="utf-8")
    destination = FakeDestination(namespaces=())
    destination.add("OrganizationTenant", name="acme")
    run = await plan(load_configuration(tmp_path / "sync.yml"), destination, tmp_path)
    assert run.counts["create"] == 6


def test_all_filter_operations_are_documented() -> None:
    table = REFERENCE[REFERENCE.index("| Operation |") : REFERENCE.index("Rows that no entry selects")]
    documented = {name for row in table.splitlines()[2:] for name in re.findall(r"`([^`]+)`", row.split(" | ")[0])}
    assert documented == set(get_args(FilterOperation))


@pytest.mark.parametrize(
    ("heading", "model"),
    [("At the top of the file", SyncConfiguration), ("In an entry", EntryTable), ("In a field", FieldTable)],
)
def test_all_keys_are_documented(heading: str, model: type[ConfigTable]) -> None:
    section = REFERENCE.partition(f"### {heading}\n")[2].partition("\n#")[0]
    assert set(re.findall(r"^\| `(\w+)` \|", section, re.MULTILINE)) == set(model.model_fields)
