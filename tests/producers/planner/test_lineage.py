"""The lineage that a plan records, and the protected values that its review marks."""

from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from ledger.core.errors import ConfigurationError
from ledger.infrahub.nodes import Protection
from ledger.plan.manifest import Account
from ledger.plan.saved import read_saved_plan
from ledger.review.document import build_review_document
from ledger.review.render import render_review
from producers.planner.result import Plan
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import entry, mapped, plan, write_config

MAPPING = [
    entry("BuiltinTag", "tags", ["name"], mapped("name")),
    entry("LocationSite", "sites", ["name"], mapped("name"), mapped("facility"), mapped("tags", "tags", "BuiltinTag")),
]
ROWS: dict[str, list[dict[str, Any]]] = {
    "tags": [{"id": 1, "name": "kept"}, {"id": 2, "name": "removed"}],
    "sites": [{"id": 1, "name": "ams", "facility": "new", "tags": [{"id": 1}]}],
}
NOC, OPS = Account(id="id-noc", name="noc"), Account(id="id-ops", name="ops")


async def plan_with(destination: FakeDestination, folder: Path, on_drift: str = "hold", **settings: Any) -> Plan:
    destination.groups = {"noc", "ops"}
    table = {"name": "infrahub", "settings": settings}
    loaded = write_config(folder, ROWS, MAPPING, destination=table, on_drift=on_drift)
    return await plan(loaded, destination, folder)


@pytest.mark.parametrize(
    ("settings", "accounts", "expected"),
    [
        ({}, set(), {}),
        ({}, {"jsonl"}, {"source": "jsonl", "owner": "jsonl"}),
        ({"source": "ops", "owner": "noc"}, {"jsonl"}, {"source": "ops", "owner": "noc"}),
        ({"source": "ada", "owner": "noc"}, {"jsonl", "ada"}, {"source": "ada", "owner": "noc"}),
        ({"source": "typo", "owner": "noc"}, {"jsonl"}, {"source": "jsonl", "owner": "noc"}),
        ({"source": "ops", "owner": "typo"}, set(), {"source": "ops"}),
    ],
)
async def test_setting_names_group_or_account_and_falls_back_to_source(
    tmp_path: Path, settings: dict[str, str], accounts: set[str], expected: dict[str, str]
) -> None:
    destination = FakeDestination()
    destination.accounts = accounts
    run = await plan_with(destination, tmp_path, **settings)
    assert {role: account.name for role, account in run.manifest.lineage or () if account} == expected
    assert any("account group 'typo'" in warning for warning in run.warnings) == ("typo" in settings.values())


async def test_setting_must_be_text(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match="owner is not a name"):
        await plan_with(FakeDestination(), tmp_path, owner=["noc"])


@pytest.mark.rules("G1")
async def test_checksum_covers_lineage(tmp_path: Path) -> None:
    run = await plan_with(FakeDestination(), tmp_path, owner="noc")
    assert run.manifest.format_version == 3
    assert not read_saved_plan(run.run_dir).problems
    manifest = run.run_dir / "plan/manifest.json"
    manifest.write_bytes(manifest.read_bytes().replace(b"id-noc", b"id-ops"))
    assert read_saved_plan(run.run_dir).problems


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, {"facility": [], "tags": ["noc"]}),
        ({"owner": "noc"}, {"facility": []}),
        ({"source": "noc"}, {"tags": ["noc"]}),
    ],
)
async def test_review_marks_overwritten_values_of_other_owners(
    tmp_path: Path, settings: dict[str, str], expected: dict[str, list[str]]
) -> None:
    destination = FakeDestination()
    kept, removed = (destination.add("BuiltinTag", name=name) for name in ("kept", "removed"))
    site = destination.add("LocationSite", name="ams", facility="old", tags=[kept, removed])
    destination.protections = [
        Protection(site.id, "facility", None, None),
        Protection(site.id, "tags", kept.id, OPS),
        Protection(site.id, "tags", removed.id, NOC),
    ]
    saved = read_saved_plan((await plan_with(destination, tmp_path, on_drift="overwrite", **settings)).run_dir)
    assert destination.protection_requests == [{site.id: ["facility", "tags"]}]
    (resource,) = build_review_document(saved, kind="LocationSite")["resources"]
    changes = resource["changes"]
    assert {item["field"]: item["protected"]["owners"] for item in changes if "protected" in item} == expected
    for detail in (False, True):
        output = StringIO()
        render_review(saved, Console(file=output, width=120), detail=detail)
        assert ("tags is protected by noc" in output.getvalue()) == ("tags" in expected)
        assert ('"old" → "new"  protected' in output.getvalue()) == (detail and "facility" in expected)
