"""A rule on a field covers every kind that inherits the field, and both ends of a link."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from ledger.core.exit_codes import ExitCode
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.installation import Installation
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

DONE, WAITING = ExitCode.DONE, ExitCode.APPROVAL_MISSING
UP, DOWN = {"enabled": True}, {"enabled": False}


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    attributes = [NAME, attribute("enabled", "Boolean"), attribute("note")]
    bundle = relationship("bundle", "LabLag", "bundle", max_count=1)
    members = relationship("members", "LabPort", "bundle", cardinality="many")
    nodes = [
        kind("Port", attributes, [bundle], hfid=BY_NAME, generics=["LabInterface"]),
        kind("Lag", attributes, [members], hfid=BY_NAME, generics=["LabInterface"]),
    ]
    interface = kind("Interface", attributes) | {"used_by": ["LabPort", "LabLag"]}
    with RunningSandbox({"main": "reach", "nodes": nodes, "generics": [interface]}, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


def allow_two(site: Installation, field: str) -> None:
    site.cli.declare(f'require_approval.fields."{field}" = {{ more_than = 2 }}')


def sync(site, ports, lag):
    """Sync the fields of some ports and of one LAG, and return the exit code."""
    lines = []
    for kind_name, objects in {"LabPort": ports, "LabLag": {"lag": lag}}.items():
        values = {name: {"name": name, **fields} for name, fields in objects.items()}
        lines.append(json.dumps({"@type": "upsert", "object": kind_name, "value": values}) + "\n")
    Path("network.ndjson").write_text("".join(lines))
    return site.cli.run("sync", "--document", "network.ndjson", "--name", "network", "--yes").returncode


def sync_members(site, members):
    """Sync five ports, and a LAG that lists some of them."""
    return sync(site, {name: {} for name in "abcde"}, {"members": [f"#{name}" for name in members]})


def list_nodes(site):
    return site.cli.sandbox.store.branches["main"].nodes.values()


def list_shut(site):
    return sorted(node.values["name"] for node in list_nodes(site) if not node.values["enabled"])


def list_bundled(site):
    ports = [node for node in list_nodes(site) if node.kind.name == "LabPort"]
    return "".join(sorted(port.values["name"] for port in ports if port.peer_ids(port.kind.ends["bundle"].slot)))


async def is_intact(site):
    return all(report.is_intact for report in (await site.app.verify()).reports)


async def test_kinds_of_a_generic_share_one_allowance(site: Installation) -> None:
    allow_two(site, "LabInterface.enabled")
    assert sync(site, {"a": UP, "b": UP, "c": UP}, UP) == DONE
    assert sync(site, {"a": DOWN, "b": UP, "c": UP}, DOWN) == DONE

    assert sync(site, {"a": DOWN, "b": DOWN, "c": UP | {"note": "uplink"}, "spare": DOWN}, DOWN) == WAITING
    assert list_shut(site) == ["a", "lag", "spare"]
    assert "uplink" in [node.values["note"] for node in list_nodes(site)]
    assert await is_intact(site)


async def test_rule_on_one_kind_leaves_the_other_kinds_of_its_generic_alone(site: Installation) -> None:
    allow_two(site, "LabPort.enabled")
    assert sync(site, {"a": UP, "b": UP}, UP) == DONE
    assert sync(site, {"a": DOWN, "b": DOWN}, DOWN) == DONE


async def test_one_write_to_the_far_end_counts_each_peer_that_it_changes(site: Installation) -> None:
    allow_two(site, "LabPort.bundle")
    assert sync_members(site, "abcde") == DONE  # New objects count at neither end.
    assert sync_members(site, "ab") == WAITING
    assert list_bundled(site) == "abcde"


@pytest.mark.long
async def test_both_ends_of_a_link_share_one_allowance(site: Installation) -> None:
    allow_two(site, "LabPort.bundle")
    assert sync_members(site, "abcde") == DONE
    assert sync_members(site, "abc") == DONE

    assert sync(site, {"a": {"bundle": None}} | {name: {} for name in "bcde"}, {}) == WAITING
    assert list_bundled(site) == "abc"
    assert await is_intact(site)
