"""``init`` on the recorded demo inventories."""

import json
import os
import re
from pathlib import Path

import httpx
import pytest

from scripts.paths import ROOT
from tests.support.harness.cli import SCHEMA, SYNC, TOKEN
from tests.support.harness.readback import parse_shares, read_back
from tests.support.harness.readback_nodes import read_nodes, read_row_ids
from tests.support.harness.scaffold import Trial
from tests.support.plans.schema_library import load_library
from tests.support.servers.rest_source import load_inventory

SOURCES = ["netbox", "nautobot"]


@pytest.mark.slow
@pytest.mark.parametrize("source", SOURCES)
def test_example_is_what_init_writes(trial: Trial, source: str) -> None:
    """After a change to ``init``, run this test with ``UPDATE_EXAMPLES=1`` and review the difference."""
    server = trial.serve_source(load_inventory(source), source)
    sandbox = trial.serve_schema(load_library())
    output = trial.run("init", "--source", source)

    assert get_share(output) >= {"netbox": 97, "nautobot": 90}[source]
    assert "--continue-on-error" not in output
    assert {request.method for request in server.requests} == {"GET"}
    assert sandbox.journal.entries() == []
    for name in ("config.yml", "schema-extension.yml"):
        text = trial.read(name).replace(server.url, f"https://{source}.example.com")
        text = text.replace(sandbox.url, "https://infrahub.example.com")
        example = ROOT / "examples" / source / name
        if os.environ.get("UPDATE_EXAMPLES"):
            example.write_text(text, encoding="utf-8")
        assert text == example.read_text(encoding="utf-8")


@pytest.mark.slow
@pytest.mark.weekly
@pytest.mark.timeout(900)
@pytest.mark.parametrize("source", SOURCES)
def test_inventory_arrives_unchanged_without_an_edit(trial: Trial, cli_database: Path, source: str) -> None:
    rows = load_inventory(source)
    trial.environment["APPLY_LEDGER_DATA_DIR"] = str(cli_database)
    trial.serve_source(rows, source)
    trial.serve_schema(load_library())
    report = trial.run("init", "--source", source)
    sandbox = trial.load_extension()
    trial.run(*SYNC)

    with httpx.Client(base_url=sandbox.url, headers={"X-INFRAHUB-KEY": TOKEN}, timeout=300, trust_env=False) as client:
        nodes = read_nodes(trial.schema, lambda query: client.post("/graphql", json={"query": query}).json()["data"])
    result = read_back(rows, nodes, read_row_ids(cli_database, sandbox.url))
    assert result.wrong + result.duplicates == []
    assert result.whole_cables == result.cables == 3
    assert (result.object_share, result.value_share) == pytest.approx(parse_shares(report), abs=1), result.describe()
    assert min(result.object_share, result.value_share) >= 97, result.describe()
    assert trial.plan() == ()

    # With the extension and the objects in place, the same mapping results.
    trial.run("init", "--source", source, "--name", source, "--config-file", "again/config.yml")
    assert trial.read("again/config.yml").partition("schema_mapping")[2] == trial.read().partition("schema_mapping")[2]
    assert not (trial.folder / "again/schema-extension.yml").exists()


@pytest.mark.slow
@pytest.mark.weekly
@pytest.mark.parametrize("source", SOURCES)
def test_inventory_fits_the_example_schema_as_it_is(trial: Trial, source: str) -> None:
    trial.serve_source(load_inventory(source), source)
    trial.serve_schema(json.loads(SCHEMA.read_bytes()))
    output = trial.run("init", "--source", source, "--no-extension")

    assert get_share(output) >= 90
    assert "DcimCable has no key" in output
    assert not (trial.folder / "schema-extension.yml").exists()
    assert trial.plan()


def get_share(output: str) -> int:
    match = re.search(r"objects will arrive \((\d+)%\)", output)
    assert match, output
    return int(match[1])
