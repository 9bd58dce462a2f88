"""Read-only users of a real NetBox, and a check that an incremental read follows their constraints."""

import secrets
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from tests.support.harness.source_edits import SourceEdits
from tests.support.plans.planning import operations
from tests.support.servers.live_source import Row, SourceServer

PERMISSION_TYPE = "users.objectpermission"
_LOG_TYPE = "core.objectchange"
_INVENTORY_APPS = ("circuits", "dcim", "extras", "ipam", "tenancy", "virtualization", "vpn", "wireless")


@dataclass(frozen=True)
class Viewer:
    """A user of NetBox who can change nothing."""

    netbox: SourceServer
    user_id: int
    token: str

    def grant(self, types: Sequence[str], constraints: Row | None = None) -> int:
        """Let the user view some content types, and return the id of the new permission."""
        permission = {"name": "view", "actions": ["view"], "object_types": types, "constraints": constraints}
        (permission_id,) = self.netbox.create("users.permissions", [permission | {"users": [self.user_id]}])
        return int(permission_id)


def list_inventory_types(netbox: SourceServer) -> list[str]:
    """Return the content types that a sync may need to view, including the change log."""
    types = [_LOG_TYPE]
    for row in netbox.read("core.object-types"):
        if row["app_label"] in _INVENTORY_APPS:
            types.append(f"{row['app_label']}.{row['model']}")
    return types


@contextmanager
def create_viewer(netbox: SourceServer, types: Sequence[str]) -> Iterator[Viewer]:
    """Yield a temporary user who may view some content types without constraints."""
    login = {"username": f"viewer-{secrets.token_hex(4)}", "password": f"Aa1{secrets.token_hex(12)}"}
    (user_id,) = netbox.create("users.users", [login])
    try:
        viewer = Viewer(netbox, user_id, netbox.create_token(user_id))
        viewer.grant(types)
        yield viewer
    finally:
        netbox.delete("users.permissions", *netbox.read("users.permissions", user_id=user_id))
        netbox.delete("users.users", {"id": user_id})


async def check_constraints(netbox: SourceServer, source: SourceEdits, *, may_view_permissions: bool) -> None:
    """Reveal and hide a device's ports without editing them. Raise ``AssertionError`` if a plan misses that."""
    device_id = netbox.read("dcim.interfaces")[0]["device"]["id"]
    ports = len(netbox.read("dcim.interfaces", device_id=device_id))

    async def expect(step: str, rows: int) -> None:
        run = await source.plan()
        print(f"{step}: {run.source_read_detail}", flush=True)
        assert (run.source_read, len(operations(run))) == ("incremental", rows)

    types = [_LOG_TYPE, "dcim.device"]
    if may_view_permissions:
        types.append(PERMISSION_TYPE)
    with create_viewer(netbox, types) as viewer:
        permission_id = viewer.grant(["dcim.interface"], {"device__serial": "visible"})
        source.views = {"dcim.interfaces": "name, description"}
        source.settings["token"] = viewer.token
        await source.plan()

        netbox.update("dcim.devices", {"id": device_id, "serial": "visible"})
        await expect("an edit of the device reveals its ports", ports)
        netbox.update("dcim.devices", {"id": device_id, "serial": "hidden"})
        await expect("an edit of the device hides its ports", 0)
        if may_view_permissions:
            netbox.update("users.permissions", {"id": permission_id, "constraints": {"device__serial": "hidden"}})
            await expect("an edit of the constraint reveals the ports", ports)
