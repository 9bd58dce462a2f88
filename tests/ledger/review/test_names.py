"""Objects are shown by the name that a person would say."""

from typing import Any

import pytest

from ledger.plan.describe import format_name, format_object, format_objects, format_value, format_values
from tests.support.plans.validation import pair

MX80 = {"name": "MX80", "manufacturer": pair("OrganizationManufacturer", name="Juniper")}


@pytest.mark.parametrize(
    ("identity", "expected"),
    [
        (MX80, "Kind 'Juniper / MX80'"),
        ({"name": "xe-0/0/1", "device": pair("Device", name="fra-edge-1")}, "Kind 'fra-edge-1 / xe-0/0/1'"),
        ({"prefix": "10.0.0.0/8", "ip_namespace": pair("IpamNamespace", name="default")}, "Kind '10.0.0.0/8'"),
        ({"end_address": "10.0.0.9", "start_address": "10.0.0.1"}, "Kind '10.0.0.1 / 10.0.0.9'"),
        ({"asn": 65001}, "Kind '65001'"),
        ({"id": "18d52a8a-7e7d"}, "Kind with id 18d52a8a-7e7d"),
        ({"name": "a\x1b[2J\n"}, "Kind 'a\\u001b[2J\\u000a'"),
        ({"name": "O'Hare"}, 'Kind "O\'Hare"'),
    ],
)
def test_object_is_shown_by_kind_and_name(identity: dict[str, Any], expected: str) -> None:
    assert format_object("Kind", identity) == expected
    assert format_value([pair("Kind", **identity)]) == f"[{expected}]"


def test_skipped_row_is_named_after_the_object_that_it_refers_to() -> None:
    assert format_name({"name": "Gi0/9", "device": [{"unique_id": "ams__sw41"}]}) == "ams / sw41 / Gi0/9"


@pytest.mark.parametrize(("object_id", "name"), [("18d52a8a-9aa5f52866e2", "#f52866e2"), ("#peer-link", "#peer-link")])
def test_keyless_object_is_named_by_the_end_of_its_id_or_by_its_client_id(object_id: str, name: str) -> None:
    assert format_name({"id": object_id}) == name


def test_objects_that_would_read_the_same_are_spelled_out() -> None:
    in_site = {"name": "r1", "location": pair("Site", name="ams")}
    in_room = {"name": "r1", "location": pair("Room", name="ams")}

    site, room, other = format_objects([("Rack", in_site), ("Rack", in_room), ("Type", MX80)])

    assert '"peer_kind": "Site"' in site
    assert '"peer_kind": "Room"' in room
    assert other == "Type 'Juniper / MX80'"
    assert format_objects([("Rack", in_site)] * 2) == ["Rack 'ams / r1'"] * 2


@pytest.mark.rules("G12")
def test_spelling_out_keeps_secrets_masked() -> None:
    peers = [pair("Login", name=name, password="hunter2") for name in (1, "1")]

    first, second = format_values("Device", "login", peers)

    assert first != second
    assert "hunter2" not in first + second
