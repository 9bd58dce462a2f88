"""Repeated creates converge for kinds whose key includes a relationship."""

from __future__ import annotations

from typing import Any

import pytest

from ledger.plan.model import PlannedOperation
from tests.contract.harness.session import Session, peer, values
from tests.contract.harness.write_surface import Surface
from tests.support.plans.operations import create, one

pytestmark = pytest.mark.contract

_INTERFACES = ("InterfacePhysical", "InterfaceVirtual", "InterfaceLag")
_ADDRESSES = (("IpamPrefix", "prefix", "198.18.50.0/24"), ("IpamIPAddress", "address", "198.18.51.1/24"))


def create_device(session: Session) -> str:
    """Create a device and its dependencies, and return its name."""
    maker = session.write("OrganizationManufacturerUpsert", values(name=session.name("maker"))).id
    model = session.write(
        "DcimDeviceTypeUpsert", {**values(name=session.name("model")), "manufacturer": peer(maker)}
    ).id
    site = session.write("LocationSiteUpsert", values(name=session.name("site"))).id
    device = {**values(name=session.name("device")), "device_type": peer(model), "location": peer(site)}
    session.write("DcimDeviceUpsert", device)
    return session.name("device")


def build_create(
    kind: str, own: dict[str, Any], field: str, peer_kind: str, name: str, description: str
) -> PlannedOperation:
    """Build a create that is identified by an attribute and a peer."""
    identity = {**own, field: {"peer_kind": peer_kind, "identity": {"name": name}}}
    return create(kind, identity, {**own, "description": description}, one(field, peer_kind, name=name))


async def assert_converges(session: Session, *operations: PlannedOperation) -> None:
    """Apply two creates in separate runs, and assert that the second updates the first object."""
    first, second = [await Surface(session, f"run-{number}").apply(each) for number, each in enumerate(operations)]
    assert first == second
    kind = operations[0].kind
    read = session.read(kind, first, "description { value }")
    assert read.node == {"description": {"value": "second"}}


@pytest.mark.rules("P36", "P40", "P43")
@pytest.mark.parametrize("kind", _INTERFACES)
async def test_interface_converges_on_device_and_name(session: Session, kind: str) -> None:
    device = create_device(session)
    texts = ("first", "second")
    await assert_converges(
        session, *(build_create(kind, {"name": "eth0"}, "device", "DcimDevice", device, text) for text in texts)
    )


@pytest.mark.rules("P36", "P40", "P43")
@pytest.mark.parametrize(("kind", "field", "text"), _ADDRESSES)
async def test_address_converges_within_namespace(session: Session, kind: str, field: str, text: str) -> None:
    for name in ("here", "there"):
        session.write("IpamNamespaceUpsert", values(name=session.name(name)))
    other = session.write(
        f"{kind}Upsert", {**values(**{field: text}), "ip_namespace": {"hfid": [session.name("there")]}}
    ).id
    texts = ("first", "second")
    space = session.name("here")
    await assert_converges(
        session, *(build_create(kind, {field: text}, "ip_namespace", "IpamNamespace", space, each) for each in texts)
    )
    assert session.read(kind, other, "description { value }").node == {"description": {"value": None}}
