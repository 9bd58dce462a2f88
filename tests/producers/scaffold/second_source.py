"""A small inventory, and the means to run ``init`` on a file that describes it."""

import json
from typing import Any

import yaml

from tests.support.harness.scaffold import Trial
from tests.support.servers.sandbox import RunningSandbox


def add_inventory(sandbox: RunningSandbox) -> RunningSandbox:
    """Give sw1 to sw4 a site, two ports, a loopback and an address each. All but sw1 have a serial number."""
    create = sandbox.store.create
    for number in range(1, 5):
        site = create("LocationSite", {"name": f"site{number}"})
        serial = f"FOC{number}" if number > 1 else None
        device = create("DcimDevice", {"name": f"sw{number}", "location": site, "serial_number": serial})
        for name in ("GigabitEthernet0/1", "GigabitEthernet0/2"):
            create("InterfacePhysical", {"name": name, "device": device})
        create("InterfaceVirtual", {"name": "Loopback0", "device": device})
        create("IpamIPAddress", {"address": f"10.0.0.{number}/24"})
    return sandbox


def init(trial: Trial, file_name: str, content: Any, *options: str, code: int = 0) -> str:
    path = trial.folder / "second" / file_name
    path.parent.mkdir(exist_ok=True)
    path.write_text(content if isinstance(content, str) else json.dumps(content), encoding="utf-8")
    return trial.run("init", "second", *options, code=code)


def list_updating_entries(trial: Trial) -> list[str]:
    """Return each update-only entry with the columns and rules of its identifiers, as in "DcimDevice name:hostname"."""
    lines = []
    for entry in yaml.safe_load(trial.read())["schema_mapping"]:
        if entry.get("update_only"):
            key = [item for name in entry["identifiers"] for item in entry["fields"] if item["name"] == name]
            parts = [":".join(filter(None, [item["mapping"], item.get("match")])) for item in key]
            lines.append(" ".join([entry["name"], *parts]))
    return lines


def list_fields(trial: Trial, position: int = 0) -> dict[str, str]:
    """Return what each field of an entry maps."""
    entry = yaml.safe_load(trial.read())["schema_mapping"][position]
    return {item["name"]: item["mapping"] for item in entry["fields"]}
