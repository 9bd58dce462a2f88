"""Validation of fields and values against the schema."""

from typing import Any

import pytest

from ledger.core.schema import Attribute, Relationship
from ledger.plan.errors import NullRelationshipValueError, SchemaMismatchError, SecretValueRefusedError
from ledger.plan.validate import check_operation_values, find_unsent_nulls, validate_operation
from ledger.plan.values import MAX_TEXT_BYTES, check_value
from tests.support.plans.validation import create, kind, operation, pair, ref, schema, update

DEVICE = kind(
    "DcimDevice",
    hfid=["name__value"],
    attributes=[
        Attribute(name="name", kind="Text", optional=False),
        Attribute(name="description", kind="Text"),
        Attribute(name="height", kind="Number", optional=False, default=1),
        Attribute(name="label", kind="Text", optional=False, read_only=True),
        Attribute(name="serial", kind="Text", optional=False),
        Attribute(name="password", kind="Password"),
    ],
    relationships=[
        Relationship(name="site", peer="LocationSite", cardinality="one", optional=False, max_count=1),
        Relationship(name="parent", peer="LocationHosting", cardinality="one", max_count=1),
        Relationship(name="tags", peer="BuiltinTag", cardinality="many"),
        Relationship(name="ends", peer="DcimEnd", cardinality="many", optional=False, min_count=2, max_count=2),
        Relationship(name="children", peer="DcimDevice", cardinality="many", read_only=True),
    ],
)
SITE = kind("LocationSite", attributes=[Attribute(name="name", kind="Text")], inherit_from=("LocationHosting",))
HOSTING = kind("LocationHosting", is_node=False)
TAG = kind("BuiltinTag", attributes=[Attribute(name="name", kind="Text"), Attribute(name="pin", kind="HashedPassword")])
END = kind("DcimEnd", attributes=[Attribute(name="name", kind="Text")])
SCHEMA = schema(DEVICE, SITE, HOSTING, TAG, END)
AT_DC1 = ref("site", "LocationSite", {"name": "dc1"})
ENDS = ref("ends", "DcimEnd", {"name": "a"}, {"name": "b"}, many=True)


def problems(planned: Any) -> list[str]:
    return [
        f"{type(problem).__name__} {problem.checked}: {problem.expected}; {problem.found}"
        for problem in check_operation_values(planned, SCHEMA)
    ]


def device(payload: dict[str, Any] | None = None, *references: Any) -> Any:
    return create("DcimDevice", {"name": "sw1"}, {"serial": "s", **(payload or {})}, AT_DC1, ENDS, *references)


def value_fault(attribute_kind: str, value: Any, **fields: Any) -> str:
    errors = check_value(Attribute(name="field", kind=attribute_kind, **fields), value)
    return "; ".join(f"{problem.expected} / {problem.found}" for problem in errors)


def test_complete_create_is_valid() -> None:
    assert problems(device()) == []


@pytest.mark.rules("G11")
def test_every_error_names_object_and_field() -> None:
    planned = create("DcimDevice", {"name": 5}, {"descripton": "x", "label": "x"})
    errors = problems(planned)
    for field in ("name", "descripton", "label", "serial", "site", "ends"):
        assert len([problem for problem in errors if f"field \"{field}\" of create DcimDevice '5'" in problem]) == 1
    assert len(errors) == 6
    assert all(planned.operation_id in problem for problem in errors)


@pytest.mark.rules("G11")
def test_unknown_field_is_rejected() -> None:
    assert "'descripton', which the schema does not have" in problems(device({"descripton": "x"}))[0]
    assert "'id', which the schema does not have" in problems(device({"id": "18d5"}))[0]
    unknown = ref("owner", "LocationSite", {"name": "a"})
    assert "'owner', which the schema does not have" in problems(device({}, unknown))[0]


def test_read_only_field_is_refused() -> None:
    assert "a read-only attribute" in problems(device({"label": "x"}))[0]
    assert "a read-only relationship" in problems(device({}, ref("children", "DcimDevice", many=True)))[0]


@pytest.mark.rules("A37", "A39")
def test_field_in_the_wrong_place_is_refused() -> None:
    assert "a plain value" in problems(device({"tags": ["t"]}))[0]
    assert "a plain value" in problems(device({"tags": None}))[0]
    assert "an attribute" in problems(device({}, ref("description", "BuiltinTag", {"name": "x"})))[0]


class TestMandatory:
    def test_create_names_every_mandatory_field_that_is_missing(self) -> None:
        errors = check_operation_values(create("DcimDevice", {"name": "sw1"}), SCHEMA)
        assert all(isinstance(problem, SchemaMismatchError) for problem in errors)
        assert [problem.checked.split('"')[1] for problem in errors] == ["serial", "site", "ends"]

    def test_default_makes_an_attribute_optional(self) -> None:
        assert not [problem for problem in problems(device()) if "height" in problem]

    def test_update_may_omit_mandatory_fields(self) -> None:
        assert problems(update("DcimDevice", {"name": "sw1"}, {"description": None})) == []

    @pytest.mark.rules("G6")
    def test_null_clears_an_optional_attribute_and_is_refused_for_a_mandatory_one(self) -> None:
        assert problems(device({"description": None})) == []
        for planned in (device({"serial": None}), update("DcimDevice", {"name": "sw1"}, {"serial": None})):
            assert "the attribute is mandatory; null" in problems(planned)[0]


class TestRelationships:
    @pytest.mark.rules("P92", "G5")
    def test_null_mandatory_relationship_is_rejected(self) -> None:
        for planned in (
            create("DcimDevice", {"name": "sw1"}, {"serial": "s", "site": None}, ENDS),
            update("DcimDevice", {"name": "sw1"}, {"site": None}),
        ):
            errors = check_operation_values(planned, SCHEMA)
            assert [type(problem) for problem in errors] == [NullRelationshipValueError]
            assert '"site"' in errors[0].checked

    @pytest.mark.rules("P88", "P89", "P90", "A36")
    def test_null_optional_relationship_is_accepted(self) -> None:
        for planned in (device({"parent": None}), update("DcimDevice", {"name": "sw1"}, {"parent": None})):
            assert problems(planned) == []
            assert find_unsent_nulls(planned, DEVICE) == ("parent",)
        assert find_unsent_nulls(device({"description": None}), DEVICE) == ()

    def test_cardinality_must_match_schema(self) -> None:
        assert "cardinality many; one" in problems(device({}, ref("tags", "BuiltinTag", {"name": "t"})))[0]
        many = update("DcimDevice", {"name": "a"}, {}, ref("parent", "LocationSite", {"name": "x"}, many=True))
        assert "cardinality one; many" in problems(many)[0]

    @pytest.mark.rules("A32")
    def test_only_optional_relationship_may_be_emptied(self) -> None:
        assert problems(device({}, ref("tags", "BuiltinTag", many=True))) == []
        emptied = update("DcimDevice", {"name": "sw1"}, {}, ref("ends", "DcimEnd", many=True))
        assert "at least 2 links; 0" in problems(emptied)[0]

    def test_more_peers_than_the_schema_allows_are_refused(self) -> None:
        three = ref("ends", "DcimEnd", {"name": "a"}, {"name": "b"}, {"name": "c"}, many=True)
        assert "at most 2 links; 3" in problems(update("DcimDevice", {"name": "sw1"}, {}, three))[0]

    def test_one_and_true_are_two_peers(self) -> None:
        typed = ref("tags", "BuiltinTag", {"name": 1}, {"name": True}, {"name": 1.0}, many=True)
        assert len(typed.peers) == 3
        assert problems(update("DcimDevice", {"name": "sw1"}, {}, typed)) == []

    @pytest.mark.rules("A49", "A51")
    def test_peer_kind_must_be_concrete_and_allowed(self) -> None:
        assert problems(device({}, ref("parent", "LocationSite", {"name": "x"}))) == []
        assert (
            "a concrete kind; 'LocationHosting'"
            in problems(device({}, ref("parent", "LocationHosting", {"name": "x"})))[0]
        )
        assert "a concrete kind; 'Nope'" in problems(device({}, ref("parent", "Nope", {"name": "x"})))[0]
        wrong = ref("tags", "LocationSite", {"name": "x"}, many=True)
        assert "objects of kind BuiltinTag; 'LocationSite'" in problems(device({}, wrong))[0]

    def test_any_peer_kind_is_accepted_if_generic_is_unknown(self) -> None:
        groups = Relationship(name="groups", peer="CoreGroup", cardinality="many")
        member = kind("Member", attributes=[Attribute(name="name", kind="Text")], relationships=[groups])
        planned = update("Member", {"name": "m"}, {}, ref("groups", "BuiltinTag", {"name": "x"}, many=True))
        assert check_operation_values(planned, schema(member, TAG)) == []


class TestSecrets:
    @pytest.mark.rules("G12")
    @pytest.mark.parametrize("action", ["create", "update"])
    def test_password_is_rejected_and_masked(self, action: Any) -> None:
        planned = operation(
            action, "DcimDevice", {"name": "sw1"}, {"serial": "s", "password": "hunter2"}, [AT_DC1, ENDS]
        )
        errors = check_operation_values(planned, SCHEMA)
        assert [type(problem) for problem in errors] == [SecretValueRefusedError]
        assert "DcimDevice.password" in errors[0].found
        assert "hunter2" not in str(errors[0])

    @pytest.mark.rules("G12")
    def test_password_value_is_not_validated(self) -> None:
        strict = Attribute(name="code", kind="Password", regex="[0-9]+", min_length=30, optional=False)
        locked = kind("Account", attributes=[strict])
        (problem,) = check_operation_values(update("Account", {"code": "hunter2"}), schema(locked))
        assert isinstance(problem, SecretValueRefusedError)
        assert "hunter2" not in str(problem)
        assert len(check_operation_values(update("Account", {"x": 1}, {"code": None}), schema(locked))) == 2

    @pytest.mark.rules("G12")
    def test_password_in_an_identity_or_a_peer_is_refused_even_in_a_delete(self) -> None:
        in_peer = ref("tags", "BuiltinTag", {"name": "t", "pin": "1234"}, many=True)
        nested = {"name": "sw1", "tags": [pair("BuiltinTag", pin="1234")]}
        for planned in (
            operation("delete", "DcimDevice", {"password": "hunter2"}),
            update("DcimDevice", {"name": "sw1"}, {}, in_peer),
            operation("delete", "DcimDevice", nested),
        ):
            errors = validate_operation(planned, SCHEMA)
            assert [type(problem) for problem in errors] == [SecretValueRefusedError]
            assert "hunter2" not in str(errors[0])
            assert "1234" not in str(errors[0]).replace(planned.operation_id, "")


class TestKnownKind:
    def test_kind_must_be_writable_and_known(self) -> None:
        assert validate_operation(device(), SCHEMA) == []
        for name, explanation in {"Nope": "does not have", "LocationHosting": "a generic"}.items():
            (error,) = validate_operation(create(name, {"name": "x"}), SCHEMA)
            assert isinstance(error, SchemaMismatchError)
            assert explanation in str(error)


class TestNumbers:
    @pytest.mark.parametrize("value", [0, -5, 389, 2**63 - 1, 1 - 2**63])
    def test_64_bit_integers_are_accepted(self, value: int) -> None:
        assert value_fault("Number", value) == ""

    @pytest.mark.parametrize("value", [True, False, 1e300, 0.5, "5", "", [], {}])
    def test_non_integers_are_rejected(self, value: Any) -> None:
        assert "a whole number" in value_fault("Number", value)

    @pytest.mark.parametrize("value", [2**63, -(2**63), -(2**63) - 1])
    def test_numbers_beyond_64_bits_are_refused(self, value: int) -> None:
        assert "64 bits" in value_fault("Number", value)

    def test_number_too_long_to_print_is_refused_by_its_size(self) -> None:
        assert "a number of" in value_fault("Number", 10**5000)

    def test_range_and_excluded_numbers(self) -> None:
        limits = {"min_value": 1, "max_value": 4094, "excluded_ranges": ((7, 7), (10, 20))}
        assert value_fault("Number", 0, **limits) == "at least 1 / 0"
        assert value_fault("Number", 4095, **limits) == "at most 4094 / 4095"
        assert "10 to 20" in value_fault("Number", 20, **limits)
        assert "7 to 7" in value_fault("Number", 7, **limits)
        assert value_fault("Number", 21, **limits) == ""


class TestText:
    def test_text_is_not_a_number_or_a_boolean(self) -> None:
        values: list[Any] = [1, True, 1.5, [], {}]
        for value in values:
            assert value_fault("Text", value).startswith("text (Text)")

    def test_length_counts_code_points_and_the_limit_counts_bytes(self) -> None:
        assert value_fault("Text", "é" * 5, max_length=5) == ""
        assert "at most 4 characters" in value_fault("Text", "é" * 5, max_length=4)
        assert "at least 1 characters" in value_fault("Text", "", min_length=1)
        assert value_fault("Text", "x" * MAX_TEXT_BYTES) == ""
        assert "at most 4,092 bytes" in value_fault("Text", "é" * 2047)
        assert value_fault("TextArea", "x" * 100_000) == ""

    def test_pattern_must_match_from_the_start(self) -> None:
        pattern = {"regex": "^[A-Z0-9]+$"}
        assert value_fault("Text", "ABC", **pattern) == ""
        for value in ("ABC DEF", "", "xABC"):
            assert "a value that matches" in value_fault("Text", value, **pattern)
        assert value_fault("Text", "box_a", regex="^box_") == ""
        assert value_fault("Text", None, **pattern) == ""

    def test_pattern_holds_for_each_entry_of_a_list(self) -> None:
        assert value_fault("List", ["a", "b"], regex="[a-z]") == ""
        assert '"B"' in value_fault("List", ["a", "B"], regex="[a-z]")

    def test_invalid_pattern_is_reported(self) -> None:
        assert "a valid pattern in the schema" in value_fault("Text", "x", regex="(")

    def test_null_text_is_rejected(self) -> None:
        assert "reads back as null" in value_fault("Text", "NULL")
        assert value_fault("Text", "null") == ""

    @pytest.mark.parametrize("value", ["", "  ", "\u200b", "a\r\nb", "NFD é", "🙂"])
    def test_unusual_text_is_accepted(self, value: str) -> None:
        assert value_fault("Text", value) == ""

    def test_long_value_is_truncated(self) -> None:
        errors = value_fault("Text", "x" * 3000, max_length=10)
        assert "3,002 characters" in errors
        assert len(errors) < 400


class TestOtherKinds:
    @pytest.mark.parametrize(
        ("attribute_kind", "good", "bad"),
        [
            ("Boolean", [True, False], [0, 1, "true", "", []]),
            ("Checkbox", [True], ["on"]),
            ("List", [[], [1, "a"], "[]"], ["{}", "a", {}, 1]),
            ("JSON", [{}, [], {"from_pool": 1}, "{}"], ["1", 1, True]),
            ("Any", [1, "x", [], ["a", "b"], True], [{}, 1.5, ["a", 1], [None], [[1]]]),
            ("DateTime", ["2026-01-01", "5m", ""], [20260101]),
            ("DateTime", ["2026-01-01T10:00:00+01:00[Europe/Warsaw]"], ["2026-W01-1", "2026-w01-1"]),
            ("URL", ["https://x.example/a", "/path"], ["x.example", "", "http://", "http://[::1"]),
            ("Email", ["not checked"], [1]),
            ("IPHost", ["10.0.0.1", "10.0.0.1/24", "::1"], ["10.0.0.1/33", "x", "", 167772161]),
            ("IPNetwork", ["10.0.0.0/8"], ["10.0.0.5/24"]),
            ("MacAddress", ["00:11:22:AA:BB:CC"], ["00:11"]),
        ],
    )
    def test_types_and_formats(self, attribute_kind: str, good: list[Any], bad: list[Any]) -> None:
        assert [value for value in good if value_fault(attribute_kind, value)] == []
        assert [value for value in bad if not value_fault(attribute_kind, value)] == []

    def test_dropdown_accepts_only_its_choices(self) -> None:
        assert value_fault("Dropdown", "active", choices=("active", "drained")) == ""
        for value in ("bogus", "", "Active"):
            assert "one of active, drained" in value_fault("Dropdown", value, choices=("active", "drained"))

    def test_enumeration_is_compared_by_type(self) -> None:
        assert value_fault("Number", 1, enum=(1, 2)) == ""
        assert "one of 1, 2" in value_fault("Number", 3, enum=(1, 2))
        assert "one of 1" in value_fault("Any", True, enum=(1,))

    @pytest.mark.parametrize("attribute_kind", ["Text", "Number", "List", "IPHost"])
    def test_allocation_from_a_pool_is_refused(self, attribute_kind: str) -> None:
        assert "from a pool" in value_fault(attribute_kind, {"from_pool": {"id": "p"}})
