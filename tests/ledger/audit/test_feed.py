"""The messages of the change feed, without a broker."""

import json
from collections import Counter
from typing import Any

import pytest

from ledger.audit.history import feed
from ledger.audit.history.feed import OperationMessage, RunMessage, iter_feed, split_message
from ledger.core.principal import Principal
from ledger.events.bodies.operations import Effect, WriteObserved
from ledger.events.catalog import EventKind
from ledger.events.envelope import new_outcome
from ledger.plan.coverage import SourceEdit
from tests.support.ledgers import audit_scenario
from tests.support.ledgers.audit_scenario import TAG, tag
from tests.support.ledgers.branches import close_branch, open_branch
from tests.support.ledgers.recorded_runs import BINDING, RecordedPlan, Recorder, make_plan
from tests.support.ledgers.tags import RED, Tags, delete_tags
from tests.support.plans.operations import create, one, update

pytestmark = pytest.mark.usefixtures("reused_ledger")


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    """End pages in the middle of writes and of merges."""
    monkeypatch.setattr(feed, "PAGE_SIZE", 2)
    monkeypatch.setattr(feed, "_MERGE_PAGE_SIZE", 2)


class Reader:
    """Reads the messages of one binding from where it has left off."""

    def __init__(self, recording: Recorder) -> None:
        self._recording = recording
        self._position = 0
        self.operations: list[OperationMessage] = []
        self.runs: list[RunMessage] = []

    async def read(self) -> Reader:
        ledger = self._recording.ledger
        row = await ledger.bindings.get(self._recording.binding)
        assert row is not None
        events = [event async for event in ledger.events.iter_all(row.id, after=self._position)]
        self._position = events[-1].position
        async for entries in iter_feed(ledger, row, events):
            for _, message in entries:
                if isinstance(message, OperationMessage):
                    self.operations.append(message)
                else:
                    self.runs.append(message)
        return self


async def lose_response(recording: Recorder, **fields: Any) -> tuple[RecordedPlan, int]:
    """Record a run that its only create has interrupted, and return the plan and the position of the outcome."""
    plan = await Tags(recording).start("a", tag("red", **fields))
    appended = await recording.outcome(plan, 0, "unknown")
    await recording.ended(plan, "run.interrupted")
    return plan, appended.last_position


async def check(recording: Recorder, plan: RecordedPlan, position: int, effect: Effect) -> None:
    node_id = "node-red" if effect == "seen" else None
    body = WriteObserved(outcome_position=position, effect=effect, reason="it was read", node_id=node_id)
    operation_id = plan.operations[0].operation_id
    event = new_outcome(
        body,
        url=BINDING.url,
        branch=BINDING.branch,
        run_id=plan.run_id,
        operation_id=operation_id,
        ordinal=0,
        attempt=1,
    )
    await recording.writer.append(recording.lease, [event])


async def test_operations_have_their_values_before_and_after(recording: Recorder) -> None:
    tags = Tags(recording)
    await tags.run("a", tag("red", note="new", size=1))
    warm = update(TAG, {"name": "red"}, {"name": "red", "note": "warm"}, destination_id="node-red")
    await tags.run("a", warm, observed={"red": {"note": "new"}}, partial_updates=True)
    await tags.run("a", delete_tags("blue", "red"))
    await tags.run("a", tag("green"), last="failed")

    red, updated, deleted, failed = (await Reader(recording).read()).operations
    assert (red.action, red.before, red.after) == ("create", None, {"name": "red", "note": "new", "size": 1})
    assert (updated.node_id, updated.before, updated.after) == ("node-red", {"note": "new"}, {"note": "warm"})
    assert (deleted.name, deleted.before, deleted.after) == ("blue", {"name": "blue"}, None)
    assert [(item.name, item.action, item.before) for item in deleted.cascade] == [("red", "delete", {"name": "red"})]
    assert (failed.name, failed.outcome, failed.error, failed.after) == ("green", "failed", "PeerNotFoundError", None)
    assert (failed.source, failed.actor, failed.run_id) == ("a", "somebody", "tags-4")


async def test_delete_lists_the_links_that_other_objects_lose(recording: Recorder) -> None:
    tags = Tags(recording)
    await tags.run("a", tag("green"))
    await tags.run("a", create(TAG, {"name": "red"}, {"name": "red"}, one("parent", TAG, name="green")))
    await tags.run("a", delete_tags("green", linked_to=RED))

    _, red, deleted = (await Reader(recording).read()).operations
    assert red.peer_ids == {"parent": ["node-green"]}
    assert [(item.node_id, item.action, item.after) for item in deleted.cascade] == [(RED, "unlink", {"parent": None})]


@pytest.mark.parametrize("outcome", ["applied", "unknown", "failed"])
async def test_operation_names_who_edited_the_source(
    recording: Recorder, monkeypatch: pytest.MonkeyPatch, outcome: str
) -> None:
    edits = [SourceEdit(user="ada", time="2027-01-05T09:00:00Z", message="CHG-77")]
    build = audit_scenario._build_coverage
    monkeypatch.setattr(
        audit_scenario, "_build_coverage", lambda *given: build(*given).model_copy(update={"source_edits": edits})
    )
    await Tags(recording).run("a", tag("red"), last=outcome)
    [message] = (await Reader(recording).read()).operations
    assert message.source_edits == edits


async def test_messages_have_the_ticket_of_the_approval(recording: Recorder) -> None:
    plan = audit_scenario.make_covered_plan("held", "a", [tag("red")])
    await audit_scenario.commit(recording, plan, actor="ada", reason="Nightly sync")
    await recording.requested(plan, "mass_delete")
    await recording.ledger.approvals.decide_plan(
        1, plan.run_id, EventKind.PLAN_APPROVED, plan.checksum, reason="CHG-1007", by=Principal(name="grace")
    )
    await recording.started(plan)
    await recording.outcome(plan, 0, "applied")
    await recording.ended(plan, "run.applied")

    reader = await Reader(recording).read()
    [operation], [summary] = reader.operations, reader.runs
    assert (operation.reason, operation.approval_reason) == ("Nightly sync", "CHG-1007")
    assert summary.approval_reason == "CHG-1007"


async def test_recorded_delete_is_skipped(recording: Recorder) -> None:
    await recording.whole_run(make_plan(creates=1, deletes=1))
    reader = await Reader(recording).read()
    assert [(item.action, item.outcome) for item in reader.operations] == [("create", "applied"), ("delete", "skipped")]
    assert [(item.status, item.planned, item.applied, item.skipped) for item in reader.runs] == [("applied", 2, 1, 1)]


@pytest.mark.rules("G5")
@pytest.mark.parametrize(
    ("effect", "outcome", "status"),
    [("seen", "applied", "interrupted"), ("not_seen", "failed", "failed"), ("unclear", "unknown", "interrupted")],
)
async def test_check_corrects_the_operation_and_the_summary(
    recording: Recorder, effect: Effect, outcome: str, status: str
) -> None:
    plan, position = await lose_response(recording)
    reader = await Reader(recording).read()
    await check(recording, plan, position, effect)
    await reader.read()

    first, second = reader.operations
    assert (first.outcome, first.after, second.outcome) == ("unknown", {"name": "red"}, outcome)
    assert (second.subject, second.after) == (first.subject, None if outcome == "failed" else first.after)
    assert (second.id != first.id, second.revision > first.revision) == (True, True)
    assert [(item.status, item.unknown) for item in reader.runs] == [("interrupted", 1), (status, outcome == "unknown")]

    late = await Reader(recording).read()
    assert (late.operations, late.runs) == ([second], reader.runs[1:])


@pytest.mark.rules("G5")
@pytest.mark.parametrize("retry", ["applied", "failed"])
@pytest.mark.parametrize("effect", ["seen", "not_seen", "unclear"])
async def test_retried_operation_counts_as_in_its_run(recording: Recorder, effect: Effect, retry: str) -> None:
    plan, position = await lose_response(recording)
    await check(recording, plan, position, effect)
    reader = await Reader(recording).read()
    await recording.resumed(plan, 0)
    await recording.outcome(plan, 0, retry, attempt=2)
    await recording.ended(plan, "run.stopped")
    await reader.read()

    run = await recording.ledger.runs.get(recording.binding_id, plan.run_id)
    assert run is not None
    counts = {"applied": run.applied, "failed": run.failed, "unknown": run.unknown}
    assert Counter([reader.operations[-1].outcome]) == Counter(counts)
    assert reader.runs[-1].model_dump(include=set(counts)) == counts
    assert len({item.id for item in reader.operations if item.outcome == "applied"}) == run.applied
    assert (await Reader(recording).read()).runs == reader.runs


async def test_merge_repeats_the_writes_of_its_branch_under_their_subjects(recording: Recorder) -> None:
    ledger, binding = recording.ledger, BINDING.with_branch("week1")
    binding_id = await ledger.bindings.register(binding)
    lease = await recording.writer.claim(binding_id, owner="tests", ttl=60, settle=0, host="host")
    branch = Tags(Recorder(ledger, recording.writer, binding_id, lease, binding))
    for name, merged in [("never", False), ("red", True)]:
        await open_branch(branch.recording, recording)
        await branch.run("a", *(tag(f"{name}-{number}", size=number, note="x") for number in range(3)), last="failed")
        await close_branch(branch.recording, recording, merged=merged)
    await Tags(recording).run("a", tag("later"))

    *merged_writes, later = (await Reader(recording).read()).operations
    assert [sorted(item.after or {}) for item in merged_writes] == [["name", "note", "size"]] * 2
    assert (later.name, later.merge) == ("later", None)
    originals = (await Reader(branch.recording).read()).operations[3:5]
    for copy, original in zip(merged_writes, originals, strict=True):
        assert (copy.subject, copy.revision, copy.after) == (original.subject, original.revision, original.after)
        assert (copy.branch, copy.merge and copy.merge.merged_by) == (BINDING.branch, "grace")
        assert copy.id != original.id


async def test_parts_of_a_large_operation_fit_and_lose_nothing(recording: Recorder) -> None:
    note = '"\\é😀\n' * 2000
    await lose_response(recording, note=note)
    [message] = (await Reader(recording).read()).operations

    parts = split_message(message, 6000)
    assert max(len(item.model_dump_json().encode()) for item in parts) <= 6000
    assert len({item.id for item in parts}) == len(parts)
    assert {(item.subject, item.outcome) for item in parts} == {(message.subject, "unknown")}
    assert json.loads("".join(item.part.text for item in parts if item.part))["after"] == {"name": "red", "note": note}
