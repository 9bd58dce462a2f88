"""Sources, owners and protection on a real server. The sandbox stores none of them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from ledger.plan.saved import read_saved_plan
from tests.e2e.live.program import LiveProgram
from tests.support.plans.planning import entry, mapped, write_config

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

USERS, ADMINS = "Infrahub Users", "Super Administrators"
MAPPING = [
    entry("BuiltinTag", "tags", ["name"], mapped("name")),
    entry("LocationSite", "sites", ["name"], mapped("name"), mapped("facility"), mapped("tags", "tags", "BuiltinTag")),
]


def sync(program: LiveProgram, folder: Path, group: str, facility: str, tags: str) -> dict[str, list[str]]:
    """Sync one site on behalf of a group, and return the fields that the plan marked as protected."""
    site: dict[str, Any] = {"id": 1, "name": "lineage", "facility": facility, "tags": [{"id": tag} for tag in tags]}
    rows = {"tags": [{"id": tag, "name": f"lineage-{tag}"} for tag in "abc"], "sites": [site]}
    destination = {"name": "infrahub", "settings": {"source": group, "owner": group}}
    planned = program.plan(write_config(folder, rows, MAPPING, destination=destination).path)
    program.apply(planned)
    resources = read_saved_plan(program.folder / "runs" / planned["run"]).resources(None)
    return {field: owners for item in resources if item.line for field, owners in item.line.protected.items()}


def test_second_owner_is_warned_and_takes_over_only_what_it_changes(live_program: LiveProgram, tmp_path: Path) -> None:
    assert sync(live_program, tmp_path, USERS, "first", "ab") == {}
    assert sync(live_program, tmp_path, ADMINS, "second", "bc") == {"facility": [USERS], "tags": [USERS]}
    assert sync(live_program, tmp_path, ADMINS, "third", "bc") == {}

    metadata = "{ is_protected source { display_label } owner { display_label } }"
    fields = f"name {metadata} facility {metadata} tags {{ edges {{ properties {metadata} }} }}"
    response = live_program.branch.query(
        f'{{ LocationSite(name__value: "lineage") {{ edges {{ node {{ {fields} }} }} }} }}'
    )
    site = response["LocationSite"]["edges"][0]["node"]
    values = [site["name"], site["facility"], *(edge["properties"] for edge in site["tags"]["edges"])]
    assert all(value["source"] == value["owner"] for value in values)
    assert [value["owner"]["display_label"] for value in values] == [USERS, ADMINS, USERS, ADMINS]
    assert [bool(value["is_protected"]) for value in values] == [True, True, True, False]
