"""Executed deletes, with the real writer against a sandbox."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from consumers.writer.recovery.checks import check_leftover_writes
from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.policy import ApprovalRules
from ledger.events.commit import Policy
from ledger.infrahub.errors import StaleDestinationIdError
from ledger.plan.errors import DeletesNotAllowedError
from ledger.plan.model import PlannedOperation
from producers.commit import build_commit
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.lab import BY_NAME, NAME, Lab
from tests.support.harness.pipeline import Pipeline, open_branch
from tests.support.harness.writer import edit, get_id
from tests.support.plans.operations import clear, create, delete, delete_nodes, executed_delete, one, update
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

ALLOW = Policy(allow_deletes=True)
CONVERGE = Policy(allow_deletes=True, on_unknown="converge")
NODES = [
    kind("Tag", [NAME], hfid=BY_NAME),
    kind("Pool", [NAME], hfid=BY_NAME) | {"branch": "agnostic"},
    kind("UpdateWindow", [NAME], hfid=BY_NAME),
    kind(
        "Host",
        [NAME, attribute("note"), attribute("community"), attribute("secret", "Password")],
        [
            relationship("ports", "LabPort", "host", cardinality="many", kind="Component", on_delete="cascade"),
            relationship("tags", "LabTag", "tags", cardinality="many"),
        ],
        hfid=BY_NAME,
    ),
    kind(
        "Port",
        [NAME, attribute("note")],
        [relationship("host", "LabHost", "host", kind="Parent", optional=False, min_count=1, max_count=1)],
        constraints=[["name__value"]],
    ),
    kind("Probe", [NAME], [relationship("port", "LabPort", "probe", max_count=1)], hfid=BY_NAME),
]


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox({"main": "deletes", "nodes": NODES, "generics": []}, token="deletes-token") as running:
        yield running


@pytest.fixture
def lab(sandbox: RunningSandbox, tmp_path: Path) -> Pipeline:
    """Return a branch with the host ``old``, which has a tag and a port, and the host ``spare``."""
    sandbox.faults.clear()
    lab = open_branch(sandbox, tmp_path)
    lab.add("LabPort", name="eth0", host=lab.add("LabHost", name="old", tags=[lab.add("LabTag", name="red")]))
    lab.add("LabHost", name="spare")
    return lab


def remove(lab: Pipeline, *names: str) -> PlannedOperation:
    return delete_nodes(lab.sandbox.store.branches[lab.branch], *(get_id(lab, name) for name in names))


def add(kind_name: str, name: str, *references: Any, **fields: Any) -> PlannedOperation:
    return create(kind_name, {"name": name}, {"name": name, **fields}, *references)


def relink(lab: Pipeline, kind_name: str, name: str, reference: Any) -> PlannedOperation:
    return update(kind_name, {"name": name}, {"name": name}, reference, destination_id=get_id(lab, name))


async def get_refusal(lab: Pipeline, run: Path, policy: Policy = ALLOW) -> list[str]:
    sent = len(lab.mutations())
    outcome = await lab.apply(run, policy=policy)
    assert (outcome.ending, len(lab.mutations())) == ("plan.refused", sent)
    return [finding.code for finding in outcome.findings]


@pytest.mark.rules("G3", "P111", "C35")
async def test_delete_needs_permission_and_is_one_operation(lab: Pipeline) -> None:
    node_id = get_id(lab, "old")
    run = lab.hand_made(add("LabTag", "new"), remove(lab, "old", "eth0"), delete("LabHost", {"name": "spare"}))
    with pytest.raises(DeletesNotAllowedError, match="2 objects"):
        build_commit(run, actor="ada", reason="", policy=Policy())
    assert await get_refusal(lab, run, Policy()) == ["DeletesNotAllowedError"]
    assert (await lab.resume(run.name, ALLOW)).exit_code is ExitCode.DONE
    assert lab.operation_events() == ["operation.applied", "operation.applied", "operation.skipped"]
    assert lab.events("operation.applied")[-1]["node_id"] == node_id
    assert (lab.values("LabHost")["name"], lab.count("LabPort"), lab.count("LabTag")) == ("spare", 0, 2)


async def test_delete_of_which_only_a_part_is_gone_is_unclear(lab: Pipeline) -> None:
    lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, write=False, branch=lab.branch))
    assert (await lab.apply(lab.hand_made(remove(lab, "old", "eth0")), policy=ALLOW)).ending == "run.interrupted"
    lab.sandbox.store.delete(get_id(lab, "eth0"), branch=lab.branch)
    async with lab.open_ledger(), lab.writer().claim() as session:
        await check_leftover_writes(session)
    assert lab.body("write.observed")["effect"] == "unclear"


@pytest.mark.parametrize(("ports", "exit_code"), [(49, ExitCode.DONE), (50, ExitCode.APPROVAL_MISSING)])
async def test_max_deletes_forbids_all_or_allows_fifty_times_as_many_with_cascades(
    lab: Pipeline, ports: int, exit_code: ExitCode
) -> None:
    names = [f"port{number}" for number in range(ports)]
    for name in names:
        lab.add("LabPort", name=name, host=get_id(lab, "spare"))
    run, lab.max_deletes = lab.hand_made(remove(lab, "spare", *names)), 0
    assert await get_refusal(lab, run) == ["RefusalError"]
    lab.max_deletes = 1
    assert (await lab.resume(run.name, ALLOW)).exit_code is exit_code
    assert [body["max_deletes"] for body in lab.events("policy.changed")] == [0, 1]


@pytest.mark.parametrize(("name", "code"), [("LabPool", "RefusalError"), ("LabUpdateWindow", "SchemaMismatchError")])
async def test_kind_that_cannot_be_deleted_here_is_refused(lab: Pipeline, name: str, code: str) -> None:
    lab.add(name, name=name)
    assert await get_refusal(lab, lab.hand_made(remove(lab, name))) == [code]


@pytest.mark.rules("G12")
async def test_password_in_cascade_is_refused(lab: Pipeline) -> None:
    (host,) = remove(lab, "spare").cascade or []
    run = lab.hand_made(executed_delete(host.model_copy(update={"values": {"secret": "hunter2"}})))
    assert await get_refusal(lab, run) == ["SecretValueRefusedError"]
    assert "hunter2" not in str(lab.events("plan.refused"))


async def test_member_that_another_source_claims_is_refused(lab: Pipeline) -> None:
    run = lab.hand_made(remove(lab, "old", "eth0"))
    await Lab(lab).sync("cmdb", {"Port": {"eth0": {"host": "old"}}})
    assert await get_refusal(lab, run) == ["OwnershipConflictError"]


CHANGES: dict[str, Callable[[Pipeline], Any]] = {
    "also removes LabPort 'eth1'": lambda lab: lab.add("LabPort", name="eth1", host=get_id(lab, "old")),
    "no longer removes LabPort": lambda lab: edit(lab, "eth0", host=get_id(lab, "spare")),
    "LabProbe 'ping' refers to": lambda lab: lab.add("LabProbe", name="ping", port=get_id(lab, "eth0")),
    '"in use" (current)': lambda lab: edit(lab, "eth0", note="in use"),
    "a password": lambda lab: edit(lab, "old", secret="hunter2"),
    "no such peer": lambda lab: edit(lab, "old", tags=[]),
    "no new peer": lambda lab: edit(lab, "old", tags=[get_id(lab, "red"), lab.add("LabTag", name="blue")]),
    "no such node": lambda lab: lab.sandbox.store.delete(get_id(lab, "old"), branch=lab.branch),
}


@pytest.mark.parametrize("message", CHANGES)
async def test_change_since_review_is_refused_before_first_write(lab: Pipeline, message: str) -> None:
    run = lab.hand_made(add("LabTag", "new"), remove(lab, "old", "eth0"))
    CHANGES[message](lab)
    outcome = await lab.apply(run, policy=Policy(allow_deletes=True, freshness="none"))
    assert (outcome.exit_code, lab.mutations()) == (ExitCode.STALE, [])
    assert [message in str(finding) for finding in outcome.findings] == [True], outcome.findings


async def test_schema_decides_what_is_masked_in_the_name_of_a_deleted_object(lab: Pipeline) -> None:
    (host,) = remove(lab, "spare").cascade or []
    run = lab.hand_made(executed_delete(host.model_copy(update={"identity": {"community": "65000:1"}})))
    edit(lab, "spare", note="in use")
    (finding,) = (await lab.apply(run, policy=ALLOW)).findings
    assert finding.checked == "note of LabHost '65000:1'"


async def test_change_during_run_stops_before_delete(lab: Pipeline) -> None:
    run = lab.hand_made(add("LabTag", "new"), remove(lab, "old", "eth0"))
    lab.sandbox.faults.add(FaultRule(), before=lambda: edit(lab, "eth0", note="in use"))
    assert (await lab.apply(run, policy=ALLOW)).exit_code is ExitCode.STALE
    assert (lab.operation_events(), lab.count("LabPort")) == (["operation.applied"], 1)
    edit(lab, "eth0", note=None)
    assert (await lab.resume(run.name, ALLOW)).exit_code is ExitCode.DONE


@pytest.mark.parametrize(("host", "exit_code"), [("spare", ExitCode.DONE), ("old", ExitCode.STALE)])
async def test_child_must_have_moved_before_parent_is_deleted(lab: Pipeline, host: str, exit_code: ExitCode) -> None:
    move = relink(lab, "LabPort", "eth0", one("host", "LabHost", name=host))
    outcome = await lab.apply(lab.hand_made(move, remove(lab, "old"), remove(lab, "red")), policy=ALLOW)
    assert (outcome.exit_code, lab.count("LabPort")) == (exit_code, 1)


async def test_delete_may_unlink_what_plan_updates_or_deletes_later(lab: Pipeline) -> None:
    lab.add("LabProbe", name="ping", port=get_id(lab, "eth0"))
    unlink = relink(lab, "LabProbe", "ping", clear("port", "LabPort"))
    run = lab.hand_made(remove(lab, "red"), remove(lab, "eth0"), unlink, remove(lab, "old"))
    assert (await lab.apply(run, policy=ALLOW)).exit_code is ExitCode.DONE


async def test_destroyed_keys_can_be_created_again(lab: Pipeline) -> None:
    await Lab(lab).sync("cmdb", {"Tag": {"red": {}}})
    old_ids, lab.freshness_batch_size = {get_id(lab, "old"), get_id(lab, "eth0")}, 1
    host, port = remove(lab, "old", "eth0").cascade or []
    run = lab.hand_made(
        executed_delete(host.model_copy(update={"identity": {"name": "old"}}), port),
        add("LabHost", "old", note="replaced"),
        add("LabPort", "eth0", one("host", "LabHost", name="old")),
    )
    assert (await lab.apply(run, policy=Policy(allow_deletes=True, freshness="objects"))).exit_code is ExitCode.DONE
    assert old_ids.isdisjoint({get_id(lab, "old"), get_id(lab, "eth0")})


async def test_node_that_create_matched_is_not_deleted(lab: Pipeline) -> None:
    outcome = await lab.apply(lab.hand_made(add("LabHost", "spare"), remove(lab, "spare")), policy=ALLOW)
    assert (outcome.exit_code, lab.count("LabHost")) == (ExitCode.STALE, 2)


async def test_deleted_peer_is_not_resolved_from_cache(lab: Pipeline) -> None:
    async with lab.resolver() as peers:
        peers.remember("LabTag", {"name": "red"}, get_id(lab, "red"))
        await lab.write_alone(remove(lab, "red"), peers)
        lab.add("LabTag", name="red")
        found = await peers.resolve(peer_kind="LabTag", identity={"name": "red"}, referring_operation_id="op")
    assert found == get_id(lab, "red")


@pytest.mark.slow
@pytest.mark.rules("G4", "G5", "G6")
@pytest.mark.parametrize("written", [True, False])
async def test_lost_response_is_unknown_until_repeated(lab: Pipeline, written: bool) -> None:
    run = lab.hand_made(remove(lab, "old", "eth0"), remove(lab, "red"))
    lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, write=written))
    assert (await lab.apply(run, policy=ALLOW)).exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    if written:
        lab.add("LabHost", name="old")
    assert (await lab.resume(run.name, ALLOW)).exit_code is ExitCode.DONE
    assert lab.operation_events() == ["operation.unknown", "operation.applied", "operation.applied"]
    assert (lab.count("LabHost"), lab.count("LabPort")) == (1 + written, 0)


async def test_retry_checks_cascade_again(lab: Pipeline) -> None:
    run = lab.hand_made(remove(lab, "old", "eth0"))
    lab.sandbox.faults.add(
        FaultRule(answer=FaultAnswer.DROP, write=False), before=lambda: edit(lab, "old", note="keep")
    )
    assert (await lab.apply(run, policy=CONVERGE)).exit_code is ExitCode.STALE
    assert (lab.operation_events(), lab.count("LabPort")) == (["operation.unknown"], 1)


@pytest.mark.rules("G6")
async def test_ok_is_not_success_if_member_survives(lab: Pipeline) -> None:
    run = lab.hand_made(remove(lab, "old", "eth0"))
    lab.sandbox.faults.add(FaultRule(), before=lambda: edit(lab, "eth0", host=get_id(lab, "spare")))
    assert (await lab.apply(run, policy=ALLOW)).exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    assert "still exists" in lab.body("operation.unknown")["message"]
    assert (await lab.resume(run.name, ALLOW)).exit_code is ExitCode.STALE


@pytest.mark.rules("G5", "G6")
async def test_failed_read_back_is_unknown(lab: Pipeline) -> None:
    def break_reads() -> None:
        lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.TEXT_500, operation="query", count=None))

    lab.sandbox.faults.add(FaultRule(), before=break_reads)
    outcome = await lab.apply(lab.hand_made(remove(lab, "spare")), policy=ALLOW)
    assert (outcome.exit_code, lab.operation_events()) == (ExitCode.STOPPED_MAYBE_WRITTEN, ["operation.unknown"])


@pytest.mark.rules("G6")
async def test_not_found_for_another_kind_is_not_success(lab: Pipeline) -> None:
    (host,) = remove(lab, "spare").cascade or []
    with pytest.raises(StaleDestinationIdError):
        await lab.write_alone(executed_delete(host.model_copy(update={"kind": "LabTag"})))


@pytest.mark.parametrize(
    ("port", "ending"), [("listed", "approval.requested"), ("omitted", "plan.refused"), ("disguised", "plan.refused")]
)
async def test_exempt_object_takes_no_other_kind_with_it(lab: Pipeline, port: str, ending: str) -> None:
    lab.require_approval = ApprovalRules.model_validate({"deletes": {"except": ["LabHost", "LabTag"]}})
    host, member = remove(lab, "old", "eth0").cascade or []
    members = {"listed": [member], "omitted": [], "disguised": [member.model_copy(update={"kind": "LabTag"})]}
    plan = lab.hand_made(executed_delete(host, *members[port]))
    outcome = await lab.apply(plan, policy=Policy(allow_deletes=True, freshness="none"))

    assert (outcome.ending, lab.mutations()) == (ending, [])
