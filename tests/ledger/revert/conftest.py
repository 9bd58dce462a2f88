"""A sandbox with every shape of link that a revert must restore."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.harness.lab import BY_NAME, LABEL, NAME, NODES
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.reverts import RevertLab
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

MANY: dict[str, Any] = {"cardinality": "many", "kind": "Generic"}
HOST = kind(
    "Host",
    [NAME, attribute("note"), attribute("mtu", "Number", default_value=1500), attribute("key", "Password")],
    [
        relationship("place", "LabCampus", "place"),
        relationship("tags", "LabLabel", "tags", cardinality="many"),
        relationship("object_template", "TemplateLabHost", "template"),
        relationship("twin", "LabHost", "twin"),
        relationship("uplink", "LabPort", "uplink"),
        relationship("ports", "LabPort", "host", on_delete="cascade", **MANY),
        relationship("fans", "LabFan", "fans", on_delete="cascade", **MANY),
    ],
    hfid=BY_NAME,
)
TAG = kind("Tag", [NAME], [relationship("hosts", "LabHost", "tags", **MANY)], hfid=BY_NAME, generics=["LabLabel"])
FAN = kind("Fan", [attribute("name")], [relationship("host", "LabHost", "fans"), relationship("tag", "LabTag", "tag")])
TEMPLATES = [
    kind(name, [attribute("name"), attribute("note")], links) | {"kind": f"Template{name}", "namespace": "Template"}
    for name, links in {
        "LabHost": [
            relationship("fans", "TemplateLabFan", "template_fans", on_delete="cascade", **MANY),
            relationship("mtu_from_resource_pool", "LabTag", "template_pool"),
        ],
        "LabFan": [relationship("host", "TemplateLabHost", "template_fans")],
    }.items()
]
GROUP = kind("Group", [NAME, attribute("label")], hfid=BY_NAME)
CABLE = kind("Cable", [attribute("name")], [relationship("ends", "LabPort", "ends", **MANY)])


@pytest.fixture(scope="package")
def lab_sandbox() -> Iterator[RunningSandbox]:
    nodes = [HOST, TAG, FAN, GROUP, CABLE, *TEMPLATES, *(node for node in NODES if node["name"] not in ("Host", "Tag"))]
    with RunningSandbox({"main": "revert", "nodes": nodes, "generics": [LABEL]}, token="revert-token") as running:
        yield running


@pytest.fixture
def lab(lab_sandbox: RunningSandbox, tmp_path: Path) -> RevertLab:
    name = f"branch-{len(lab_sandbox.store.branches)}"
    lab_sandbox.store.create_branch(name)
    return RevertLab(Pipeline(tmp_path, lab_sandbox, name))
