"""Values and references that are accepted in another shape than their field has."""

from pathlib import Path
from typing import Any

import pytest

from ledger.core.schema import Attribute
from producers.errors import InvalidRowError
from producers.planner.extract.cells import convert_value
from producers.planner.extract.mapping import FieldMapping
from producers.planner.extract.references import PlainValues, RowId, UniqueId, parse_references
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import Rows, entry, mapped, operations, plan, write_config

CHOICE = {"value": "gold", "label": "Gold"}


@pytest.mark.parametrize(
    ("kind", "text", "value"),
    [
        ("Text", "123456", "123456"),
        ("Text", "[1]", "[1]"),
        ("Text", "None", "None"),
        ("Number", "42", 42),
        ("Number", "None", None),
        ("Boolean", "False", False),
        ("Boolean", "true", True),
        ("Boolean", "maybe", "maybe"),
        ("List", "['a', 'b',]", ["a", "b"]),
        ("JSON", '{"a": true}', {"a": True}),
        ("List", r'["\ud83d\ude00", "a\/b"]', ["\U0001f600", "a/b"]),
    ],
)
def test_text_of_a_transform_is_converted_only_for_other_types(kind: str, text: str, value: Any) -> None:
    field = FieldMapping("x", is_transformed=True, attribute=Attribute("x", kind))
    assert repr(convert_value(text, field, is_cell=False)) == repr(value)


@pytest.mark.parametrize(
    ("attribute", "given", "value"),
    [
        (Attribute("x", "Dropdown", choices=("gold",)), "", None),
        (Attribute("x", "Text", regex="^[a-z]+$"), " ", None),
        (Attribute("x", "MacAddress"), "", None),
        (Attribute("x", "Text"), "", None),
        (Attribute("x", "Dropdown"), CHOICE, "gold"),
        (Attribute("x", "List"), [CHOICE], ["gold"]),
        (Attribute("x", "JSON"), CHOICE, CHOICE),
    ],
)
def test_blank_text_and_choices_fit_their_attribute(attribute: Attribute, given: Any, value: Any) -> None:
    assert convert_value(given, FieldMapping("x", attribute=attribute), is_cell=False) == value


async def test_none_clears_a_field_and_warns_if_it_replaces_a_value(tmp_path: Path) -> None:
    destination = FakeDestination(namespaces=())
    destination.add("BuiltinTag", name="t", description="old")
    rows: Rows = {"tags": [{"name": "t", "note": "n/a"}]}
    for column, warnings in (("note", 1), ("cleaned", 0)):
        transforms = [{"field": column, "expression": "{{ none if note == 'n/a' else note }}"}]
        tags = entry("BuiltinTag", "tags", ["name"], mapped("name"), mapped("description", column))
        mirror = write_config(tmp_path, rows, [tags | {"transforms": transforms}], on_drift="overwrite")
        run = await plan(mirror, destination, tmp_path)
        assert operations(run)[0].payload == {"name": "t", "description": None}
        assert sum("clears note in 1 row" in warning for warning in run.warnings) == warnings


@pytest.mark.parametrize(
    ("value", "many", "references"),
    [
        ({"id": 1}, True, (RowId("1"),)),
        ("core", True, (UniqueId("core"),)),
        ([{"id": 1}], False, (RowId("1"),)),
        ([], False, None),
        (
            [{"object_type": "dcim.interface", "object_id": 7, "object": {"id": 7, "url": "/api/dcim/interfaces/7/"}}],
            True,
            (RowId("7", "dcim.interfaces", "dcim.interface"),),
        ),
    ],
)
def test_single_peers_lists_and_terminations_are_references(value: Any, many: bool, references: Any) -> None:
    assert parse_references(value, many=many, field="x", plain=PlainValues(text="key", number="id")) == references


@pytest.mark.parametrize(("value", "said"), [({"pk": 1, "name": "a"}, "its keys: pk, name"), (["a", "b"], "names 2")])
def test_unusable_reference_says_what_was_found(value: Any, said: str) -> None:
    with pytest.raises(InvalidRowError, match=said):
        parse_references(value, many=False, field="x", plain=PlainValues(text="key", number="id"))
