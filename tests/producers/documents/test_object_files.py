"""The object files of infrahubctl as upserts."""

from typing import Any

import pytest

from tests.support.plans.document_syntax import list_errors, parse

HEADER = "apiVersion: infrahub.app/v1\nkind: Object\nspec:\n  kind: LabHost\n  parameters: {expand_range: true}"


def convert(body: str) -> list[dict[str, Any]]:
    """Return the fields of each entry, with references as text."""
    entries = [entry for item in parse(HEADER, f"  data: [{{{body}}}]").operations for entry in item.entries]
    return [entry.values | {name: list(map(str, peers)) for name, peers in entry.peers.items()} for entry in entries]


@pytest.mark.parametrize("ports", ["{data: [{name: e}]}", "[{kind: LabPort, data: {name: e}}]"])
def test_children_follow_their_parent_and_other_peers_precede_it(ports: str) -> None:
    assert convert(f"name: h, ports: {ports}, place: {{kind: LabSite, data: {{name: ams}}}}") == [
        {"name": "ams"},
        {"name": "h", "place": ["#object/2"]},
        {"name": "e", "host": ["#object/1"]},
    ]


def test_ranges_advance_together_and_are_not_inherited() -> None:
    assert convert("name: 'h[a,c]', mtu: '[2-1]', ports: {data: [{name: 'e[1-2]'}]}") == [
        {"name": "ha", "mtu": 2},
        {"name": "e[1-2]", "host": ["#object/1"]},
        {"name": "hc", "mtu": 1},
        {"name": "e[1-2]", "host": ["#object/3"]},
    ]


def test_empty_list_clears_peers_but_keeps_children() -> None:
    assert convert("name: h, tags: [], ports: []") == [{"name": "h", "tags": []}]


def test_values_are_read_as_infrahubctl_reads_them() -> None:
    assert convert("name: h, tags: ['#1'], extra: {a: yes}") == [{"name": "h", "tags": ["'#1'"], "extra": {"a": True}}]


def test_stray_key_is_ignored_with_a_warning() -> None:
    document = parse(HEADER, "  data: [{name: h}]", "  note: a")
    assert document.warnings == ["doc:7: The key 'note' is ignored, because it is not under 'data'."]


def test_metadata_is_dropped_with_a_warning() -> None:
    document = parse(HEADER, "  data: [{name: {value: h, is_protected: true}}]")
    assert document.operations[0].entries[0].values == {"name": "h"}
    assert document.warnings == ["doc:6: Only the value of LabHost.name is written, not metadata."]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("dta: []", "did you mean data?"),
        ("data: [h]", "data.0: Input should be a valid dictionary"),
        ("data: [{name: 'h[1-2]', note: '[1-3]'}]", "differ in length"),
        ("data: [{name: '[a-z][a-z][a-z][a-z]'}]", "more than 100,000 values"),
        ("data: [{name: 'h[1-9999][1-9999]'}]", "more than 100,000 values"),
        ("data: [{name: h, place: {data: {name: a}}}]", "The kind of place is missing"),
        ("data: [{name: h, mtu: {from_pool: {id: a}}}]", "from a pool"),
        ("data:\n  - name: h\n    noet: a", "doc:8 (#object/1): Unknown field of LabHost: noet"),
    ],
)
def test_invalid_object_file_is_rejected(text: str, message: str) -> None:
    (error,) = list_errors(HEADER, f"  {text}")
    assert message in error
