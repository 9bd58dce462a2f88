"""The sandbox merges overlapping branches as Infrahub does."""

import pytest

from scripts.servers.sandbox.graphql.execution import Engine
from scripts.servers.sandbox.model.errors import ResolverError
from scripts.servers.sandbox.store.store import SandboxStore
from tests.support.plans.sandbox_schema import attribute, kind, relationship


@pytest.fixture
def store() -> SandboxStore:
    name = [attribute("name")]
    device = kind("Device", name, [relationship("ports", "LabPort", "device__port", cardinality="many")], hfid=[])
    port = kind("Port", name, [relationship("device", "LabDevice", "device__port", max_count=1)], hfid=[])
    return SandboxStore({"main": "merges", "nodes": [device, port], "generics": []})


def test_merge_keeps_what_another_branch_has_merged_since_the_fork(store: SandboxStore) -> None:
    created = set()
    for branch in ("first", "second"):
        store.create_branch(branch)
        created.add(store.create("LabDevice", {"name": branch}, branch=branch))
    store.merge_branch("first")
    store.merge_branch("second")
    assert store.default_branch.nodes.keys() == created


def test_new_link_conflicts_with_the_delete_of_its_peer(store: SandboxStore) -> None:
    device = store.create("LabDevice", {"name": "sw1"})
    store.create_branch("retire")
    store.delete(device, branch="retire")
    store.create("LabPort", {"name": "eth0", "device": device})
    with pytest.raises(ResolverError, match="conflicts"):
        store.merge_branch("retire")


def test_proposed_changes_are_listed_although_the_schema_has_their_kind() -> None:
    proposed_change = kind("ProposedChange", [attribute("name")], [], hfid=[])
    proposed_change |= {"namespace": "Core", "kind": "CoreProposedChange"}
    store = SandboxStore({"main": "proposals", "nodes": [proposed_change], "generics": []})
    store.create_branch("work")
    store.proposed_changes.create("work")
    engine = Engine(store)
    request = engine.prepare(store.default_branch, "{ CoreProposedChange { count } }", {})
    assert engine.run_query(request) == {"data": {"CoreProposedChange": {"count": 1}}}
