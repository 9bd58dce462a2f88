"""Planning the full device type library."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from ledger.plan.validation.validate import validate_operations
from producers.errors import PlanRefusedError
from tests.support.fakes.reader import FakeDestination, real_schema
from tests.support.plans.planning import LIBRARY, edit_config, entries, library, netbox, operations, plan

# Every test plans a full inventory.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


def _remove_templates(document: dict[str, Any]) -> None:
    """Remove the port templates, which only the volume test needs."""
    document["schema_mapping"] = [item for item in document["schema_mapping"] if "Template" not in item["name"]]


async def _plan_expecting_error(folder: Path, edit: Callable[[dict[str, Any]], None]) -> PlanRefusedError:
    def edit_without_templates(document: dict[str, Any]) -> None:
        _remove_templates(document)
        edit(document)

    with pytest.raises(PlanRefusedError) as caught:
        await plan(edit_config(LIBRARY, folder, edit_without_templates), FakeDestination(), folder)
    return caught.value


@pytest.mark.rules("H11", "A41", "A42")
async def test_library_converges(tmp_path: Path) -> None:
    destination = FakeDestination()
    run = await plan(library(), destination, tmp_path)
    assert run.counts == {"create": 17486, "update": 0, "remove": 0, "skip": 0, "none": 0}
    assert sum(item.row_count for item in run.manifest.source_snapshot) == 17486
    stored = operations(run)
    assert Counter((op.tier, op.kind) for op in stored) == {
        (0, "OrganizationManufacturer"): 114,
        (1, "DcimDeviceType"): 2881,
        (2, "DcimInterfaceTemplate"): 13233,
        (2, "DcimConsolePortTemplate"): 686,
        (2, "DcimPowerPortTemplate"): 572,
    }
    assert validate_operations(stored, real_schema()) == []
    absent = [op for op in stored if op.kind == "DcimInterfaceTemplate" and "mgmt_only" not in (op.payload or {})]
    assert len(absent) == 12709
    destination.apply(stored)
    second_run = await plan(library(), destination, tmp_path)
    assert second_run.counts == {"create": 0, "update": 0, "remove": 0, "skip": 0, "none": 17486}


@pytest.mark.rules("P44", "A43")
@pytest.mark.parametrize("identifiers", [["slug"], ["name"]])
async def test_partial_device_type_key_is_rejected(tmp_path: Path, identifiers: list[str]) -> None:
    def edit(document: dict[str, Any]) -> None:
        entries(document, "DcimDeviceType")[0]["identifiers"] = identifiers

    error = await _plan_expecting_error(tmp_path, edit)
    names = Counter(finding.code for finding in error.findings)
    assert names["UnkeyedCreateRefusedError"] >= 2880
    if identifiers == ["name"]:
        assert "MPUIQ-VMCHS" in " ".join(f.checked for f in error.findings if "Collision" in f.code)


@pytest.mark.rules("G11")
async def test_only_fractional_heights_and_weights_are_reported(tmp_path: Path) -> None:
    def edit(document: dict[str, Any]) -> None:
        for transform in entries(document, "DcimDeviceType")[0]["transforms"]:
            transform["expression"] = transform["expression"].replace(" | round(0, 'ceil') | int", "")

    error = await _plan_expecting_error(tmp_path, edit)
    fields = Counter(finding.checked.split(" ")[1].strip('"') for finding in error.findings)
    assert fields == {"height": 2, "weight": 606}
    assert {finding.code for finding in error.findings} == {"SchemaMismatchError"}


@pytest.mark.rules("P148", "C35")
async def test_second_source_updates_shared_objects_and_records_deletes(tmp_path: Path) -> None:
    destination = FakeDestination()
    types = edit_config(LIBRARY, tmp_path, _remove_templates)
    destination.apply(operations(await plan(types, destination, tmp_path)))
    run = await plan(netbox("day1"), destination, tmp_path)
    kinds = Counter((op.action, op.kind) for op in operations(run))
    assert kinds["update", "DcimDeviceType"] == 8
    assert kinds["delete", "DcimDeviceType"] == 2881 - 8
    assert kinds["delete", "OrganizationManufacturer"] == 114 - 13
    assert kinds["delete", "DcimConsolePortTemplate"] == 0
    assert run.manifest.delete_operations_computed is True
