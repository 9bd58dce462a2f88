"""Detection of objects with the same key at the destination."""

from typing import Any

import pytest

from ledger.core.schema import Attribute, Relationship
from ledger.plan.collisions import CollisionIndex
from tests.support.plans.validation import create, kind, operation, pair, real_schema, ref, schema, update

NAME = Attribute(name="name", kind="Text")
SITE = Relationship(name="site", peer="LocationSite", cardinality="one")
RACK = kind("LocationRack", hfid=["name__value"], attributes=[NAME], relationships=[SITE])
PORT = kind(
    "DcimPort",
    hfid=["device__name__value", "name__value"],
    unique=[["device", "name__value"]],
    attributes=[NAME],
    relationships=[Relationship(name="device", peer="DcimDevice", cardinality="one")],
)
SERIAL = Attribute(name="serial", kind="Text", unique=True)
PARTY = kind("Party", is_node=False, unique=[["serial__value"]], attributes=[SERIAL])
TENANT = kind("Tenant", hfid=["name__value"], attributes=[NAME, SERIAL], inherit_from=("Party",))
PROVIDER = kind("Provider", hfid=["name__value"], attributes=[NAME, SERIAL], inherit_from=("Party", "Unknown"))
HOST = kind("Host", hfid=["address__value"], attributes=[Attribute(name="address", kind="IPHost")])
SCHEMA = schema(RACK, PORT, PARTY, TENANT, PROVIDER, HOST)


def index(*operations: Any) -> CollisionIndex:
    objects = CollisionIndex(SCHEMA)
    for planned in operations:
        objects.add_operation(planned)
    return objects


def rack(action: Any, name: str, site: str) -> Any:
    identity = {"name": name, "site": pair("LocationSite", name=site)}
    return operation(action, "LocationRack", identity, {}, [ref("site", "LocationSite", {"name": site})])


@pytest.mark.rules("P61", "P56", "G5")
def test_creates_with_same_hfid_collide() -> None:
    (error,) = index(rack("create", "R1", "A"), rack("create", "R1", "B"), rack("create", "R2", "A")).find_collisions()
    assert "LocationRack 'A / R1'" in error.found
    assert "LocationRack 'B / R1'" in error.found
    assert "not part of the key: site" in error.found
    assert "human-friendly id (name__value) of LocationRack" in error.expected
    assert "R2" not in error.found


@pytest.mark.rules("P61", "P62")
@pytest.mark.parametrize("origin", ["update", "unchanged", "destination"])
def test_create_collides_with_existing_object(origin: Any) -> None:
    objects = index(rack("create", "R1", "B"))
    objects.add(
        "LocationRack",
        {"name": "R1", "site": pair("LocationSite", name="A")},
        {"name": "R1"},
        {"site": pair("LocationSite", name="A")},
        origin,
    )
    assert len(objects.find_collisions()) == 1


@pytest.mark.rules("P62")
def test_updates_do_not_collide() -> None:
    assert index(rack("update", "R1", "A"), rack("update", "R1", "B")).find_collisions() == []


@pytest.mark.rules("P61")
def test_update_is_compared_by_new_values() -> None:
    renamed = update("Tenant", {"name": "old"}, {"serial": "s1"})
    assert len(index(create("Tenant", {"name": "new"}, {"serial": "s1"}), renamed).find_collisions()) == 1
    untouched = update("Tenant", {"name": "old"}, {})
    assert index(create("Tenant", {"name": "new"}, {"serial": "s1"}), untouched).find_collisions() == []


@pytest.mark.rules("P61", "C35")
def test_create_collides_with_recorded_delete() -> None:
    (error,) = index(rack("create", "R1", "B"), operation("delete", "LocationRack", {"name": "R1"})).find_collisions()
    assert "LocationRack 'R1' [only in Infrahub]" in error.found
    assert len(
        index(port({"name": "sw1"}), operation("delete", "DcimPort", port({"name": "sw1"}).identity)).find_collisions()
    )
    assert index(rack("create", "R1", "A"), operation("delete", "LocationRack", {"name": "R2"})).find_collisions() == []


@pytest.mark.rules("P61")
def test_inherited_constraint_spans_kinds() -> None:
    tenant = create("Tenant", {"name": "a"}, {"serial": "s1"})
    provider = create("Provider", {"name": "b"}, {"serial": "s1"})
    (error,) = index(tenant, provider).find_collisions()
    assert "uniqueness rule (serial__value) of Party" in error.expected
    assert "not part of the key: name" in error.found
    same_name = index(
        create("Tenant", {"name": "a"}, {"serial": "1"}), create("Provider", {"name": "a"}, {"serial": "2"})
    )
    assert same_name.find_collisions() == []


@pytest.mark.rules("P61")
def test_can_collide_covers_kinds_sharing_a_rule() -> None:
    reached = index(create("Tenant", {"name": "a"}, {"serial": "s1"}), rack("update", "R1", "A"))
    assert [name for name in (*SCHEMA.kinds, "Unheard") if reached.can_collide(name)] == ["Tenant", "Provider"]
    assert not any(map(index(rack("update", "R1", "A")).can_collide, SCHEMA.kinds))


@pytest.mark.rules("P61")
def test_two_nulls_in_unique_attribute_collide() -> None:
    both_null = index(create("Tenant", {"name": "a"}), create("Tenant", {"name": "b"}, {"serial": None}))
    (error,) = both_null.find_collisions()
    assert "the same key (null counts as a value)" in error.found
    assert index(create("Tenant", {"name": "a"})).find_collisions() == []


def test_rule_is_skipped_for_unknown_value() -> None:
    objects = index(create("Tenant", {"name": "a"}))
    objects.add("Tenant", {"name": "b"}, {"name": "b"}, {}, "destination")
    assert objects.find_collisions() == []
    objects.add("Tenant", {"name": "c"}, {"name": "c", "serial": None}, {}, "destination")
    assert len(objects.find_collisions()) == 1


@pytest.mark.rules("P61")
def test_values_are_compared_in_the_destinations_normal_form() -> None:
    assert (
        len(
            index(create("Host", {"address": "10.0.0.1"}), create("Host", {"address": "10.0.0.1/32"})).find_collisions()
        )
        == 1
    )
    assert (
        index(create("Host", {"address": "10.0.0.1/24"}), create("Host", {"address": "10.0.0.1"})).find_collisions()
        == []
    )


@pytest.mark.rules("P61")
def test_values_are_compared_by_type_not_by_python_equality() -> None:
    assert (
        index(
            *(create("Tenant", {"name": value}, {"serial": f"{value!r}"}) for value in (1, 1.0, True, "1"))
        ).find_collisions()
        == []
    )


def port(device: dict[str, Any], name: str = "eth0") -> Any:
    identity = {"device": pair("DcimDevice", **device), "name": name}
    return create("DcimPort", identity, {}, ref("device", "DcimDevice", device))


@pytest.mark.rules("P61")
def test_crossing_parts_are_compared_by_the_peers_identity() -> None:
    objects = index(port({"name": "sw1"}), port({"name": "sw2"}))
    assert objects.find_collisions() == []
    one_rule = index(port({"name": "sw1"}), port({"name": "sw1"}, "eth1"))
    one_rule.add("DcimPort", {"id": 2}, {"name": "eth0"}, {"device": pair("DcimDevice", name="sw1")}, "destination")
    (error,) = one_rule.find_collisions()  # human-friendly id and constraint are one rule, reported once
    assert error.expected.count("device") == 1


def test_similar_peers_do_not_collide() -> None:
    objects = index(port({"name": "sw1", "site": "A"}), port({"name": "sw1", "site": "B"}))
    assert objects.find_collisions() == []


def test_rule_is_skipped_without_peer() -> None:
    objects = index(port({"name": "sw1"}))
    objects.add("DcimPort", {"name": "eth0"}, {"name": "eth0"}, {"device": None}, "destination")
    objects.add("DcimPort", {"name": "eth0"}, {"name": "eth0"}, {}, "destination")
    assert objects.find_collisions() == []


def test_unknown_kind_is_ignored() -> None:
    assert index(create("Nope", {"name": "a"}), create("Nope", {"name": "b"})).find_collisions() == []


@pytest.mark.rules("A48")
@pytest.mark.parametrize(
    ("one", "other"),
    [
        (("x__y", "z"), ("x", "y__z")),
        (("a", None), ("a", "None")),
        (("a", 1), ("a", "1")),
        (("a", "b"), ("b", "a")),
        ((1, 23), (12, 3)),
    ],
)
def test_joined_texts_never_collide(one: tuple[Any, Any], other: tuple[Any, Any]) -> None:
    first, second = Attribute(name="first", kind="Any"), Attribute(name="second", kind="Any")
    keyed = kind("Pair", unique=[["first__value", "second__value"]], attributes=[first, second])
    objects = CollisionIndex(schema(keyed))
    for values in (one, other):
        objects.add_operation(create("Pair", dict(zip(("first", "second"), values, strict=True))))
    assert objects.find_collisions() == []


@pytest.mark.rules("H23", "H25")
def test_errors_ignore_input_order() -> None:
    operations = [rack("create", name, site) for name in ("R1", "R2") for site in ("B", "A", "C")]
    forward, backward = index(*operations).find_collisions(), index(*reversed(operations)).find_collisions()
    assert [str(error) for error in forward] == [str(error) for error in backward]
    assert len(forward) == 2


@pytest.mark.rules("G11")
def test_long_collision_list_is_truncated() -> None:
    (error,) = index(*(rack("create", "Data", f"s{number:02}") for number in range(24))).find_collisions()
    assert "24 objects" in error.checked
    assert "and 21 more" in error.found


@pytest.mark.rules("G12")
def test_secret_in_an_identity_is_not_shown() -> None:
    keyed = kind("X", hfid=["name__value"], attributes=[NAME, Attribute(name="pin", kind="HashedPassword")])
    objects = CollisionIndex(schema(keyed))
    objects.add_operation(create("X", {"name": "a", "pin": "1234"}))
    objects.add_operation(create("X", {"name": "a", "pin": "5678"}))
    (error,) = objects.find_collisions()
    assert "1234" not in str(error)
    assert "(sensitive)" in str(error)


def test_keys_that_only_look_alike_do_not_collide() -> None:
    lower = create("Tenant", {"name": "Flex system"}, {"serial": "1"})
    upper = create("Tenant", {"name": "Flex System"}, {"serial": "2"})
    assert index(lower, upper).find_collisions() == []


@pytest.mark.rules("P61")
def test_same_device_name_at_three_sites_collides() -> None:
    objects = CollisionIndex(real_schema())
    for site in ("ncsu-117", "ncsu-118", "ncsu-128"):
        identity = {"location": pair("LocationSite", name=site), "name": "PP:MDF"}
        objects.add_operation(create("DcimDevice", identity, {}, ref("location", "LocationSite", {"name": site})))
    (error,) = objects.find_collisions()
    assert "3 objects of DcimDevice" in error.checked
    assert "not part of the key: location" in error.found


@pytest.mark.slow
def test_index_handles_25_000_objects() -> None:
    objects = CollisionIndex(real_schema())
    operations = [
        create(
            "InterfacePhysical",
            {"device": pair("DcimDevice", name=f"sw{number % 300}"), "name": f"eth{number}"},
            {},
            ref("device", "DcimDevice", {"name": f"sw{number % 300}"}),
        )
        for number in range(25_000)
    ]
    for planned in operations:
        objects.add_operation(planned)
    assert objects.find_collisions() == []
