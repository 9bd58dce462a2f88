"""Profiles, templates, groups and keys that the server completes, from source rows to a sandbox."""

from collections.abc import Iterator
from typing import Any

import pytest

from producers.errors import PlanRefusedError
from tests.support.harness.pipeline import Pipeline, Rows
from tests.support.harness.real_writer import TOKEN
from tests.support.plans.lab_schema import attribute, node, relationship
from tests.support.plans.planning import entry, mapped
from tests.support.servers.sandbox import RunningSandbox


def kind(namespace: str, name: str, key: list[str], *fields: dict[str, Any], **more: Any) -> dict[str, Any]:
    return node(
        namespace,
        name,
        attributes=[field for field in fields if "peer" not in field],
        relationships=[field for field in fields if "peer" in field],
        hfid=[f"{part}__value" for part in key],
        **more,
    )


NAME = attribute("name", unique=True)
MODEL = attribute("model", optional=True)
NOTE = attribute("note", optional=True, regex="^ok")
TITLE = attribute(
    "title", unique=True, read_only=True, computed_attribute={"kind": "Jinja2", "jinja2_template": "{{ code__value }}"}
)
NUMBER = attribute("number", "NumberPool", unique=True, read_only=True)
KEYED = {"Bay": "title", "Ticket": "number", "Process": "version", "System": "name"}
"""Kinds whose human-friendly id has a part that the identifier ``code`` does not cover."""

DOCUMENT = {
    "generics": [
        {**kind("Core", "Node", []), "used_by": ["LabHost", "LabSystem"]},
        kind("Core", "Profile", ["profile_name"], attribute("profile_name", unique=True)),
    ],
    "nodes": [
        kind(
            "Lab",
            "Host",
            ["name"],
            *(NAME, NOTE, attribute("model")),
            relationship("system", "LabSystem"),
            relationship("object_template", "TemplateLabHost"),
            relationship("profiles", "CoreProfile", "many"),
        ),
        kind("Lab", "Group", ["name"], NAME, relationship("members", "CoreNode", "many", min_count=3)),
        {**kind("Lab", "Top", ["name"], NAME, relationship("parent", "LabTop")), "hierarchy": "LabPlace", "parent": ""},
        kind("Lab", "Bay", ["title"], attribute("code"), TITLE),
        kind("Lab", "Ticket", ["number"], attribute("code", unique=True), NUMBER, NOTE),
        kind(
            "Lab", "Process", ["code", "version"], attribute("code"), {**MODEL, "name": "version", "default_value": "2"}
        ),
        kind("Lab", "System", ["name"], attribute("code", unique=True), NAME),
        *(
            kind("Lab", f"{name}Part", [f"owner__{part}", "name"], NAME, relationship("owner", f"Lab{name}"))
            for name, part in KEYED.items()
        ),
    ],
    "profiles": [
        kind(
            "Profile",
            "LabHost",
            ["profile_name"],
            attribute("profile_name"),
            MODEL,
            relationship("system", "LabSystem", identifier="profile_system"),
            inherit_from=["CoreProfile"],
        )
    ],
    "templates": [kind("Template", "LabHost", ["template_name"], attribute("template_name"), MODEL, NOTE)],
}
HOSTS = entry("LabHost", "hosts", ["name"], mapped("name"), mapped("model"), mapped("note"))


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(DOCUMENT, token=TOKEN, seed="schema features") as running:
        yield running


@pytest.mark.parametrize(
    ("supplier", "key", "field", "value"),
    [
        ("TemplateLabHost", "template_name", "object_template", "base"),
        ("ProfileLabHost", "profile_name", "profiles", ["base"]),
    ],
)
@pytest.mark.slow
async def test_template_or_profile_supplies_mandatory_field(
    pipeline: Pipeline, supplier: str, key: str, field: str, value: Any
) -> None:
    suppliers = entry(supplier, "suppliers", [key], mapped(key), mapped("model"))
    hosts = {**HOSTS, "fields": [*HOSTS["fields"], mapped(field, reference=supplier)]}
    rows: Rows = {"suppliers": [{key: "base", "model": "m"}], "hosts": [{"name": "a", field: value}]}
    assert [item.kind for item in await pipeline.converge(rows, [hosts, suppliers])] == [supplier, "LabHost"]
    rows = {"hosts": [*rows["hosts"], {"name": "b", "model": None, field: value}]}
    assert len(await pipeline.converge(rows, [hosts])) == 1
    with pytest.raises(PlanRefusedError, match="the attribute is mandatory"):
        await pipeline.plan({"hosts": [*rows["hosts"], {"name": "c", field: None}]}, [hosts])


@pytest.mark.slow
@pytest.mark.parametrize("name", KEYED)
async def test_object_is_created_and_found_without_its_whole_human_friendly_id(pipeline: Pipeline, name: str) -> None:
    owners = entry(f"Lab{name}", "owners", ["code"], mapped("code"), *[mapped("name", "code")] * (name == "System"))
    parts = entry(f"Lab{name}Part", "parts", ["owner", "name"], mapped("name"), mapped("owner", reference=f"Lab{name}"))
    rows: Rows = {"owners": [{"code": "a"}, {"code": "b"}], "parts": [{"name": "p", "owner": "b"}]}
    assert len(await pipeline.converge(rows, [owners])) == 2
    assert len(await pipeline.converge(rows, [owners, parts])) == 1


async def test_computed_key_is_never_upserted(pipeline: Pipeline) -> None:
    await pipeline.converge({"bays": [{"code": "a"}]}, [entry("LabBay", "bays", ["code"], mapped("code"))])
    assert "LabBayCreate" in pipeline.sent[-1]["query"]


async def test_key_from_a_pool_needs_unique_identifiers(pipeline: Pipeline) -> None:
    tickets = entry("LabTicket", "tickets", ["note"], mapped("note"), mapped("code"))
    with pytest.raises(PlanRefusedError, match="its key is incomplete"):
        await pipeline.plan({"tickets": [{"note": "ok", "code": "a"}]}, [tickets])


async def test_partial_match_of_a_pattern_gives_a_warning(pipeline: Pipeline) -> None:
    run = await pipeline.plan(
        {"hosts": [{"name": note, "model": "m", "note": note} for note in ("ok", "okay")]}, [HOSTS]
    )
    assert run.counts["create"] == 2
    assert any("LabHost.note: the schema's pattern matches only the start of 1 value." in text for text in run.warnings)


@pytest.mark.slow
async def test_group_has_members_of_mixed_kinds(pipeline: Pipeline) -> None:
    pipeline.config["on_drift"] = "overwrite"
    pipeline.add("LabSystem", name="a", code="a")
    mapping = [HOSTS, entry("LabGroup", "groups", ["name"], mapped("name"), mapped("members", reference="CoreNode"))]
    for members in (["a", "z"], ["a"], ["z", "a"], []):
        rows: Rows = {"hosts": [{"name": "z", "model": "m"}], "groups": [{"name": "g", "members": members}]}
        (reference,) = (await pipeline.converge(rows, mapping))[-1].relationships or []
        assert len(reference.peers) == len(members)


async def test_null_overrides_optional_value_of_template(pipeline: Pipeline) -> None:
    pipeline.add("TemplateLabHost", template_name="base", model="m", note="ok")
    hosts = {**HOSTS, "fields": [*HOSTS["fields"], mapped("object_template", "template", "TemplateLabHost")]}
    (create,) = await pipeline.converge(
        {"hosts": [{"name": "a", "template": "base", "model": None, "note": None}]}, [hosts]
    )
    assert create.payload == {"name": "a", "note": None}


@pytest.mark.parametrize("maps_profiles", [True, False])
async def test_peer_from_profile_satisfies_null(pipeline: Pipeline, maps_profiles: bool) -> None:
    pipeline.config["on_drift"] = "overwrite"
    systems = {name: pipeline.add("LabSystem", name=name, code=name) for name in ("inherited", "own")}
    profile = pipeline.add("ProfileLabHost", profile_name="base", system=systems["inherited"])
    for name, system in systems.items():
        pipeline.add("LabHost", name=name, model="m", system=system, profiles=[profile])
    fields = [mapped("name"), mapped("system", reference="LabSystem")]
    if maps_profiles:
        fields.append(mapped("profiles", reference="CoreProfile"))
    rows: Rows = {"hosts": [{"name": name, "system": None, "profiles": ["base"]} for name in systems]}
    assert [item.identity for item in await pipeline.converge(rows, [{**HOSTS, "fields": fields}])] == [{"name": "own"}]


async def test_top_of_hierarchy_cannot_have_a_parent(pipeline: Pipeline) -> None:
    tops = entry("LabTop", "tops", ["name"], mapped("name"), mapped("parent", reference="LabTop"))
    with pytest.raises(PlanRefusedError, match="the hierarchy ends here") as caught:
        await pipeline.plan({"tops": [{"name": "a", "parent": None}, {"name": "b", "parent": "a"}]}, [tops])
    assert len(caught.value.findings) == 1
