"""A declared precedence is resolved against the schema."""

import tomllib

import pytest

from ledger.core.errors import ConfigurationError
from ledger.core.schema import Attribute, DestinationSchema, Kind, Relationship
from ledger.events.bodies.policy import Precedence
from ledger.ownership.precedence import format_precedence_lines, resolve_precedence


def build_kind(name: str, *links: Relationship) -> Kind:
    attributes = {"serial": Attribute("serial", "Text")}
    return Kind(name, attributes=attributes, relationships={link.name: link for link in links})


KINDS = [
    Kind("Asset", is_node=False, used_by=("Device", "Rack")),
    build_kind(
        "Rack", Relationship("devices", "Device", "many", identifier="r"), Relationship("peers", "Rack", "many")
    ),
    build_kind(
        "Device", Relationship("rack", "Rack", "one", identifier="r"), Relationship("ip", "Ip", "one", identifier="i")
    ),
    build_kind("Ip", Relationship("device", "Device", "one", identifier="i")),
]
SCHEMA = DestinationSchema({kind.kind: kind for kind in KINDS})


def test_generics_and_other_ends_are_resolved() -> None:
    declared = Precedence(kinds={"Asset": ["a"], "Rack": ["b"]}, fields={"Rack.devices": ["c"]})
    resolved = resolve_precedence(declared, SCHEMA)
    assert resolved.kinds == {"Device": ["a"], "Rack": ["b"]}
    assert resolved.fields == {"Device.rack": ["c"], "Device.ip": ["a"], "Ip.device": ["a"]}
    assert resolve_precedence(resolved, SCHEMA) == resolved


@pytest.mark.parametrize(
    "declared",
    [
        Precedence(kinds={"Bond": ["b"]}, fields={"Port.address": ["a"]}),
        Precedence(kinds={"Interface": ["b"], "Port": ["a"]}),
    ],
)
def test_most_specific_entry_decides_all_ends_of_a_one_to_one_link(declared: Precedence) -> None:
    address = Relationship("address", "Ip", "one", identifier="i")
    kinds = [
        Kind("Interface", is_node=False, used_by=("Bond", "Port")),
        build_kind("Bond", address),
        build_kind("Port", address),
        build_kind("Ip", Relationship("interface", "Interface", "one", identifier="i")),
    ]
    schema = DestinationSchema({kind.kind: kind for kind in kinds})
    resolved = resolve_precedence(declared, schema)
    assert resolved.fields == {"Bond.address": ["a"], "Ip.interface": ["a"], "Port.address": ["a"]}
    assert resolve_precedence(resolved, schema) == resolved


@pytest.mark.parametrize(
    ("field", "message"),
    [
        ("Devise.serial", "did you mean Device"),
        ("Device.seriall", "did you mean serial"),
        ("serial", "Kind.field"),
        ("Rack.peers", "has no owner"),
    ],
)
def test_entry_without_effect_is_an_error(field: str, message: str) -> None:
    with pytest.raises(ConfigurationError, match=message):
        resolve_precedence(Precedence(fields={field: ["a"]}), SCHEMA)


def test_line_that_prefers_a_source_keeps_earlier_decisions() -> None:
    recorded = Precedence(sources=["c", "b"], kinds={"Device": ["b"], "Rack": ["z"]}, fields={"Device.serial": ["a"]})
    line = format_precedence_lines(recorded, "Device", "serial", ["sheet"])["sheet"]
    loaded = resolve_precedence(Precedence.model_validate(tomllib.loads(line)), SCHEMA)
    assert loaded.fields == {"Device.serial": ["a", "b", "c", "sheet"]}
