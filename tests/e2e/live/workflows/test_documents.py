"""The example documents on a real server."""

from __future__ import annotations

from typing import Any

import pytest

from scripts.paths import ROOT
from tests.e2e.live.program import LiveProgram

pytestmark = [pytest.mark.live, pytest.mark.timeout(1800)]

EXAMPLE = ROOT / "examples/documents"
VRFS = """query ($tenant: String) { IpamVRF(tenant__name__value: $tenant) {
    edges { node_metadata { updated_at } node { id name { value } } } } }"""


@pytest.mark.rules("S82")
def test_scoped_reconcile_leaves_other_tenant_untouched(live_program: LiveProgram) -> None:
    branch = live_program.branch

    def read_vrfs(tenant: str) -> dict[str, Any]:
        edges = branch.query(VRFS, {"tenant": tenant})["IpamVRF"]["edges"]
        return {edge["node"]["name"]["value"]: edge for edge in edges}

    settings = f'[[destination]]\nurl = "{branch.url}"\nbranch = "{branch.name}"\ntenant_relationship = "tenant"\n'
    (live_program.folder / "apply-ledger.toml").write_text(settings)
    live_program.sync_document(EXAMPLE / "network", "network")
    assert live_program.sync_document(EXAMPLE / "network", "network")["outcome"] == "unchanged"
    (cables := live_program.folder / "cables.ndjson").write_text(live_program.snapshot("--kind", "DcimCable"))
    assert live_program.sync_document(cables, "cables")["plan"]["counts"]["none"] == 1
    for tenant in ("retail", "trading"):
        live_program.sync_document(EXAMPLE / f"{tenant}.yml", tenant)
    retail, trading = read_vrfs("Retail"), read_vrfs("Trading")

    edited = live_program.folder / "retail.yml"
    edited.write_text((EXAMPLE / "retail.yml").read_text().replace("kiosks", "guests"))
    live_program.sync_document(edited, "retail", "--allow-deletes")

    assert read_vrfs("Retail").keys() == {"tills", "guests"}
    assert read_vrfs("Retail")["tills"] == retail["tills"]
    assert trading.keys() == {"feeds"}
    assert read_vrfs("Trading") == trading
