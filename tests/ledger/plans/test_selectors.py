"""The forms in which ``--only`` and ``resolve`` take an object. ``tests/ledger/audit`` has the same for the ledger."""

from typing import Any

import pytest

from ledger.plan.describe import format_name, format_object
from ledger.plan.selectors import ObjectIndex, join_terms


def port(device: str) -> dict[str, Any]:
    return {"name": "eth0", "device": {"identity": {"name": device}, "peer_kind": "DcimDevice"}}


OBJECTS: dict[str, tuple[str, dict[str, Any]]] = {
    "sw1": ("DcimDevice", {"name": "sw1"}),
    "upper": ("DcimDevice", {"name": "SW1"}),
    "port-1": ("DcimPort", port("sw1")),
    "port-2": ("DcimPort", port("sw 2")),
    "tag": ("BuiltinTag", {"name": "eth0"}),
    "like-a-kind": ("BuiltinTag", {"name": "DcimDevice sw1"}),
    "quote": ("BuiltinTag", {"name": "ada's"}),
    "brace": ("BuiltinTag", {"name": "{site}"}),
    "cable": ("DcimCable", {"id": "id-cable"}),
}


def find(term: str) -> list[str]:
    index = ObjectIndex[str]()
    for key, (kind, identity) in OBJECTS.items():
        index.add(key, kind=kind, name=format_name(identity), identity=identity, object_id=f"id-{key}")
    return index.find(term)


@pytest.mark.parametrize("key", OBJECTS)
def test_object_is_found_by_its_id_and_as_it_is_printed(key: str) -> None:
    assert find(f"id-{key}") == find(format_object(*OBJECTS[key])) == [key]


@pytest.mark.parametrize(
    ("term", "keys"),
    [
        ("sw1", ["sw1"]),
        ("Sw1", ["sw1", "upper"]),
        ("eth0", ["tag"]),
        ("DcimPort eth0", ["port-1", "port-2"]),
        ("SW1 / ETH0", ["port-1"]),
        ("DcimDevice sw1", ["like-a-kind"]),
        ("name=eth0 device='sw 2'", ["port-2"]),
        ("DcimPort device=sw 2", ["port-2"]),
        ("{site}", ["brace"]),
        ("DcimPort sw1", []),
        ("", []),
    ],
)
def test_term_finds_the_objects_that_it_fits_best(term: str, keys: list[str]) -> None:
    assert find(term) == keys


def test_kind_and_pairs_among_several_arguments_name_one_object() -> None:
    arguments = ["sw1", "DcimPort", "name=eth0", "device=sw 2", "DcimPort", "sw1 / eth0", "ada's"]
    assert [find(term) for term in join_terms(arguments, {"DcimPort"})] == [["sw1"], ["port-2"], ["port-1"], ["quote"]]
