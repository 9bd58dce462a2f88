"""A switch with the ports a, b and c, and a LAG of a and b, for plans that are made by hand."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from ledger.events.bodies.policy import ApprovalRules
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.harness.pipeline import Pipeline, open_branch
from tests.support.plans.committed import cover, in_order, save
from tests.support.plans.operations import create, many, one, update
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

PORT_NAME = attribute("name", optional=False)


def _template(name, relationships):
    names = {"kind": f"TemplateLab{name}", "namespace": "Template", "name": f"Lab{name}"}
    return kind(name, [attribute("template_name", optional=False, unique=True)], relationships, hfid=TEMPLATE) | names


def _many(name, peer, identifier, **changes):
    return relationship(name, peer, identifier, cardinality="many", **changes)


TEMPLATE = ["template_name__value"]
SCHEMA = {
    "main": "switches",
    "generics": [],
    "nodes": [
        kind("Site", [NAME], hfid=BY_NAME),
        kind(
            "Switch",
            [NAME, attribute("note")],
            [
                _many("ports", "LabPort", "port", kind="Component"),
                relationship("object_template", "TemplateLabSwitch", "switch_template", kind="Template"),
            ],
            hfid=BY_NAME,
        ),
        kind(
            "Port",
            [PORT_NAME, attribute("enabled", "Boolean", default_value=True)],
            [
                relationship("switch", "LabSwitch", "port", kind="Parent", optional=False, min_count=1, max_count=1),
                relationship("lag", "LabLag", "lag", max_count=1),
            ],
            hfid=["switch__name__value", "name__value"],
            constraints=[["switch", "name__value"]],
        ),
        kind(
            "Lag",
            [NAME],
            [
                _many("members", "LabPort", "lag"),
                relationship("object_template", "TemplateLabLag", "lag_template", kind="Template"),
            ],
            hfid=BY_NAME,
        ),
    ],
    "templates": [
        _template("Switch", [_many("ports", "TemplateLabPort", "template_port", kind="Component")]),
        _template("Port", []),
        _template("Lag", [_many("members", "LabPort", "template_lag")]),
    ],
}


def allow(count, field):
    return ApprovalRules.model_validate({"fields": {field: {"more_than": count}}})


def name_port(name, switch="sw1"):
    return {"name": name, "switch": {"peer_kind": "LabSwitch", "identity": {"name": switch}}}


def create_port(name, switch="sw1", **values):
    return create("LabPort", name_port(name, switch), {"name": name, **values}, one("switch", "LabSwitch", name=switch))


def create_from_template(kind_name, name, template):
    reference = one("object_template", f"Template{kind_name}", template_name=template)
    return create(kind_name, {"name": name}, {"name": name}, reference)


def list_members(names):
    return many("members", "LabPort", *map(name_port, names))


@dataclass
class Switches:
    """The objects, with their ids by name."""

    pipeline: Pipeline
    ids: dict[str, str]

    def update_port(self, old_name, name, switch="sw1", *references):
        parent = one("switch", "LabSwitch", name=switch)
        identity = name_port(name, switch)
        return update("LabPort", identity, {"name": name}, parent, *references, destination_id=self.ids[old_name])

    def update_lag(self, members, name="po1"):
        return update("LabLag", {"name": name}, {"name": name}, members, destination_id=self.ids["po1"])

    def save(self, operations, changes=None, *, source="netbox", holds=None, **stated):
        """Save a plan. ``changes`` has the old and new values by name, and ``stated`` further keys of update lines."""
        operations = in_order(operations)
        lines = cover(operations, {self.ids[name]: fields for name, fields in (changes or {}).items()})
        lines = [line.model_copy(update=stated) if line.action == "update" else line for line in lines]
        self.pipeline.runs += 1
        options = {"coverage": lines, "partial_updates": True, "source": source, "binding": None, "holds": holds}
        return save(self.pipeline.root, f"edited-{self.pipeline.runs}", operations, **options)

    def save_members(self, names, **options):
        """Save a plan that gives the LAG other members, and truly states the old ones."""
        change = {"members": (list_members("ab").value, list_members(names).value)}
        options.setdefault("peer_ids", {"members": self.list_ids("ab")})
        return self.save([self.update_lag(list_members(names))], {"po1": change}, **options)

    def list_ids(self, names):
        return [self.ids[name] for name in names]

    def get_node(self, name):
        return self.pipeline.sandbox.store.branches[self.pipeline.branch].nodes[self.ids[name]]

    @property
    def shut(self):
        return "".join(name for name in "abc" if not self.get_node(name).read("enabled"))

    @property
    def bundled(self):
        ports = {name: self.get_node(name) for name in "abc"}
        return "".join(name for name, port in ports.items() if port.peer_ids(port.kind.ends["lag"].slot))


@pytest.fixture(scope="module")
def switches_sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token="switches-token") as running:
        yield running


@pytest.fixture
def switches(switches_sandbox: RunningSandbox, tmp_path: Path) -> Switches:
    return add_switches(open_branch(switches_sandbox, tmp_path))


def add_switches(pipeline: Pipeline) -> Switches:
    ids = {"sw1": pipeline.add("LabSwitch", name="sw1")}
    ids |= {name: pipeline.add("LabPort", name=name, switch=ids["sw1"]) for name in "abc"}
    ids["po1"] = pipeline.add("LabLag", name="po1", members=[ids["a"], ids["b"]])
    pipeline.add("TemplateLabSwitch", template_name="access")
    ids["bundle"] = pipeline.add("TemplateLabLag", template_name="bundle", members=[ids["c"]])
    return Switches(pipeline, ids)
