"""Operations on the real schema: manufacturers, device types and interface templates."""

from typing import Any

from ledger.plan.model import PlannedOperation
from tests.support.plans.operations import create, one, update

_MANUFACTURER, _DEVICE_TYPE, _PORT = "OrganizationManufacturer", "DcimDeviceType", "DcimInterfaceTemplate"


def manufacturer(name: str, **fields: Any) -> PlannedOperation:
    """Return a manufacturer create."""
    return create(_MANUFACTURER, {"name": name}, {"name": name, **fields})


def changed_manufacturer(name: str, destination_id: str, **fields: Any) -> PlannedOperation:
    """Return a manufacturer update."""
    return update(_MANUFACTURER, {"name": name}, {"name": name, **fields}, destination_id=destination_id)


def device_type(maker: str, name: str, **fields: Any) -> PlannedOperation:
    """Return a device type create, whose key includes its manufacturer."""
    peer = {"name": maker}
    identity = {"manufacturer": {"identity": peer, "peer_kind": _MANUFACTURER}, "name": name}
    return create(_DEVICE_TYPE, identity, {"name": name, **fields}, one("manufacturer", _MANUFACTURER, **peer))


def interface_template(maker: str, model: str, name: str, **fields: Any) -> PlannedOperation:
    """Return an interface template create, which is keyed only by a uniqueness constraint."""
    peer = {"manufacturer": {"identity": {"name": maker}, "peer_kind": _MANUFACTURER}, "name": model}
    identity = {"device_type": {"identity": peer, "peer_kind": _DEVICE_TYPE}, "name": name}
    return create(_PORT, identity, {"name": name, **fields}, one("device_type", _DEVICE_TYPE, **peer))
