"""Which kinds a plan needs, on the schema of a real Infrahub."""

import json

import pytest

from ledger.core.schema import DestinationSchema, Kind, Relationship, parse_schema
from ledger.lifecycle.scopes import Scope, is_administrative
from ledger.plan.changes import join_records
from ledger.plan.model import PlannedOperation, RelationshipReference, RemovedObject
from scripts.paths import ROOT
from tests.support.plans.operations import create, delete, executed_delete, many, one

NAME = {"name": "a"}


@pytest.fixture(scope="module")
def schema() -> DestinationSchema:
    return parse_schema(json.loads((ROOT / "tests/data/core-kinds.json").read_bytes()))


def write(kind: str, *references: RelationshipReference) -> PlannedOperation:
    return create(kind, NAME, NAME, *references)


def list_refused(schema: DestinationSchema, entries: list[str] | None, operation: PlannedOperation) -> list[str | None]:
    scope = Scope("git", {} if entries is None else {"git": entries}, schema)
    return [finding.found for finding in scope.check(join_records([operation]).changes)]


@pytest.mark.parametrize("entries", [None, ["*"], ["*", "Core*", "CoreGroup", "CoreNode", "LineageOwner"]])
def test_administrative_kinds_are_forbidden_unless_named(schema: DestinationSchema, entries: list[str] | None) -> None:
    forbidden = Scope("git", {"git": entries} if entries else {}, schema).forbidden
    access = {"CoreAccount", "CoreAccountGroup", "CoreAccountRole", "CoreGlobalPermission", "CorePasswordCredential"}
    assert forbidden >= access | {"CoreRepository", "CoreCustomWebhook", "CoreGroupAction", "CoreProposedChange"}
    assert forbidden.isdisjoint({"CoreStandardGroup", "CoreNumberPool"})
    assert all(kind.startswith("Core") for kind in forbidden)


@pytest.mark.parametrize(
    ("entries", "operation", "refused"),
    [
        (["CoreWebhook"], write("CoreCustomWebhook"), []),
        (["CoreAccountGroup"], write("CoreAccountGroup", many("roles", "CoreAccountRole", NAME)), ["CoreAccountRole"]),
        (
            ["CoreAccount"],
            write("CoreAccount", many("member_of_groups", "CoreAccountGroup", NAME)),
            ["CoreAccountGroup"],
        ),
        (None, write("CoreStandardGroup", one("parent", "CoreAccountGroup", **NAME)), ["CoreAccountGroup"]),
        (["Builtin*"], write("BuiltinTag", many("member_of_groups", "CoreStandardGroup", NAME)), []),
        (["CoreGroup"], write("CoreStandardGroup", many("members", "BuiltinTag", NAME)), []),
        (["Profile*"], write("ProfileBuiltinTag"), ["BuiltinTag"]),
        (["BuiltinTag"], write("BuiltinTag", many("profiles", "ProfileBuiltinTag", NAME)), []),
        ([], delete("BuiltinTag", NAME), []),
    ],
)
def test_groups_and_profiles_are_no_way_around_a_scope(
    schema: DestinationSchema, entries: list[str] | None, operation: PlannedOperation, refused: list[str]
) -> None:
    assert list_refused(schema, entries, operation) == refused


_PORTS = {"ports": Relationship("ports", "LabPort", "many", kind="Component", identifier="ports")}
_KINDS = [
    Kind("LabHost", relationships=_PORTS),
    Kind("LabPort", relationships={"host": Relationship("host", "LabHost", "one", identifier="ports")}),
    Kind("TemplateLabHost", relationships=_PORTS),
    Kind("TemplateLabPort"),
    Kind("LabLogin", inherit_from=("CoreGenericAccount",)),
]
LAB = DestinationSchema({kind.kind: kind for kind in _KINDS})


def test_kind_that_inherits_from_an_administrative_generic_is_administrative() -> None:
    assert list_refused(LAB, ["Lab*"], write("LabLogin")) == ["LabLogin"]


def test_object_from_a_template_needs_the_kinds_of_its_components() -> None:
    operation = write("LabHost", one("object_template", "TemplateLabHost", **NAME))
    assert list_refused(LAB, ["LabHost"], operation) == ["LabPort"]


def test_delete_needs_the_kinds_that_lose_their_peer() -> None:
    host = RemovedObject(
        id="1", kind="LabHost", identity=NAME, values={}, links={"ports": {"2": "LabPort"}}, secrets=[]
    )
    assert list_refused(LAB, ["LabHost"], executed_delete(host)) == ["LabPort"]


def test_range_of_a_number_pool_is_not_administrative() -> None:
    assert not is_administrative("CoreNumberPoolRange", DestinationSchema({}))
