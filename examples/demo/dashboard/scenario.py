"""What happens before the visitor arrives. Each of three sources is left with one thing to decide."""

import json
import shutil
from pathlib import Path
from typing import Any

from pydantic import SecretStr

from examples.demo.environment import DATA, Sandbox, require
from ledger import Application, PlanOptions

RETIRED_ROUTER = "dmi01-utica-rtr01"
DISPUTED_SWITCH = "dmi01-akron-sw01"
EDITED_SWITCH = "dmi01-albany-sw01"
EDITED_TAG = "DM-51007"

LIST_DEVICES = "query { DcimDevice { edges { node { id name { value } } } } }"
SET_ASSET_TAG = """
mutation($id: String!, $tag: String!) { DcimDeviceUpdate(data: {id: $id, asset_tag: {value: $tag}}) { ok } }
"""


def copy_sources(state: Path) -> None:
    """Copy the configurations and their rows to ``state``, where they can be changed."""
    shutil.copytree(Path(__file__).with_name("sources"), state, dirs_exist_ok=True)
    shutil.copytree(DATA / "netbox-demo-data/day1", state / "netbox", dirs_exist_ok=True)


async def record_scenario(ada: Application, sandbox: Sandbox, state: Path, approver_token: SecretStr) -> None:
    """Import the sources, and then cause a conflict, a manual edit and a delete. The approver is another person."""
    first_import = await ada.sync(state / "netbox.yml", reason="CHG-1001 Import NetBox")
    await ada.approve(first_import.plan.run, reason="Matches the pilot", token=approver_token)
    await ada.wait(first_import.plan.run)

    with sandbox.reject_writes(nth=4):  # This gives the chart and the page of the sync a failure to show.
        await ada.sync(state / "assets.yml", reason="CHG-1002 Add asset sheet")
    await ada.sync(state / "assets.yml", reason="CHG-1002 Add asset sheet")

    await ada.sync(state / "discovery.yml", reason="CHG-1003 Add discovery")
    require(await ada.conflicts(), "the serial numbers do not conflict.")

    sandbox.query(SET_ASSET_TAG, id=_read_devices(sandbox)[EDITED_SWITCH]["id"], tag=EDITED_TAG)
    await ada.sync(state / "assets.yml", reason="Weekly check of the asset sheet")

    _remove_device(state / "netbox", RETIRED_ROUTER)
    await ada.sync(state / "netbox.yml", PlanOptions(prune=True), reason="CHG-1004 Retire the router in Utica")


def _read_devices(sandbox: Sandbox) -> dict[str, Any]:
    """Return the GraphQL node of each device in Infrahub, by name."""
    edges = sandbox.query(LIST_DEVICES)["DcimDevice"]["edges"]
    return {edge["node"]["name"]["value"]: edge["node"] for edge in edges}


def _remove_device(export: Path, name: str) -> None:
    """Remove the rows of a device and of its ports."""
    for file in export.glob("dcim.*.jsonl"):
        remaining = []
        for line in file.read_bytes().splitlines(keepends=True):
            row = json.loads(line)
            device = row.get("device") or row
            if device.get("name") != name:
                remaining.append(line)
        file.write_bytes(b"".join(remaining))
