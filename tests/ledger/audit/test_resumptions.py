"""Whoever resumes a run is credited with the writes that follow."""

import csv

import pytest

from ledger.app.context import LogReporter
from ledger.app.reports.history import resolve_history
from ledger.audit.history.changes import ChangeFilter, iter_pages
from ledger.audit.history.csv_file import stream_csv
from ledger.audit.history.object_history import get_blame
from ledger.cli.history_output.blame import print_blame
from ledger.cli.history_output.period import print_changes
from ledger.core.principal import WRITER, Principal
from ledger.events.bodies.branches import DeliveryStarted
from ledger.events.bodies.runs import Freshness, PlanRefused, RunResumed, RunStarted
from ledger.events.catalog import EventKind
from ledger.events.commit import Policy
from tests.support.harness.lab import Lab
from tests.support.harness.lab_audit import edit_host, hosts, read_changes, read_report_and_last_row
from tests.support.ledgers.audit_scenario import commit, make_covered_plan, tag
from tests.support.ledgers.blame import read_blame
from tests.support.ledgers.branches import close_branch, open_branch
from tests.support.ledgers.change_reports import ALL, read, read_report, select
from tests.support.ledgers.recorded_runs import BINDING, Recorder

pytestmark = pytest.mark.usefixtures("reused_ledger")

PLAN = make_covered_plan("run-1", "netbox", [tag(name) for name in ("red", "blue", "green", "pink")], message="CHG-5")
FIRST, SECOND, THIRD, FOURTH = (operation.identity["name"] for operation in PLAN.operations)
RHODA, TOM = Principal(name="rhoda", proof="token"), Principal(name="tom")
UNCHECKED = Policy(freshness="none")
FRESH, NOT_CHECKED = Freshness(mode="objects", result="fresh"), Freshness(mode="none", result="unchecked")


async def resume(recording: Recorder, ordinal: int, by: Principal, reason: str, policy: Policy = Policy()) -> None:
    """Record that the run stops before an operation, and is resumed."""
    await recording.ended(PLAN, "run.stopped", n=ordinal)
    await recording.submit_resume(PLAN, by=by.name, reason=reason)
    freshness = NOT_CHECKED if policy == UNCHECKED else FRESH
    body = RunResumed(**by.to_fields(), reason=reason, from_ordinal=ordinal, policy=policy, freshness=freshness)
    await recording.event("run.resumed", body, PLAN.run_id, n=ordinal)


async def start_unchecked(recording: Recorder) -> None:
    body = RunStarted(
        plan_checksum=PLAN.checksum, operations_count=4, policy=UNCHECKED, source=PLAN.source, freshness=NOT_CHECKED
    )
    await recording.event("run.started", body, PLAN.run_id, n=0)


@pytest.fixture
async def resumed(recording: Recorder) -> Recorder:
    """Return a ledger whose run has made one write each after sam, rhoda, the writer and tom had started it."""
    await commit(recording, PLAN, actor="sam", reason="CHG-1")
    await recording.started(PLAN)
    await recording.outcome(PLAN, 0, "applied")
    await resume(recording, 1, RHODA, "INC-9", UNCHECKED)
    await recording.outcome(PLAN, 1, "applied")
    await resume(recording, 2, WRITER, "takeover from the previous writer", UNCHECKED)
    await recording.outcome(PLAN, 2, "applied")
    await resume(recording, 3, TOM, "INC-10")
    await recording.outcome(PLAN, 3, "rejected")
    return recording


async def list_attempted(recording: Recorder, where: ChangeFilter) -> list[str]:
    """Return the objects for which `history NAME` shows an attempt."""
    rows = await recording.ledger.bindings.list_all()
    selected = await resolve_history(recording.ledger, rows, where, LogReporter())
    names = []
    for name in (FIRST, SECOND, THIRD, FOURTH):
        selector = ALL.with_object([name]).selector
        assert selector is not None
        [history] = await selected.list_attempts(selector)
        if history.entries:
            names.append(name)
    return names


async def test_filters_select_the_writes_up_to_the_next_persons_resumption(resumed: Recorder) -> None:
    for where, expected in [
        (ChangeFilter(actor="sam"), [FIRST, SECOND, THIRD, FOURTH]),
        (ChangeFilter(actor="rhoda"), [SECOND, THIRD]),
        (ChangeFilter(reason="INC-9"), [SECOND, THIRD]),
        (ChangeFilter(actor="tom"), [FOURTH]),
        (ChangeFilter(reason="INC-10"), [FOURTH]),
        (ChangeFilter(actor="sam", reason="INC-9"), [SECOND, THIRD]),
        (ChangeFilter(actor="rhoda", reason="CHG-1"), []),  # The writes have a ticket of their own.
        (ChangeFilter(actor="rhoda", reason="CHG-5"), [SECOND, THIRD]),
        (ChangeFilter(actor="rhoda", reason="INC-10"), []),
    ]:
        assert [change.name for change in await read(resumed.ledger, where)] == expected, where
        assert await list_attempted(resumed, where) == expected, where


async def test_csv_names_the_resumer_of_each_write(resumed: Recorder) -> None:
    pages = iter_pages(resumed.ledger, await select(resumed.ledger, ALL))
    rows = list(csv.DictReader("".join([chunk async for chunk in stream_csv(pages)]).splitlines()))

    assert [row["committer"] for row in rows] == ["sam"] * 4
    assert [row["resumer"] for row in rows] == ["", "rhoda", "rhoda", "tom"]
    assert [row["resumer_proof"] for row in rows] == ["", "token", "token", "claim"]
    assert [row["resume_reason"] for row in rows] == ["", "INC-9", "INC-9", "INC-10"]


async def test_table_and_blame_name_the_resumer_only_for_later_writes(
    resumed: Recorder, capsys: pytest.CaptureFixture[str]
) -> None:
    print_changes(await read(resumed.ledger), None, verbose=False)
    before, after = capsys.readouterr().out.split("Resumed by rhoda (token)")
    assert FIRST in before
    assert SECOND in after

    print_blame(await read_blame(resumed.ledger, FIRST))
    assert "rhoda" not in capsys.readouterr().out
    print_blame(await read_blame(resumed.ledger, SECOND))
    assert "was resumed by rhoda (token)" in capsys.readouterr().out


async def test_report_names_the_resumers_and_who_turned_the_check_off(resumed: Recorder) -> None:
    report = await read_report(resumed.ledger)

    assert report["unchecked"].count("rhoda (token)") == 1
    assert "INC-9" in report["unchecked"]
    assert "tom" not in report["unchecked"]
    assert "tom resumer" in report["unverified"]
    before, after = report["all"].split("Time Action Object Fields")[1].split("Resumed by rhoda (token)")
    assert f"{FIRST} BuiltinTag" in before
    assert f"{SECOND} BuiltinTag" in after
    assert "Resumed by tom" in (await read_report(resumed.ledger, ChangeFilter(actor="tom")))["refused_writes"]
    assert "refused_writes" not in await read_report(resumed.ledger, ChangeFilter(actor="rhoda"))


async def test_resumer_is_not_blamed_for_a_check_that_the_submitter_turned_off(recording: Recorder) -> None:
    await recording.commit(PLAN, policy=UNCHECKED)
    await start_unchecked(recording)
    await resume(recording, 0, RHODA, "INC-9", UNCHECKED)

    unchecked = (await read_report(recording.ledger))["unchecked"]
    assert "off 0 somebody (unverified user)" in unchecked
    assert "rhoda" not in unchecked


async def test_submitter_is_not_blamed_if_the_log_does_not_say_who_turned_the_check_off(recording: Recorder) -> None:
    await recording.commit(PLAN)
    await start_unchecked(recording)

    assert "off 0 not recorded" in (await read_report(recording.ledger))["unchecked"]


@pytest.mark.parametrize("where", [ChangeFilter(reason="INC-9"), ChangeFilter(actor="rhoda")], ids=["reason", "actor"])
async def test_report_finds_a_refused_resumption(recording: Recorder, where: ChangeFilter) -> None:
    await recording.commit(PLAN)
    await recording.refused(PLAN)
    await recording.submit_resume(PLAN, by="rhoda", reason="INC-9")
    await recording.event("plan.refused", PlanRefused(findings=[], actor="rhoda", reason="INC-9"), PLAN.run_id, n=1)

    report = await read_report(recording.ledger, where)
    assert report["refusals"].count("Refused by the writer") == 1
    assert "Attempted by rhoda" in report["refusals"]


async def test_approval_is_no_resumption_but_the_approvers_later_command_is(recording: Recorder) -> None:
    await recording.commit(PLAN)
    await recording.requested(PLAN, "mass_delete")
    approvals = recording.ledger.approvals
    await approvals.decide_plan(1, PLAN.run_id, EventKind.PLAN_APPROVED, PLAN.checksum, reason="fine", by=TOM)
    await recording.started(PLAN, by="tom", reason="fine")
    await recording.outcome(PLAN, 0, "applied")
    await resume(recording, 1, TOM, "fine")
    await recording.outcome(PLAN, 1, "applied")

    changes = await read(recording.ledger)
    assert [change.resumption and change.resumption.actor for change in changes] == [None, "tom"]


async def test_proposed_run_is_credited_to_whoever_resumed_it_on_the_default_branch(recording: Recorder) -> None:
    ledger, binding = recording.ledger, BINDING.with_branch(f"apply-ledger-{PLAN.run_id}")
    binding_id = await ledger.bindings.register(binding)
    lease = await recording.writer.claim(binding_id, owner="tests", ttl=60, settle=0, host="host")
    branch = Recorder(ledger, recording.writer, binding_id, lease, binding)
    delivery = DeliveryStarted(plan_checksum=PLAN.checksum, source=PLAN.source, branch=binding.branch, policy=Policy())

    await recording.commit(PLAN)
    await recording.event("delivery.started", delivery, PLAN.run_id, n=0)
    await open_branch(branch, recording)
    await branch.commit(PLAN)
    await branch.started(PLAN)
    await branch.outcome(PLAN, 0, "applied")
    await recording.ended(PLAN, "run.stopped")
    await recording.submit_resume(PLAN, by="rhoda", reason="INC-9")
    second_delivery = delivery.model_copy(update={"actor": "rhoda", "reason": "INC-9"})
    await recording.event("delivery.started", second_delivery, PLAN.run_id, n=1)
    await resume(branch, 1, WRITER, "resumed on main")
    await branch.outcome(PLAN, 1, "applied")
    await close_branch(branch, recording)

    [change] = await read(ledger, ChangeFilter(actor="rhoda"))
    assert change.name == SECOND
    assert change.resumption is not None
    assert change.resumption.reason == "INC-9"
    [node] = await ledger.history.list_nodes([recording.binding_id], [change.node_key])
    [field] = (await get_blame(ledger, node)).fields
    assert field.last_change is not None
    assert field.last_change.resumption == change.resumption


async def test_person_who_forces_a_refused_plan_over_a_manual_edit_is_credited(lab: Lab) -> None:
    await lab.sync("a", hosts(note="one"))
    plan = await lab.plan("a", hosts(note="two"))
    edit_host(lab, "jane", note="edited by hand")
    assert (await lab.pipeline.apply(plan)).ending == "plan.refused"
    async with lab.pipeline.open_ledger() as ledger:
        await ledger.inbox.submit_resume(
            lab.pipeline.binding_id, run_id=plan.run_id, principal=TOM, reason="INC-9", policy=UNCHECKED
        )
    await lab.pipeline.drain(plan.run_id)

    for where in (ChangeFilter(actor="tom"), ChangeFilter(reason="INC-9")):
        assert [change.new for change in await read_changes(lab, where)] == ["two"]
    report, row = await read_report_and_last_row(lab)
    assert row["resumer"] == "tom"
    unchecked = report.partition('<section id="unchecked">')[2].partition("</section>")[0]
    assert "tom (unverified user)" in unchecked
