"""The example documents and their revert on a real server."""

import json
from typing import Any

import pytest

from scripts.paths import ROOT
from tests.support.harness.live_program import LiveProgram

pytestmark = [pytest.mark.live, pytest.mark.timeout(1800)]


EXAMPLE = ROOT / "examples/documents"
VRFS = """query ($tenant: String) { IpamVRF(tenant__name__value: $tenant) {
    edges { node_metadata { updated_at } node { id name { value } } } } }"""
TAGS = "query { BuiltinTag { edges { node { name { value } description { value } } } } }"
UPSERT_TAG = """mutation ($name: String) {
    BuiltinTagUpsert(data: {name: {value: $name}, description: {value: "new"}}) { ok } }"""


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
    live_program.sync_document(edited, "retail", "--prune")

    assert read_vrfs("Retail").keys() == {"tills", "guests"}
    assert read_vrfs("Retail")["tills"] == retail["tills"]
    assert trading.keys() == {"feeds"}
    assert read_vrfs("Trading") == trading


def test_revert_leaves_what_a_person_did_between_plan_and_apply(live_program: LiveProgram) -> None:
    branch, path = live_program.branch, live_program.folder / "tags.ndjson"

    def write_tags(**descriptions: str) -> None:
        tags = {name: {"name": name, "description": text} for name, text in descriptions.items()}
        path.write_text(json.dumps({"@type": "upsert", "object": "BuiltinTag", "value": tags}) + "\n")

    write_tags(edited="old", updated="old")
    live_program.sync_document(path, "tags")
    write_tags(edited="new", updated="new", handmade="new", created="new")
    planned = json.loads(live_program.run("plan", "--document", str(path), "--name", "tags"))
    for name in ("edited", "handmade"):
        branch.query(UPSERT_TAG, {"name": name})
    live_program.apply(planned)

    live_program.revert(planned["run"])

    nodes = [edge["node"] for edge in branch.query(TAGS)["BuiltinTag"]["edges"]]
    descriptions = {node["name"]["value"]: node["description"]["value"] for node in nodes}
    assert descriptions == {"edited": "new", "handmade": "new", "updated": "old"}


CHANGE = """
- {"@type": destroy, object: DcimCable}
- {"@type": destroy, object: DcimDevice, value: {name: ams-sw2}}
- {"@type": upsert, object: BuiltinTag, value: {tag: {name: moved}}}
- {"@type": upsert, object: LocationSite, value: {rtm: {name: Rotterdam}}}
- {"@type": upsert, object: IpamPrefix, value: {net: {prefix: 192.0.2.0/24}}}
- {"@type": upsert, object: IpamIPAddress, value: {ip: {address: 192.0.2.1/24}}}
- {"@type": update, object: LocationSite, id: Amsterdam, value: {status: planned, facility: AM1}}
- "@type": update
  object: DcimDevice
  id: {hfid: [ams-sw1]}
  value: {name: rtm-sw1, status: planned, location: "#rtm", tags: ["#tag"]}
"""


def test_revert_restores_earlier_snapshot(live_program: LiveProgram) -> None:
    # The first address on a busy server can take longer than the default timeout.
    (live_program.folder / "apply-ledger.toml").write_text("[writer]\nrequest_timeout = 240\nlease_ttl = 300\n")
    live_program.sync_document(ROOT / "examples/documents/network", "network")
    before = live_program.snapshot()
    (path := live_program.folder / "change.yml").write_text(CHANGE)
    run = live_program.sync_document(path, "network", "--prune")["plan"]

    revert = live_program.revert(run["run"])

    assert revert["counts"] == {"create": 3, "update": 2, "remove": 4, "skip": 0, "none": 0}
    assert live_program.snapshot() == before
