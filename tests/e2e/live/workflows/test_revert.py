"""A run and its revert on a real server."""

from __future__ import annotations

import pytest

from scripts.paths import ROOT
from tests.e2e.live.program import LiveProgram

pytestmark = [pytest.mark.live, pytest.mark.timeout(1800)]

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
    run = live_program.sync_document(path, "network", "--allow-deletes")["plan"]

    revert = live_program.revert(run["run"])

    assert revert["counts"] == {"create": 3, "update": 2, "remove": 4, "skip": 0, "none": 0}
    assert live_program.snapshot() == before
