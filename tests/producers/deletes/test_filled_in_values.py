"""A delete does not wait for the values that Infrahub or a source has filled in."""

from collections.abc import Iterator
from typing import Any

import pytest

from ledger.plan import read_saved_plan
from tests.support.harness.lab import BY_NAME, NAME, Lab
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

MANY: dict[str, Any] = {"cardinality": "many"}
TEMPLATE_NAME = attribute("template_name", optional=False)
HOST_FIELDS = [
    NAME,
    attribute("note"),
    attribute("label"),
    attribute("settings", "JSON"),
    attribute("status", default_value="active"),
    attribute("computed", read_only=True),
]
HOST_LINKS = [
    relationship("tags", "LabTag", "tags", **MANY),
    relationship("ports", "LabPort", "host", kind="Component", on_delete="cascade", **MANY),
    relationship("member_of_groups", "LabGroup", "group_member", kind="Group", **MANY),
    relationship("profiles", "ProfileLabHost", "profile", kind="Profile", **MANY),
    relationship("object_template", "TemplateLabHost", "template", kind="Template"),
]


def build_supplier(prefix: str, name: str, *fields: dict[str, Any]) -> dict[str, Any]:
    tags = relationship("tags", "LabTag", f"{prefix}_{name}_tags".lower(), **MANY)
    definition = kind(name, [attribute("note"), *fields], [tags])
    return definition | {"kind": f"{prefix}Lab{name}", "namespace": prefix, "name": f"Lab{name}"}


NODES = [
    kind("Host", HOST_FIELDS, HOST_LINKS, hfid=BY_NAME),
    kind("Port", [NAME, attribute("note")], [relationship("host", "LabHost", "host", optional=False)], hfid=BY_NAME),
    kind("Tag", [NAME], hfid=BY_NAME),
    kind("Group", [NAME], hfid=BY_NAME),
    build_supplier("Template", "Host", TEMPLATE_NAME) | {"human_friendly_id": ["template_name__value"]},
    build_supplier("Template", "Port", TEMPLATE_NAME),
    build_supplier("Profile", "Host", attribute("name")) | {"human_friendly_id": BY_NAME},
]
FROM_TEMPLATE = {"object_template": {"reference": "TemplateLabHost"}}


@pytest.fixture(scope="module")
def lab_sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox({"main": "filled", "nodes": NODES, "generics": []}, token="filled-token") as running:
        yield running


async def list_entered(lab: Lab) -> list[str]:
    """Return the fields for which the delete of everything waits."""
    run = await lab.plan("a", {"Host": {}}, prune_adopted=True, allow_rowcount_drop=True)
    [delete] = [item for item in read_saved_plan(run.parts[-1].run_dir).resources(unchanged=False) if item.cascade]
    assert delete.line is not None
    names = sorted(f"{item.kind}.{name}" for item in delete.cascade for name in delete.line.entered.get(item.id, ()))
    assert (run.held_part is not None) is bool(names)
    return names


async def test_blanks_defaults_and_groups_do_not_count(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"h": {}}})
    lab.edit("h", note=" ", settings={}, status="active", member_of_groups=[lab.pipeline.add("LabGroup", name="g")])
    lab.find("h").values["computed"] = "by Infrahub"
    assert await list_entered(lab) == []
    lab.edit("h", status="drained")
    assert await list_entered(lab) == ["LabHost.status"]


async def test_derived_label_does_not_count_even_after_a_rename(lab: Lab) -> None:
    tracked = {"track_renames": True}
    await lab.sync("a", {"Host": {"core_switch": {"id": 1}}}, config=tracked)
    lab.edit("core_switch", label="Core Switch")
    await lab.sync("a", {"Host": {"core_switch_2": {"id": 1}}}, config=tracked)
    run = await lab.plan("a", {"Host": {}}, config=tracked, prune=True, allow_rowcount_drop=True)
    assert run.deletes_count == 1
    assert run.held_part is None


@pytest.mark.parametrize("name", ["core_switch", "renamed"])
async def test_derived_label_is_no_manual_edit(lab: Lab, name: str) -> None:
    config = {"track_renames": True, "on_drift": "hold"}
    await lab.sync("a", {"Host": {"core_switch": {"id": 1, "label": None}}}, config=config)
    lab.edit("core_switch", label="Core Switch")
    await lab.sync("a", {"Host": {name: {"id": 1, "label": None}}}, config=config)
    assert await lab.list_drift() == []

    idle = await lab.plan("a", {"Host": {name: {"id": 1, "label": None}}}, config=config)
    assert idle.manifest.operations_count == 0

    await lab.sync("a", {"Host": {name: {"id": 1, "label": "front-1"}}}, config=config)
    assert lab.find(name).values["label"] == "front-1"


async def test_typed_label_is_a_manual_edit(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"core_switch": {"label": None}}})
    lab.edit("core_switch", label="Do not touch")
    assert await lab.list_drift() == [("core_switch", "label")]


async def test_values_of_any_source_do_not_count(lab: Lab) -> None:
    await lab.sync("a", {"Host": {"h": {"status": "planned"}}}, settings={"status": {"create_only": True}})
    lab.pipeline.add("LabTag", name="red")
    await lab.sync("sheet", {"Host": {"h": {"note": "n", "tags": ["red"]}}}, entries={"Host": {"update_only": True}})
    assert await list_entered(lab) == []
    lab.edit("h", note="edited", status="drained")
    assert await list_entered(lab) == ["LabHost.note", "LabHost.status"]


async def test_profile_that_a_person_assigned_counts_but_not_its_links(lab: Lab) -> None:
    red = lab.pipeline.add("LabTag", name="red")
    await lab.sync("a", {"Host": {"h": {}}})
    lab.edit("h", profiles=[lab.pipeline.add("ProfileLabHost", name="p", tags=[red])], tags=[red])
    assert await list_entered(lab) == ["LabHost.profiles"]


async def test_profile_that_the_source_assigned_does_not_count(lab: Lab) -> None:
    red = lab.pipeline.add("LabTag", name="red")
    lab.pipeline.add("ProfileLabHost", name="p", tags=[red])
    await lab.sync("a", {"Host": {"h": {"profiles": ["p"]}}}, settings={"profiles": {"reference": "ProfileLabHost"}})
    lab.edit("h", tags=[red])  # As Infrahub does.
    assert await list_entered(lab) == []


async def test_values_of_a_template_count_only_once_they_are_edited(lab: Lab) -> None:
    red, blue = (lab.pipeline.add("LabTag", name=name) for name in ("red", "blue"))
    lab.pipeline.add("TemplateLabHost", template_name="t", note="copied", tags=[red])
    await lab.sync("a", {"Host": {"h": {"object_template": "t"}}}, settings=FROM_TEMPLATE)
    assert lab.find("h").values["note"] == "copied"
    assert lab.get_peers("h", "tags") == {"red"}
    assert await list_entered(lab) == []

    lab.edit("h", note="edited", tags=[red, blue])
    assert await list_entered(lab) == ["LabHost.note", "LabHost.tags"]


async def test_component_is_compared_with_the_template_that_is_its_source(lab: Lab) -> None:
    template = lab.pipeline.add("TemplateLabPort", template_name="t", note="copied")
    await lab.sync("a", {"Host": {"h": {}}})
    copy = {"name": {"value": "e1"}, "note": {"value": "copied", "source": template}, "host": {"id": lab.find("h").id}}
    lab.pipeline.sandbox.store.get_writer(lab.pipeline.branch).create("LabPort", copy)
    await lab.sync("a", {"Host": {"h": {}}, "Port": {"e1": {"host": "h"}}})
    assert await list_entered(lab) == []

    lab.edit("e1", note="edited")
    assert await list_entered(lab) == ["LabPort.note"]


async def test_field_that_mirrors_its_source_does_not_count(lab: Lab) -> None:
    mirrored = {"note": {"on_drift": "overwrite"}}
    await lab.sync("a", {"Host": {"h": {"note": "n"}, "other": {"note": "n"}}}, settings=mirrored)
    remaining = {"Host": {"other": {"note": "n"}}}
    lab.edit("h", note="edited")
    assert (await lab.plan("a", remaining, settings=mirrored, prune=True)).held_part is None
    lab.edit("h", label="typed")
    assert (await lab.plan("a", remaining, settings=mirrored, prune=True)).held_part is not None
