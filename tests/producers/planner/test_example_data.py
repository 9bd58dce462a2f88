"""Planning the example inventories against an in-memory destination."""

import asyncio
import os
import subprocess
import sys
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from ledger.plan.model import PlannedOperation
from ledger.plan.read import read_raw_artifact
from ledger.plan.report import list_occurrences
from ledger.plan.verify import verify_plan
from scripts.paths import ROOT
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.artifacts import read_coverage
from tests.support.plans.planning import LIBRARY, NETBOX, edit_config, entries, netbox, operations, plan

# Every test plans a full inventory.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

CREATED = {"create": 3291, "update": 0, "remove": 0, "skip": 0, "none": 1}


class DailyPlans:
    """Shared plans: day 0 on an empty destination, then day 1, then day 1 again."""

    def __init__(self, folder: Path) -> None:
        destination = FakeDestination()
        self.day0 = asyncio.run(plan(netbox("day0"), destination, folder))
        destination.apply(operations(self.day0))
        self.after_day0 = destination.copy()
        # Day 1 clears the ASNs of most sites, which would otherwise be held.
        self.day1 = asyncio.run(plan(netbox("day1"), destination, folder, allow_rowcount_drop=True))
        destination.apply(operations(self.day1))
        self.after_day1 = destination
        self.replanned = asyncio.run(plan(netbox("day1"), destination, folder))


@pytest.fixture(scope="module")
def plans(tmp_path_factory: pytest.TempPathFactory) -> DailyPlans:
    return DailyPlans(tmp_path_factory.mktemp("days"))


@pytest.mark.long
@pytest.mark.rules("A41", "A42", "A43", "H5", "H7", "H11")
async def test_day0_on_an_empty_destination_creates_every_selected_row(plans: DailyPlans) -> None:
    run = plans.day0
    assert run.counts == CREATED
    assert sum(item.row_count for item in run.manifest.source_snapshot) == 3291
    assert len(run.manifest.source_snapshot) == 43
    stored = operations(run)
    assert {op.action for op in stored} == {"create"}
    assert all(op.destination_id is None for op in stored)
    raw = read_raw_artifact(run.run_dir)
    assert verify_plan(artifact=raw, run_id=run.run_id, config_version=run.manifest.config_version) == []
    # The fake destination would have raised if a dependency had been out of order.
    assert await plans.after_day0.counts(("LocationRegion",)) == {"LocationRegion": 67}


def print_checksums(folder: str) -> None:
    plans = DailyPlans(Path(folder))
    sys.stdout.write(f"{plans.day0.plan_checksum} {plans.day1.plan_checksum}")


@pytest.mark.long
def test_checksums_do_not_depend_on_the_hash_seed(plans: DailyPlans, tmp_path: Path) -> None:
    code = f"from {__name__} import print_checksums; print_checksums({str(tmp_path)!r})"
    environment = {**os.environ, "PYTHONHASHSEED": "77"}
    printed = subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, env=environment, text=True)
    assert printed.split()[-2:] == [plans.day0.plan_checksum, plans.day1.plan_checksum]


@pytest.mark.rules("A30", "H23")
def test_regions_are_ordered_by_depth(plans: DailyPlans) -> None:
    regions = [op for op in operations(plans.day0) if op.kind == "LocationRegion"]
    assert Counter(op.tier for op in regions) == {0: 6, 1: 10, 2: 51}
    seen: set[str] = set()
    for op in regions:
        parents = [peer["slug"] for item in op.relationships or [] for peer in item.peers]
        assert set(parents) <= seen
        seen.add(op.identity["slug"])


def _index_by_name(stored: tuple[PlannedOperation, ...], kind: str) -> dict[str, PlannedOperation]:
    return {str(op.identity.get("name", op.identity)): op for op in stored if op.kind == kind}


@pytest.mark.rules("A32", "A35", "P145", "C35", "H8", "H9", "H16")
def test_day1_plan_contains_only_changes(plans: DailyPlans) -> None:
    run = plans.day1
    assert run.counts == {"create": 73, "update": 27, "remove": 9, "skip": 0, "none": 3256}
    stored = operations(run)
    assert Counter((op.action, op.kind) for op in stored if op.action != "create") == {
        ("update", "LocationSite"): 24,
        ("update", "DcimDeviceType"): 2,
        ("update", "OrganizationRIR"): 1,
        ("delete", "IpamASN"): 9,
    }
    sites = _index_by_name(stored, "LocationSite")
    references = {name: {item.field: item for item in op.relationships or []} for name, op in sites.items()}
    assert [fields["asns"].peers for fields in references.values() if "asns" in fields] == [[]] * 14
    assert all(len(fields["tags"].peers) == 3 for fields in references.values())
    lines = read_coverage(run.run_dir)
    differing = {
        line.identity["name"]: line.differences for line in lines if line.kind == "LocationSite" and line.differences
    }
    emptied = [item["asns"] for item in differing.values() if "asns" in item]
    assert (len(emptied), {len(item.desired) for item in emptied}) == (14, {0})
    assert sum("site_group" in item for item in differing.values()) == 20
    assert sum("tags" in item for item in differing.values()) == 24


def test_cleared_values_produce_updates(plans: DailyPlans) -> None:
    stored = operations(plans.day1)
    roles = {
        name: (op.payload or {})["subdevice_role"]
        for name, op in _index_by_name(stored, "DcimDeviceType").items()
        if op.action == "update"
    }
    assert roles == {"EX9214": None, "MX480": None}
    rir = _index_by_name(stored, "OrganizationRIR")["RFC 6996"].payload or {}
    assert (rir["description"], rir["is_private"]) == (None, True)


@pytest.mark.rules("C35", "H31")
def test_after_day1_only_the_recorded_deletes_remain(plans: DailyPlans) -> None:
    replanned = plans.replanned
    assert replanned.counts == {"create": 0, "update": 0, "remove": 9, "skip": 0, "none": 3356}
    assert {(op.action, op.kind) for op in operations(replanned)} == {("delete", "IpamASN")}


def test_static_namespace_is_not_deleted(plans: DailyPlans) -> None:
    lines = read_coverage(plans.day0.run_dir)
    (line,) = (line for line in lines if line.kind == "IpamNamespace")
    assert (line.action, line.identity) == ("none", {"name": "default"})
    assert "IpamPrefix.ip_namespace" in str(line.reason)


@pytest.mark.rules("A47", "A49", "A50", "A52", "C17")
def test_references_resolve_to_expected_peer_kinds(plans: DailyPlans) -> None:
    stored = operations(plans.day0)
    domains = Counter(op.identity["vlan_group"]["peer_kind"] for op in stored if op.kind == "IpamVLAN")
    assert domains == {"LocationSite": 39, "IpamVLANGroup": 24}
    locations = Counter(
        item.peer_kind
        for op in stored
        if op.kind == "DcimDevice"
        for item in op.relationships or []
        if item.field == "location"
    )
    assert set(locations) == {"LocationRack"}
    prefixes = [
        item for op in stored if op.kind == "IpamPrefix" for item in op.relationships or [] if item.field == "vlan"
    ]
    assert len(prefixes) == 39
    assert all(item.peers[0]["vlan_group"]["peer_kind"] in ("LocationSite", "IpamVLANGroup") for item in prefixes)


@pytest.mark.long
@pytest.mark.rules("P61", "G11")
async def test_panel_names_collide_without_transform(tmp_path: Path) -> None:
    def edit(document: dict[str, Any]) -> None:
        for item in entries(document, "DcimDevice"):
            item.pop("transforms")
            next(field for field in item["fields"] if field["name"] == "name")["mapping"] = "name"

    run = await plan(edit_config(NETBOX, tmp_path, edit), FakeDestination(), tmp_path, continue_on_error=True)
    assert [finding.code for finding in list_occurrences(run.findings)] == ["DestinationIdentityCollisionError"] * 3
    assert all("DcimDevice 'PP:MDF'" in finding.message for finding in list_occurrences(run.findings))
    assert run.counts == {"create": 3141, "update": 0, "remove": 0, "skip": 150, "none": 1}


@pytest.mark.long
@pytest.mark.rules("A42", "P148")
async def test_device_type_library_converges_and_differs_from_netbox(tmp_path: Path) -> None:
    def keep_one_kind_of_port(document: dict[str, Any]) -> None:
        omitted = ("DcimInterfaceTemplate", "DcimPowerPortTemplate")
        document["schema_mapping"] = [item for item in document["schema_mapping"] if item["name"] not in omitted]

    destination, loaded = FakeDestination(), edit_config(LIBRARY, tmp_path, keep_one_kind_of_port)
    stored = operations(await plan(loaded, destination, tmp_path))
    assert Counter((op.tier, op.kind) for op in stored) == {
        (0, "OrganizationManufacturer"): 114,
        (1, "DcimDeviceType"): 2881,
        (2, "DcimConsolePortTemplate"): 686,
    }
    destination.apply(stored)
    assert operations(await plan(loaded, destination, tmp_path)) == ()

    changes = Counter((op.action, op.kind) for op in operations(await plan(netbox("day1"), destination, tmp_path)))
    assert (changes["update", "DcimDeviceType"], changes["delete", "DcimDeviceType"]) == (8, 2881 - 8)
