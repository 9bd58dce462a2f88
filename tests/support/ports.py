"""A source with one device and six ports, of which ``e3`` can be given an address."""

import json
from pathlib import Path
from typing import Any

ADDRESS = "10.54.0.1/24"
_CONFIGURATION = """
name: ports
ignore_unclaimed: true
source: {name: jsonl, settings: {directory: ports}}
destination: {name: infrahub}
schema_mapping:
  - {name: LocationSite, mapping: sites, identifiers: [name], fields: [{name: name, mapping: name}]}
  - {name: IpamIPAddress, mapping: addresses, identifiers: [address], fields: [{name: address, mapping: address}]}
  - {name: OrganizationManufacturer, mapping: makers, identifiers: [name], fields: [{name: name, mapping: name}]}
  - name: DcimDeviceType
    mapping: types
    identifiers: [manufacturer, name]
    fields:
      - {name: name, mapping: name}
      - {name: manufacturer, mapping: manufacturer, reference: OrganizationManufacturer}
  - name: DcimDevice
    mapping: devices
    identifiers: [name]
    fields:
      - {name: name, mapping: name}
      - {name: device_type, mapping: device_type, reference: DcimDeviceType}
      - {name: location, mapping: location, reference: LocationSite}
  - name: InterfacePhysical
    mapping: ports
    identifiers: [device, name]
    fields:
      - {name: name, mapping: name}
      - {name: description, mapping: description}
      - {name: device, mapping: device, reference: DcimDevice}
      - {name: ip_addresses, mapping: ip_addresses, reference: IpamIPAddress}
"""


def write_ports(folder: Path, description: str, *, with_address: bool) -> Path:
    """Write the source into a folder, and return its configuration file."""
    ports: list[dict[str, Any]] = [
        {"id": number, "name": f"e{number}", "description": description, "device": {"id": 1}, "ip_addresses": []}
        for number in range(6)
    ]
    if with_address:
        ports[3]["ip_addresses"] = [{"id": 1}]
    endpoints: dict[str, list[dict[str, Any]]] = {
        "sites": [{"id": 1, "name": "lab"}],
        "addresses": [{"id": 1, "address": ADDRESS}],
        "makers": [{"id": 1, "name": "acme"}],
        "types": [{"id": 1, "name": "switch", "manufacturer": {"id": 1}}],
        "devices": [{"id": 1, "name": "sw1", "device_type": {"id": 1}, "location": {"id": 1}}],
        "ports": ports,
    }
    (folder / "ports").mkdir(exist_ok=True)
    for name, rows in endpoints.items():
        (folder / "ports" / f"{name}.jsonl").write_text("".join(f"{json.dumps(row)}\n" for row in rows))
    (folder / "config.yml").write_text(_CONFIGURATION)
    return folder / "config.yml"
