"""Documents and reverts of objects that get values and peers from a profile."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.harness.documents import reconcile, upsert
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.harness.pipeline import Pipeline, operations
from tests.support.harness.reverts import RevertLab
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

NOTE = attribute("note")
HOST_LINKS = [
    relationship("tags", "LabTag", "tags", cardinality="many"),
    relationship("ports", "LabPort", "ports", cardinality="many", on_delete="cascade"),
    relationship("profiles", "ProfileLabHost", "host_profiles", cardinality="many"),
]
NODES = [
    kind("Tag", [NAME], hfid=BY_NAME),
    kind("Host", [NAME, NOTE], HOST_LINKS, hfid=BY_NAME),
    kind("Port", [NAME, NOTE], [relationship("profiles", "ProfileLabPort", "port_profiles", cardinality="many")]),
]
PROFILE_TAGS = relationship("tags", "LabTag", "profile_tags", cardinality="many")
PROFILES = [
    kind("LabHost", [NAME], [PROFILE_TAGS], hfid=BY_NAME) | {"kind": "ProfileLabHost", "namespace": "Profile"},
    kind("LabPort", [NAME, NOTE], hfid=BY_NAME) | {"kind": "ProfileLabPort", "namespace": "Profile"},
]
SCHEMA = {"main": "profiles", "nodes": NODES, "generics": [], "profiles": PROFILES}


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[RevertLab]:
    with RunningSandbox(SCHEMA, token="profile-token") as sandbox:
        yield RevertLab(Pipeline(tmp_path, sandbox, "main"))


async def test_reconcile_spares_a_component_whose_profile_may_put_it_outside_the_scope(lab: RevertLab) -> None:
    add = lab.pipeline.add
    port = add("LabPort", name="p", profiles=[add("ProfileLabPort", name="base", note="theirs")])
    add("LabHost", name="a", note="ours", ports=[port])
    (message,) = await lab.refuse(reconcile("Host", scope={"note": "ours"}))
    assert "a profile can give it a different note" in message


@pytest.mark.slow
async def test_revert_does_not_make_the_peers_of_a_profile_the_objects_own(lab: RevertLab) -> None:
    add = lab.pipeline.add
    red = add("LabTag", name="red")
    add("LabHost", name="h", tags=[red], profiles=[add("ProfileLabHost", name="base", tags=[red])])
    run = await lab.run(upsert("Tag", "blue"), upsert("Host", h={"tags": ["red", "blue"], "profiles": ["base"]}))
    (update,) = [item for item in operations(await lab.plan_revert(run)) if item.kind == "LabHost"]
    assert not update.field_values["tags"]
