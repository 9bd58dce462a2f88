"""A commit behaves the same whether it is submitted directly or through Kafka."""

from __future__ import annotations

import json
from typing import Any

import pytest

from ledger.events.commit import PlanCommit, Policy
from ledger.plan.model import PlannedOperation
from tests.support.harness.real_writer import RealWriter
from tests.support.kafka.commit_paths import CommitPath
from tests.support.plans.committed import commit_of, in_order, save, tag
from tests.support.plans.operations import delete_nodes

pytestmark = [pytest.mark.integration, pytest.mark.broker]

RUN, OTHER = "20261129T1900-0a1b2c3d", "20261129T2000-0a1b2c3d"


def save_and_build_commit(writer: RealWriter, run_id: str, *names: str, **overrides: Any) -> PlanCommit:
    """Save a plan that creates tags, and return its commit."""
    operations: list[PlannedOperation] = in_order([tag(name, description=run_id) for name in names])
    source = overrides.pop("source", "from-netbox")
    run_dir = save(writer.root, run_id, operations, source=source, binding=writer.binding)
    return commit_of(writer.root, run_dir, binding=writer.binding, source=source, **overrides)


@pytest.mark.rules("G3", "G7")
async def test_g07_commit_is_stored_byte_for_byte(commit_path: CommitPath, writer: RealWriter) -> None:
    commit = save_and_build_commit(writer, RUN, "a", "b")
    assert await commit_path.commit(commit) == "taken"

    binding_id = await writer.binding_id()
    (command,) = await writer.ledger.list_open_commands(binding_id)
    assert (command.kind, command.run_id, command.state, command.inbox_id) == ("commit", RUN, "open", 1)
    stored = await writer.ledger.get_commit_row(binding_id, RUN)
    assert stored is not None
    assert (stored.body, stored.commit_id, stored.position) == (commit.canonical_bytes(), commit.commit_id, 1)
    (event,) = await writer.events()
    assert (event.kind, event.run_id, event.position, event.writer_epoch) == ("plan.committed", RUN, 1, None)
    assert event.body == b'{"commit":' + commit.canonical_bytes() + b"}"


@pytest.mark.rules("G3")
async def test_g03_committed_run_is_applied(commit_path: CommitPath, writer: RealWriter) -> None:
    await commit_path.commit(save_and_build_commit(writer, RUN, "a", "b"))

    outcome = await writer.writer().drain(RUN, by="grace")

    assert outcome.ending == "run.applied"
    applied = ["operation.applied"] * 2
    assert await writer.kinds(RUN) == ["plan.committed", "run.started", *applied, "run.applied"]
    assert [node["values"]["name"] for node in writer.content() if node["kind"] == "BuiltinTag"] == ["a", "b"]


@pytest.mark.rules("G7")
async def test_g07_duplicate_commit_is_ignored_before_and_after_apply(
    commit_path: CommitPath, writer: RealWriter
) -> None:
    commit = save_and_build_commit(writer, RUN, "a")
    again = commit.model_copy(update={"actor": "grace", "reason": "again", "committed_at": "2026-11-29T19:05:00+00:00"})
    assert [await commit_path.commit(commit), await commit_path.commit(again)] == ["taken", "taken"]
    assert len(await writer.ledger.list_open_commands(await writer.binding_id())) == 1
    await writer.writer().drain(RUN, by="grace")
    assert await commit_path.commit(again) == "taken"
    assert await writer.ledger.list_open_commands(await writer.binding_id()) == []
    assert len(writer.sent()) == 1


@pytest.mark.rules("G7", "G10")
@pytest.mark.parametrize(
    ("change", "refusal"),
    [
        ({"policy": Policy(on_unknown="converge")}, "PolicyConflictError"),
        ({"artifact_digest": "e" * 64}, "CommitConflictError"),
        ({"operations_count": 7}, "CommitConflictError"),
    ],
)
async def test_g10_conflicting_commit_is_refused(
    commit_path: CommitPath, writer: RealWriter, change: dict[str, Any], refusal: str
) -> None:
    commit = save_and_build_commit(writer, RUN, "a")
    assert await commit_path.commit(commit) == "taken"
    assert await commit_path.commit(commit.model_copy(update=change)) == refusal
    (command,) = await writer.ledger.list_open_commands(await writer.binding_id())
    assert PlanCommit.model_validate_json(json.dumps(command.body)) == commit


@pytest.mark.rules("G10")
async def test_g10_plan_from_another_ledger_is_refused(commit_path: CommitPath, writer: RealWriter) -> None:
    commit = save_and_build_commit(writer, RUN, "a", ledger_position=7)
    assert await commit_path.commit(commit) == "UnknownPositionError"
    assert await writer.ledger.list_open_commands(await writer.binding_id()) == []


@pytest.mark.rules("G1")
async def test_g01_plan_modified_after_commit_is_refused(commit_path: CommitPath, writer: RealWriter) -> None:
    commit = save_and_build_commit(writer, RUN, "a")
    await commit_path.commit(commit)
    (writer.root / commit.artifact / "plan" / "operations.jsonl").write_bytes(b"{}\n")
    outcome = await writer.writer().drain(RUN, by="grace")
    assert outcome.ending == "plan.refused"
    assert await writer.kinds(RUN) == ["plan.committed", "plan.refused"]
    assert writer.sent() == []


async def test_later_commit_cannot_overwrite_earlier_source(commit_path: CommitPath, writer: RealWriter) -> None:
    first = save_and_build_commit(writer, RUN, "a", "b")
    second = save_and_build_commit(writer, OTHER, "b", "c", source="from-library")
    assert [await commit_path.commit(first), await commit_path.commit(second)] == ["taken", "taken"]

    outcome = await writer.writer().drain(OTHER, by="grace")

    assert [event.run_id for event in await writer.events() if event.kind == "run.started"] == [RUN]
    assert [(finding.code, finding.checked) for finding in outcome.findings] == [
        ("OwnershipConflictError", 'description of BuiltinTag(name="b")')
    ]


@pytest.mark.rules("G3")
async def test_g03_run_is_stopped_and_resumed(commit_path: CommitPath, writer: RealWriter) -> None:
    # Disable polling: a stop that is seen while the destination is being opened records a different event.
    writer.changes["poll_interval"] = 3600.0
    await commit_path.commit(save_and_build_commit(writer, RUN, "a", "b"))
    await writer.ledger.submit_stop(await writer.binding_id(), run_id=RUN, by="ada", reason="wait")
    stopped = await writer.writer().drain(RUN, by="grace")
    assert (stopped.ending, stopped.findings) == ("run.stopped", ())
    await writer.resume(RUN)
    assert (await writer.writer().drain(RUN, by="grace")).ending == "run.applied"
    assert await writer.outcomes(RUN) == [(0, "applied", 1), (1, "applied", 1)]


@pytest.mark.parametrize(("allowed", "ending"), [(True, "run.applied"), (False, "plan.refused")])
async def test_delete_is_executed_only_if_commit_allows_it(
    commit_path: CommitPath, writer: RealWriter, allowed: bool, ending: str
) -> None:
    branch = writer.sandbox.store.branches[writer.branch]
    node_id = writer.sandbox.store.create("BuiltinTag", {"name": "old"}, branch=writer.branch)
    run_dir = save(writer.root, RUN, [delete_nodes(branch, node_id)], binding=writer.binding)
    policy = Policy(allow_deletes=allowed)
    await commit_path.commit(commit_of(writer.root, run_dir, binding=writer.binding, policy=policy))

    assert (await writer.writer().drain(RUN, by="grace")).ending == ending
    assert (node_id not in branch.nodes) is allowed
