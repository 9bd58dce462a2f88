"""Validating a mapping against the destination schema."""

from dataclasses import replace
from pathlib import Path

import pytest

from ledger.core.schema import DestinationSchema, parse_key_path
from producers.errors import PlanRefusedError
from producers.planner.extract.mapping import compile_mapping
from tests.support.fakes.reader import FakeDestination, real_schema
from tests.support.plans.planning import entry, mapped, netbox, plan, write_config


def _with_attribute(kind: str, name: str, attribute_kind: str) -> DestinationSchema:
    schema = real_schema()
    kind_schema = schema.kinds[kind]
    attribute = replace(
        next(iter(kind_schema.attributes.values())), name=name, kind=attribute_kind, optional=True, unique=False
    )
    changed = replace(kind_schema, attributes={**kind_schema.attributes, name: attribute})
    return replace(schema, kinds={**schema.kinds, kind: changed})


@pytest.mark.rules("G11")
async def test_all_mapping_errors_are_reported_before_reading(tmp_path: Path) -> None:
    mapping = [
        entry("NoSuchKind", "a", ["name"], mapped("name")),
        entry("LocationHosting", "a", ["name"], mapped("name")),
        entry("BuiltinTags", "a", ["name"], mapped("name")),
        entry("BuiltinTag", "a", ["name"], mapped("descripton")),
        entry(
            "IpamPrefix",
            "a",
            ["prefix"],
            mapped("prefix", reference="BuiltinTag"),
            mapped("utilization"),
            mapped("parent", reference="IpamPrefix"),
            mapped("vrf"),
            mapped("site", reference="BuiltinTag"),
        ),
    ]
    destination = FakeDestination()
    with pytest.raises(PlanRefusedError) as caught:
        await plan(write_config(tmp_path, {}, mapping), destination, tmp_path)
    details = [(finding.checked, finding.found) for finding in caught.value.findings]
    assert details == [
        ("schema_mapping.0.name", "NoSuchKind: no such kind"),
        ("schema_mapping.1.name", "LocationHosting: a generic"),
        ("schema_mapping.2.name", "BuiltinTags (did you mean BuiltinTag?): no such kind"),
        (
            "schema_mapping.3 (BuiltinTag).descripton",
            "an unknown field: descripton (did you mean description?)",
        ),
        ("schema_mapping.3 (BuiltinTag).fields", "no field for the identifier name"),
        ("schema_mapping.4 (IpamPrefix).prefix", "reference BuiltinTag"),
        ("schema_mapping.4 (IpamPrefix).utilization", "a read-only field"),
        ("schema_mapping.4 (IpamPrefix).parent", "a read-only field"),
        ("schema_mapping.4 (IpamPrefix).vrf", "none"),
        ("schema_mapping.4 (IpamPrefix).site", "to BuiltinTag"),
    ]
    assert destination.requested == {}


@pytest.mark.rules("G12", "G11")
@pytest.mark.parametrize("attribute_kind", ["Password", "HashedPassword"])
async def test_mapping_to_password_attribute_is_rejected(tmp_path: Path, attribute_kind: str) -> None:
    schema = _with_attribute("BuiltinTag", "door_code", attribute_kind)
    mapping = [entry("BuiltinTag", "tags", ["name"], mapped("name"), mapped("door_code", "code"))]
    loaded = write_config(tmp_path, {"tags": [{"id": 1, "name": "t", "code": "4711"}]}, mapping)
    with pytest.raises(PlanRefusedError) as caught:
        await plan(loaded, FakeDestination(schema), tmp_path)
    assert [finding.code for finding in caught.value.findings] == ["SecretValueRefusedError"]
    run_dir = next(path for path in (tmp_path / "small").iterdir() if path.is_dir())
    assert all(b"4711" not in path.read_bytes() for path in run_dir.rglob("*") if path.is_file())


async def test_secret_attributes_are_not_read(tmp_path: Path) -> None:
    schema = _with_attribute("BuiltinTag", "door_code", "Password")
    kind_schema = schema.kinds["BuiltinTag"]
    constraint = (parse_key_path("door_code__value", kind_schema.relationships),)
    schema = replace(
        schema, kinds={**schema.kinds, "BuiltinTag": replace(kind_schema, uniqueness_constraints=(constraint,))}
    )
    config = write_config(tmp_path, {}, [entry("BuiltinTag", "tags", ["name"], mapped("name"))]).config
    assert compile_mapping(config, schema).select_fields("BuiltinTag").attributes == ("name",)


async def test_identifiers_come_from_the_first_entry_that_has_any(tmp_path: Path) -> None:
    mapping = [
        entry("BuiltinTag", "a", [], mapped("name")),
        entry("BuiltinTag", "b", ["name"], mapped("name")),
        entry("BuiltinTag", "c", ["description"], mapped("name"), mapped("description")),
    ]
    config = write_config(tmp_path, {}, mapping).config
    assert compile_mapping(config, real_schema()).kinds["BuiltinTag"].identifiers == ("name",)


async def test_identifiers_default_to_mapped_unique_attributes(tmp_path: Path) -> None:
    mapping = [entry("IpamRouteTarget", "a", [], mapped("name"), mapped("description"))]
    schema = real_schema()
    kind_schema = schema.kinds["IpamRouteTarget"]
    unique = replace(
        kind_schema, attributes={**kind_schema.attributes, "name": replace(kind_schema.attributes["name"], unique=True)}
    )
    schema = replace(schema, kinds={**schema.kinds, "IpamRouteTarget": unique})
    assert compile_mapping(write_config(tmp_path, {}, mapping).config, schema).kinds["IpamRouteTarget"].identifiers == (
        "name",
    )
    unkeyed = [entry("IpamRouteTarget", "a", [], mapped("description"))]
    with pytest.raises(PlanRefusedError, match="the identifiers of IpamRouteTarget"):
        compile_mapping(write_config(tmp_path, {}, unkeyed).config, schema)


@pytest.mark.rules("A49")
def test_reference_candidates_span_all_entries_of_kind() -> None:
    kinds = compile_mapping(netbox().config, real_schema()).kinds
    assert kinds["DcimDevice"].peer_kinds["location"] == ("LocationRack", "LocationSite")
    assert kinds["IpamVLAN"].peer_kinds["vlan_group"] == ("IpamVLANGroup", "LocationSite")
    assert kinds["IpamPrefix"].peer_kinds["ip_namespace"] == ("IpamNamespace",)


@pytest.mark.rules("P61")
def test_unmapped_key_fields_are_read(tmp_path: Path) -> None:
    config = write_config(tmp_path, {}, [entry("DcimDeviceType", "types", ["slug"], mapped("slug"))]).config
    mapping = compile_mapping(config, real_schema())
    selection = mapping.select_fields("DcimDeviceType")
    assert (selection.attributes, selection.one) == (("name", "slug"), ("manufacturer",))
    # Only the key is read for a kind that appears solely as a peer.
    assert mapping.select_fields("OrganizationManufacturer").attributes == ("name",)
