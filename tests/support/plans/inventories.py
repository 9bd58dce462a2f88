"""Sync configurations for the two sample inventories, reduced to keep live tests short.

Infrahub writes about fifteen objects a second, so the NetBox demo is limited to the kinds from sites to devices, and
the library to a sample of device types. ``APPLY_LEDGER_TEST_LIVE_ROWS`` sets the number of device types; ``all`` uses
both inventories in full.
"""

import json
import os
from pathlib import Path
from typing import Any

import yaml

from tests.support.fakes.reader import DATA
from tests.support.plans.planning import LIBRARY, NETBOX

ROWS = "APPLY_LEDGER_TEST_LIVE_ROWS"
_DEVICE_TYPES = 20
_TEMPLATES_PER_TYPE = 2
SITES_TO_DEVICES = {
    "BuiltinTag",
    "OrganizationTenantGroup",
    "OrganizationTenant",
    "OrganizationManufacturer",
    "OrganizationRIR",
    "LocationRegion",
    "LocationSiteGroup",
    "IpamASN",
    "LocationSite",
    "LocationRow",
    "DcimRackRole",
    "LocationRack",
    "DcimPlatform",
    "DcimDeviceRole",
    "DcimDeviceType",
    "DcimVirtualChassis",
    "DcimDevice",
}


def write_netbox_config(folder: Path, day: str) -> Path:
    """Write the configuration for one day of the NetBox demo and return its path."""
    document = yaml.safe_load(NETBOX.read_text(encoding="utf-8"))
    document["source"]["settings"]["directory"] = str(DATA / "netbox-demo-data" / day)
    if os.environ.get(ROWS) != "all":
        document["schema_mapping"] = [
            {**entry, "fields": [field for field in entry["fields"] if _is_kept(field)]}
            for entry in document["schema_mapping"]
            if entry["name"] in SITES_TO_DEVICES
        ]
    return _write_yaml(folder / f"netbox-{day}.yml", document)


def write_library_config(folder: Path, *, count: int | None = None) -> Path:
    """Write the configuration for the device type library. ``count`` overrides the environment."""
    document = yaml.safe_load(LIBRARY.read_text(encoding="utf-8"))
    size = str(count) if count is not None else os.environ.get(ROWS, str(_DEVICE_TYPES))
    directory = DATA / "devicetype-library/day1"
    document["source"]["settings"]["directory"] = str(directory)
    if size != "all":
        document["source"]["settings"]["directory"] = str(sample_library(directory, folder / "library", int(size)))
    return _write_yaml(folder / "library.yml", document)


def _is_kept(field: dict[str, Any]) -> bool:
    reference = field.get("reference")
    return reference is None or reference in SITES_TO_DEVICES


def sample_library(source: Path, target: Path, count: int) -> Path:
    """Copy evenly spaced device types with their manufacturers and first templates."""
    target.mkdir()
    types = read_rows(source / "dcim.device-types.jsonl")
    types = types[:: max(1, len(types) // count)][:count]
    type_ids = {row["id"] for row in types}
    manufacturer_ids = {row["manufacturer"]["id"] for row in types}
    write_rows(target / "dcim.device-types.jsonl", types)
    write_rows(
        target / "dcim.manufacturers.jsonl",
        [row for row in read_rows(source / "dcim.manufacturers.jsonl") if row["id"] in manufacturer_ids],
    )
    for path in sorted(source.glob("dcim.*-templates.jsonl")):
        template_counts: dict[str, int] = dict.fromkeys(type_ids, 0)
        kept = []
        for row in read_rows(path):
            owner = row["device_type"]["id"]
            if template_counts.get(owner, _TEMPLATES_PER_TYPE) < _TEMPLATES_PER_TYPE:
                template_counts[owner] += 1
                kept.append(row)
        write_rows(target / path.name, kept)
    return target


def read_rows(path: Path) -> list[dict[str, Any]]:
    """Read a JSON Lines file."""
    return [json.loads(line) for line in path.read_text(encoding="utf-8").splitlines()]


def write_rows(path: Path, rows: list[dict[str, Any]]) -> None:
    """Save rows as JSON Lines."""
    path.write_text("".join(json.dumps(row, ensure_ascii=False) + "\n" for row in rows), encoding="utf-8")


def _write_yaml(path: Path, document: dict[str, Any]) -> Path:
    path.write_text(yaml.safe_dump(document, sort_keys=False, allow_unicode=True), encoding="utf-8")
    return path
