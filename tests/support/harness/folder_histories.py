"""The kinds and the fixtures that random histories of a folder of sheets share."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.plans.schema_library import select_library_kinds
from tests.support.servers.sandbox import RunningSandbox

KINDS = {
    "DcimDevice",
    "DcimDeviceType",
    "InterfacePhysical",
    "IpamIPAddress",
    "IpamNamespace",
    "IpamPrefix",
    "LocationRack",
    "LocationSite",
    "OrganizationManufacturer",
}


@pytest.fixture(scope="module")
def schema() -> dict[str, Any]:
    """Return the part of the schema library that the sheets need, because every pass reads the schema."""
    return select_library_kinds(KINDS)


@pytest.fixture
def cli(schema: dict[str, Any], tmp_path: Path) -> Iterator[CommandLine]:
    with RunningSandbox(schema, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", tmp_path / "ledger")


@pytest.fixture
def settings_toml(cli: CommandLine, seed: int, rules: Sequence[str]) -> str:
    """Return settings with the approval rule that the seed selects."""
    return f'[[destination]]\nurl = "{cli.sandbox.url}"\n{rules[seed % len(rules)]}'
