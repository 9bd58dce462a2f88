"""The IP namespace is part of the identity of every address and prefix."""

from pathlib import Path

import pytest

from producers.errors import PlanRefusedError
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import Rows, entry, mapped, operations, plan, write_config

ADDRESS = "192.0.2.0/24"
ADDRESSES = entry("IpamIPAddress", "rows", ["address"], mapped("address"))
BY_VRF = entry("IpamIPAddress", "rows", ["address", "vrf"], mapped("address"), mapped("vrf", reference="IpamVRF"))


@pytest.mark.parametrize(("kind", "field"), [("IpamIPAddress", "address"), ("IpamPrefix", "prefix")])
async def test_unmapped_namespace_is_the_default_one(tmp_path: Path, kind: str, field: str) -> None:
    destination = FakeDestination(namespaces=())
    destination.add("IpamNamespace", name="renamed", default=True)
    destination.add(kind, **{field: ADDRESS, "ip_namespace": destination.add("IpamNamespace", name="lab")})
    loaded = write_config(tmp_path, {"rows": [{field: ADDRESS}]}, [entry(kind, "rows", [field], mapped(field))])
    (create,) = operations(await plan(loaded, destination, tmp_path))
    assert (create.action, create.identity["ip_namespace"]["identity"]) == ("create", {"name": "renamed"})
    destination.apply([create])
    assert operations(await plan(loaded, destination, tmp_path)) == ()


async def test_mapped_namespace_distinguishes_rows(tmp_path: Path) -> None:
    mapping = {**ADDRESSES, "fields": [mapped("address"), mapped("ip_namespace", reference="IpamNamespace")]}
    rows: Rows = {"rows": [{"address": ADDRESS, "ip_namespace": name} for name in ("lab", None)]}
    run = await plan(write_config(tmp_path, rows, [mapping]), FakeDestination(namespaces=("default", "lab")), tmp_path)
    assert {item.identity["ip_namespace"]["identity"]["name"] for item in operations(run)} == {"default", "lab"}


async def test_vrf_among_identifiers_may_be_null(tmp_path: Path) -> None:
    destination = FakeDestination()
    destination.add("IpamVRF", name="blue")
    rows: Rows = {"rows": [{"address": ADDRESS, "vrf": None}, {"address": "192.0.2.3/24", "vrf": "blue"}]}
    loaded = write_config(tmp_path, rows, [BY_VRF])
    destination.apply(operations(await plan(loaded, destination, tmp_path)))
    assert (await plan(loaded, destination, tmp_path)).counts["none"] == 2


async def test_address_cannot_be_in_two_vrfs_of_one_namespace(tmp_path: Path) -> None:
    destination = FakeDestination()
    destination.add("IpamVRF", name="blue")
    rows: Rows = {"rows": [{"address": ADDRESS, "vrf": name} for name in ("blue", None)]}
    with pytest.raises(PlanRefusedError, match="cannot tell 2 IpamIPAddress objects apart"):
        await plan(write_config(tmp_path, rows, [BY_VRF]), destination, tmp_path)


@pytest.mark.parametrize("is_mapped", [True, False])
async def test_reference_without_namespace_means_the_default_one(tmp_path: Path, is_mapped: bool) -> None:
    destination = FakeDestination(namespaces=("default", "lab"))
    _, address = [
        destination.add("IpamIPAddress", address=ADDRESS, ip_namespace=destination.named("IpamNamespace", name=name))
        for name in ("lab", "default")
    ]
    destination.add("DcimDevice", name="d1", primary_address=address)
    devices = entry("DcimDevice", "devices", ["name"], mapped("name"), mapped("primary_address", "ip", "IpamIPAddress"))
    rows: Rows = {"rows": [], "devices": [{"name": "d1", "ip": ADDRESS}]}
    loaded = write_config(tmp_path, rows, [devices, ADDRESSES] if is_mapped else [devices])
    assert operations(await plan(loaded, destination, tmp_path)) == ()
