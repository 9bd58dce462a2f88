"""Verification finds every edit of a log (G8).

Most tests edit the audit scenario in memory. A careful forger recomputes the hashes, which ``rechain`` imitates.
"""

import asyncio
import json
import uuid
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, replace
from datetime import UTC
from typing import Any

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from ledger.audit.integrity.checkpoint import sign_checkpoint
from ledger.audit.integrity.keys import KeyFolder, PublicKey
from ledger.audit.integrity.results import MAX_LISTED_PROBLEMS, Check, LogHead, VerifyReport
from ledger.audit.integrity.runs import PlanFiles
from ledger.audit.integrity.verify import PlanLoader, load_plan_files, verify_binding, verify_log
from ledger.core.binding import DestinationBinding
from ledger.core.errors import NotFoundError
from ledger.core.principal import Principal
from ledger.events.bodies.approvals import ApprovalRequested, PlanDecided
from ledger.events.bodies.base import Body
from ledger.events.bodies.branches import RunProposed
from ledger.events.bodies.destination import Checkpoint
from ledger.events.bodies.policy import ApprovalPolicy, ApprovalRules, PolicyChanged, Precedence
from ledger.events.chain import GENESIS, event_hash
from ledger.events.commit import Policy
from ledger.events.envelope import EVENT_COLUMNS, StoredEvent
from ledger.plan.canonical import canonical_json_bytes
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import CREATED, SCENARIO_PLANS, TAG
from tests.support.ledgers.recorded_runs import BINDING, Recorder, make_plan
from tests.support.ledgers.tampering import edit


@dataclass
class Log:
    """A log in memory. Its methods edit it."""

    head: LogHead
    events: list[StoredEvent]
    plans: dict[str, PlanFiles | None]

    def copy(self) -> Log:
        return replace(self, events=list(self.events), plans=dict(self.plans))

    def find(self, run_id: str, kind: str, number: int = 0) -> int:
        """Return the index of a run's event."""
        return [index for index, event in enumerate(self.events) if (event.run_id, event.kind) == (run_id, kind)][
            number
        ]

    def change(self, index: int, **fields: Any) -> None:
        self.events[index] = self.events[index]._replace(**fields)

    def insert(self, index: int, kind: str, body: Body, run_id: str | None = None) -> None:
        event = self.events[0]._replace(kind=kind, body=body.canonical_bytes(), run_id=run_id, writer_epoch=None)
        self.events.insert(index, event)

    def rechain(self) -> Log:
        """Recompute all positions and hashes, and the head."""
        previous = GENESIS
        for index in range(len(self.events)):
            self.change(index, position=index + 1, prev_hash=previous)
            previous = event_hash(self.events[index])
            self.change(index, hash=previous)
        self.head = self.head.model_copy(update={"head_position": len(self.events), "head_hash": previous.hex()})
        return self

    def sign(self, keys: KeyFolder) -> Checkpoint:
        head = self.head
        unsigned = Checkpoint(
            url=head.url,
            branch=head.branch,
            position=head.head_position,
            head_hash=head.head_hash,
            signed_at="2026-11-29T12:00:00Z",
            signatures={},
        )
        return sign_checkpoint(unsigned, keys)

    def verify(self, checkpoints: Sequence[Checkpoint] = (), keys: Sequence[PublicKey] = ()) -> VerifyReport:
        async def iter_events() -> AsyncIterator[StoredEvent]:
            for event in self.events:
                yield event

        async def load_plan(run_id: str) -> PlanFiles | None:
            return self.plans.get(run_id)

        async def read_log(head: LogHead) -> tuple[AsyncIterator[StoredEvent], PlanLoader]:
            return iter_events(), load_plan

        return asyncio.run(verify_log(self.head, read_log, checkpoints=checkpoints, keys=keys))


@pytest.fixture(scope="module")
def original(scenario_dsns: dict[str, str]) -> Log:
    async def load() -> Log:
        async with await Ledger.open(scenario_dsns["reader"], allow_unsafe_fsync=True) as ledger:
            [row] = await ledger.bindings.list_all()
            return Log(
                LogHead(url=row.url, branch=row.branch, head_position=row.head_position, head_hash=row.head_hash.hex()),
                [event async for event in ledger.events.iter_all(row.id)],
                {plan.run_id: await load_plan_files(ledger, row.id, plan.run_id) for plan in SCENARIO_PLANS},
            )

    return asyncio.run(load())


@pytest.fixture
def log(original: Log) -> Log:
    return original.copy()


def get_failed_checks(report: VerifyReport) -> set[Check]:
    return {problem.check for problem in report.problems}


def get_only_message(report: VerifyReport, check: Check) -> str:
    [problem] = report.problems
    assert problem.check is check
    return problem.message


_TEXT = st.text(max_size=8)
_NUMBER = st.integers(-(2**63), 2**63 - 1)
_HASH = st.binary(min_size=32, max_size=32)
FIELD_VALUES: dict[str, st.SearchStrategy[Any]] = {
    "url": _TEXT,
    "branch": _TEXT,
    "position": _NUMBER,
    "event_id": st.uuids(),
    "kind": st.sampled_from(["run.applied", "operation.applied", "plan.committed", "other"]),
    "schema_version": _NUMBER,
    "run_id": st.none() | _TEXT,
    "operation_id": st.none() | _TEXT,
    "ordinal": st.none() | _NUMBER,
    "attempt": st.none() | _NUMBER,
    "writer_epoch": st.none() | _NUMBER,
    "recorded_at": st.datetimes(timezones=st.just(UTC)),
    "body": st.sampled_from([b"{}", b"[]", b"null"]) | st.binary(max_size=8),
    "prev_hash": _HASH,
    "hash": _HASH,
}


@pytest.mark.rules("G8")
@pytest.mark.parametrize("name", EVENT_COLUMNS)
@settings(max_examples=10)
@given(data=st.data())
def test_any_edited_field_breaks_the_chain(original: Log, name: str, data: st.DataObject) -> None:
    log = original.copy()
    index = data.draw(st.integers(0, len(log.events) - 1))
    log.change(index, **{name: data.draw(FIELD_VALUES[name])})
    assume(log.events != original.events)

    assert Check.CHAIN in get_failed_checks(log.verify())


def _remove(events: list[StoredEvent], index: int) -> None:
    del events[index]


def _repeat(events: list[StoredEvent], index: int) -> None:
    events.insert(index, events[index])


def _swap(events: list[StoredEvent], index: int) -> None:
    events[index - 1], events[index] = events[index], events[index - 1]


def _truncate(events: list[StoredEvent], index: int) -> None:
    del events[index:]


def _reidentify(events: list[StoredEvent], index: int) -> None:
    events[index] = events[index]._replace(event_id=uuid.UUID(int=0))


@pytest.mark.rules("G8")
@pytest.mark.parametrize("change", [_remove, _repeat, _swap, _truncate, _reidentify])
def test_any_gap_or_reordering_is_found_and_a_checkpoint_reveals_recomputed_hashes(
    original: Log, keys: KeyFolder, change: Callable[[list[StoredEvent], int], None]
) -> None:
    checkpoint = original.sign(keys)
    for index in range(len(original.events) - 1):
        log = original.copy()
        change(log.events, index)
        assert Check.CHAIN in get_failed_checks(log.verify())

        report = log.rechain().verify([checkpoint], keys.list_keys())
        assert Check.CHAIN not in get_failed_checks(report)
        assert Check.CHECKPOINTS in get_failed_checks(report)
        assert report.signed_position is None


@pytest.mark.main_scenario
def test_problem_names_the_edited_event(log: Log) -> None:
    log.change(4, event_id=uuid.UUID(int=0))
    report = log.verify()

    assert [(problem.position, problem.message) for problem in report.problems] == [
        (5, "The event's content does not match its hash.")
    ]


def test_further_problems_are_only_counted(log: Log) -> None:
    log.events += [log.events[0]] * MAX_LISTED_PROBLEMS
    report = log.verify()
    assert len(report.problems) == MAX_LISTED_PROBLEMS < report.problem_count


@pytest.mark.rules("G8")
def test_older_checkpoint_shows_which_part_is_genuine(log: Log, keys: KeyFolder) -> None:
    beginning = log.copy()
    del beginning.events[7:]
    checkpoints = [beginning.rechain().sign(keys), log.sign(keys)]
    assert log.verify(checkpoints, keys.list_keys()).signed_position == len(log.events)

    _reidentify(log.events, 10)
    report = log.rechain().verify(checkpoints, keys.list_keys())
    assert (report.signed_position, get_failed_checks(report)) == (7, {Check.CHECKPOINTS})


@pytest.mark.rules("G8")
def test_checkpoint_needs_a_valid_signature_by_a_trusted_key(log: Log, keys: KeyFolder) -> None:
    genuine = log.sign(keys)
    _reidentify(log.events, 10)
    moved = genuine.model_copy(update={"head_hash": log.rechain().head.head_hash})

    assert "No trusted key" in get_only_message(log.verify([moved], keys.list_keys()), Check.CHECKPOINTS)
    assert "No trusted key" in get_only_message(log.verify([log.sign(keys)]), Check.CHECKPOINTS)

    log.insert(len(log.events), "checkpoint.published", moved)
    assert "forged" in get_only_message(log.rechain().verify(keys=keys.list_keys()), Check.CHECKPOINTS)


@pytest.mark.rules("G8")
def test_checkpoint_left_in_a_rewritten_log_reveals_the_rewrite(log: Log, keys: KeyFolder) -> None:
    log.insert(len(log.events), "checkpoint.published", log.sign(keys))
    report = log.rechain().verify(keys=keys.list_keys())
    assert (report.is_intact, report.signed_position) == (True, None)

    _reidentify(log.events, 10)
    assert "does not match the log" in get_only_message(log.rechain().verify(), Check.CHECKPOINTS)


@pytest.mark.rules("G8", "G3")
@pytest.mark.parametrize(
    ("run_id", "kind", "number", "check", "message"),
    [
        ("run-create", "plan.committed", 0, Check.EVENTS, "is not committed"),
        ("run-create", "run.started", 0, Check.EVENTS, "is not started"),
        ("run-update", "run.interrupted", 0, Check.EVENTS, "The event is run.resumed, but run run-update is running"),
        ("run-update", "run.resumed", 0, Check.EVENTS, "is ended"),
        ("run-create", "operation.applied", 1, Check.OUTCOMES, "should be for attempt 1 of"),
        ("run-create", "operation.applied", 2, Check.OUTCOMES, "after only 2 of 3 operations"),
        ("run-update", "operation.unknown", 0, Check.OUTCOMES, "should be for attempt 1 of"),
    ],
)
def test_removed_event_contradicts_its_run(
    log: Log, run_id: str, kind: str, number: int, check: Check, message: str
) -> None:
    del log.events[log.find(run_id, kind, number)]
    assert message in get_only_message(log.rechain().verify(), check)


@pytest.mark.rules("G8", "G3")
def test_added_outcome_contradicts_its_run(log: Log) -> None:
    index = log.find("run-create", "operation.applied", 2)
    after_the_end = log.copy()
    after_the_end.events.append(log.events[index])
    assert "already applied" in get_only_message(after_the_end.rechain().verify(), Check.EVENTS)

    _repeat(log.events, index)
    assert "after all of its operations" in get_only_message(log.rechain().verify(), Check.OUTCOMES)


@pytest.mark.rules("G3", "P111")
def test_exactly_the_recorded_deletes_are_skipped(log: Log) -> None:
    applied, skipped = log.find("run-create", "operation.applied"), log.find("run-delete", "operation.skipped")
    bodies = log.events[applied].body, log.events[skipped].body
    log.change(applied, kind="operation.skipped", body=bodies[1])
    log.change(skipped, kind="operation.applied", body=bodies[0])

    problems = log.rechain().verify().problems
    assert [(item.check, (item.position or 0) - 1) for item in problems] == [
        (Check.OUTCOMES, applied),
        (Check.OUTCOMES, skipped),
    ]


@pytest.mark.rules("G2", "G8")
def test_event_outside_the_current_lease_is_found(log: Log) -> None:
    log.change(log.find("run-create", "run.started"), writer_epoch=7)
    assert "writer epoch 7 instead of 1" in get_only_message(log.rechain().verify(), Check.EVENTS)


@pytest.mark.rules("G8")
@pytest.mark.parametrize(
    "change",
    [
        lambda event: {"schema_version": 99},
        lambda event: {"body": b"{}"},
        lambda event: {"body": json.dumps(json.loads(event.body), indent=1).encode()},
    ],
    ids=["unknown version", "missing fields", "not canonical"],
)
def test_malformed_event_is_found(log: Log, change: Callable[[StoredEvent], dict[str, Any]]) -> None:
    index = log.find("run-create", "operation.applied")
    log.change(index, **change(log.events[index]))
    assert "not a valid operation.applied" in get_only_message(log.rechain().verify(), Check.EVENTS)


def _edit_manifest(files: PlanFiles, **changes: str) -> PlanFiles:
    return files._replace(manifest=canonical_json_bytes(json.loads(files.manifest) | changes))


@pytest.mark.rules("G1", "G8")
@pytest.mark.parametrize(
    ("run_id", "change"),
    [
        ("run-create", lambda files: None),
        ("run-create", lambda files: files._replace(manifest=b"[")),
        ("run-create", lambda files: _edit_manifest(files, source="other")),
        ("run-create", lambda files: _edit_manifest(files, created_at="2020-01-01T00:00:00.000000+00:00")),
        ("run-create", lambda files: files._replace(operations=files.operations[::-1])),
        ("run-doubt", lambda files: files._replace(operations=files.operations[:1])),
        ("run-update", lambda files: files._replace(coverage=[x.replace(b"warm", b"cold") for x in files.coverage])),
        ("run-delete", lambda files: files._replace(claims=[])),
    ],
    ids=["missing", "not JSON", "source", "time", "order", "unattempted line", "coverage", "claims"],
)
def test_changed_plan_is_found(log: Log, run_id: str, change: Callable[[Any], PlanFiles | None]) -> None:
    log.plans[run_id] = change(log.plans[run_id])
    report = log.verify()
    assert get_failed_checks(report) == {Check.PLANS}
    assert all(run_id in problem.message for problem in report.problems)


@pytest.mark.rules("G1", "G8")
def test_valid_plan_of_another_run_is_found(log: Log) -> None:
    log.plans["run-update"] = log.plans["run-doubt"]
    assert "not the one that was committed" in get_only_message(log.verify(), Check.PLANS)


@pytest.mark.parametrize(
    ("policy", "reason"),
    [
        (ApprovalRules(more_than=2), "it changes 3 objects, more than 2"),
        (ApprovalRules(kinds=[TAG]), f"it changes {TAG}"),
        (ApprovalRules(more_than=3, deletes=True), None),
    ],
)
def test_each_run_is_judged_by_the_policy_of_its_time(log: Log, policy: ApprovalPolicy, reason: str | None) -> None:
    log.insert(log.find("run-update", "plan.committed"), "policy.changed", PolicyChanged(precedence=Precedence()))
    log.insert(1, "policy.changed", PolicyChanged(precedence=Precedence(), require_approval=policy))

    messages = [problem.message for problem in log.rechain().verify().problems]
    expected = f"Run run-create started without a valid approval: none was requested, although {reason}."
    assert messages == ([expected] if reason else [])


@pytest.mark.parametrize(
    ("kind", "actor", "checksum", "is_late", "problem"),
    [
        ("plan.approved", "grace", CREATED.checksum, False, None),
        ("plan.approved", "grace", CREATED.checksum, True, "its request was waiting"),
        ("plan.rejected", "grace", CREATED.checksum, False, "its request was rejected"),
        ("plan.approved", "grace", "0" * 64, False, "the approval is for another plan"),
        ("plan.approved", "ada", CREATED.checksum, False, "its committer approved it"),
        ("plan.approved", "Ada", CREATED.checksum, False, "its committer approved it"),
        (
            "plan.approved",
            "cy",
            CREATED.checksum,
            False,
            "the approver also resolved a conflict in favour of a value in the plan",
        ),
    ],
    ids=[
        "approved",
        "after the start",
        "rejected",
        "another plan",
        "own commit",
        "own commit in another case",
        "own choice",
    ],
)
def test_start_needs_an_earlier_approval_by_somebody_other_than_the_committer(
    log: Log, kind: str, actor: str, checksum: str, is_late: bool, problem: str | None
) -> None:
    request = ApprovalRequested(
        plan_checksum=checksum,
        source="netbox",
        holds=[],
        needs_approver=True,
        fingerprint="f" * 64,
        policy=Policy(),
        created_at="",
        choosers=[Principal(name="cy")],
    )
    decision = PlanDecided(plan_checksum=checksum, actor=actor, token_id="0" * 16, reason="seen")
    start = log.find("run-create", "run.started")
    log.insert(start + 1 if is_late else start, kind, decision, "run-create")
    log.insert(start, "approval.requested", request, "run-create")

    messages = [item.message for item in log.rechain().verify().problems]
    assert messages == ([f"Run run-create started without a valid approval: {problem}."] if problem else [])


def test_release_by_a_committer_does_not_satisfy_a_rule(log: Log) -> None:
    checksum = CREATED.checksum
    request = ApprovalRequested(
        plan_checksum=checksum,
        source="netbox",
        holds=[],
        needs_approver=True,
        fingerprint="f" * 64,
        policy=Policy(),
        created_at="",
    )
    start = log.find("run-create", "run.started")
    log.insert(
        start,
        "plan.approved",
        PlanDecided(plan_checksum=checksum, actor="jo", token_id=None, reason="ok"),
        "run-create",
    )
    log.insert(start, "approval.requested", request, "run-create")

    (problem,) = log.rechain().verify().problems
    assert "no approver decided" in problem.message


@pytest.mark.rules("G8")
async def test_untouched_database_passes_with_the_reader_role(ledger: Ledger) -> None:
    report = await verify_binding(ledger, BINDING)
    assert (report.problems, report.is_intact, report.runs) == ([], True, len(SCENARIO_PLANS))

    with pytest.raises(NotFoundError):
        await verify_binding(ledger, DestinationBinding(url="http://other.example", branch="main"))


async def test_queued_and_refused_runs_need_no_stored_plan(recording: Recorder) -> None:
    refused = make_plan("run-refused")
    await recording.commit(refused, store=False)
    await recording.refused(refused)
    await recording.commit(make_plan("run-queued"), store=False)
    assert (await verify_binding(recording.ledger, BINDING)).problems == []


@pytest.mark.rules("G8")
@pytest.mark.parametrize(
    ("statement", "check"),
    [
        ("update ledger.event set body = replace(body, 'ticket 7', 'ticket 8')", Check.CHAIN),
        ("update ledger.event set recorded_at = '20000-01-01' where position = 4", Check.CHAIN),
        ("delete from ledger.event where position = 4", Check.CHAIN),
        (
            "update ledger.binding set (head_position, head_hash) ="
            " (select position, hash from ledger.event where position = 7)",
            Check.CHAIN,
        ),
        ("update ledger.plan_operation set line = replace(line, 'warm', 'cold')", Check.PLANS),
        ("delete from ledger.artifact where run_id = 'run-update'", Check.PLANS),
        ("update ledger.inbox set body = replace(body, 'bob', 'eve') where kind = 'commit'", Check.PLANS),
    ],
    ids=["body", "unreadable time", "gap", "events after the head", "plan line", "manifest", "actor in the inbox"],
)
async def test_edited_database_is_found(copy: Ledger, copy_dsns: dict[str, str], statement: str, check: Check) -> None:
    await edit(copy_dsns, statement)
    assert check in get_failed_checks(await verify_binding(copy, BINDING))


def test_direct_write_is_found_where_proposals_are_required(log: Log) -> None:
    log.insert(log.find("run-update", "plan.committed"), "policy.changed", PolicyChanged(precedence=Precedence()))
    log.insert(1, "policy.changed", PolicyChanged(precedence=Precedence(), deliver="proposed_change"))
    assert "Run run-create wrote directly" in get_only_message(log.rechain().verify(), Check.APPROVALS)


def test_proposal_without_a_delivery_is_found(log: Log) -> None:
    log.insert(log.find("run-create", "run.started"), "run.proposed", RunProposed(proposal_id="1"), "run-create")
    assert "run.proposed, but run run-create is not started" in get_only_message(log.rechain().verify(), Check.EVENTS)
