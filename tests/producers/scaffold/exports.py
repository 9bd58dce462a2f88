"""Exports in the shapes of real tools, with invented values for the routers and switches of NetBox's demo data.

Each function takes the number of the poll, which changes only counters and times. It returns the content by file name.
"""

import json
import zlib
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Any

from tests.support.servers.rest_source import load_inventory

Files = Mapping[str, Any]

SILENT_HOST = "dmi01-utica-sw01"
UNKNOWN_HOST = "lab-sw99"
_MACS_IN_NETBOX = {"dmi01-akron-rtr01": "00005E0053A1", "dmi01-albany-rtr01": "00005E0053A2"}


@cache
def list_ports() -> dict[str, list[str]]:
    """Return the first four ports of each host that answers."""
    ports: dict[str, list[str]] = {UNKNOWN_HOST: ["GigabitEthernet1/0/1"]}
    for row in load_inventory("netbox")["dcim.interfaces"]:
        host = row["device"]["name"] or ""
        if host.startswith("dmi01") and host != SILENT_HOST and row["name"].startswith("GigabitEthernet"):
            ports.setdefault(host, []).append(row["name"])
    return {host: names[:4] for host, names in sorted(ports.items())}


def invent_serial(host: str) -> str:
    return f"FOC{zlib.crc32(host.encode()):08X}"


def invent_mac(host: str, port: str) -> bytes:
    if port == "GigabitEthernet0/0/0" and host in _MACS_IN_NETBOX:
        return bytes.fromhex(_MACS_IN_NETBOX[host])
    return b"\x02\x00" + zlib.crc32(f"{host} {port}".encode()).to_bytes(4, "big")


def invent_description(host: str, port: str) -> str:
    return f"outlet {invent_mac(host, port)[-1]}"


def _get_facts(host: str, poll: int) -> dict[str, Any]:
    return {
        "uptime": 2070720.0 + poll * 300,
        "vendor": "Cisco",
        "os_version": "Cisco IOS XE Software, Version 17.09.04a",
        "serial_number": invent_serial(host),
        "model": "C9200-48P",
        "hostname": host,
        "fqdn": f"{host}.corp.example",
        "interface_list": list_ports()[host],
    }


def _get_interfaces(host: str, poll: int) -> dict[str, Any]:
    interfaces = {}
    for port in [*list_ports()[host], "Vlan999"]:
        interfaces[port] = {
            "is_enabled": True,
            "is_up": True,
            "description": invent_description(host, port),
            "mac_address": invent_mac(host, port).hex(":").upper(),
            "last_flapped": 8000.5 + poll * 300,
            "mtu": 1500,
            "speed": 1000.0,
        }
    return interfaces


def export_napalm(poll: int) -> Files:
    """Return a file for each of the getters ``get_facts`` and ``get_interfaces``."""
    facts = {host: _get_facts(host, poll) for host in list_ports()}
    interfaces = {host: _get_interfaces(host, poll) for host in list_ports()}
    return {"facts.json": {**facts, SILENT_HOST: None}, "interfaces.json": {**interfaces, SILENT_HOST: None}}


def export_napalm_getters(poll: int) -> Files:
    """Return one file with both getters under each host."""
    hosts = {
        host: {"facts": _get_facts(host, poll), "interfaces": _get_interfaces(host, poll)} for host in list_ports()
    }
    return {"getters.json": {**hosts, SILENT_HOST: "ConnectionException: Cannot connect"}}


def export_ansible(poll: int) -> Files:
    """Return what ``ansible -m cisco.ios.ios_facts --tree`` writes."""
    files: dict[str, Any] = {SILENT_HOST: {"changed": False, "msg": "timed out", "unreachable": True}}
    for host, ports in list_ports().items():
        interfaces: dict[str, Any] = {}
        for port in ports:
            interfaces[port] = {
                "bandwidth": 1000000, "description": invent_description(host, port), "duplex": "Full", "ipv4": [],
                "lineprotocol": "up", "macaddress": invent_mac(host, port).hex(".", 2), "mediatype": "RJ45",
                "mtu": 1500, "operstatus": "up", "type": "Gigabit Ethernet",
            }  # fmt: skip
        facts = {
            "all_ipv4_addresses": ["192.0.2.1"], "all_ipv6_addresses": [], "api": "cliconf",
            "config": f"hostname {host}\nsnmp-server community sesame RO\n",
            "cpu_utilization": {"core": {"five_minutes": poll, "five_seconds": poll, "one_minute": poll}},
            "filesystems": ["flash:"],
            "filesystems_info": {"flash:": {"spacefree_kb": 2168620.0 - poll, "spacetotal_kb": 5062272.0}},
            "gather_network_resources": [], "gather_subset": ["default", "hardware", "interfaces", "config"],
            "hostname": host, "image": "flash:packages.conf", "interfaces": interfaces, "iostype": "IOS-XE",
            "memfree_mb": 1726.41 - poll, "memtotal_mb": 1980.41, "model": "C9200-48P",
            "neighbors": {ports[0]: [{"host": "core1", "platform": "cisco C9500", "port": "GigabitEthernet1/0/1"}]},
            "operatingmode": "autonomous", "python_version": "3.11.6", "serialnum": invent_serial(host),
            "system": "ios", "version": "17.09.04a",
        }  # fmt: skip
        prefixed = {f"ansible_net_{name}": value for name, value in facts.items()}
        files[host] = {"ansible_facts": {**prefixed, "ansible_network_resources": {}}, "changed": False}
    return files


def export_librenms(poll: int) -> Files:
    """Return the response to ``GET /api/v0/devices``."""
    now = f"2026-12-03 22:{poll:02}:20"
    devices = []
    for number, host in enumerate(list_ports(), start=1):
        device = {
            "device_id": number, "inserted": "2025-09-18 15:56:29", "hostname": f"192.0.2.{number}",
            "sysName": f"{host}.corp.example", "display": None, "ip": f"192.0.2.{number}", "overwrite_ip": None,
            "community": "sesame", "authlevel": "authPriv", "authname": "monitor", "authpass": "sesame",
            "authalgo": "SHA", "cryptopass": "sesame", "cryptoalgo": "AES", "snmpver": "v3", "port": 161,
            "transport": "udp", "timeout": None, "retries": None, "snmp_disable": 0, "bgpLocalAs": None,
            "sysObjectID": ".1.3.6.1.4.1.9.1.2694", "sysDescr": "Cisco IOS Software [Cupertino], Version 17.9.4a",
            "sysContact": "noc@corp.example", "version": "17.9.4a", "hardware": "C9200-48P", "features": "LITE",
            "location_id": 1, "os": "iosxe", "status": 1, "status_reason": "", "ignore": 0, "disabled": 0,
            "uptime": 151283 + poll * 300, "agent_uptime": 0, "last_polled": now, "last_poll_attempted": None,
            "last_polled_timetaken": 2.04 + poll, "last_discovered_timetaken": 90.02, "last_discovered": now,
            "last_ping": now, "last_ping_timetaken": 1.03 + poll, "purpose": None, "type": "network",
            "serial": invent_serial(host), "icon": "cisco.svg", "poller_group": 0, "override_sysLocation": 0,
            "notes": None, "port_association_mode": 1, "max_depth": 0, "disable_notify": 0, "ignore_status": 0,
            "dependency_parent_id": None, "dependency_parent_hostname": None,
            "location": f"DM-{host.split('-')[1].title()}", "lat": 41.08, "lng": -81.51,
        }  # fmt: skip
        devices.append(device)
    return {"devices.json": {"status": "ok", "devices": devices, "count": len(devices)}}


def write_files(folder: Path, files: Files) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    for name, content in files.items():
        (folder / name).write_text(json.dumps(content, indent=2), encoding="utf-8")
