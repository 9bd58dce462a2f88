"""The read-back, by which other tests judge a sync, notices each sort of fault."""

from dataclasses import replace

import pytest

from tests.support.harness.readback import ReadBack, read_back
from tests.support.harness.readback_nodes import Node
from tests.support.plans.netbox_rows import row

AMS, FRA = row("dcim.sites", 1, "AMS"), row("dcim.sites", 2, "FRA")
ROWS = {"dcim.sites": [AMS, FRA], "dcim.devices": [row("dcim.devices", 1, "sw1", serial="A1", site=AMS)]}
ROW_IDS = {"ams": [("dcim.sites", "1")], "fra": [("dcim.sites", "2")], "sw1": [("dcim.devices", "1")]}


def build_node(node_id: str, kind: str, **values: str) -> Node:
    return Node(node_id, kind, {name: {"name": name, "kind": "Text"} for name in values}, values)


SITES = {name: build_node(name, "Site", name=name.upper()) for name in ("ams", "fra")}
SWITCH = replace(build_node("sw1", "Device", name="sw1", serial="A1"), links={"site": ["ams"]})


def compare(switch: Node) -> ReadBack:
    return read_back(ROWS, SITES | {"sw1": switch}, ROW_IDS)


def test_faithful_copy_has_no_finding() -> None:
    assert compare(SWITCH) == ReadBack(objects=3, values=5)


def test_changed_value_is_wrong() -> None:
    result = compare(replace(SWITCH, values={"name": "sw1", "serial": "B2"}))
    assert result.wrong == ["('dcim.devices', '1'): serial is 'A1', but Device.serial is 'B2'."]


def test_link_to_another_peer_is_wrong() -> None:
    result = compare(replace(SWITCH, links={"site": ["fra"]}))
    assert len(result.wrong) == 1
    assert result.missing_values == {"dcim.devices: site": 1}


@pytest.mark.parametrize("is_claimed", [True, False])
def test_second_node_of_a_row_is_a_duplicate(is_claimed: bool) -> None:
    nodes = SITES | {"sw1": SWITCH, "copy": replace(SWITCH, id="copy")}
    row_ids = ROW_IDS | ({"copy": ROW_IDS["sw1"]} if is_claimed else {})
    (duplicate,) = read_back(ROWS, nodes, row_ids).duplicates
    assert "copy" in duplicate
