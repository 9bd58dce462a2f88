"""Validation of hand-built operations on two real inventories."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator
from typing import Any

import pytest

from ledger.plan.collisions import CollisionIndex
from ledger.plan.model import PlannedOperation
from ledger.plan.validate import validate_operations
from ledger.plan.values import check_value, normal_form
from tests.support.plans.validation import DATA, create, pair, real_schema, ref

SCHEMA = real_schema()
LIBRARY = "devicetype-library/day1"
NETBOX = "netbox-demo-data/day1"


def rows(inventory: str, endpoint: str) -> Iterator[dict[str, Any]]:
    with (DATA / inventory / f"{endpoint}.jsonl").open(encoding="utf-8") as file:
        for text in file:
            yield json.loads(text)


def device_type(row: dict[str, Any]) -> dict[str, Any]:
    return {"manufacturer": pair("OrganizationManufacturer", name=row["manufacturer"]["name"]), "name": row["model"]}


def template(row: dict[str, Any], types: dict[str, dict[str, Any]]) -> PlannedOperation:
    peer = types[row["device_type"]["id"]]
    identity = {"device_type": {"identity": peer, "peer_kind": "DcimDeviceType"}, "name": row["name"]}
    payload = {"port_type": row["type"]["value"]} | {
        name: row[name] for name in ("mgmt_only", "label", "description") if name in row
    }
    planned: PlannedOperation = create(
        "DcimInterfaceTemplate", identity, payload, ref("device_type", "DcimDeviceType", peer)
    )
    return planned


@pytest.mark.rules("P59", "P61", "C52")
@pytest.mark.slow
def test_interface_templates_without_hfid_are_valid() -> None:
    types = {row["id"]: device_type(row) for row in rows(LIBRARY, "dcim.device-types")}
    operations = [template(row, types) for row in rows(LIBRARY, "dcim.interface-templates")]
    assert len(operations) == 13_233
    assert validate_operations(operations, SCHEMA) == []


@pytest.mark.rules("G11")
def test_tenants_without_customer_id_are_reported() -> None:
    operations = [
        create(
            "OrganizationTenant", {"name": row["name"]}, {"customer_id": (row["custom_fields"] or {}).get("cust_id")}
        )
        for row in rows(NETBOX, "tenancy.tenants")
    ]
    results = validate_operations(operations, SCHEMA)
    first, second = sorted(finding.checked for finding in results)
    assert "Jimbob's Banking & Trust" in first
    assert "NC State University" in second
    assert all("customer_id" in finding.checked for finding in results)


@pytest.mark.rules("G11")
def test_fractional_heights_are_refused_and_zero_heights_are_not() -> None:
    height = SCHEMA.kinds["DcimDeviceType"].attributes["height"]
    results = Counter(
        bool(check_value(height, normal_form(height, value, kind="DcimDeviceType")))
        for row in rows(LIBRARY, "dcim.device-types")
        if isinstance(value := row["u_height"], (int, float)) and not (value and float(value).is_integer())
    )
    assert results == {True: 2, False: 389}


def create_device_type(identity: dict[str, Any], **extra: Any) -> Any:
    maker = identity["manufacturer"]["identity"]
    return create("DcimDeviceType", identity, extra, ref("manufacturer", "OrganizationManufacturer", maker))


@pytest.mark.rules("P40", "P44", "P57")
def test_device_types_identified_by_name_alone_are_not_keyed() -> None:
    sold_by = [row["manufacturer"] for row in rows(LIBRARY, "dcim.device-types") if row["model"] == "MPUIQ-VMCHS"]
    assert sorted(maker["name"] for maker in sold_by) == ["Avocent", "Vertiv"]
    by_name = create(
        "DcimDeviceType",
        {"name": "MPUIQ-VMCHS"},
        {},
        ref("manufacturer", "OrganizationManufacturer", {"name": "Avocent"}),
    )
    (finding,) = validate_operations([by_name], SCHEMA)
    assert finding.code == "UnkeyedCreateRefusedError"
    assert "manufacturer__name__value is not in the identity" in finding.found


@pytest.mark.rules("P61")
def test_similar_device_types_across_sources_warn() -> None:
    existing = [device_type(row) for row in rows(NETBOX, "dcim.device-types")]
    index = CollisionIndex(SCHEMA)
    for identity in existing:
        peers = {"manufacturer": identity["manufacturer"]}
        index.add("DcimDeviceType", identity, {"name": identity["name"]}, peers, "destination")
    for row in rows(LIBRARY, "dcim.device-types"):
        if device_type(row) not in existing:
            index.add_operation(create_device_type(device_type(row)))
    assert index.find_collisions() == []
    (warning,) = [text for text in index.find_near_misses() if "Flex" in text]
    assert "Flex System'" in warning
    assert "Flex system'" in warning


@pytest.mark.rules("H31", "H32")
def test_absent_value_equals_default() -> None:
    attributes = SCHEMA.kinds["DcimInterfaceTemplate"].attributes
    defaults = [attribute for attribute in attributes.values() if attribute.default is not None]
    assert defaults
    for attribute in defaults:
        assert normal_form(attribute, None, kind="DcimInterfaceTemplate") == attribute.default
