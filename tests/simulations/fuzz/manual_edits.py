"""The edits that people make in Infrahub, behind the back of the sources."""

from contextlib import suppress

from scripts.servers.sandbox.model.errors import ResolverError
from scripts.servers.sandbox.store.store import SandboxStore
from tests.simulations.fuzz.inventory import DEVICE, ENDS, LISTS, UNMAPPED, make_up_mtu
from tests.simulations.fuzz.nodes import Nodes


class ManualEditor:
    """Makes one edit in Infrahub. Each does to nodes what its namesake in ``Inventory`` does to rows."""

    def __init__(self, store: SandboxStore, nodes: Nodes) -> None:
        self._store = store
        self._nodes = nodes

    def edit(self, name: str, new: int, *row_ids: int) -> None:
        """Edit the nodes of some rows. Do nothing if a row has no node, or if Infrahub refuses the edit."""
        node_ids = {node.row_id: node_id for node_id, node in self._nodes.items()}
        if all(row_id in node_ids for row_id in row_ids):
            with suppress(ResolverError):
                getattr(self, name)(new, *(node_ids[row_id] for row_id in row_ids))

    def annotate(self, new: int, node_id: str) -> None:
        """Fill in an attribute that no source maps."""
        self._store.update(node_id, UNMAPPED[self._nodes[node_id].kind])

    def add_switch(self, new: int, rack: str) -> None:
        """Add a switch without ports. Its serial is not the one that its row will have."""
        fields = {"name": f"sw{new}", "description": str(new), "serial_number": f"typed{new}", "location": rack}
        self._store.create(DEVICE, fields | UNMAPPED[DEVICE])

    def unlink(self, node_id: str, link: str, peer_id: str) -> None:
        peers = sorted(self._nodes[node_id].links[link] - {peer_id})
        self._store.update(node_id, {link: peers if link in LISTS else None})

    def set_serial(self, new: int, device: str) -> None:
        self._store.update(device, {"serial_number": f"S{new}"})

    def set_mtu(self, new: int, port: str) -> None:
        self._store.update(port, {"mtu": make_up_mtu(new)})

    def toggle_tag(self, new: int, device: str, tag: str) -> None:
        self._toggle(device, "tags", tag)

    def toggle_tagged_vlan(self, new: int, port: str, vlan: str) -> None:
        self._toggle(port, "tagged_vlan", vlan)

    def set_untagged_vlan(self, new: int, port: str, vlan: str) -> None:
        self._store.update(port, {"untagged_vlan": vlan})

    def replug(self, new: int, cable: str, *ports: str) -> None:
        """Give a cable other ends. A node's ends have no order, so the step also names the one that stays."""
        self._store.update(cable, {ENDS: list(ports)})

    def _toggle(self, node_id: str, link: str, peer_id: str) -> None:
        self._store.update(node_id, {link: sorted(self._nodes[node_id].links[link] ^ {peer_id})})
