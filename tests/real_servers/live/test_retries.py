"""A pass that gets past a write which a real Infrahub refuses."""

import json
from dataclasses import replace

import pytest

from tests.support.harness.live_program import LiveProgram
from tests.support.ports import ADDRESS, write_ports

pytestmark = [pytest.mark.live, pytest.mark.timeout(900)]

_FIND_ADDRESS = "query ($text: String) { IpamIPAddress(address__value: $text) { edges { node { id } } } }"
_CREATE_LOOPBACK = """mutation ($address: String) { InterfaceVirtualCreate(
  data: {name: {value: "lo0"}, device: {hfid: ["sw1"]}, ip_addresses: [{id: $address}]}) { ok } }"""
_LIST_OLD_PORTS = '{ InterfacePhysical(description__value: "old") { edges { node { name { value } } } } }'


def test_address_in_use_does_not_block_the_other_ports(live_program: LiveProgram) -> None:
    timeouts = {"APPLY_LEDGER_WRITER__LEASE_TTL": "300", "APPLY_LEDGER_WRITER__REQUEST_TIMEOUT": "240"}
    live_program = replace(live_program, variables=timeouts)
    branch = live_program.branch
    live_program.sync(write_ports(live_program.folder, "old", with_address=False))
    [address] = branch.query(_FIND_ADDRESS, {"text": ADDRESS})["IpamIPAddress"]["edges"]
    branch.query(_CREATE_LOOPBACK, {"address": address["node"]["id"]})

    configuration = write_ports(live_program.folder, "new", with_address=True)
    output = live_program.run("sync", "--config-file", str(configuration), "--yes", "--continue-on-error", code=5)

    [problem] = json.loads(output)["plan"]["findings"]
    assert "e3" in problem["message"]
    assert branch.query(_LIST_OLD_PORTS)["InterfacePhysical"]["edges"] == [{"node": {"name": {"value": "e3"}}}]
