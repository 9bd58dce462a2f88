"""The two example inventories, which disagree about device types, take turns on one destination."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import yaml

from ledger.app import Application
from tests.support.plans.planning import LIBRARY, NETBOX, write_config
from tests.support.servers.sandbox import RunningSandbox

pytestmark = [pytest.mark.integration, pytest.mark.slow]

ENDPOINTS = ("dcim.manufacturers", "dcim.device-types")


def write_subset(config_file: Path, folder: Path) -> Path:
    """Write a copy of a sync that has only Juniper and its device types."""
    config = yaml.safe_load(config_file.read_text())
    data = config_file.parent / config["source"]["settings"]["directory"]
    rows = {
        name: [json.loads(line) for line in (data / f"{name}.jsonl").read_bytes().splitlines() if b'"Juniper"' in line]
        for name in ENDPOINTS
    }
    mapping = [entry for entry in config["schema_mapping"] if entry["mapping"] in ENDPOINTS]
    write_config(folder, rows, mapping, name=config["name"])
    return folder / f"{config['name']}.yml"


@pytest.mark.rules("H30")
async def test_sources_are_silent_after_first_round(app: Application, sandbox: RunningSandbox, tmp_path: Path) -> None:
    configs = [write_subset(config, tmp_path / config.stem) for config in (NETBOX, LIBRARY)]
    ledger = await app.context.get_ledger()
    totals = set()
    for expected in ["committed"] + ["unchanged"] * 9:
        for config in configs:
            assert (await app.syncs.run(config)).outcome == expected
        (binding,) = await ledger.list_bindings()
        totals.add((len(sandbox.journal.entries()), binding.head_position))
    assert len(totals) == 1
    assert ("mx480", "juniper-mx480") in [(item.owner_value, item.value) for item in await app.ownership.conflicts()]
    assert (await app.audit.verify()).is_intact
