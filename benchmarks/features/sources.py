"""The files of the sources, and the edits that the features make to them."""

import json
import shutil
from collections.abc import Collection
from pathlib import Path

from benchmarks.network.inventory import MAPPINGS, SOURCES, Inventory, Row, Shape

DEVICE = "s000-sw00"
"""The first device. No feature deletes it."""
_FREE_ADDRESS = "10.0.0.250/24"


class Sources:
    """A generated network in a folder. After changing ``rows``, call :meth:`write`.

    Attributes:
        rows: The rows by source and endpoint.
        first_count: The number of objects before any edit.
    """

    def __init__(self, folder: Path, shape: Shape) -> None:
        self.shape = shape
        self.rows = Inventory(shape).rows
        self.first_count = self.count_objects()
        self._folder = folder
        self._edits = 0
        for source in SOURCES:
            shutil.copy(MAPPINGS / f"{source}.yml", folder)
            (folder / source).mkdir()
            self.write(source)

    def count_objects(self) -> int:
        """Return the number of objects that ``netbox`` has now."""
        return sum(len(rows) for rows in self.rows["netbox"].values())

    def write(self, source: str = "netbox") -> None:
        """Write the files of one source."""
        for endpoint, rows in self.rows[source].items():
            lines = [json.dumps(row) + "\n" for row in rows]
            (self._folder / source / f"{endpoint}.jsonl").write_text("".join(lines))

    def edit_first_row(self, endpoint: str, source: str = "netbox") -> str:
        """Give the first row of an endpoint a description that no other object has, and return it."""
        self._edits += 1
        description = f"Edit {self._edits}"
        self.rows[source][endpoint][0]["description"] = description
        self.write(source)
        return description

    def add_address(self) -> str:
        """Give the first port a further address, and return its DNS name."""
        addresses = self.rows["netbox"]["addresses"]
        row_id = addresses[-1]["id"] + 1
        dns_name = f"new.{DEVICE}.example"
        addresses.append({"id": row_id, "address": _FREE_ADDRESS, "port": addresses[0]["port"], "dns": dns_name})
        self.write()
        return dns_name

    def list_first_ports(self, source: str = "netbox") -> list[Row]:
        """Return the first port of each device."""
        return self.rows[source]["ports"][:: self.shape.ports]

    def remove_devices(self, names: Collection[str]) -> None:
        """Remove devices from all sources, with their ports, addresses and cables."""
        netbox, discovery, assets = self.rows["netbox"], self.rows["discovery"], self.rows["assets"]
        # All sources give a device the same id, and likewise a port.
        device_ids = {row["id"] for row in netbox["devices"] if row["name"] in names}
        port_ids = {row["id"] for row in netbox["ports"] if row["device"]["id"] in device_ids}

        for devices in (netbox["devices"], discovery["hosts"], assets["register"]):
            devices[:] = [row for row in devices if row["id"] not in device_ids]
        for ports in (netbox["ports"], discovery["ports"]):
            ports[:] = [row for row in ports if row["id"] not in port_ids]
        netbox["addresses"] = [row for row in netbox["addresses"] if row["port"]["id"] not in port_ids]
        netbox["cables"] = [row for row in netbox["cables"] if port_ids.isdisjoint(end["id"] for end in row["ends"])]
        for source in SOURCES:
            self.write(source)
