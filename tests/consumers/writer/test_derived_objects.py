"""Artifacts and generator instances go with their object, under a scope that names neither."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.cli import SYNC, TOKEN, CommandLine, reviewed
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.harness.pipeline import Pipeline, open_branch
from tests.support.harness.writer import install_check_clock
from tests.support.plans.operations import delete_nodes, executed_delete
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

ALLOW = Policy(allow_deletes=True)
DERIVED = ("CoreArtifact", "CoreGeneratorInstance")


def core(name: str, *relationships: dict[str, Any]) -> dict[str, Any]:
    definition = kind(name, [attribute("name"), attribute("checksum")], list(relationships))
    return definition | {"kind": f"Core{name}", "namespace": "Core"}


def cascading(name: str, peer: str, identifier: str) -> dict[str, Any]:
    return relationship(name, peer, identifier, cardinality="many", kind="Generic", on_delete="cascade")


GROUPS = relationship("member_of_groups", "CoreGraphQLQueryGroup", "member", cardinality="many", kind="Group")
NODES = [
    kind(
        "Host",
        [NAME, attribute("serial", unique=True)],
        [cascading("ports", "LabPort", "host"), cascading("artifacts", "CoreArtifact", "artifact"), GROUPS],
        hfid=BY_NAME,
    ),
    kind("Port", [NAME], [relationship("host", "LabHost", "host", kind="Parent", optional=False)], hfid=BY_NAME),
    core("GraphQLQueryGroup", relationship("members", "CoreNode", "member", cardinality="many", kind="Generic")),
    core("ArtifactDefinition", cascading("artifacts", "CoreArtifact", "definition")),
    core(
        "Artifact",
        relationship("object", "LabHost", "artifact", optional=False),
        relationship("definition", "CoreArtifactDefinition", "definition", optional=False),
    ),
    core("GeneratorInstance", relationship("object", "CoreNode", "generator", optional=False)),
]
CONFIGURATION = """
name: hosts
source: {name: jsonl, settings: {directory: data}}
destination: {name: infrahub}
schema_mapping:
  - name: LabHost
    mapping: tags
    identifiers: [name]
    fields: [{name: name, mapping: name}, {name: serial, mapping: serial}]
"""


@pytest.fixture(scope="module")
def cli_sandbox() -> Iterator[RunningSandbox]:
    generics = [core("Node") | {"attributes": [], "used_by": ["LabHost", "LabPort"]}]
    with RunningSandbox({"main": "derived", "nodes": NODES, "generics": generics}, token=TOKEN) as running:
        yield running


def find_ids(site: CommandLine | Pipeline, *kinds: str) -> list[str]:
    """Return the ids of all nodes of some kinds, oldest first."""
    return [node.id for node in site.sandbox.store.branches[site.branch].nodes.values() if node.kind.name in kinds]


def render(site: CommandLine | Pipeline, host: str) -> None:
    """Store what Infrahub does when it renders a configuration and runs a generator for a host."""
    store, branch = site.sandbox.store, site.branch
    store.create("CoreArtifactDefinition", {"name": "config"}, branch=branch)
    definition = find_ids(site, "CoreArtifactDefinition")[-1]
    store.create("CoreArtifact", {"name": "config", "object": host, "definition": definition}, branch=branch)
    store.create("CoreGeneratorInstance", {"name": "cabling", "object": host}, branch=branch)
    store.create("CoreGraphQLQueryGroup", {"name": "query", "members": [host]}, branch=branch)


# Every way to delete


def write_hosts(cli: CommandLine, **serials: str) -> None:
    cli.source(*({"name": name, "serial": serial} for name, serial in serials.items()))
    (cli.folder / "config.yml").write_text(CONFIGURATION)


@pytest.fixture
def creating_run(cli: CommandLine) -> str:
    """Sync the host a and then the host b, render b, and return the run that created it."""
    cli.declare('scopes = { hosts = ["LabHost"] }')
    write_hosts(cli, a="1")
    cli.sync()
    write_hosts(cli, a="1", b="2")
    run_id: str = cli.sync()["run"]["run_id"]
    render(cli, find_ids(cli, "LabHost")[-1])
    return run_id


def revert(cli: CommandLine, run_id: str) -> None:
    planned = cli.read(0, "revert", run_id)
    assert (planned["findings"], planned["counts"]["skip"]) == ([], 0)
    cli.expect(0, "apply", *reviewed(planned), "--allow-deletes")


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.usefixtures("creating_run")
def test_prune_takes_derived_objects_along_and_its_revert_leaves_them_out(cli: CommandLine) -> None:
    write_hosts(cli, a="1")
    run_id = cli.sync("--prune")["run"]["run_id"]
    assert (len(find_ids(cli, "LabHost")), find_ids(cli, *DERIVED)) == (1, [])
    assert len(find_ids(cli, "CoreArtifactDefinition", "CoreGraphQLQueryGroup")) == 2
    review = cli.expect(0, "show", run_id)
    assert "CoreArtifact 'config'" in review
    assert "CoreGeneratorInstance 'cabling'" in review

    revert(cli, run_id)
    assert (len(find_ids(cli, "LabHost")), find_ids(cli, *DERIVED)) == (2, [])
    cli.expect(0, "verify", "--url", cli.sandbox.url, "--branch", cli.branch)


@pytest.mark.long
@pytest.mark.slow
def test_revert_of_a_create_takes_derived_objects_along(cli: CommandLine, creating_run: str) -> None:
    revert(cli, creating_run)
    assert (len(find_ids(cli, "LabHost")), find_ids(cli, *DERIVED)) == (1, [])


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.usefixtures("creating_run")
@pytest.mark.parametrize(
    "operation",
    [{"@type": "destroy", "value": {"name": "b"}}, {"@type": "reconcile", "value": {"a": {"name": "a"}}}],
    ids=["destroy", "reconcile"],
)
def test_document_takes_derived_objects_along(cli: CommandLine, operation: dict[str, Any]) -> None:
    (cli.folder / "hosts.ndjson").write_text(json.dumps(operation | {"object": "LabHost"}))
    cli.expect(0, "sync", "--document", "hosts.ndjson", "--name", "hosts", "--yes", "--prune", "--allow-rowcount-drop")
    assert (len(find_ids(cli, "LabHost")), find_ids(cli, *DERIVED)) == (1, [])


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.usefixtures("creating_run")
@pytest.mark.parametrize("decision", ["approve", "reject"])
def test_rendering_disturbs_neither_a_waiting_replacement_nor_its_decision(cli: CommandLine, decision: str) -> None:
    host = find_ids(cli, "LabHost")[-1]
    write_hosts(cli, a="1", c="2")
    rename = cli.sync(code=ExitCode.APPROVAL_MISSING)["run"]["run_id"]
    cli.expect(0, "reject", rename, "--reason", "another host")
    request = cli.sync(code=ExitCode.APPROVAL_MISSING)["run"]["run_id"]

    artifact, instance = find_ids(cli, *DERIVED)
    cli.sandbox.store.update(artifact, {"checksum": "new"}, branch=cli.branch)
    cli.sandbox.store.delete(instance, branch=cli.branch)
    render(cli, host)
    assert cli.sync(code=ExitCode.APPROVAL_MISSING)["run"]["run_id"] == request

    cli.expect(0, decision, request, "--reason", "checked")
    if decision == "approve":
        assert find_ids(cli, *DERIVED) == []
    else:
        render(cli, host)
        cli.expect(0, *SYNC, "--prune")
    assert (host in find_ids(cli, "LabHost")) == (decision == "reject")


@pytest.mark.slow
def test_membership_of_a_query_group_is_no_drift(cli: CommandLine) -> None:
    operation = {"@type": "upsert", "object": "LabHost", "value": {"a": {"name": "a", "member_of_groups": []}}}
    (cli.folder / "hosts.ndjson").write_text(json.dumps(operation))
    cli.expect(0, "sync", "--document", "hosts.ndjson", "--name", "hosts", "--yes")
    render(cli, find_ids(cli, "LabHost")[0])
    assert cli.read(0, "drift", "--branch", cli.branch) == []


# Plans that are made by hand


@pytest.fixture
def lab(cli_sandbox: RunningSandbox, tmp_path: Path) -> Pipeline:
    """Return a branch with the hosts ``old`` and ``other``, of which the second is rendered."""
    lab = open_branch(cli_sandbox, tmp_path)
    lab.add("LabHost", name="old")
    render(lab, lab.add("LabHost", name="other", serial="2"))
    return lab


@pytest.mark.parametrize("victim_kind", [*DERIVED, "LabHost"])
async def test_plan_cannot_pass_off_an_object_as_derived_from_one_that_it_deletes(
    lab: Pipeline, victim_kind: str
) -> None:
    old, victim = find_ids(lab, "LabHost")[0], find_ids(lab, victim_kind)[-1]
    root, member = delete_nodes(lab.sandbox.store.branches[lab.branch], old, victim).cascade or []
    stated_kind = victim_kind if victim_kind in DERIVED else "CoreArtifact"
    forged = member.model_copy(update={"kind": stated_kind, "links": {"object": {old: "LabHost"}}})
    outcome = await lab.apply(lab.hand_made(executed_delete(root, forged)), policy=ALLOW)
    assert (outcome.exit_code, lab.mutations()) == (ExitCode.STALE, [])


async def test_artifact_whose_object_stays_needs_a_scope(lab: Pipeline) -> None:
    delete = delete_nodes(lab.sandbox.store.branches[lab.branch], *find_ids(lab, "CoreArtifact"))
    outcome = await lab.apply(lab.hand_made(delete), policy=ALLOW)
    assert [finding.code for finding in outcome.findings] == ["OutOfScopeError"]


async def test_delete_that_stops_after_the_instance_of_a_component_can_be_resumed(lab: Pipeline) -> None:
    old, others = find_ids(lab, "LabHost")[0], find_ids(lab, *DERIVED)
    port = lab.add("LabPort", name="eth0", host=old)
    instance = lab.add("CoreGeneratorInstance", name="cabling", object=port)
    run = lab.hand_made(delete_nodes(lab.sandbox.store.branches[lab.branch], old, port, instance))
    lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, write=False, kind="LabHost", branch=lab.branch))
    assert (await lab.apply(run, policy=ALLOW)).ending == "run.interrupted"

    assert (await lab.resume(run.name, ALLOW)).exit_code is ExitCode.DONE
    assert (lab.count("LabHost"), find_ids(lab, *DERIVED)) == (1, others)


@pytest.mark.rules("G5")
@pytest.mark.parametrize("is_edited", [False, True])
async def test_delete_is_checked_again_between_its_requests(
    lab: Pipeline, monkeypatch: pytest.MonkeyPatch, is_edited: bool
) -> None:
    old = find_ids(lab, "LabHost")[0]
    instance = lab.add("CoreGeneratorInstance", name="cabling", object=old)
    run = lab.hand_made(delete_nodes(lab.sandbox.store.branches[lab.branch], old, instance))
    clock = install_check_clock(monkeypatch)

    def take_long() -> None:
        clock.advance(2)
        if is_edited:
            lab.sandbox.store.update(old, {"serial": "typed"}, branch=lab.branch)

    lab.sandbox.faults.add(FaultRule(kind="CoreGeneratorInstance", branch=lab.branch), before=take_long)
    outcome = await lab.apply(run, policy=ALLOW)
    assert outcome.exit_code is (ExitCode.STALE if is_edited else ExitCode.DONE)
    assert (old in find_ids(lab, "LabHost")) == is_edited
    assert lab.operation_events() == ["operation.unknown" if is_edited else "operation.applied"]
