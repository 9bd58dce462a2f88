"""Creates and updates are grouped under their parents too. The dashboard's tests cover deletes."""

from typing import Any

from ledger.plan.model import PlannedOperation
from ledger.review.listing import ChangeList
from tests.support.plans.operations import create, many, one


def refer(kind: str, identity: dict[str, Any]) -> dict[str, Any]:
    return {"identity": identity, "peer_kind": kind}


def port(device: dict[str, Any]) -> dict[str, Any]:
    return {"device": refer("Device", device), "name": "eth0"}


def test_new_switch_is_grouped_with_its_port_and_cable_but_not_under_its_site() -> None:
    site = refer("Site", {"name": "ams"})
    old, new = {"name": "old", "site": site}, {"name": "new", "site": site}
    namespace = refer("IpamNamespace", {"name": "default"})
    prefix = {"prefix": "10.0.0.0/8"}
    switch = create("Device", new, {"name": "new"}, one("site", "Site", name="ams"))
    uplink = create("Port", port(new), {"name": "eth0"}, one("device", "Device", **new))
    operations: list[PlannedOperation] = [
        switch,
        uplink,
        create("Cable", {"name": "c1"}, {"name": "c1"}, many("ends", "Port", port(new), port(old))),
        create("Prefix", {"namespace": namespace} | prefix, prefix, one("namespace", "IpamNamespace", name="default")),
    ]
    listing = ChangeList(operations, [])
    changes = listing.build_grouped_changes(listing.list_grouped(listing.filter("", None, None), "parent"))
    assert [(change.parent and change.parent.name, change.kind) for change in changes] == [
        ("ams / new", "Device"),
        ("ams / new", "Cable"),
        ("ams / new", "Port"),
        ("ams / old", "Cable"),
        (None, "Prefix"),
    ]
    [key] = {change.parent.key for change in changes if change.parent and change.parent.key}
    assert listing.expand_groups([key]) == [switch.target, uplink.target]
