"""Resolving references by source key or unique id across candidate kinds."""

from pathlib import Path
from typing import Any

import pytest

from ledger.plan.model import PlannedOperation
from ledger.plan.report import list_occurrences
from producers.config.model import LoadedConfiguration
from producers.errors import PlanRefusedError
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import Rows, entry, mapped, operations, plan, write_config

SITES = entry("LocationSite", "sites", ["name"], mapped("name"))
GROUPS = entry("IpamVLANGroup", "groups", ["name"], mapped("name"))


def _make_vlan_entry(*filters: dict[str, Any], reference: str, path: str) -> dict[str, Any]:
    return entry(
        "IpamVLAN",
        "vlans",
        ["vlan_group", "vlan_id"],
        mapped("vlan_id", "vid"),
        mapped("name"),
        mapped("vlan_group", path, reference),
        filters=list(filters),
    )


VLANS = [
    _make_vlan_entry({"field": "group", "operation": "is_not_empty"}, reference="IpamVLANGroup", path="group"),
    _make_vlan_entry({"field": "group", "operation": "is_empty"}, reference="LocationSite", path="site"),
]


async def _plan(loaded: LoadedConfiguration, folder: Path) -> dict[tuple[str, str], PlannedOperation]:
    run = await plan(loaded, FakeDestination(), folder)
    return {(item.kind, str(item.identity.get("name", item.payload))): item for item in operations(run)}


async def _plan_expecting_errors(loaded: LoadedConfiguration, folder: Path) -> list[str]:
    with pytest.raises(PlanRefusedError) as caught:
        await plan(loaded, FakeDestination(), folder)
    assert not list(folder.glob("*/*/plan"))
    return [f"{finding.code}: {finding}" for finding in list_occurrences(caught.value.findings)]


@pytest.mark.rules("A40", "A47", "A49", "A52", "C17", "C19")
async def test_field_can_reference_different_kind_per_entry(tmp_path: Path) -> None:
    rows: Rows = {
        "sites": [{"id": 1, "name": "s1"}],
        "groups": [{"id": 1, "name": "g1"}],
        "vlans": [
            {"id": 1, "vid": 10, "name": "a", "group": {"id": 1}, "site": {"id": 1}},
            {"id": 2, "vid": 10, "name": "b", "group": None, "site": {"id": 1}},
        ],
    }
    run = await plan(write_config(tmp_path, rows, [SITES, GROUPS, *VLANS]), FakeDestination(), tmp_path)
    vlans = {op.payload["name"]: op for op in operations(run) if op.kind == "IpamVLAN" and op.payload}
    assert vlans["a"].identity["vlan_group"] == {"identity": {"name": "g1"}, "peer_kind": "IpamVLANGroup"}
    assert vlans["b"].identity["vlan_group"] == {"identity": {"name": "s1"}, "peer_kind": "LocationSite"}
    references = vlans["b"].relationships or []
    assert [(item.peer_kind, item.peers) for item in references] == [("LocationSite", [{"name": "s1"}])]
    assert {op.tier for op in vlans.values()} == {1}


@pytest.mark.rules("A49", "A50", "A51", "G11")
async def test_identity_shared_by_two_candidate_kinds_is_ambiguous(tmp_path: Path) -> None:
    rows: Rows = {
        "sites": [{"id": 1, "name": "same"}],
        "groups": [{"id": 1, "name": "same"}],
        "vlans": [{"id": 1, "vid": 10, "name": "a", "group": {"id": 1}}],
    }
    findings = await _plan_expecting_errors(write_config(tmp_path, rows, [SITES, GROUPS, *VLANS]), tmp_path)
    assert len(findings) == 1
    for part in ("IpamVLAN", "vlan_group", "'1'", "IpamVLANGroup 'same'", "LocationSite 'same'"):
        assert part in findings[0]


async def test_skipped_row_does_not_delete_its_object(tmp_path: Path) -> None:
    destination = FakeDestination()
    group = destination.add("IpamVLANGroup", name="same")
    destination.add("LocationSite", name="same")
    destination.add("IpamVLAN", vlan_id=10, name="a", vlan_group=group)
    rows: Rows = {
        "sites": [{"id": 1, "name": "same"}],
        "groups": [{"id": 1, "name": "same"}],
        "vlans": [{"id": 1, "vid": 10, "name": "a", "group": {"id": 1}}],
    }
    loaded = write_config(tmp_path, rows, [SITES, GROUPS, *VLANS])
    run = await plan(loaded, destination, tmp_path, continue_on_error=True)
    assert run.counts == {"create": 0, "update": 0, "remove": 0, "skip": 1, "none": 2}


@pytest.mark.rules("A50", "A51", "G11")
async def test_all_unresolved_references_are_listed(tmp_path: Path) -> None:
    rows: Rows = {
        "sites": [{"id": 1, "name": "s1"}],
        "groups": [],
        "vlans": [{"id": n, "vid": n, "name": f"v{n}", "group": None, "site": {"id": n}} for n in range(1, 4)],
    }
    findings = await _plan_expecting_errors(write_config(tmp_path, rows, [SITES, GROUPS, *VLANS]), tmp_path)
    assert len(findings) == 2
    assert all("UnresolvedReferenceError" in text and "vlan_group" in text for text in findings)
    assert all("Correct the" in text for text in findings)


@pytest.mark.rules("G11")
async def test_reference_to_unmapped_kind_suggests_adding_entry(tmp_path: Path) -> None:
    rows: Rows = {"racks": [{"id": 1, "name": "r1", "site": {"id": 7}}, {"id": 2, "name": "r2", "site": "dc1"}]}
    racks = entry("LocationRack", "racks", ["name"], mapped("name"), mapped("site", "site", "LocationSite"))
    messages = await _plan_expecting_errors(write_config(tmp_path, rows, [racks]), tmp_path)
    findings = [text for text in messages if "UnresolvedReferenceError" in text]
    assert len(findings) == 2
    assert "no entry for LocationSite" in findings[0]
    assert "Add an entry for LocationSite" in findings[0]
    assert "in the source or in Infrahub" in findings[1]


@pytest.mark.rules("A48")
async def test_unique_id_matches_whole_and_rejects_collisions(tmp_path: Path) -> None:
    racks = entry("LocationRack", "racks", ["site", "name"], mapped("name"), mapped("site", "site", "LocationSite"))
    types = entry(
        "DcimDeviceType",
        "types",
        ["manufacturer", "name"],
        mapped("name"),
        mapped("manufacturer", "maker", "OrganizationManufacturer"),
    )
    manufacturers = entry("OrganizationManufacturer", "makers", ["name"], mapped("name"))
    devices = entry(
        "DcimDevice",
        "devices",
        ["name"],
        mapped("name"),
        mapped("location", "rack", "LocationRack"),
        mapped("device_type", "type", "DcimDeviceType"),
    )
    rows: Rows = {
        "sites": [{"id": 1, "name": "x__y"}, {"id": 2, "name": "x"}],
        "racks": [{"id": 1, "name": "z", "site": "x__y"}, {"id": 2, "name": "r__1", "site": "x"}],
        "makers": [{"id": 1, "name": "m"}],
        "types": [{"id": 1, "name": "t", "maker": "m"}],
        "devices": [
            {"id": 1, "name": "d1", "rack": "x__y__z", "type": "m__t"},
            {"id": 2, "name": "d2", "rack": "x__r__1", "type": "m__t"},
        ],
    }
    mapping = [SITES, racks, manufacturers, types, devices]
    planned = await _plan(write_config(tmp_path, rows, mapping), tmp_path)
    location = next(item for item in planned["DcimDevice", "d1"].relationships or [] if item.field == "location")
    assert location.peers == [{"name": "z", "site": {"identity": {"name": "x__y"}, "peer_kind": "LocationSite"}}]

    rows["racks"].append({"id": 3, "name": "y__z", "site": "x"})
    findings = await _plan_expecting_errors(write_config(tmp_path / "clash", rows, mapping), tmp_path / "clash")
    assert len(findings) == 1
    assert "'x__y__z'" in findings[0]


async def test_source_keys_1_and_true_are_distinct(tmp_path: Path) -> None:
    rows: Rows = {
        "sites": [{"id": 1, "name": "one"}, {"id": True, "name": "true"}, {"id": "a", "name": "text"}],
        "groups": [{"id": n, "name": f"g{n}", "scope": {"id": key}} for n, key in enumerate([1, True, "a"])],
    }
    groups = entry("IpamVLANGroup", "groups", ["name"], mapped("name"), mapped("scope", "scope", "LocationSite"))
    planned = await _plan(write_config(tmp_path, rows, [SITES, groups]), tmp_path)
    scopes = [(planned["IpamVLANGroup", f"g{n}"].relationships or [])[0].peers[0]["name"] for n in range(3)]
    assert scopes == ["one", "true", "text"]


@pytest.mark.rules("A21", "A32")
async def test_peer_lists_are_sorted_and_deduplicated(tmp_path: Path) -> None:
    tags = entry("BuiltinTag", "tags", ["name"], mapped("name"))
    sites = entry("LocationSite", "sites", ["name"], mapped("name"), mapped("tags", "tags", "BuiltinTag"))
    rows: Rows = {
        "tags": [{"id": 1, "name": "b"}, {"id": 2, "name": "a"}],
        "sites": [
            {"id": 1, "name": "s1", "tags": [{"id": 1}, {"id": 2}, {"id": 1}]},
            {"id": 2, "name": "s2", "tags": []},
            {"id": 3, "name": "s3"},
            {"id": 4, "name": "s4", "tags": None},
        ],
    }
    planned = await _plan(write_config(tmp_path, rows, [tags, sites]), tmp_path)
    peers = {name: planned["LocationSite", name].relationships for name in ("s1", "s2", "s3", "s4")}
    assert (peers["s1"] or [])[0].peers == [{"name": "a"}, {"name": "b"}]
    assert [(item.cardinality, item.peer_kind, item.peers) for item in peers["s2"] or []] == [
        ("many", "BuiltinTag", [])
    ]
    assert peers["s3"] is None
    assert peers["s4"] is None


@pytest.mark.parametrize("value", [5.5, True, {"name": "s1"}, {"id": ""}, [{"id": 1}, {"id": 2}]])
async def test_malformed_reference_is_row_error(tmp_path: Path, value: Any) -> None:
    groups = entry("IpamVLANGroup", "groups", ["name"], mapped("name"), mapped("scope", "scope", "LocationSite"))
    rows: Rows = {"sites": [{"id": 1, "name": "s1"}], "groups": [{"id": 1, "name": "g", "scope": value}]}
    findings = await _plan_expecting_errors(write_config(tmp_path, rows, [SITES, groups]), tmp_path)
    assert len(findings) == 1
    assert "InvalidRowError" in findings[0]
    assert "scope" in findings[0]


@pytest.mark.rules("A52")
async def test_static_peer_at_destination_is_not_deleted(tmp_path: Path) -> None:
    prefixes = entry(
        "IpamPrefix",
        "prefixes",
        ["prefix", "ip_namespace"],
        mapped("prefix"),
        {"name": "ip_namespace", "static": "default", "reference": "IpamNamespace"},
    )
    namespaces = entry("IpamNamespace", "vrfs", ["name"], mapped("name"))
    rows: Rows = {"prefixes": [{"id": 1, "prefix": "10.0.0.0/8"}], "vrfs": []}
    run = await plan(
        write_config(tmp_path, rows, [namespaces, prefixes]), FakeDestination(namespaces=["default", "old"]), tmp_path
    )
    assert run.counts == {"create": 1, "update": 0, "remove": 1, "skip": 0, "none": 1}
    assert [op.identity for op in operations(run) if op.action == "delete"] == [{"name": "old"}]
    unmapped = await plan(write_config(tmp_path / "u", rows, [prefixes]), FakeDestination(), tmp_path / "u")
    assert unmapped.counts["create"] == 1
    with pytest.raises(PlanRefusedError) as caught:
        await plan(write_config(tmp_path / "n", rows, [prefixes]), FakeDestination(namespaces=[]), tmp_path / "n")
    findings = [str(finding) for finding in list_occurrences(caught.value.findings)]
    assert "in Infrahub" in findings[0]


@pytest.mark.rules("G11")
async def test_circular_identity_is_rejected(tmp_path: Path) -> None:
    groups = entry(
        "OrganizationTenantGroup",
        "groups",
        ["name", "parent_group"],
        mapped("name"),
        mapped("parent_group", "parent", "OrganizationTenantGroup"),
    )
    by_key = {"groups": [{"id": 1, "name": "a", "parent": {"id": 2}}, {"id": 2, "name": "b", "parent": {"id": 1}}]}
    findings = await _plan_expecting_errors(write_config(tmp_path, by_key, [groups]), tmp_path)
    assert ["depends on itself" in text for text in findings] == [True, True]
    by_text = {"groups": [{"id": 1, "name": "a", "parent": "nobody"}]}
    findings = await _plan_expecting_errors(write_config(tmp_path / "t", by_text, [groups]), tmp_path / "t")
    (finding,) = findings
    assert "UnresolvedReferenceError" in finding


async def test_last_of_repeated_field_wins_with_warning(tmp_path: Path) -> None:
    fields = (mapped("name"), mapped("site", "old", "IpamVLANGroup"), mapped("site", "new", "LocationSite"))
    rows: Rows = {"sites": [{"name": "s1"}], "racks": [{"name": "r1", "old": "missing", "new": "s1"}]}
    loaded = write_config(tmp_path, rows, [SITES, entry("LocationRack", "racks", ["site", "name"], *fields)])
    assert "lists the field 'site' more than once" in loaded.warnings[0]
    assert (await _plan(loaded, tmp_path))["LocationRack", "r1"].identity["site"]["identity"] == {"name": "s1"}


async def test_peers_are_found_at_destination_and_not_deleted(tmp_path: Path) -> None:
    destination = FakeDestination()
    destination.add("LocationSite", name="s1")
    for name in ("theirs", "unused"):
        destination.add("BuiltinTag", name=name)
    fields = (mapped("name"), mapped("site", reference="LocationSite"), mapped("tags", reference="BuiltinTag"))
    mapping = [
        entry("BuiltinTag", "tags", ["name"], mapped("name")),
        entry("LocationRack", "racks", ["site", "name"], *fields),
    ]
    rows: Rows = {"tags": [{"name": "ours"}], "racks": [{"name": "r1", "site": "s1", "tags": ["ours", "theirs"]}]}
    loaded = write_config(tmp_path, rows, mapping)
    destination.apply(operations(await plan(loaded, destination, tmp_path)))
    assert len(destination.named("LocationRack", name="r1").many["tags"]) == 2
    remaining = operations(await plan(loaded, destination, tmp_path))
    assert [(item.action, item.identity) for item in remaining] == [("delete", {"name": "unused"})]


async def test_parent_of_destination_peer_is_not_deleted(tmp_path: Path) -> None:
    destination = FakeDestination()
    rack = destination.add("LocationRack", name="r1", site=destination.add("LocationSite", name="s1"))
    destination.add("DcimDevice", name="d1", location=rack)
    devices = entry("DcimDevice", "devices", ["name"], mapped("name"), mapped("location", reference="LocationHosting"))
    rows: Rows = {"sites": [], "devices": [{"name": "d1", "location": "s1__r1"}]}
    assert operations(await plan(write_config(tmp_path, rows, [SITES, devices]), destination, tmp_path)) == ()


async def test_generic_peer_is_ambiguous_at_destination_unless_source_has_it(tmp_path: Path) -> None:
    destination = FakeDestination()
    destination.add("IpamVLANGroup", name="same")
    destination.add("LocationSite", name="same")
    vlans = _make_vlan_entry(reference="IpamVLANDomain", path="group")
    rows: Rows = {"sites": [{"name": "same"}], "vlans": [{"vid": 10, "name": "a", "group": "same"}]}
    with pytest.raises(PlanRefusedError, match="is ambiguous"):
        await plan(write_config(tmp_path, rows, [vlans]), destination, tmp_path)
    (create,) = operations(await plan(write_config(tmp_path, rows, [vlans, SITES]), destination, tmp_path))
    assert create.identity["vlan_group"]["peer_kind"] == "LocationSite"
