"""The writer keeps a source within its scope, however the plan was made."""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from consumers.writer.run import RunOutcome
from consumers.writer.writer import publish_policy
from ledger.app.tokens import generate_token
from ledger.core.principal import WRITER
from ledger.database.errors import CommandRefusedError
from ledger.events.commit import Policy
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.errors import OutOfScopeError
from ledger.plan.ids import TargetId
from ledger.plan.manifest import PlanHeader
from ledger.plan.write import write_plan_artifact
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.documents import SCHEMA, DocumentLab, Operation, destroy, reconcile, upsert
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.harness.pipeline import Pipeline, open_branch
from tests.support.plans.committed import CREATED_AT, SOURCE
from tests.support.plans.operations import clear, create, delete_nodes, executed_delete, many, step, update
from tests.support.plans.sandbox_schema import kind, relationship
from tests.support.servers.sandbox import RunningSandbox

_KINDS = [
    kind("Team", [NAME], [relationship("members", "LabMember", "members", cardinality="many")], hfid=BY_NAME),
    kind("Robot", [NAME], hfid=BY_NAME, generics=["LabMember"]),
    kind("Person", [NAME], [relationship("team", "LabTeam", "members")], hfid=BY_NAME, generics=["LabMember"]),
    kind("Login", [NAME], hfid=BY_NAME, generics=["CoreGenericAccount"]),
]
_MEMBER = kind("Member", []) | {"used_by": ["LabRobot", "LabPerson"]}
RED = {"name": "red"}


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    schema = {"main": "scopes", "nodes": [*SCHEMA["nodes"], *_KINDS], "generics": [*SCHEMA["generics"], _MEMBER]}
    with RunningSandbox(schema, token="scope-token") as running:
        yield running


@pytest.fixture
def pipeline(sandbox: RunningSandbox, tmp_path: Path) -> Pipeline:
    pipeline = open_branch(sandbox, tmp_path)
    pipeline.scopes = {SOURCE: ["LabTeam", "LabRobot"]}
    return pipeline


def list_refused(outcome: RunOutcome) -> list[Any]:
    assert outcome.ending == "plan.refused"
    return [finding.found for finding in outcome.findings if finding.code == OutOfScopeError.code]


@pytest.mark.parametrize(
    ("allowed", "operation", "refused"),
    [
        pytest.param("LabSite", upsert("Tag", "new"), "LabTag", id="write"),
        pytest.param("LabSite", upsert("Host", "sw1"), "LabHost", id="claim without a write"),
        pytest.param("LabHost", destroy("Host"), "LabPort", id="cascade"),
        pytest.param("LabSite", upsert("Site", fra={"hosts": ["sw1"]}), "LabHost", id="far end"),
    ],
)
async def test_plan_is_refused_until_the_scope_has_all_of_its_kinds(
    pipeline: Pipeline, allowed: str, operation: Operation, refused: str
) -> None:
    pipeline.add("LabPort", name="e0", host=pipeline.add("LabHost", name="sw1"))
    pipeline.scopes, policy = {"git": [allowed]}, Policy(allow_deletes=True)
    outcome = await pipeline.apply(await DocumentLab(pipeline).compile(operation), policy=policy)
    assert list_refused(outcome) == [refused]
    assert pipeline.mutations() == []

    pipeline.scopes = {"git": [allowed, refused]}
    assert (await pipeline.resume(outcome.run_id, policy)).ending == "run.applied"


async def test_source_may_refer_to_other_kinds_and_release_what_has_left_its_scope(pipeline: Pipeline) -> None:
    lab = DocumentLab(pipeline)
    await lab.run(reconcile("Site", "ams"), upsert("Tag", "core"))
    pipeline.scopes = {"git": ["LabHost"]}
    await lab.converge(upsert("Host", sw1={"site": "ams", "labels": ["core"]}))
    assert lab.get_peers("sw1", "site") == {"ams"}


@pytest.mark.parametrize("way", ["update", "create", "undone by a step"])
async def test_hand_made_plan_cannot_conceal_the_peers_that_it_removes(pipeline: Pipeline, way: str) -> None:
    team = pipeline.add("LabTeam", name="red", members=[pipeline.add("LabPerson", name="ada")])
    empty = update("LabTeam", RED, RED, many("members", "LabRobot"), destination_id=team)
    plans = {
        "update": [empty],
        "create": [create("LabTeam", RED, RED, many("members", "LabRobot"))],
        "undone by a step": [empty, step(empty, {}, many("members", "LabPerson", {"name": "ada"}))],
    }
    assert list_refused(await pipeline.apply(pipeline.hand_made(*plans[way]))) == ["LabPerson"]


@pytest.mark.parametrize("action", ["create", "update"])
async def test_link_that_is_added_during_a_run_without_freshness_stays(pipeline: Pipeline, action: str) -> None:
    pipeline.freshness_batch_size = 1
    team, robot = pipeline.add("LabTeam", name="red"), {"name": "r2"}
    members = many("members", "LabRobot", robot)
    write = create("LabTeam", RED, RED, members)
    if action == "update":
        write = update("LabTeam", RED, RED, members, destination_id=team)
    plan = pipeline.hand_made(create("LabRobot", robot, robot), write.model_copy(update={"tier": 1}))

    def join_team() -> None:
        pipeline.add("LabPerson", name="ada", team=team)

    pipeline.sandbox.faults.add(FaultRule(), before=join_team)
    outcome = await pipeline.apply(plan, policy=Policy(freshness="none"))
    assert list_refused(outcome) == ["LabPerson"]
    assert DocumentLab(pipeline).get_peers("red", "members") == {"ada"}


async def test_peer_of_another_kind_may_stay_in_a_list(pipeline: Pipeline) -> None:
    pipeline.add("LabTeam", name="red", members=[pipeline.add("LabPerson", name="ada")])
    lab = DocumentLab(pipeline)
    await lab.run(upsert("Team", red={"members": ["ada"]}), source="people")
    await lab.run(upsert("Robot", "r2"), upsert("Team", red={"members": ["#r2"]}), source=SOURCE)
    assert lab.get_peers("red", "members") == {"ada", "r2"}


@pytest.mark.parametrize("name", [None, "ada"], ids=["by its id", "by a name in place of an id"])
async def test_peer_cannot_pass_for_another_kind(pipeline: Pipeline, name: str | None) -> None:
    node_id = pipeline.add("LabPerson", name="ada")
    disguised = many("members", "LabRobot", {"id": name or node_id})
    outcome = await pipeline.apply(pipeline.hand_made(create("LabTeam", RED, RED, disguised)))
    assert (outcome.ending, pipeline.mutations()) == ("plan.refused", [])


@pytest.mark.parametrize("disguised", ["member of the cascade", "linked peer", "holder of a one-way link"])
async def test_delete_cannot_give_what_it_affects_another_kind(pipeline: Pipeline, disguised: str) -> None:
    branch = pipeline.sandbox.store.branches[pipeline.branch]
    pipeline.scopes = {SOURCE: ["LabHost", "LabTeam", "LabRobot", "LabTenant"]}
    if disguised == "member of the cascade":
        host = pipeline.add("LabHost", name="sw1")
        port = pipeline.add("LabPort", name="e0", host=host)
        root, member = delete_nodes(branch, host, port).cascade or []
        root.links["ports"][port] = "LabRobot"
        operations = [executed_delete(root, member.model_copy(update={"kind": "LabRobot"}))]
    elif disguised == "linked peer":
        person = pipeline.add("LabPerson", name="ada")
        [root] = delete_nodes(branch, pipeline.add("LabTeam", name="red", members=[person])).cascade or []
        root.links["members"][person] = "LabRobot"
        operations = [executed_delete(root)]
    else:
        tenant = pipeline.add("LabTenant", name="acme")
        site = pipeline.add("LabSite", name="red", tenant=tenant)
        decoy = update("LabHost", RED, RED, clear("tenant", "LabTenant"), destination_id=site)
        operations = [delete_nodes(branch, tenant), decoy.model_copy(update={"tier": 1})]
    outcome = await pipeline.apply(pipeline.hand_made(*operations), policy=Policy(allow_deletes=True))
    assert (outcome.ending, pipeline.mutations()) == ("plan.refused", [])


async def test_cascade_must_state_the_real_kinds_even_without_a_scope(pipeline: Pipeline) -> None:
    pipeline.scopes = {}
    host = pipeline.add("LabHost", name="sw1")
    port = pipeline.add("LabPort", name="e0", host=host)
    root, member = delete_nodes(pipeline.sandbox.store.branches[pipeline.branch], host, port).cascade or []
    plan = pipeline.hand_made(executed_delete(root, member.model_copy(update={"kind": "LabRobot"})))
    outcome = await pipeline.apply(plan, policy=Policy(allow_deletes=True))
    assert [(finding.expected, finding.found) for finding in outcome.findings] == [("LabRobot", "LabPort")]


@pytest.mark.parametrize(
    ("scopes", "real_kind"), [({SOURCE: ["LabRobot"]}, "LabPerson"), ({}, "LabLogin")], ids=["scope", "no scope"]
)
async def test_claim_cannot_give_its_node_another_kind(
    pipeline: Pipeline, scopes: dict[str, list[str]], real_kind: str
) -> None:
    pipeline.scopes = scopes
    node = TargetId(pipeline.add(real_kind, name="ada"))
    claim = ClaimChange(kind="LabRobot", node=node, claim=Claim(identity=RED, values=RED))
    header = PlanHeader(config_version="1", source=SOURCE, source_snapshot=[], delete_operations_computed=True)
    run_dir = pipeline.root / SOURCE / "claim"
    run_dir.mkdir(parents=True)
    write_plan_artifact(run_dir, header, [], created_at=CREATED_AT, claims=[claim])
    assert list_refused(await pipeline.apply(run_dir)) == [real_kind]


async def test_deleted_node_of_a_recorded_kind_is_not_searched_for(pipeline: Pipeline) -> None:
    node = TargetId(pipeline.add("LabRobot", name="red"))
    header = PlanHeader(config_version="1", source=SOURCE, source_snapshot=[], delete_operations_computed=True)
    claim = ClaimChange(kind="LabRobot", node=node, claim=Claim(identity=RED, values=RED))

    async def apply(name: str, change: ClaimChange) -> RunOutcome:
        run_dir = pipeline.root / SOURCE / name
        run_dir.mkdir(parents=True)
        write_plan_artifact(run_dir, header, [], created_at=CREATED_AT, claims=[change])
        return await pipeline.apply(run_dir)

    await apply("claim", claim)
    pipeline.sandbox.store.delete(node, branch=pipeline.branch)
    denial = FaultRule(
        operation="query", kind="LabLogin", branch=pipeline.branch, answer=FaultAnswer.PERMISSION_DENIED, count=None
    )
    pipeline.sandbox.faults.add(denial)

    outcome = await apply("gone", claim.model_copy(update={"is_gone": True}))

    assert outcome.ending == "run.applied"


async def test_unlisted_source_is_refused_if_a_scope_is_required(pipeline: Pipeline) -> None:
    pipeline.require_scope = True
    assert list_refused(await pipeline.apply(await DocumentLab(pipeline).compile(upsert("Tag", "a")))) == ["git"]


@pytest.mark.parametrize(
    ("proof", "bound_to", "ending"),
    [("claim", SOURCE, "plan.refused"), ("token", "other", "plan.refused"), ("token", SOURCE, "run.applied")],
)
async def test_commit_needs_a_proven_name_that_may_act_for_its_source(
    pipeline: Pipeline, proof: str, bound_to: str, ending: str
) -> None:
    pipeline.require_authentication, token = True, generate_token()
    async with pipeline.open_ledger() as ledger:
        await ledger.tokens.create(
            token.token_id, name=token.token_id, role="operator", digest=token.digest, seconds=None, sources=[bound_to]
        )
    outcome = await pipeline.apply(pipeline.hand_made(create("LabTeam", RED, RED)), proof=proof, via=token.token_id)
    assert outcome.ending == ending


async def test_claimed_name_can_neither_resume_nor_stop_a_run(pipeline: Pipeline) -> None:
    pipeline.require_authentication, pipeline.scopes = True, {SOURCE: []}
    run_id = (await pipeline.apply(pipeline.hand_made(create("LabTeam", RED, RED)), proof="database_login")).run_id
    with pytest.raises(CommandRefusedError, match="proven name to resume"):
        await pipeline.resume(run_id)

    pipeline.scopes = {SOURCE: ["*"]}
    async with pipeline.open_ledger() as ledger:
        await ledger.inbox.submit_resume(
            pipeline.binding_id, run_id=run_id, principal=WRITER, reason="", policy=Policy()
        )
    with pytest.raises(CommandRefusedError, match="proven name to stop"):
        await pipeline.stop(run_id)
    assert (await pipeline.drain(run_id)).ending == "run.applied"


async def test_approval_does_not_widen_a_scope(pipeline: Pipeline) -> None:
    waiting = await pipeline.request_approval(pipeline.hand_made(create("LabTeam", RED, RED)))
    pipeline.scopes = {SOURCE: []}
    await pipeline.decide("plan.approved", waiting.run_id)
    assert list_refused(await pipeline.drain(waiting.run_id)) == ["LabTeam"]


@pytest.mark.slow
async def test_policy_of_a_worker_binds_local_writers_on_every_branch(tmp_path: Path) -> None:
    with RunningSandbox(SCHEMA, token="scope-token") as sandbox:
        branch = open_branch(sandbox, tmp_path / "branch")
        branch.scopes = {SOURCE: ["*"]}
        assert (await branch.apply(branch.hand_made(create("LabRole", RED, RED)))).ending == "run.applied"
        main = Pipeline(tmp_path / "main", sandbox, "main", scopes=branch.scopes)
        async with replace(main, scopes={SOURCE: []}).writer().claim() as session:
            await publish_policy(session)

        for local, policy in ((main, Policy()), (main, Policy(deliver="proposed_change")), (branch, Policy())):
            with capture_logs() as logs:
                outcome = await local.apply(local.hand_made(create("LabTag", RED, RED)), policy=policy)
            assert list_refused(outcome) == ["LabTag"]
            assert "scopes" in [entry.get("settings") for entry in logs]
