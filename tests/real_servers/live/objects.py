"""Builders for planned operations, and helpers that change a branch directly."""

from typing import Any

from ledger.plan.model import PlannedOperation, RelationshipReference
from tests.real_servers.live.writing import create as put
from tests.support.plans.operations import create, many, update
from tests.support.servers.live_infrahub import LiveBranch


def site(name: str, *references: RelationshipReference, **payload: Any) -> PlannedOperation:
    """Build an operation that creates a site."""
    return create("LocationSite", {"name": name}, {"name": name, **payload}, *references)


def site_update(name: str, node_id: str, *references: RelationshipReference, **payload: Any) -> PlannedOperation:
    """Build an operation that updates a site and sets its name."""
    return update("LocationSite", {"name": name}, {"name": name, **payload}, *references, destination_id=node_id)


def tags(*names: str) -> RelationshipReference:
    """Build a reference to a set of tags."""
    return many("tags", "BuiltinTag", *({"name": name} for name in names))


def put_tags(branch: LiveBranch, *names: str) -> list[str]:
    """Create tags and return their ids."""
    return [put(branch, "BuiltinTag", name={"value": name}) for name in names]


def put_device(branch: LiveBranch, name: str) -> str:
    """Create a device with its required peers and return its id."""
    manufacturer_id = put(branch, "OrganizationManufacturer", name={"value": f"maker of {name}"})
    model = put(branch, "DcimDeviceType", name={"value": "m"}, manufacturer={"id": manufacturer_id})
    site_id = put(branch, "LocationSite", name={"value": f"place of {name}"})
    return put(branch, "DcimDevice", name={"value": name}, device_type={"id": model}, location={"id": site_id})


def put_cable_ends(branch: LiveBranch) -> list[dict[str, str]]:
    """Create two ports and return them as cable terminations."""
    device = put_device(branch, "d")
    ports = [put(branch, "DcimConsolePort", name={"value": name}, device={"id": device}) for name in ("a", "b")]
    return [{"id": port} for port in ports]


def delete_node(branch: LiveBranch, kind: str, node_id: str) -> None:
    """Delete an object from the branch."""
    branch.query(f"mutation($id: String!) {{ {kind}Delete(data: {{id: $id}}) {{ ok }} }}", {"id": node_id})
