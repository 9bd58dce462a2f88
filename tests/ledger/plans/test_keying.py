"""Key coverage and key values of creates."""

from typing import Any

import pytest

from ledger.core.schema import Attribute, Relationship
from ledger.plan.errors import UnaccountedIdentityComponentError, UnkeyedCreateRefusedError
from ledger.plan.keys import check_create_key, check_key_coverage, check_key_values, is_usable
from tests.support.plans.validation import create, kind, operation, pair, real_schema, ref, schema, update

NAME = Attribute(name="name", kind="Text", optional=False)
ADDRESS = Attribute(name="address", kind="IPHost", optional=False)
NAMESPACE = Relationship(name="ip_namespace", peer="IpamNamespace", cardinality="one")

SITE = kind("LocationSite", hfid=["name__value"], attributes=[NAME, Attribute(name="region", kind="Text")])
IP = kind(
    "IpamIPAddress",
    hfid=["address__value", "ip_namespace__name__value"],
    unique=[["ip_namespace", "address__value"]],
    attributes=[ADDRESS],
    relationships=[NAMESPACE],
)
VLAN = kind(
    "IpamVLAN",
    unique=[["vlan_group", "vlan_id__value"], ["serial__value"]],
    attributes=[Attribute(name="vlan_id", kind="Number"), Attribute(name="serial", kind="Text"), NAME],
    relationships=[Relationship(name="vlan_group", peer="IpamVLANGroup", cardinality="one")],
)
CABLE = kind("DcimCable", attributes=[Attribute(name="label", kind="Text")])

DEFAULT = {"name": "default"}


def address(namespace: Any = DEFAULT, value: Any = "10.0.0.1/32", **extra: Any) -> Any:
    """Return a create of an IP address with a complete key."""
    identity = {"address": value, "ip_namespace": pair("IpamNamespace", **namespace)}
    return create("IpamIPAddress", identity, extra, ref("ip_namespace", "IpamNamespace", namespace))


def check_key(planned: Any, definition: Any) -> None:
    check_key_coverage(planned, schema(definition))
    check_key_values(planned, schema(definition))


@pytest.mark.rules("P44", "P46", "P48", "A40", "A41")
def test_complete_key_passes() -> None:
    check_key(address(), IP)
    check_key(create("LocationSite", {"name": "dc1"}), SITE)


@pytest.mark.rules("P21", "P44", "P56", "P57", "A38", "A43", "G5")
def test_key_field_must_be_in_identity() -> None:
    planned = create(
        "IpamIPAddress", {"address": "10.0.0.1/32"}, {}, ref("ip_namespace", "IpamNamespace", {"name": "default"})
    )
    check_key_values(planned, schema(IP))  # The value is present, but not in the identity.
    with pytest.raises(UnkeyedCreateRefusedError) as caught:
        check_key_coverage(planned, schema(IP))
    assert "ip_namespace__name__value is not in the identity" in caught.value.found
    assert "IpamIPAddress" in caught.value.checked
    assert planned.operation_id in caught.value.checked


@pytest.mark.rules("P30", "P44")
def test_coverage_check_ignores_values() -> None:
    blank = address(namespace={"name": "   "})
    check_key_coverage(blank, schema(IP))
    with pytest.raises(UnaccountedIdentityComponentError):
        check_key_values(blank, schema(IP))


@pytest.mark.rules("P22", "P46", "P47", "P50", "G5", "A43")
@pytest.mark.parametrize(
    ("value", "word"),
    [
        (None, "is null"),
        ("", "is empty"),
        ("   ", "is blank"),
        ("\u00a0\t\n", "is blank"),
        ([], "is empty"),
        ({}, "is empty"),
        ({"from_pool": {"id": "p"}}, "comes from a pool"),
    ],
)
def test_unusable_key_value_is_rejected(value: Any, word: str) -> None:
    with pytest.raises(UnaccountedIdentityComponentError) as caught:
        check_key_values(create("LocationSite", {"name": value}), schema(SITE))
    assert f"name__value {word}" in caught.value.found
    assert "LocationSite" in caught.value.checked


@pytest.mark.rules("P47")
@pytest.mark.parametrize("value", [0, False, 0.0, "0", "x", "\u200b", "NULL"])
def test_zero_and_false_and_a_zero_width_character_are_usable(value: Any) -> None:
    assert is_usable(value)
    check_key_values(create("LocationSite", {"name": value}), schema(SITE))


@pytest.mark.rules("P48", "P49", "P58", "A40")
@pytest.mark.parametrize("value", [None, "", "  ", {"from_pool": "x"}])
def test_crossing_component_takes_its_value_from_the_peers_own_identity(value: Any) -> None:
    with pytest.raises(UnaccountedIdentityComponentError) as caught:
        check_key_values(address(namespace={"name": value}), schema(IP))
    assert "ip_namespace__name__value" in caught.value.found


@pytest.mark.rules("P48", "P58")
def test_peer_identity_without_the_crossed_attribute_is_refused() -> None:
    with pytest.raises(UnaccountedIdentityComponentError, match="IpamNamespace has no name"):
        check_key_values(address(namespace={"label": "default"}), schema(IP))


@pytest.mark.rules("P48", "P50")
def test_all_missing_key_values_are_reported() -> None:
    planned = create("IpamIPAddress", {"address": "  "})
    with pytest.raises(UnaccountedIdentityComponentError) as caught:
        check_key_values(planned, schema(IP))
    assert "address__value is blank" in caught.value.found
    assert "ip_namespace__name__value has no value" in caught.value.found


@pytest.mark.rules("P48")
def test_crossing_component_given_as_many_peers_is_refused() -> None:
    planned = create(
        "IpamIPAddress",
        {"address": "10.0.0.1/32", "ip_namespace": [pair("IpamNamespace", name="default")]},
        {},
        ref("ip_namespace", "IpamNamespace", {"name": "default"}, many=True),
    )
    with pytest.raises(UnaccountedIdentityComponentError, match="given as many"):
        check_key_values(planned, schema(IP))


@pytest.mark.rules("P31", "P34", "P41", "P53", "P54", "A44")
@pytest.mark.parametrize("definition", [IP, SITE, VLAN, CABLE])
def test_update_may_omit_or_blank_any_component(definition: Any) -> None:
    check_key(update(definition.kind, {"address": "  "}), definition)
    check_key(update(definition.kind, {"label": "x"}), definition)


def test_recorded_delete_is_not_checked() -> None:
    check_key(operation("delete", "DcimCable", {"label": ""}), CABLE)


@pytest.mark.rules("P45", "P59", "A42")
def test_kind_without_human_friendly_id_needs_one_covered_constraint() -> None:
    group = {"name": "g"}
    planned = create(
        "IpamVLAN",
        {"vlan_id": 0, "vlan_group": pair("IpamVLANGroup", **group)},
        {},
        ref("vlan_group", "IpamVLANGroup", group),
    )
    check_key(planned, VLAN)
    check_key(create("IpamVLAN", {"serial": "s1"}), VLAN)


@pytest.mark.rules("P45", "P60", "A42")
def test_partly_covered_constraint_is_rejected() -> None:
    with pytest.raises(UnkeyedCreateRefusedError) as caught:
        check_key_coverage(create("IpamVLAN", {"vlan_id": 10}), schema(VLAN))
    assert "vlan_group is not in the identity" in caught.value.found
    assert "serial__value is not in the identity" in caught.value.found


@pytest.mark.rules("P59", "P50")
def test_one_usable_constraint_is_enough() -> None:
    group = {"name": "g"}
    identity = {"vlan_id": None, "vlan_group": pair("IpamVLANGroup", **group)}
    with pytest.raises(UnaccountedIdentityComponentError, match="vlan_id__value is null"):
        check_key_values(create("IpamVLAN", identity, {}, ref("vlan_group", "IpamVLANGroup", group)), schema(VLAN))
    with_serial = identity | {"serial": "s1"}
    check_key_values(create("IpamVLAN", with_serial, {}, ref("vlan_group", "IpamVLANGroup", group)), schema(VLAN))


@pytest.mark.rules("P59")
def test_peer_in_constraint_needs_usable_value() -> None:
    group = {"name": " "}
    identity = {"vlan_id": 1, "vlan_group": pair("IpamVLANGroup", **group)}
    with pytest.raises(UnaccountedIdentityComponentError, match="without any usable value"):
        check_key_values(create("IpamVLAN", identity, {}, ref("vlan_group", "IpamVLANGroup", group)), schema(VLAN))


@pytest.mark.rules("P60", "A42")
def test_kind_with_neither_key_nor_constraint_is_refused() -> None:
    cable = real_schema().kinds["DcimCable"]
    for definition in (CABLE, cable):
        with pytest.raises(UnkeyedCreateRefusedError, match="create a duplicate"):
            check_key_coverage(create("DcimCable", {"label": "c1"}), schema(definition))


@pytest.mark.rules("P44", "P59", "G5")
@pytest.mark.parametrize(
    "attribute",
    [
        Attribute(name="name", kind="Text", read_only=True),
        Attribute(name="name", kind="NumberPool"),
        Attribute(name="other", kind="Text"),
    ],
)
def test_unwritable_key_field_is_rejected(attribute: Attribute) -> None:
    for keyed in (kind("X", hfid=["name__value"], attributes=[attribute]), kind("X", unique=[["name__value"]])):
        with pytest.raises(UnkeyedCreateRefusedError, match=r"name__value (is read-only|comes from a pool|is not in)"):
            check_key_coverage(create("X", {"name": "a"}), schema(keyed))


@pytest.mark.rules("P59")
@pytest.mark.parametrize(
    ("relationship", "word"),
    [
        (Relationship(name="site", peer="S", cardinality="one", read_only=True), "is read-only"),
        (Relationship(name="site", peer="S", cardinality="many"), "has many peers"),
    ],
)
def test_unsuitable_key_relationship_is_rejected(relationship: Relationship, word: str) -> None:
    keyed = kind("X", hfid=["site__name__value"], relationships=[relationship])
    planned = create("X", {"site": pair("S", name="a")}, {}, ref("site", "S", {"name": "a"}))
    with pytest.raises(UnkeyedCreateRefusedError, match=word):
        check_key_coverage(planned, schema(keyed))


@pytest.mark.rules("P40", "P43")
def test_key_is_read_from_the_destination_schema_not_from_the_identifiers() -> None:
    real = real_schema()
    crossing = {
        name
        for name, item in real.kinds.items()
        if item.is_node and any(path.relationship for path in item.human_friendly_id)
    }
    assert {"InterfacePhysical", "InterfaceVirtual", "InterfaceLag", "IpamPrefix", "IpamIPAddress"} <= crossing
    prefix = create(
        "IpamPrefix",
        {"prefix": "10.0.0.0/8", "vrf": pair("IpamVRF", name="v")},
        {},
        ref("vrf", "IpamVRF", {"name": "v"}),
    )
    with pytest.raises(UnkeyedCreateRefusedError, match="ip_namespace__name__value is not in the identity"):
        check_key_coverage(prefix, real)


@pytest.mark.rules("P56", "P63")
@pytest.mark.parametrize("name", ["", "   ", None])
def test_planning_refuses_an_unusable_value_as_an_unkeyed_create(name: Any) -> None:
    with pytest.raises(UnkeyedCreateRefusedError) as caught:
        check_create_key(address(namespace={"name": name}), schema(IP))
    assert isinstance(caught.value.__cause__, UnaccountedIdentityComponentError)
    assert caught.value.found == caught.value.__cause__.found


@pytest.mark.rules("P56")
def test_planning_accepts_complete_key() -> None:
    check_create_key(address(), schema(IP))


@pytest.mark.rules("G12")
def test_secret_key_value_is_masked() -> None:
    secret = kind("X", hfid=["code__value", "name__value"], attributes=[Attribute(name="code", kind="Password"), NAME])
    with pytest.raises(UnkeyedCreateRefusedError) as caught:
        check_key_coverage(create("X", {"code": "hunter2"}), schema(secret))
    assert "hunter2" not in str(caught.value)
    assert "(sensitive)" in str(caught.value)
