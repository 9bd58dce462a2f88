"""The kinds that the headers of a file support."""

from __future__ import annotations

import json
from functools import cache

import pytest

from producers.scaffold.catalog import Column, Table
from producers.scaffold.likely_kinds import rank_kinds
from producers.scaffold.naming import name_fields
from producers.scaffold.schema import Schema
from scripts.paths import ROOT


@cache
def load_schema() -> Schema:
    return Schema(json.loads((ROOT / "examples/data/schema-api.json").read_text()))


@pytest.mark.parametrize(
    ("name", "headers", "kind"),
    [
        ("switch", "Hostname,Site,Model", "DcimDevice"),
        ("kit", "Host,Serial", "DcimDevice"),
        ("guest", "VM name,Cluster,Status", "VirtualizationVirtualMachine"),
        ("patching", "Device,Interface,Description,MTU", "InterfacePhysical"),
        ("ports", "Switch,Port,Description,VLAN,Speed,Enabled", "InterfacePhysical"),
        ("outlet", "Switch,Room", None),
        ("ip plan", "Subnet,VLAN,Site", "IpamPrefix"),
        ("kit", "Box,Serial", None),
        ("ups", "Name,Site,Serial", None),
        ("user", "Name,Domain,Description", None),
        ("site contact", "Name,Phone", None),
        ("block", "Handle,Remark,Network,Status", None),
    ],
)
def test_headers_support_a_kind_only_with_its_key_and_two_signs(name: str, headers: str, kind: str | None) -> None:
    columns = tuple(Column(name=header, homes=name_fields(header, "source")) for header in headers.split(","))
    ranked = rank_kinds(Table(name=name, endpoint=name, columns=columns), load_schema())
    assert [likely.kind.kind for likely in ranked if likely.is_supported] == ([kind] if kind else [])
