"""Mapping of rows as NetBox and Nautobot return them."""

from pathlib import Path

import pytest

from producers.errors import PlanRefusedError
from producers.sources.object_types import is_same_type
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import entry, mapped, operations, plan, write_config
from tests.support.servers.rest_source import load_recording


@pytest.mark.parametrize(
    ("endpoint", "omitted"), [("places", "scope_type"), ("dcim.sites", "url"), ("sites", "url"), ("dcim.sites", "")]
)
async def test_region_is_not_mistaken_for_the_site_with_its_id(tmp_path: Path, endpoint: str, omitted: str) -> None:
    recording = load_recording("netbox")
    sites, groups = recording["dcim.sites"], recording["ipam.vlan-groups"]
    for row in (*sites, *groups, *(group["scope"] for group in groups)):
        row.pop(omitted, None)
    mapping = [
        entry("LocationSite", endpoint, ["name"], mapped("name")),
        entry("IpamVLANGroup", "groups", ["name"], mapped("name"), mapped("scope", reference="LocationSite")),
    ]
    with pytest.raises(PlanRefusedError) as caught:
        await plan(write_config(tmp_path, {endpoint: sites, "groups": groups}, mapping), FakeDestination(), tmp_path)
    (finding,) = caught.value.findings
    assert "Regional" in finding.message
    assert "scope '1' of type dcim.region" in finding.message


@pytest.mark.parametrize(
    ("content_type", "endpoint", "same"),
    [
        ("ipam.ipaddress", "ipam.ip_addresses", True),
        ("virtualization.vminterface", "virtualization.interfaces", True),
        ("virtualization.vminterface", "dcim.interfaces", False),
        ("dcim.interface", "virtualization.interfaces", False),
        ("dcim.sitegroup", "dcim.sites", False),
    ],
)
def test_content_type_matches_its_endpoint_only(content_type: str, endpoint: str, same: bool) -> None:
    assert is_same_type(content_type, endpoint) is same


async def test_whole_float_is_an_integer_and_a_fraction_is_refused(tmp_path: Path) -> None:
    mapping = [entry("IpamASN", "asns", ["asn"], mapped("asn"))]
    loaded = write_config(tmp_path, {"asns": [{"asn": 4.0}, {"asn": 4.5}, {"asn": 1e17}]}, mapping)
    run = await plan(loaded, FakeDestination(), tmp_path, continue_on_error=True)
    assert [repr(operation.identity["asn"]) for operation in operations(run)] == ["4"]
    assert run.counts["skip"] == 2


async def test_entry_with_only_static_fields_makes_one_object(tmp_path: Path) -> None:
    mapping = [entry("LocationSite", "dcim.racks", ["name"], {"name": "name", "static": "unknown"})]
    run = await plan(write_config(tmp_path, load_recording("netbox"), mapping), FakeDestination(), tmp_path)
    assert [operation.identity for operation in operations(run)] == [{"name": "unknown"}]
