"""The checks of a document against the schema."""

from typing import Any

import pytest

from producers.documents.model import ClientId, FriendlyId, Selector, ServerId
from tests.support.plans.document_syntax import list_errors, operation, parse

NODE_ID = "18a2b3c4-0000-4000-8000-00000000000a"
HOSTS = {"h": {"name": "h"}}
SITE = operation("upsert", "Site", {"ams": {"name": "ams"}})


def host(**fields: Any) -> dict[str, Any]:
    return operation("upsert", "Host", {"h": {"name": "h", **fields}})


@pytest.mark.rules("S12", "S21")
def test_every_entry_needs_the_fields_of_match_on() -> None:
    assert list_errors(host() | {"matchOn": ["note"]}) == ["doc:1 (#h): Field 'note' of the match key is missing."]
    assert parse(host(note=None) | {"matchOn": ["note"]}).operations


@pytest.mark.rules("S14", "S16")
def test_upsert_without_a_key_warns() -> None:
    cables = operation("upsert", "Cable", {"c": {"color": "red"}})
    assert parse(cables).warnings == [
        "doc:1: LabCable has no key, so editing its values in the document creates a new object."
    ]
    assert not parse(cables | {"matchOn": ["color"]}).warnings


@pytest.mark.rules("S17", "S37")
@pytest.mark.parametrize("value", [{}, {"c": {"color": "red"}}])
def test_reconcile_matches_by_value_only_on_request(value: Any) -> None:
    assert list_errors(operation("reconcile", "Cable", value)) == ["doc:1: LabCable has no key to reconcile on."]
    assert parse(operation("reconcile", "Cable", value, matchOn="*")).operations


@pytest.mark.rules("S24")
def test_entry_of_a_generic_needs_its_variant() -> None:
    (error,) = list_errors(operation("upsert", "Place", {"a": {"name": "a"}, "b": {"@type": "LabRoom", "name": "b"}}))
    assert error == "doc:1 (#a): The @type of the entry is missing or is not text."


@pytest.mark.rules("S36")
def test_only_reconcile_accepts_an_empty_value() -> None:
    (error,) = list_errors(operation("reconcile", "Host", {}), operation("upsert", "Host", {}))
    assert error == "doc:2: The value is missing, empty or not a mapping."


@pytest.mark.rules("S28", "S74")
@pytest.mark.parametrize(
    "user",
    [
        host(place="#ams") | {"matchOn": ["place"]},
        host() | {"scope": {"place": "#ams"}},
        operation("update", "Place", {"name": "x"}, id="#ams"),
    ],
)
def test_matching_needs_a_client_id_of_an_earlier_operation(user: Any) -> None:
    assert parse(SITE, user).operations
    assert "no earlier operation produces it" in list_errors(user, SITE)[0]
    assert "No entry is named #ams" in list_errors(user)[0]


@pytest.mark.rules("S53")
def test_scope_cannot_name_an_entry_of_its_operation() -> None:
    assert "no earlier operation produces it" in list_errors(host() | {"scope": {"place": "#h"}})[0]


@pytest.mark.rules("S54", "S55")
def test_unknown_and_misplaced_keys_are_rejected() -> None:
    assert list_errors(
        operation("reconcile", "Host", {}, scoep={"note": "a"}),
        operation("create", "Host", HOSTS, scope={"note": "a"}),
        operation("destroy", "Host", {}, scope={"note": "a"}),
        operation("update", "Host", {"note": "a"}, id="h", scope={"note": "a"}),
    ) == [
        "doc:1: Unknown key of reconcile: scoep (did you mean scope?).",
        "doc:2: Unknown key of create: scope.",
        "doc:3: Unknown key of destroy: scope.",
        "doc:4: Unknown key of update: scope.",
    ]


@pytest.mark.rules("S46", "S56", "S57", "S58", "S59", "S60", "S65")
@pytest.mark.parametrize(
    ("kind", "scope", "message"),
    [
        ("Place", {"flor": 1}, "did you mean floor?"),
        ("Place", {"@type": "LabRom"}, "did you mean LabRoom?"),
        ("Place", {"floor": 1, "@type": "LabSite"}, "Unknown field in the scope: floor"),
        ("Host", {"@type": "LabHost"}, "not a generic"),
        ("Host", {"nameContains": "a"}, "Unknown field in the scope"),
        ("Host", {"name": ["a", "b"]}, "must be text"),
        ("Host", {"mtu": {"gt": 1}}, "must be a whole number"),
        ("Host", {"note": None}, "is null"),
        ("Host", {"serial": "a"}, "read-only"),
        ("Host", None, "must map fields"),
        ("Host", {}, "must map fields"),
    ],
)
def test_invalid_scope_is_rejected(kind: str, scope: Any, message: str) -> None:
    (error,) = list_errors(operation("reconcile", kind, {}, scope=scope))
    assert message in error


@pytest.mark.parametrize(
    "value", [None, [], {"note": None}, {"tags": []}, {"id": None}, {"@type": None}, {"nme": "a"}, {"place": "#ams"}]
)
def test_invalid_filter_is_rejected(value: Any) -> None:
    assert len(list_errors(SITE, operation("destroy", "Host", value))) == 1


def test_filter_accepts_an_id_and_read_only_fields() -> None:
    (destroy,) = parse(operation("destroy", "Host", {"id": NODE_ID, "serial": "a"})).operations
    assert (destroy.target, destroy.selector) == (ServerId(NODE_ID), Selector(("LabHost",), {"serial": "a"}))


@pytest.mark.rules("S61")
@pytest.mark.parametrize(
    "line",
    [
        host(note="b") | {"scope": {"note": "a"}},
        host(place="fra") | {"scope": {"place": "ams"}},
        host(place=None) | {"scope": {"place": "ams"}},
        operation("upsert", "Place", {"a": {"@type": "LabSite", "name": "a"}}, scope={"@type": "LabRoom"}),
    ],
)
def test_entry_outside_its_scope_is_rejected(line: Any) -> None:
    (error,) = list_errors(line)
    assert error.endswith("the scope.")


@pytest.mark.rules("S62")
def test_entry_inherits_its_scope() -> None:
    line = operation("upsert", "Place", HOSTS, scope={"@type": "LabRoom", "floor": 2}, matchOn=["floor"])
    (entry,) = parse(line).operations[0].entries
    assert (entry.kind, entry.values) == ("LabRoom", {"name": "h", "floor": 2})


@pytest.mark.rules("S63", "S64")
def test_duplicates_are_found_after_inheritance() -> None:
    line = operation("upsert", "Port", {"a": {"name": "e"}, "b": {"name": "e", "host": "h"}}, scope={"host": "h"})
    assert list_errors(line) == ["doc:1 (#b): The entry is a duplicate of LabPort #a (doc:1)."]


@pytest.mark.parametrize(
    ("field", "value", "expected"),
    [
        ("place", "#ams", [ClientId("ams")]),
        ("place", NODE_ID.upper(), [ServerId(NODE_ID)]),
        ("place", {"id": NODE_ID}, [ServerId(NODE_ID)]),
        ("place", ["#1"], [FriendlyId(("#1",))]),
        ("place", {"hfid": "a", "kind": "LabRoom"}, [FriendlyId(("a",), "LabRoom")]),
        ("place", None, []),
        ("ports", [["h", 1]], [FriendlyId(("h", "1"))]),
        ("tags", ["#red", "blue", "#red"], [ClientId("red"), FriendlyId(("blue",))]),
        ("tags", {"#red": True}, [ClientId("red")]),
        ("tags", {"#red": {}}, [ClientId("red")]),
    ],
)
def test_every_form_of_reference_is_parsed(field: str, value: Any, expected: list[Any]) -> None:
    document = parse(host(**{field: value}), SITE, operation("create", "Tag", {"red": {"name": "red"}}))
    assert document.operations[0].entries[0].peers == {field: tuple(expected)}


def test_all_errors_are_reported_in_order_without_follow_ups() -> None:
    assert list_errors(
        SITE,
        host(place="#amss", tags=["#ams", "#red"], mtu="big", noet="a"),
        '{"@type": ',
        operation("upsrt", "Tagg", {"red": {}}),
        SITE,
    ) == [
        "doc:2 (#h): Field 'mtu' must be a whole number (Number), but is the text \"big\".",
        "doc:2 (#h): Unknown field of LabHost: noet (did you mean note?).",
        "doc:2 (#h): No entry is named #amss (did you mean ams?).",
        "doc:2 (#h): #ams is a LabSite, not a LabTag.",
        "doc:3: Invalid JSON: Expecting value (column 11).",
        "doc:4: Unknown @type of the operation: upsrt (did you mean upsert?).",
        "doc:4: Unknown object: LabTagg (did you mean LabTag?).",
        "doc:5: Client id 'ams' is already used by operation 1.",
    ]


@pytest.mark.parametrize(
    "fields",
    [
        "password: hunter2",
        "pasword: hunter2",
        "password:hunter2",
        "password: *hunter2",
        "password: !hunter2 a",
        'password: "hunter2',
        "note: {password: hunter2}",
        "place: {password: hunter2}",
    ],
)
def test_errors_never_show_a_password(fields: str) -> None:
    errors = list_errors('"@type": create', "object: LabHost", f"value: {{h: {{{fields}}}}}")
    assert "hunter2" not in str(errors)
