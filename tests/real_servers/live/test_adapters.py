"""The example adapters, run by the real infrahub-sync and applied to a real Infrahub."""

import os
from dataclasses import replace

import httpx
import pytest
import yaml

from scripts.paths import ROOT
from tests.support.harness.live_program import LiveProgram
from tests.support.servers.rest_source import serve_recording

pytestmark = pytest.mark.live

PYTHON = os.environ.get("APPLY_LEDGER_TEST_ADAPTER_PYTHON", str(ROOT / ".state/infrahub-sync/bin/python"))
METRICS = """\
node_uname_info{machine="x86_64",nodename="007",release="6.10",sysname="Linux"} 1
node_memory_MemTotal_bytes 2.5273536512e+10
node_network_info{address="00:00:00:00:00:00",device="lo",operstate="unknown"} 1
node_network_info{address="02:fc:00:00:00:01",device="eth0",operstate="up"} 1
node_network_info{address="",device="tun0",operstate="down"} 1
node_network_mtu_bytes{device="eth0"} 9000
node_network_mtu_bytes{device="tun0"} 1400
node_network_speed_bytes{device="eth0"} 1.25e+09
node_filesystem_size_bytes{device="/dev/vda",fstype="ext4",mountpoint="/"} 2.70553174016e+11
node_filesystem_readonly{device="/dev/vda",fstype="ext4",mountpoint="/"} 1
"""


def sync_example(program: LiveProgram, name: str, **variables: str) -> dict[str, dict[str, object]]:
    """Apply an example, check that a second plan is empty, and return what was written by name or mount point."""
    program = replace(program, variables={"ADAPTER_PYTHON": PYTHON, **variables})
    configuration = ROOT / "examples" / name / "config.yml"
    planned = program.plan(configuration)
    program.apply(planned)
    assert program.operations(program.plan(configuration)) == ()
    payloads = [dict(operation.payload or {}) for operation in program.operations(planned)]
    return {payload.pop("name", None) or payload.pop("mountpoint"): payload for payload in payloads}


def test_custom_adapter_converges(live_program: LiveProgram) -> None:
    assert sync_example(live_program, "adapter") == {
        "backbone": {"description": "Carries transit traffic"},
        "staffed": {},
        "Lisbon": {"facility": "LS1"},
        "Porto": {},
    }


@pytest.mark.timeout(600)
def test_prometheus_adapter_converges_with_the_right_values(live_program: LiveProgram) -> None:
    branch = live_program.branch
    httpx.post(
        f"{branch.url}/api/schema/load",
        params={"branch": branch.name},
        json={"schemas": [yaml.safe_load((ROOT / "examples/prometheus/schema.yml").read_text())]},
        headers={"X-INFRAHUB-KEY": branch.token},
        timeout=300,
        trust_env=False,
    ).raise_for_status()
    with serve_recording("netbox") as exporter:
        exporter.responses = [httpx.Response(200, text=METRICS)] * 2
        written = sync_example(live_program, "prometheus", PROM_URL=exporter.url)
    assert written == {
        "007": {"system": "Linux", "kernel": "6.10", "architecture": "x86_64", "memory_bytes": 25273536512},
        "eth0": {"mac_address": "02:FC:00:00:00:01", "mtu": 9000, "speed_mbps": 10000, "state": "up"},
        "tun0": {"mtu": 1400, "state": "down"},
        "/": {"device": "/dev/vda", "format": "ext4", "size_bytes": 270553174016, "is_read_only": True},
    }
