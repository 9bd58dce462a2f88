"""Planning two days of the NetBox demo inventory against an in-memory destination."""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from ledger.plan.model import PlannedOperation
from ledger.plan.read import load_plan_artifact, read_raw_artifact
from ledger.plan.verify import verify_plan
from producers.errors import PlanRefusedError
from producers.planner.run import PlannedRun
from scripts.paths import ROOT
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import NETBOX, edit_config, entries, netbox, operations, plan

# Every test plans a full inventory.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

SCHEMA_DOCUMENT = json.loads((ROOT / "examples/data/schema-api.json").read_text(encoding="utf-8"))
CREATED = {"create": 3291, "update": 0, "remove": 0, "skip": 0, "none": 1}


async def _plan_expecting_error(folder: Path, edit: Any, *, day: str = "day0") -> PlanRefusedError:
    with pytest.raises(PlanRefusedError) as caught:
        await plan(edit_config(NETBOX, folder, edit, day=day), FakeDestination(), folder)
    assert not list(folder.glob("*/*/plan"))
    return caught.value


class DailyPlans:
    """Shared plans: day 0 on an empty destination, then day 1, then day 1 again."""

    def __init__(self, folder: Path) -> None:
        destination = FakeDestination()
        self.day0 = asyncio.run(plan(netbox("day0"), destination, folder))
        destination.apply(operations(self.day0))
        self.after_day0 = destination.copy()
        self.day1 = asyncio.run(plan(netbox("day1"), destination, folder))
        destination.apply(operations(self.day1))
        self.after_day1 = destination
        self.replanned = asyncio.run(plan(netbox("day1"), destination, folder))


@pytest.fixture(scope="module")
def plans(tmp_path_factory: pytest.TempPathFactory) -> DailyPlans:
    return DailyPlans(tmp_path_factory.mktemp("days"))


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


@pytest.mark.rules("H30", "H31", "H32", "A16")
async def test_second_plan_of_day0_is_empty(tmp_path: Path, plans: DailyPlans) -> None:
    replanned = await plan(netbox("day0"), plans.after_day0, tmp_path)
    assert replanned.counts == {"create": 0, "update": 0, "remove": 0, "skip": 0, "none": 3292}
    assert replanned.manifest.operations_count == 0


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
    lines = load_plan_artifact(run.run_dir).coverage or ()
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
    assert (rir["description"], rir["is_private"]) == ("", True)


@pytest.mark.rules("C35", "H31")
def test_after_day1_only_the_recorded_deletes_remain(plans: DailyPlans) -> None:
    replanned = plans.replanned
    assert replanned.counts == {"create": 0, "update": 0, "remove": 9, "skip": 0, "none": 3356}
    assert {(op.action, op.kind) for op in operations(replanned)} == {("delete", "IpamASN")}


@pytest.mark.rules("C55")
async def test_ff02_asn_drop_is_blocked_unless_allowed(tmp_path: Path) -> None:
    baseline = {"IpamASN": 14, "LocationSite": 24}
    with pytest.raises(PlanRefusedError, match="IpamASN"):
        await plan(netbox("day1"), FakeDestination(), tmp_path, baseline=baseline)
    run = await plan(netbox("day1"), FakeDestination(), tmp_path, baseline=baseline, allow_rowcount_drop=True)
    assert run.counts["create"] == 3355


@pytest.mark.rules("A77", "A78", "A70", "H25")
async def test_repeated_plans_are_byte_identical(tmp_path: Path, plans: DailyPlans) -> None:
    runs: list[PlannedRun] = [plans.day1, await plan(netbox("day1"), plans.after_day0, tmp_path)]
    for name in ("operations.jsonl", "coverage.jsonl"):
        assert len({(run.run_dir / "plan" / name).read_bytes() for run in runs}) == 1
    manifests = [json.loads((run.run_dir / "plan" / "manifest.json").read_bytes()) for run in runs]
    stripped = [
        {key: value for key, value in item.items() if key not in ("run_id", "created_at")} for item in manifests
    ]
    assert stripped[0] == stripped[1]


def test_static_namespace_is_not_deleted(plans: DailyPlans) -> None:
    lines = load_plan_artifact(plans.day0.run_dir).coverage or ()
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


@pytest.mark.rules("P61", "G11")
async def test_ff07_panel_names_collide_without_transform(tmp_path: Path) -> None:
    def edit(document: dict[str, Any]) -> None:
        for item in entries(document, "DcimDevice"):
            item.pop("transforms")
            next(field for field in item["fields"] if field["name"] == "name")["mapping"] = "name"

    error = await _plan_expecting_error(tmp_path, edit)
    assert [finding.code for finding in error.findings] == ["DestinationIdentityCollisionError"] * 3
    assert all('DcimDevice(name="PP:MDF")' in finding.checked for finding in error.findings)
    assert all(node_id in str(error) for node_id in ("id 90", "id 91", "id 92"))
    run = await plan(edit_config(NETBOX, tmp_path, edit), FakeDestination(), tmp_path, continue_on_error=True)
    assert run.counts == {"create": 3141, "update": 0, "remove": 0, "skip": 150, "none": 1}


@pytest.mark.rules("A50", "A51", "G11")
@pytest.mark.parametrize(("kind", "day", "rows"), [("DcimFrontPort", "day0", 624), ("InterfacePhysical", "day1", 441)])
async def test_missing_device_filter_reports_every_unresolved_row(
    tmp_path: Path, kind: str, day: str, rows: int
) -> None:
    def edit(document: dict[str, Any]) -> None:
        for item in entries(document, kind):
            item["filters"] = [rule for rule in item["filters"] if rule["field"] != "device.name"]

    error = await _plan_expecting_error(tmp_path, edit, day=day)
    assert {finding.code for finding in error.findings} == {"UnresolvedReferenceError"}
    unresolved = [
        finding for finding in error.findings if finding.checked.startswith(f"the reference device of {kind}")
    ]
    assert len(unresolved) == rows


@pytest.mark.rules("G11")
@pytest.mark.parametrize("expression", [None, "{{ custom_fields.cust_id }}"])
async def test_two_tenants_are_invalid_without_transform(tmp_path: Path, expression: str | None) -> None:
    def edit(document: dict[str, Any]) -> None:
        (tenants,) = entries(document, "OrganizationTenant")
        if expression is None:
            tenants.pop("transforms")
            next(item for item in tenants["fields"] if item["name"] == "customer_id")["mapping"] = (
                "custom_fields.cust_id"
            )
        else:
            tenants["transforms"][0]["expression"] = expression

    error = await _plan_expecting_error(tmp_path, edit)
    assert [finding.code for finding in error.findings] == ["SchemaMismatchError"] * 2
    for tenant in ("Jimbob's Banking & Trust", "NC State University"):
        assert any(tenant in finding.checked and "customer_id" in finding.checked for finding in error.findings)


async def test_ff06_namespace_is_added_to_prefix_identity(tmp_path: Path) -> None:
    def edit(document: dict[str, Any]) -> None:
        for item in entries(document, "IpamPrefix"):
            item["identifiers"] = ["prefix", "vrf"]
            if all(field["name"] != "vrf" for field in item["fields"]):
                item["fields"].append({"name": "vrf", "mapping": "vrf", "reference": "IpamVRF"})

    run = await plan(edit_config(NETBOX, tmp_path, edit), FakeDestination(), tmp_path)
    assert ["ip_namespace" in item.identity for item in operations(run) if item.kind == "IpamPrefix"] == [True] * 68


@pytest.mark.rules("P60", "A43")
async def test_keyless_kind_is_rejected(tmp_path: Path) -> None:
    def edit(document: dict[str, Any]) -> None:
        fields = {"status": "status.value", "cable_type": "type.value", "color": "color"}
        document["schema_mapping"].append(
            {
                "name": "DcimCable",
                "mapping": "dcim.cables",
                "identifiers": ["cable_type", "color"],
                "fields": [{"name": name, "mapping": path} for name, path in fields.items()],
            }
        )

    error = await _plan_expecting_error(tmp_path, edit)
    assert "UnkeyedCreateRefusedError" in {finding.code for finding in error.findings}
    assert all("DcimCable" in finding.checked for finding in error.findings)
