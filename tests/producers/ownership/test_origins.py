"""Updates, deletes, reverts and ``drift`` agree on which values a person has entered."""

from collections.abc import Iterator
from typing import Any

import pytest

from ledger.core.schema import parse_schema
from ledger.infrahub.metadata import ObjectMetadata, ValueMetadata
from ledger.infrahub.nodes import ObservedObject, PeerPointer
from ledger.ownership.origins import PASSWORD, Evidence, Origin, find_origin
from producers.planner.result import Plan
from tests.support.harness.documents import DocumentLab, upsert
from tests.support.harness.lab import BY_NAME, NAME, Lab
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

FIELDS = [attribute("note"), attribute("number", "Number"), attribute("status", default_value="active")]
HOST_LINKS = [
    relationship("tags", "LabTag", "tags", cardinality="many"),
    relationship("place", "LabCampus", "place"),
    relationship("object_template", "TemplateLabHost", "template", kind="Template"),
]
TEMPLATE_LINKS = [
    relationship("tags", "LabTag", "template_tags", cardinality="many"),
    relationship("place", "LabCampus", "template_place"),
    relationship("number_from_resource_pool", "LabPool", "template_pool"),
]
TEMPLATE = kind("Host", [attribute("template_name", optional=False), *FIELDS], TEMPLATE_LINKS)
NODES = [
    kind("Host", [NAME, *FIELDS, attribute("password", "Password")], HOST_LINKS, hfid=BY_NAME),
    *(kind(name, [NAME], hfid=BY_NAME) for name in ("Tag", "Campus", "Pool")),
    TEMPLATE | {"kind": "TemplateLabHost", "namespace": "Template", "name": "LabHost"},
]
SCHEMA = {"main": "origins", "nodes": NODES, "generics": []}

COPIED = {"note": "copied", "number": 7, "place": "ams", "tags": {"red"}}
BLANKS = {"note": None, "number": None, "place": None, "tags": []}
SUPPLIED = {"note": "supplied", "number": 20, "place": "fra"}


@pytest.fixture(scope="module")
def lab_sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token="origins-token") as running:
        yield running


@pytest.fixture
def copy(lab: Lab) -> Lab:
    """Return a lab in which a person has created the host ``h`` from a template, and has entered only its name."""
    add = lab.pipeline.add
    pool, tags = add("LabPool", name="numbers"), [add("LabTag", name="red")]
    add("LabTag", name="blue")
    add("LabCampus", name="fra")
    add("LabCampus", name="lon")
    values = {"note": "copied", "place": add("LabCampus", name="ams"), "tags": tags}
    template = add("TemplateLabHost", template_name="t", number_from_resource_pool=pool, **values)
    host = {"name": {"value": "h"}, "object_template": {"id": template}, "number": {"value": 7, "source": pool}}
    lab.pipeline.sandbox.store.get_writer(lab.pipeline.branch).create("LabHost", host)
    return lab


def read_host(lab: Lab) -> dict[str, Any]:
    host = lab.find("h")
    place = next(iter(lab.get_peers("h", "place")), None)
    return {
        "note": host.read("note"),
        "number": host.read("number"),
        "place": place,
        "tags": lab.get_peers("h", "tags"),
    }


def enter(lab: Lab, field: str) -> None:
    red, blue, london = (lab.find(name).id for name in ("red", "blue", "lon"))
    lab.edit("h", **{field: {"note": "typed", "number": 8, "place": london, "tags": [red, blue]}[field]})


def list_causes(plan: Plan) -> list[str]:
    return [hold.cause for hold in plan.parts[-1].holds]


async def plan_delete(lab: Lab) -> Plan:
    return await lab.plan("a", {"Host": {}}, prune_adopted=True, allow_rowcount_drop=True)


@pytest.mark.slow
async def test_blank_leaves_a_copy_alone_without_calling_it_an_edit(copy: Lab) -> None:
    plan = await copy.sync("a", {"Host": {"h": BLANKS}})

    assert read_host(copy) == COPIED
    assert plan.omissions.edited_objects == ()
    assert await copy.list_drift() == []
    assert list_causes(await plan_delete(copy)) == []


@pytest.mark.slow
@pytest.mark.parametrize("earlier_rows", [[], [BLANKS]], ids=["first sync", "later sync"])
async def test_source_replaces_a_copy_without_asking(copy: Lab, earlier_rows: list[dict[str, Any]]) -> None:
    for row in earlier_rows:
        await copy.sync("a", {"Host": {"h": row}})
    await copy.sync("a", {"Host": {"h": SUPPLIED}})
    assert read_host(copy) == COPIED | SUPPLIED


@pytest.mark.slow
async def test_mirror_clears_a_copy(copy: Lab) -> None:
    await copy.sync("a", {"Host": {"h": {"note": None, "tags": []}}}, config={"on_drift": "overwrite"})
    assert read_host(copy) == COPIED | {"note": None, "tags": set()}


@pytest.mark.slow
async def test_null_of_a_document_clears_a_copy_without_asking(copy: Lab) -> None:
    await DocumentLab(copy.pipeline).converge(upsert("Host", h={"note": None, "place": None}))
    assert read_host(copy) == COPIED | {"note": None, "place": None}


@pytest.mark.slow
@pytest.mark.parametrize("field", ["note", "number", "place", "tags"])
async def test_override_of_a_copy_is_an_edit_for_drift_updates_and_deletes(copy: Lab, field: str) -> None:
    await copy.sync("a", {"Host": {"h": BLANKS}})
    enter(copy, field)

    assert await copy.list_drift() == [("h", field)]
    assert list_causes(await DocumentLab(copy.pipeline).compile(upsert("Host", h=BLANKS))) == ["manual_edit"]
    assert list_causes(await plan_delete(copy)) == ["unconfirmed_delete"]


@pytest.mark.slow
async def test_going_back_to_the_templates_value_is_an_edit_of_what_the_source_wrote(copy: Lab) -> None:
    await copy.sync("a", {"Host": {"h": SUPPLIED}})
    copy.edit("h", note="copied")

    assert await copy.list_drift() == [("h", "note")]
    assert list_causes(await copy.plan("a", {"Host": {"h": SUPPLIED}})) == ["manual_edit"]


@pytest.mark.slow
async def test_value_that_only_equals_that_of_some_template_is_entered(copy: Lab) -> None:
    copy.pipeline.add("LabHost", name="other", note="copied")
    assert list_causes(await copy.plan("a", {"Host": {"other": {"note": "supplied"}}})) == ["manual_edit"]


@pytest.mark.slow
async def test_default_is_replaced_at_once(lab: Lab) -> None:
    lab.pipeline.add("LabHost", name="h")
    await lab.sync("a", {"Host": {"h": {"status": "planned"}}})
    assert lab.find("h").read("status") == "planned"


# The sandbox has no profiles that supply attributes, and no pools of addresses.

HOST = parse_schema(SCHEMA).kinds["LabHost"]


@pytest.mark.parametrize(("is_inherited", "origin"), [(True, Origin.INFRAHUB), (False, Origin.PERSON)])
def test_password_is_entered_unless_it_comes_from_a_profile(is_inherited: bool, origin: Origin) -> None:
    metadata = ObjectMetadata(attributes={"password": ValueMetadata(is_inherited=is_inherited)})
    assert find_origin(Evidence(kind=HOST, metadata=metadata), "password", PASSWORD) is origin


@pytest.mark.parametrize(("source_id", "origin"), [("pool", Origin.TEMPLATE), (None, Origin.PERSON)])
def test_link_is_entered_unless_the_templates_pool_has_allocated_it(source_id: str | None, origin: Origin) -> None:
    template = ObservedObject("TemplateLabHost", "t", {}, {"place_from_resource_pool": PeerPointer("Pool", "pool")}, {})
    metadata = ObjectMetadata(links={("place", "peer"): ValueMetadata(source_id=source_id)}, templates=[template])
    assert find_origin(Evidence(kind=HOST, metadata=metadata), "place", "peer") is origin
