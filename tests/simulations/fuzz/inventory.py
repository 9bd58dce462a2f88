"""The rows of one site in two sources that behave like NetBox, and the edits that people make to them.

The source ``east`` has three switches in a ring, with racks, tags, VLANs, LAGs and addresses. The source ``west`` has
two switches of its own. They share no object, but the names of their switches must differ.

Each row writes its id into a *marker* field, so that a node in Infrahub tells which row it has. Each site has a
thousand ids. The first hundred are for the rows that it starts with.
"""

import math
from collections.abc import Iterable, Mapping
from contextlib import suppress
from copy import deepcopy
from dataclasses import dataclass, field
from itertools import combinations
from typing import Any

EAST, WEST = SOURCES = ("east", "west")
IDS_PER_SITE = 1000
FIRST_NEW_ID = 100

SITE, RACK, TAG, GROUP, VLAN = "LocationSite", "LocationRack", "BuiltinTag", "IpamVLANGroup", "IpamVLAN"
DEVICE, LAG, PORT, ADDRESS, CABLE = "DcimDevice", "InterfaceLag", "InterfacePhysical", "IpamIPAddress", "DcimCable"
ENDS = "connected_endpoints"
LISTS = {"tags": math.inf, "tagged_vlan": math.inf, ENDS: 2}
"""The links that can have several peers, and how many."""
PARENT_LINKS = ("device", "interface")
"""The links whose row is deleted with its peer."""
_MANDATORY_LINKS = {DEVICE: "location", VLAN: "vlan_group"}
"""The links whose peer the source refuses to delete while they exist."""

Fields = dict[str, Any]
"""Values and links by name. Every link is a list of row ids, even if it has one peer at most."""


@dataclass(frozen=True)
class Kind:
    """The mapped fields of a kind. ``links`` has the kind of the peers in each link."""

    identifiers: tuple[str, ...]
    marker: str
    attributes: tuple[str, ...]
    links: Mapping[str, str] = field(default_factory=dict)


KINDS = {
    SITE: Kind(("name",), "description", ("name",)),
    RACK: Kind(("site", "name"), "facility", ("name",), {"site": SITE}),
    TAG: Kind(("name",), "description", ("name",)),
    GROUP: Kind(("name",), "description", ("name",)),
    VLAN: Kind(("name",), "description", ("name", "vlan_id"), {"vlan_group": GROUP}),
    DEVICE: Kind(
        ("name",), "description", ("name", "serial_number"), {"location": RACK, "tags": TAG, "primary_address": ADDRESS}
    ),
    LAG: Kind(("device", "name"), "description", ("name", "bundle_number"), {"device": DEVICE}),
    PORT: Kind(
        ("device", "name"),
        "description",
        ("name", "mtu"),
        {"device": DEVICE, "bundle": LAG, "untagged_vlan": VLAN, "tagged_vlan": VLAN},
    ),
    ADDRESS: Kind(("address",), "description", ("address",), {"interface": PORT}),
    CABLE: Kind(("label",), "length", ("label",), {ENDS: PORT}),
}
UNMAPPED = {
    DEVICE: {"role": "spine"},
    PORT: {"role": "upstream"},
    LAG: {"role": "upstream"},
    ADDRESS: {"role": "loopback"},
    VLAN: {"role": "server"},
    RACK: {"asset_tag": "A1"},
    CABLE: {"color": "teal"},
}
"""An attribute that no source maps, and the value that people type into it."""


@dataclass
class Row:
    source: str
    kind: str
    fields: Fields


@dataclass
class Deletion:
    """The rows that one edit has deleted, and the links that other rows had to them: the row, the field, the peer."""

    rows: dict[int, Row]
    links: list[tuple[int, str, int]]


class InvalidEditError(Exception):
    """The source would refuse the edit."""


class Inventory:
    """The rows of one site, by id.

    Each edit is a method. It takes an unused number ``new``, from which it makes ids and names, and then row ids.
    """

    def __init__(self, site: int) -> None:
        self.rows: dict[int, Row] = {}
        self.deletions: dict[int, Deletion] = {}  # By the id of the row that the edit has named.
        self._used_names: dict[str, set[str]] = {}  # The sources that have had a switch with each name, oldest first.
        self._names_by_switch: dict[int, set[str]] = {}  # Its present and former names.
        self._add_east(site * IDS_PER_SITE)
        self._add_west(site * IDS_PER_SITE)
        self._remember_names()

    def __getitem__(self, row_id: int) -> Fields:
        return self.rows[row_id].fields

    def select(self, kind: str, **links: int) -> list[int]:
        """Return the ids of the rows of a kind that have all the given links."""
        row_ids = []
        for row_id, row in self.rows.items():
            if row.kind == kind and all(peer in row.fields[name] for name, peer in links.items()):
                row_ids.append(row_id)
        return row_ids

    def export(self) -> dict[int, Row]:
        """Return the rows as Infrahub should have them: with their markers, and with a label on every cable."""
        exported = {}
        for row_id, row in self.rows.items():
            marker = row_id if row.kind == CABLE else str(row_id)  # The length of a cable is a number.
            fields = {**row.fields, KINDS[row.kind].marker: marker}
            if row.kind == CABLE and not fields["label"]:
                fields["label"] = self._make_up_label(row_id)
            exported[row_id] = Row(row.source, row.kind, fields)
        return exported

    def edit(self, name: str, new: int, *row_ids: int) -> Inventory:
        """Return the inventory after an edit, or this one if the source would refuse it."""
        candidates = self.deletions if name == "restore" else self.rows
        if all(row_id in candidates for row_id in row_ids):
            edited = deepcopy(self)
            with suppress(InvalidEditError):
                getattr(edited, name)(new, *row_ids)
                edited._remember_names()
                edited._remember_deletion(row_ids[0], self.rows)
                edited._validate()
                return edited
        return self

    # Edits of any object

    def delete(self, new: int, row_id: int) -> None:
        """Delete a row with its children, and remove the links to them. A cable stays, with the ends that are left."""
        del self.rows[row_id]
        for other_id, other in list(self.rows.items()):
            for link in KINDS[other.kind].links:
                if other_id not in self.rows or row_id not in other.fields[link]:
                    continue
                if link in PARENT_LINKS:
                    self.delete(new, other_id)
                else:
                    other.fields[link].remove(row_id)

    def restore(self, new: int, row_id: int) -> None:
        """Bring back what was deleted with a row, with the same ids and links, as when a short export is repaired."""
        deletion = self.deletions.pop(row_id)
        self.rows.update(deletion.rows)
        for holder, link, peer in deletion.links:
            if holder in self.rows:
                self[holder][link].append(peer)
        for row in deletion.rows.values():
            for link in KINDS[row.kind].links:
                if any(peer not in self.rows for peer in row.fields[link]):
                    raise InvalidEditError
            if row.kind == DEVICE:
                self._refuse_shared_name(row.fields["name"])

    def rename(self, new: int, row_id: int) -> None:
        name_field = "label" if self.rows[row_id].kind == CABLE else "name"
        self[row_id][name_field] = f"n{new}"

    # Edits of sites and racks

    def close_rack(self, new: int, rack: int) -> None:
        """Delete a rack. Its switches move to another rack of the site."""
        others = [other for other in self.select(RACK, site=self[rack]["site"][0]) if other != rack]
        for device in self.select(DEVICE, location=rack):
            self[device]["location"] = others[:1]
        self.delete(new, rack)

    def close_site(self, new: int, site: int) -> None:
        """Delete a site with its racks, and retire their switches."""
        for rack in self.select(RACK, site=site):
            for device in self.select(DEVICE, location=rack):
                self.retire(new, device)
            self.delete(new, rack)
        self.delete(new, site)

    # Edits of switches

    def add_switch(self, new: int, rack: int) -> None:
        """Add a switch with three ports, which get the next three ids."""
        source = self.rows[rack].source
        self._add(new, source, DEVICE, name=f"sw{new}", serial_number=f"S{new}", location=[rack])
        for number in (1, 2, 3):
            self._add(new + number, source, PORT, name=f"e{number}", device=[new], mtu=1500)

    def add_twins_by_name(self, new: int, rack: int, other_rack: int) -> None:
        """Add a switch to each source. Their names differ only in case."""
        twin = self._add_to_both_sources(new, rack, other_rack)
        self[twin]["name"] = self[new]["name"].upper()

    def add_twins_by_serial(self, new: int, rack: int, other_rack: int) -> None:
        """Add a switch to each source. They have the same serial number."""
        twin = self._add_to_both_sources(new, rack, other_rack)
        self[twin]["serial_number"] = self[new]["serial_number"]

    def _add_to_both_sources(self, new: int, rack: int, other_rack: int) -> int:
        """Add a switch in each rack, and return the id of the second."""
        if self.rows[rack].source == self.rows[other_rack].source:
            raise InvalidEditError
        self.add_switch(new, rack)
        self.add_switch(new + 5, other_rack)
        return new + 5

    def set_serial(self, new: int, device: int) -> None:
        self[device]["serial_number"] = f"S{new}"

    def clear_serial(self, new: int, device: int) -> None:
        self[device]["serial_number"] = None

    def move(self, new: int, device: int, rack: int) -> None:
        self[device]["location"] = [rack]

    def toggle_tag(self, new: int, device: int, tag: int) -> None:
        self._toggle(device, "tags", tag)

    def retire(self, new: int, device: int) -> None:
        """Delete a switch together with its cables."""
        for port in self.select(PORT, device=device):
            for cable in self.select(CABLE, connected_endpoints=port):
                self.delete(new, cable)
        self.delete(new, device)

    def recreate(self, new: int, device: int) -> None:
        """Delete a switch, and enter another one under its name."""
        self.add_switch(new, self[device]["location"][0])
        self[new]["name"] = self[device]["name"]
        self.delete(new, device)

    def replace(self, new: int, device: int) -> None:
        """Rename a switch to NAME-old. A new one gets its name, its cables and its addresses."""
        self.add_switch(new, self[device]["location"][0])
        self[new]["name"] = self[device]["name"]
        self[device]["name"] += "-old"
        for old_port, new_port in zip(self.select(PORT, device=device), self.select(PORT, device=new), strict=False):
            for cable in self.select(CABLE, connected_endpoints=old_port):
                self[cable][ENDS] = [new_port if end == old_port else end for end in self[cable][ENDS]]
            for address in self.select(ADDRESS, interface=old_port):
                self.move_address(new, address, new_port)

    def reuse_name(self, new: int, device: int) -> None:
        """Give a switch the newest name that either source has used and that is free again."""
        taken = {self[other]["name"] for other in self.select(DEVICE)}
        free = [name for name in self._used_names if name not in taken]
        if not free:
            raise InvalidEditError
        self[device]["name"] = free[-1]

    def swap_names(self, new: int, device: int, other: int) -> None:
        self[device]["name"], self[other]["name"] = self[other]["name"], self[device]["name"]

    def take_name(self, new: int, device: int, holder: int) -> None:
        """Rename ``holder``, which may be in the other source. Give its name to ``device``, and cable that anew."""
        name = self[holder]["name"]
        self.rename(new, holder)
        self[device]["name"] = name
        free_ports = []
        for port in self.select(PORT, device=device):
            if not self.select(CABLE, connected_endpoints=port):
                free_ports.append(port)
        if len(free_ports) >= 2:
            self.connect(new, free_ports[0], free_ports[1])

    # Edits of ports and addresses

    def add_port(self, new: int, device: int) -> None:
        self._add(new, self.rows[device].source, PORT, name=f"e{new}", device=[device], mtu=1500)

    def set_mtu(self, new: int, port: int) -> None:
        self[port]["mtu"] = make_up_mtu(new)

    def toggle_tagged_vlan(self, new: int, port: int, vlan: int) -> None:
        self._toggle(port, "tagged_vlan", vlan)

    def set_untagged_vlan(self, new: int, port: int, vlan: int) -> None:
        self[port]["untagged_vlan"] = [vlan]

    def toggle_bundle(self, new: int, port: int) -> None:
        [device] = self[port]["device"]
        self[port]["bundle"] = [] if self[port]["bundle"] else self.select(LAG, device=device)

    def add_address(self, new: int, port: int) -> None:
        self._add(new, self.rows[port].source, ADDRESS, address=_make_up_address(0, new), interface=[port])

    def change_address(self, new: int, address: int) -> None:
        self[address]["address"] = _make_up_address(1, new)

    def move_address(self, new: int, address: int, port: int) -> None:
        """Move an address to a port, and make it the primary one of that switch."""
        for former_device in self.select(DEVICE, primary_address=address):
            self[former_device]["primary_address"] = []
        [device] = self[port]["device"]
        self[address]["interface"] = [port]
        self[device]["primary_address"] = [address]

    # Edits of cables

    def connect(self, new: int, port: int, other_port: int) -> None:
        self._add(new, self.rows[port].source, CABLE, label="", connected_endpoints=[port, other_port])

    def replug(self, new: int, cable: int, port: int) -> None:
        """Move the second end of a cable."""
        self[cable][ENDS] = [*self[cable][ENDS][:1], port]

    def recable(self, new: int, cable: int, port: int) -> None:
        """Delete a cable, and connect its first port anew."""
        ends = self[cable][ENDS]
        if not ends:
            raise InvalidEditError
        self.delete(new, cable)
        self.connect(new, ends[0], port)

    # The first rows

    def _add_east(self, base: int) -> None:
        site, group, rack, tag, vlan = base + 1, base + 2, base + 3, base + 6, base + 91
        self._add(site, EAST, SITE, name=f"site{site}")
        self._add(group, EAST, GROUP, name=f"group{group}")
        for offset in (0, 1):
            self._add(rack + offset, EAST, RACK, name=f"r{rack + offset}", site=[site])
            self._add(tag + offset, EAST, TAG, name=f"t{tag + offset}")
            self._add(vlan + offset, EAST, VLAN, name=f"v{vlan + offset}", vlan_id=10 + offset, vlan_group=[group])
        for device in (base + 10, base + 20, base + 30):
            trunk_port, access_port, routed_port, lag, address = range(device + 1, device + 6)
            self.add_switch(device, rack)
            self._add(lag, EAST, LAG, name="po1", bundle_number=1, device=[device])
            self.add_address(address, routed_port)
            self[device].update(tags=[tag], primary_address=[address])
            self[trunk_port].update(bundle=[lag], tagged_vlan=[vlan])
            self[access_port].update(untagged_vlan=[vlan + 1])
        self.connect(base + 81, base + 11, base + 22)
        self.connect(base + 82, base + 21, base + 32)
        self.connect(base + 83, base + 31, base + 12)
        self.rename(base + 83, base + 83)  # One cable has a label that somebody typed.

    def _add_west(self, base: int) -> None:
        site, rack = base + 41, base + 42
        self._add(site, WEST, SITE, name=f"site{site}")
        self._add(rack, WEST, RACK, name=f"r{rack}", site=[site])
        self.add_switch(base + 50, rack)
        self.add_switch(base + 60, rack)
        self.connect(base + 84, base + 51, base + 61)

    def _add(self, row_id: int, source: str, kind: str, **fields: Any) -> None:
        no_links: Fields = {link: [] for link in KINDS[kind].links}
        self.rows[row_id] = Row(source, kind, no_links | fields)

    def _toggle(self, row_id: int, link: str, peer: int) -> None:
        self[row_id][link] = sorted(set(self[row_id][link]) ^ {peer})

    def _make_up_label(self, cable: int) -> str:
        """Name a cable after its ends, as the mapping from ``init`` does."""
        ends = []
        for port in self[cable][ENDS]:
            [device] = self[port]["device"]
            ends.append(f"{self[device]['name']}:{self[port]['name']}")
        return " <-> ".join(sorted(ends)) or f"#{cable}"

    def _remember_names(self) -> None:
        for device in self.select(DEVICE):
            self._used_names.setdefault(self[device]["name"], set()).add(self.rows[device].source)
            self._names_by_switch.setdefault(device, set()).add(self[device]["name"])

    def _remember_deletion(self, row_id: int, former_rows: Mapping[int, Row]) -> None:
        if row_id in self.rows:
            return
        deletion = self.deletions[row_id] = Deletion({}, [])
        for former_id, row in former_rows.items():
            if former_id not in self.rows:
                deletion.rows[former_id] = row
                continue
            for link in KINDS[row.kind].links:
                deletion.links += [(former_id, link, peer) for peer in row.fields[link] if peer not in self.rows]

    def _validate(self) -> None:
        keys, cabled_ports = [], []
        for row_id, row in self.export().items():
            kind = KINDS[row.kind]
            keys.append(repr([row.kind, *(row.fields[name] for name in kind.identifiers)]))
            cabled_ports += row.fields.get(ENDS, [])
            for link in kind.links:
                if any(self.rows[peer].source != row.source for peer in row.fields[link]):
                    raise InvalidEditError
                if len(row.fields[link]) > LISTS.get(link, 1):
                    raise InvalidEditError
            if row.kind in _MANDATORY_LINKS and not row.fields[_MANDATORY_LINKS[row.kind]]:
                raise InvalidEditError
            if row.kind == DEVICE and row_id % IDS_PER_SITE >= FIRST_NEW_ID:
                self._refuse_shared_name(row.fields["name"])
        if len(set(keys)) < len(keys) or len(set(cabled_ports)) < len(cabled_ports):
            raise InvalidEditError
        if self._has_swap_between_sources():  # Both syncs refuse that, and ask for a temporary name.
            raise InvalidEditError

    def _refuse_shared_name(self, name: str) -> None:
        # A new or returning row finds its node by name. If the other source's switch still had the name in Infrahub,
        # both would describe one object. The simulated month covers shared objects.
        if len(self._used_names[name]) > 1:
            raise InvalidEditError

    def _has_swap_between_sources(self) -> bool:
        for one, other in combinations(self.select(DEVICE), 2):
            if self.rows[one].source == self.rows[other].source:
                continue
            has_taken_name = self[one]["name"] in self._names_by_switch[other]
            has_given_name = self[other]["name"] in self._names_by_switch[one]
            if has_taken_name and has_given_name:
                return True
        return False


def export_rows(inventories: Iterable[Inventory]) -> dict[int, Row]:
    """Return the exported rows of several sites."""
    rows = {}
    for inventory in inventories:
        rows.update(inventory.export())
    return rows


def make_up_mtu(number: int) -> int:
    return 1000 + number // 10


def _make_up_address(network: int, number: int) -> str:
    return f"10.{network}.{number // 250}.{number % 250 + 1}/16"
