"""Plans that create objects from templates. The sandbox copies no components, so the live tests check those."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ledger.events.bodies.policy import ApprovalRules
from ledger.plan import read_saved_plan
from ledger.plan.coverage import compare_coverage
from producers.errors import PlanningError
from producers.planner.result import Plan
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.documents import DocumentLab, Operation, reconcile, upsert
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.harness.pipeline import Pipeline, operations
from tests.support.plans.planning import Rows, entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

COMPONENT: dict[str, Any] = {"cardinality": "many", "kind": "Component", "on_delete": "cascade"}
PARENT: dict[str, Any] = {"optional": False, "kind": "Parent"}
PART_NAME = attribute("name", optional=False)


def part(name: str, parent: str, *links: dict[str, Any], prefix: str = "", has_hfid: bool = True) -> dict[str, Any]:
    """Return a component kind or, with a prefix, its template."""
    key, field = "template_name" if prefix else "name", parent.lower()
    attributes = [PART_NAME, attribute("note", regex="^ok"), *([attribute(key, optional=False)] if prefix else [])]
    parent_link = relationship(field, f"{prefix}Lab{parent}", (prefix + name).lower(), **PARENT)
    hfid = [f"{field}__{key}__value", f"{key}__value"] if has_hfid else None
    definition = kind(name, attributes, [parent_link, *links], hfid=hfid, constraints=[[field, f"{key}__value"]])
    return as_template(definition) if prefix else definition


def as_template(definition: dict[str, Any]) -> dict[str, Any]:
    return definition | {"kind": f"Template{definition['kind']}", "namespace": "Template", "name": definition["kind"]}


def components(*names: str, prefix: str = "") -> list[dict[str, Any]]:
    return [
        relationship(f"{name.lower()}s", f"{prefix}Lab{name}", (prefix + name).lower(), **COMPONENT) for name in names
    ]


HOST_LINKS = [relationship("object_template", "TemplateLabHost", "template"), relationship("uplink", "LabPort", "up")]
ADDRESS_LINKS = [relationship("port", "LabPort", "address"), relationship("model", "TemplateLabPort", "model")]
TEMPLATE = kind(
    "Host",
    [attribute("template_name", optional=False, unique=True), attribute("note")],
    [*components("Port", "Fan", prefix="Template"), relationship("gateway", "LabHost", "gateway")],
    hfid=["template_name__value"],
)
NODES = [
    kind("Host", [NAME, attribute("note")], [*HOST_LINKS, *components("Port", "Fan")], hfid=BY_NAME),
    part("Port", "Host", *components("Lane"), relationship("cable", "LabCable", "ends")),
    kind("Cable", [NAME], [relationship("ends", "LabPort", "ends", cardinality="many")], hfid=BY_NAME),
    part("Lane", "Port"),
    part("Fan", "Host", has_hfid=False),
    kind("Address", [NAME], ADDRESS_LINKS, hfid=BY_NAME),
    kind("Patch", [NAME], [relationship("lane", "LabLane", "patch", optional=False)], hfid=BY_NAME),
    as_template(TEMPLATE),
    part("Port", "Host", *components("Lane", prefix="Template"), prefix="Template"),
    part("Lane", "Port", prefix="Template"),
    part("Fan", "Host", prefix="Template"),
]

HOST = upsert("Host", h={"object_template": "t"})
HOSTS = entry("LabHost", "hosts", ["name"], mapped("name"), mapped("object_template", "template", "TemplateLabHost"))
TEMPLATE_PORTS = entry(
    "TemplateLabPort",
    "ports",
    ["host", "template_name"],
    *(mapped("name"), mapped("template_name", "name"), mapped("note"), mapped("host", reference="TemplateLabHost")),
)


@pytest.fixture(scope="module")
def template_sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox({"main": "templates", "nodes": NODES, "generics": []}, token=TOKEN) as running:
        yield running


@pytest.fixture
def lab(template_sandbox: RunningSandbox, tmp_path: Path) -> DocumentLab:
    """Return a lab with the template ``t``, which has the ports e1 and e2, and the empty template ``other``."""
    name = f"branch-{len(template_sandbox.store.branches)}"
    template_sandbox.store.create_branch(name)
    pipeline = Pipeline(tmp_path, template_sandbox, name)
    pipeline.add("TemplateLabHost", template_name="other")
    template = pipeline.add("TemplateLabHost", template_name="t")
    pipeline.add("TemplateLabPort", template_name="e2", name="e2", host=template)
    port = pipeline.add("TemplateLabPort", template_name="e1", name="e1", host=template)
    pipeline.add("TemplateLabLane", template_name="l1", name="l1", port=port)
    return DocumentLab(pipeline)


def template(action: str, name: str, kind_name: str, scope: Any = None, **fields: Any) -> Operation:
    body = {"template_name": name, "name": name, **fields}
    operation = {"@type": action, "object": f"TemplateLab{kind_name}", "value": {name: body}}
    return operation | ({"scope": scope} if scope else {})


def list_tiers(run: Plan) -> list[set[str]]:
    tiers: dict[int, set[str]] = {}
    for operation in read_saved_plan(run.run_dir).operations:
        tiers.setdefault(operation.tier, set()).add(f"{operation.action} {operation.kind}")
    return list(tiers.values())


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        (template("upsert", "e3", "Port", host="t"), "create TemplateLabPort"),
        (template("upsert", "e1", "Port", host="t", note="ok"), "update TemplateLabPort"),
        (template("upsert", "l2", "Lane", port=["t", "e2"]), "create TemplateLabLane"),
        (template("reconcile", "e1", "Port", scope={"host": "t"}), "delete TemplateLabPort"),
    ],
)
async def test_object_follows_changes_to_its_template(lab: DocumentLab, change: Operation, expected: str) -> None:
    run = await lab.compile(HOST, upsert("Port", p={"host": "#h"}), change, prune=True, overwrite_edits=True)
    assert list_tiers(run) == [{expected}, {"create LabHost"}, {"create LabPort"}]
    assert not run.needs_second_pass


async def test_only_objects_of_a_template_wait_for_its_held_change(lab: DocumentLab) -> None:
    hosts = upsert("Host", h={"object_template": "t"}, free={"object_template": "other"})
    change = template("reconcile", "e1", "Port", scope={"host": "t"})
    run = await lab.compile(hosts, change, approval=ApprovalRules(deletes=True), prune=True)
    assert run.held is not None
    assert [item.identity for item in read_saved_plan(run.run_dir).operations] == [{"name": "free"}]
    assert list_tiers(run.held) == [{"delete TemplateLabPort"}, {"create LabHost"}]


async def test_row_follows_the_rows_of_its_template(lab: DocumentLab) -> None:
    rows = {"hosts": [{"name": "h", "template": "other"}], "ports": [{"name": "e1", "host": "other", "note": "ok"}]}
    tiers = list_tiers(await lab.pipeline.plan(rows, [HOSTS, TEMPLATE_PORTS]))
    assert ("create TemplateLabPort" in tiers[0], "create LabHost" in tiers[0]) == (True, False)


async def test_plan_with_a_delayed_create_and_recorded_deletes_is_valid(lab: DocumentLab) -> None:
    lab.pipeline.add("LabPort", name="p", host=lab.pipeline.add("LabHost", name="old"))
    host_ports = entry("LabPort", "host_ports", ["host", "name"], mapped("name"), mapped("host", reference="LabHost"))
    rows: Rows = {
        "hosts": [{"name": "h", "template": "other"}],
        "ports": [{"name": "e1", "host": "other", "note": "ok"}],
        "host_ports": [],
    }
    run = await lab.pipeline.plan(rows, [HOSTS, TEMPLATE_PORTS, host_ports])
    assert compare_coverage(read_saved_plan(run.run_dir).coverage or (), operations(run)) == []


async def test_row_follows_the_prune_of_a_component_template(lab: DocumentLab) -> None:
    ports = [{"name": name, "host": "other", "note": "ok"} for name in ("e1", "e2", "e3")]
    first = await lab.pipeline.plan({"ports": ports}, [TEMPLATE_PORTS], ownership=await lab.read_ownership())
    await lab.apply(first)
    rows = {"hosts": [{"name": "h", "template": "other"}], "ports": ports[1:]}
    run = await lab.pipeline.plan(rows, [HOSTS, TEMPLATE_PORTS], ownership=await lab.read_ownership(), prune=True)
    deletes = [item for item in read_saved_plan(run.run_dir).operations if item.is_executed_delete]
    (create,) = (item for item in read_saved_plan(run.run_dir).operations if item.action == "create")
    assert [item.tier < create.tier for item in deletes] == [True]


async def test_cable_stays_until_the_port_that_it_is_repatched_to_comes_from_a_template(lab: DocumentLab) -> None:
    ports = entry("LabPort", "ports", ["host", "name"], mapped("name"), mapped("host", reference="LabHost"))
    cables = entry("LabCable", "cables", ["name"], mapped("name"), mapped("ends", reference="LabPort"))
    rows: Rows = {
        "hosts": [{"name": name, "template": None} for name in "ab"],
        "ports": [{"name": "e1", "host": name} for name in "ab"],
        "cables": [{"name": "a-b", "ends": ["a__e1", "b__e1"]}],
    }
    await lab.apply(await lab.pipeline.plan(rows, [HOSTS, ports, cables], ownership=await lab.read_ownership()))

    rows = {
        "hosts": [*rows["hosts"], {"name": "h", "template": "t"}],
        "ports": rows["ports"],
        "cables": [{"name": "a-h", "ends": ["a__e1", "h__e1"]}],
    }
    run = await lab.pipeline.plan(rows, [HOSTS, ports, cables], ownership=await lab.read_ownership(), prune=True)
    assert list_tiers(run) == [{"create LabHost"}]
    assert run.held is None
    assert run.needs_second_pass


async def test_object_is_not_created_from_a_template_with_an_invalid_row(lab: DocumentLab) -> None:
    hosts = [{"name": "h", "template": "t"}, {"name": "free", "template": "other"}]
    rows = {"hosts": hosts, "ports": [{"name": "e3", "host": "t", "note": "bad"}]}
    run = await lab.pipeline.plan(rows, [HOSTS, TEMPLATE_PORTS], continue_on_error=True)
    assert (run.counts["create"], run.findings[0].held_back) == (1, 1)


async def test_object_is_not_created_from_a_template_whose_write_is_impossible(lab: DocumentLab) -> None:
    fields = [mapped("template_name", "name"), mapped("ports", reference="TemplateLabPort")]
    mapping = [HOSTS, entry("TemplateLabHost", "templates", ["template_name"], *fields)]
    rows: Rows = {"hosts": [{"name": "h", "template": "t"}], "templates": [{"name": "t", "ports": []}]}
    lab.pipeline.config = {"on_drift": "overwrite"}  # Otherwise the empty list keeps the template's ports.
    run = await lab.pipeline.plan(rows, mapping, continue_on_error=True)
    assert (run.counts["create"], run.findings[0].held_back) == (0, 1)


@pytest.mark.parametrize("name", ["t", "new"])
async def test_template_that_needs_its_own_object_is_a_problem(lab: DocumentLab, name: str) -> None:
    fields = [mapped("template_name", "name"), mapped("gateway", reference="LabHost")]
    mapping = [HOSTS, entry("TemplateLabHost", "templates", ["template_name"], *fields)]
    rows = {"hosts": [{"name": "h", "template": name}], "templates": [{"name": name, "gateway": "h"}]}
    run = await lab.pipeline.plan(rows, mapping, continue_on_error=True)
    (problem,) = run.findings
    assert "must be created after a change to its template, but that change depends on" in problem.message
    assert all("create LabHost" not in tier for tier in list_tiers(run))


async def test_document_whose_template_links_to_its_object_is_refused(lab: DocumentLab) -> None:
    change = {"@type": "update", "object": "TemplateLabHost", "id": "t", "value": {"gateway": "#h"}}
    (message,) = await lab.refuse(HOST, change)
    assert "must be created after a change to its template" in message


async def test_circular_create_that_was_overlooked_stops_planning(
    lab: DocumentLab, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("producers.documents.planning.find_circular_creates", lambda *_: {})
    change = {"@type": "update", "object": "TemplateLabHost", "id": "t", "value": {"gateway": "#h"}}
    with pytest.raises(PlanningError, match="must be created after a change to its template"):
        await lab.compile(HOST, change)


async def test_document_whose_template_delete_waits_for_its_object_is_refused(lab: DocumentLab) -> None:
    host = lab.pipeline.add("TemplateLabHost", template_name="u")
    model = lab.pipeline.add("TemplateLabPort", template_name="e3", name="e3", host=host)
    lab.pipeline.add("LabAddress", name="a", model=model)
    (message,) = await lab.refuse(
        upsert("Host", h={"object_template": "u"}),
        upsert("Port", p={"host": "#h"}),
        upsert("Address", a={"model": None, "port": "#p"}),
        template("reconcile", "e4", "Port", scope={"host": "u"}),
    )
    assert "must be created after a change to its template" in message


async def test_create_keeps_its_template_in_spite_of_the_order_of_kinds(lab: DocumentLab) -> None:
    mapping = [HOSTS, entry("TemplateLabHost", "templates", ["template_name"], mapped("template_name", "name"))]
    rows = {"hosts": [{"name": "h", "template": "new"}], "templates": [{"name": "new"}]}
    loaded = write_config(lab.pipeline.folder, rows, mapping, order=["LabHost", "TemplateLabHost"])
    writes = [item for item in operations(await lab.pipeline.plan_loaded(loaded)) if item.action != "delete"]
    assert [(item.kind, sorted(item.field_values)) for item in writes] == [
        ("TemplateLabHost", ["template_name"]),
        ("LabHost", ["name", "object_template"]),
    ]


@pytest.mark.long
async def test_document_refers_to_components_of_a_template(lab: DocumentLab) -> None:
    host = upsert("Host", h={"object_template": "t", "uplink": ["h", "e1"]})
    run = await lab.converge(
        upsert("Patch", p={"lane": ["e1", "l1"]}), host, upsert("Address", a={"port": ["h", "e1"]})
    )
    assert (lab.get_peers("a", "port"), lab.get_peers("h", "uplink")) == ({"e1"}, {"e1"})
    assert lab.get_peers("p", "lane") == {"l1"}
    assert lab.list_names("Port") == ["e1"]  # The plan has no operation for e2, to which nothing refers.
    assert not (await lab.get_state("e1")).claims
    (line,) = (line for line in read_saved_plan(run.run_dir).coverage or () if line.kind == "LabHost")
    assert line.reason == "Infrahub also creates a copy of the ports and fans of TemplateLabHost 't'"


async def test_component_of_the_runs_own_template_is_not_adopted(lab: DocumentLab) -> None:
    run = await lab.compile(HOST, upsert("Port", e1={"host": "#h", "note": "ok"}))
    pipeline = lab.pipeline
    pipeline.sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAUTHORISED_401, kind="LabPort", branch=pipeline.branch))
    assert (await pipeline.apply(run)).ending != "run.applied"
    pipeline.add("LabPort", name="e1", host=lab.find("h").id)  # Infrahub would have copied it.

    assert (await pipeline.resume(run.run_id)).ending == "run.applied"

    assert (await lab.get_state("e1")).created_by == "git"


async def test_document_cannot_refer_to_a_component_that_the_template_lacks(lab: DocumentLab) -> None:
    (message,) = await lab.refuse(HOST, upsert("Address", a={"port": ["h", "e9"]}))
    assert "port refers to ['h', 'e9'], which does not exist" in message


@pytest.mark.parametrize(
    ("operation", "creates"),
    [
        (reconcile("Port", "e1", scope={"host": "#h"}), 2),
        (upsert("Fan", f={"host": "#h"}), 1),  # An upsert would not find the copy.
        ({"@type": "update", "object": "LabHost", "id": "#h", "value": {"uplink": None}}, 1),
    ],
)
async def test_what_must_see_the_copies_needs_second_pass(lab: DocumentLab, operation: Operation, creates: int) -> None:
    run = await lab.compile(HOST, operation)
    assert (run.needs_second_pass, run.counts["create"]) == (True, creates)
    assert any("second plan" in warning for warning in run.warnings)


@pytest.mark.slow
async def test_row_links_to_a_component_in_the_second_pass(lab: DocumentLab) -> None:
    mapping = [HOSTS, entry("LabAddress", "addresses", ["name"], mapped("name"), mapped("port", reference="LabPort"))]
    rows = {"hosts": [{"name": "h", "template": "t"}], "addresses": [{"name": "a", "port": "h__e1"}]}
    first = await lab.pipeline.plan(rows, mapping)
    assert (first.needs_second_pass, first.counts["create"], first.findings) == (True, 2, ())
    await lab.apply(first)
    lab.pipeline.add("LabPort", name="e1", host=lab.find("h").id)  # As Infrahub does during the create.
    await lab.pipeline.converge(rows, mapping)
    assert lab.get_peers("a", "port") == {"e1"}


@pytest.mark.slow
async def test_copied_component_is_no_manual_edit_unlike_one_that_is_added_later(lab: DocumentLab) -> None:
    pipeline = lab.pipeline
    fans = entry(
        "LabFan", "fans", ["host", "name"], mapped("name"), mapped("note"), mapped("host", reference="LabHost")
    )
    rows: dict[str, list[dict[str, Any]]] = {"hosts": [{"name": "h", "template": "t"}], "fans": []}
    first = await pipeline.plan(rows, [HOSTS, fans])
    await lab.apply(first)

    template_fan = pipeline.add(
        "TemplateLabFan",
        template_name="f",
        name="copied",
        note="ok before",
        host=pipeline.add("TemplateLabHost", template_name="u"),
    )

    async def plan_with_fan(name: str, **origin: str) -> Plan:
        fan = {"name": {"value": name}, "note": {"value": "ok before", **origin}, "host": {"id": lab.find("h").id}}
        pipeline.sandbox.store.get_writer(pipeline.branch).create("LabFan", fan)
        rows["fans"].append({"name": name, "note": "ok", "host": "h"})
        ownership, fingerprints = await pipeline.read_ownership(), first.manifest.source_fingerprints
        return await pipeline.plan(rows, [HOSTS, fans], ownership=ownership, fingerprints=fingerprints)

    of_copy = await plan_with_fan("copied", source=template_fan)
    assert of_copy.held_part is None
    await lab.apply(of_copy)
    assert [hold.cause for hold in (await plan_with_fan("added")).holds] == ["manual_edit"]


@pytest.mark.long
@pytest.mark.slow
def test_sync_makes_the_second_pass(lab: DocumentLab, cli_database: Path) -> None:
    pipeline = lab.pipeline
    cli = CommandLine(pipeline.folder, pipeline.sandbox, pipeline.branch, cli_database)
    (cli.folder / "hosts.json").write_text(json.dumps([HOST, upsert("Fan", f={"host": "#h"})]))
    result = cli.read(0, "sync", "--document", "hosts.json", "--name", "hosts", "--yes")
    assert (len(result["earlier_runs"]), lab.list_names("Fan")) == (1, ["f"])


@pytest.mark.parametrize(("is_copy", "causes"), [(True, []), (False, ["unconfirmed_delete"])], ids=["copy", "by hand"])
async def test_unlisted_copy_is_deleted_without_a_question(lab: DocumentLab, is_copy: bool, causes: list[str]) -> None:
    pipeline = lab.pipeline
    template_host = pipeline.add("TemplateLabHost", template_name="u")
    template_port = pipeline.add("TemplateLabPort", template_name="e3", name="e3", host=template_host)
    host = pipeline.add("LabHost", name="h", object_template=template_host)
    name = {"value": "e3", "source": template_port} if is_copy else {"value": "e3"}
    pipeline.sandbox.store.get_writer(pipeline.branch).create("LabPort", {"name": name, "host": {"id": host}})

    run = await lab.compile(reconcile("Port", scope={"host": "h"}))

    assert run.parts[-1].deletes_count == 1
    assert [hold.cause for hold in run.parts[-1].holds] == causes
