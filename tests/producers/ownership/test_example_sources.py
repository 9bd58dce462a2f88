"""The two example inventories, which disagree about device types, take turns on one destination."""

import json
import re
from collections.abc import Mapping
from pathlib import Path

import pytest
import yaml

from ledger import Application
from ledger.app.context import Context
from producers.planner.request import PlanOptions
from tests.support.harness.pipeline import Pipeline
from tests.support.plans.artifacts import read_coverage
from tests.support.plans.planning import LIBRARY, NETBOX, write_config

pytestmark = pytest.mark.slow

JUNIPER = {"dcim.manufacturers": '"Juniper"', "dcim.device-types": '"Juniper"'}


def write_subset(config_file: Path, folder: Path, patterns: Mapping[str, str] = JUNIPER, day: str = "") -> Path:
    """Write a copy of a sync that has only some endpoints, and the rows that match the pattern of each."""
    config = yaml.safe_load(config_file.read_text())
    data = config_file.parent / config["source"]["settings"]["directory"]
    lines = {name: (data.with_name(day or data.name) / f"{name}.jsonl").read_bytes().splitlines() for name in patterns}
    rows = {name: [json.loads(row) for row in lines[name] if re.search(patterns[name], row.decode())] for name in lines}
    mapping = [entry for entry in config["schema_mapping"] if entry["mapping"] in patterns]
    kinds = {None, *(entry["name"] for entry in mapping)}
    for entry in mapping:
        entry["fields"] = [field for field in entry["fields"] if field.get("reference") in kinds]
    return write_config(folder, rows, mapping, name=config["name"]).path


@pytest.mark.long
@pytest.mark.rules("H30")
async def test_sources_are_silent_after_first_round(
    app: Application, context: Context, example: Pipeline, tmp_path: Path
) -> None:
    configs = [write_subset(config, tmp_path / config.stem) for config in (NETBOX, LIBRARY)]
    ledger = await context.get_ledger()
    totals = set()
    for expected in ["committed"] + ["unchanged"] * 2:
        for config in configs:
            assert (await app.sync(config)).outcome == expected
        binding = await ledger.bindings.get(example.binding)
        assert binding is not None
        totals.add((len(example.mutations()), binding.head_position))
    assert len(totals) == 1
    assert ("mx480", "juniper-mx480") in [(item.owner_value, item.value) for item in await app.conflicts()]


async def test_day1_prunes_what_only_netbox_had(app: Application, example: Pipeline, tmp_path: Path) -> None:
    library = write_subset(LIBRARY, tmp_path / "library", JUNIPER | {"dcim.device-types": '"MX480"'})
    patterns = JUNIPER | {"dcim.sites": "", "ipam.rirs": "", "ipam.asns": ""}
    await app.sync(write_subset(NETBOX, tmp_path / "netbox", patterns, "day0"))
    await app.sync(library)
    # Besides the nine AS numbers that day 1 really dropped, drop a type that the library has and one that it lacks.
    day1 = write_subset(NETBOX, tmp_path / "netbox", patterns | {"dcim.device-types": '"Juniper","(EX|QFX)'}, "day1")
    kept = {json.loads(line)["asn"] for line in (day1.parent / "rows/ipam.asns.jsonl").read_text().splitlines()}
    branch = example.sandbox.store.branches[example.branch]
    in_use, *dropped = (node.id for node in branch.iter_nodes("IpamASN") if node.values["asn"] not in kept)
    dropped += (node.id for node in branch.iter_nodes("DcimDeviceType") if node.values["name"] == "MX80")
    example.add("LocationSite", name="manual", asns=[in_use])
    before = set(branch.nodes)

    result = await app.sync(day1, PlanOptions(prune=True, allow_rowcount_drop=True))

    assert before - set(branch.nodes) == set(dropped)
    # The AS number in use stays, and so does the link that one of NetBox's sites has to it.
    skipped = sorted(line.kind for line in read_coverage(result.plan.run_dir) if line.action == "skip")
    assert (result.plan.deletes_count, skipped) == (9, ["IpamASN", "LocationSite"])
    assert (await app.sync(day1, PlanOptions(prune=True))).outcome == "unchanged"
    taken_over = await app.plan(library, PlanOptions(prune=True))
    assert (taken_over.counts["update"], taken_over.deletes_count) == (1, 0)
