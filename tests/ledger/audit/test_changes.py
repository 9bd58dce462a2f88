"""The history of a period, its CSV and the audit report."""

import csv
import io
import re
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest
from pydantic import SecretStr

from ledger.app.tokens import generate_token
from ledger.audit.bounds import parse_bound
from ledger.audit.history import changes
from ledger.audit.history.changes import ChangeFilter, FieldChange, iter_pages, list_changes
from ledger.audit.history.csv_file import stream_csv
from ledger.audit.integrity.checkpoint import publish_checkpoint
from ledger.audit.integrity.keys import KeyFolder
from ledger.core.errors import NotFoundError, UsageError
from ledger.core.principal import Principal
from ledger.events.bodies.destination import LossAccepted
from ledger.events.bodies.policy import PolicyChanged, Precedence
from ledger.events.catalog import EventKind
from ledger.plan.holds import Hold, HoldCause
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import commit, make_covered_plan, tag
from tests.support.ledgers.branches import close_branch, open_branch
from tests.support.ledgers.change_reports import ALL, read, read_report, select
from tests.support.ledgers.recorded_runs import BINDING, Recorder
from tests.support.ledgers.tags import Tags, claim, delete_tags
from tests.support.ledgers.tampering import edit
from tests.support.plans.operations import create, update

pytestmark = pytest.mark.usefixtures("reused_ledger")


@pytest.fixture(autouse=True)
def _small_pages(monkeypatch: pytest.MonkeyPatch) -> None:
    """End pages in the middle of writes."""
    monkeypatch.setattr(changes, "PAGE_SIZE", 2)


@pytest.mark.rules("G5")
async def test_changes_are_what_was_or_may_have_been_written(projected: Ledger) -> None:
    found = await read(projected)
    descriptions = [item for item in found if item.field == "description"]
    assert [(item.name, item.old, item.new, item.confirmed, str(item.committer)) for item in descriptions[2:]] == [
        ("red", "a", "warm", False, "bob (unverified user)"),
        ("red", "a", "warm", True, "bob (unverified user)"),
        ("red", "warm", "a", False, "ada (unverified user)"),
    ]
    assert [item.key for item in found] == sorted({item.key for item in found})
    assert len(found) == 14


async def test_filters_select_by_period_source_person_and_object(projected: Ledger) -> None:
    found = await read(projected)
    updated = [item for item in found if item.run_id == "run-update"]
    assert await read(projected, ChangeFilter(updated[0].time, updated[-1].time)) == updated
    assert await read(projected, ChangeFilter(source="library")) == updated
    assert await read(projected, ChangeFilter(actor="bob")) == updated
    assert await read(projected, ChangeFilter(actor="bob", source="netbox")) == []
    assert await read(projected, ALL.with_object(["blue"])) == [item for item in found if item.name == "blue"]


async def test_date_at_the_end_of_a_period_includes_that_day(projected: Ledger) -> None:
    found = await read(projected)
    for day, expected in [(found[-1].time, found), (found[0].time - timedelta(days=1), [])]:
        end = parse_bound(f"{day:%Y-%m-%d}", option="--to", upper=True)
        assert await read(projected, ChangeFilter(end=end)) == expected


async def test_mistaken_filter_is_no_empty_history(projected: Ledger) -> None:
    for where in (ChangeFilter(source="netbx"), ChangeFilter(actor="Bob"), ChangeFilter(kind="BuiltinTags")):
        with pytest.raises(NotFoundError, match="did you mean"):
            await read(projected, where)
    with pytest.raises(UsageError, match="ends before it starts"):
        await read(projected, ChangeFilter(9, 3))


async def test_filters_forgive_spaces_and_a_name_with_its_proof(projected: Ledger) -> None:
    expected = await read(projected, ChangeFilter(source="library").with_object(["red"]))
    assert expected
    for actor in (" bob ", "bob (token)", "bob (unverified user)\u00a0"):
        where = ChangeFilter(source="library ", kind=" BuiltinTag", actor=actor).with_object([" red "])
        assert await read(projected, where) == expected
    assert "Person bob Changes" in (await read_report(projected, ChangeFilter(actor="bob (token)")))["result"]


async def test_name_that_imitates_a_proof_stays_another_person(recording: Recorder) -> None:
    names = ["bob", "bob (token)", "bob ", "b" * 100]
    for number, name in enumerate(names):
        plan = make_covered_plan(f"run-{number}", "a", [tag(f"tag-{number}")])
        await commit(recording, plan, actor=name, reason="")
        await recording.started(plan)
        await recording.outcome(plan, 0, "applied")
        await recording.ended(plan, "run.applied")

    for name in names:
        for text in (name, str(Principal(name=name))):
            [change] = await read(recording.ledger, ChangeFilter(actor=text))
            assert change.committer.name == name


@pytest.mark.rules("G5")
async def test_unconfirmed_create_is_listed_although_it_has_no_node(recording: Recorder) -> None:
    tags, ledger = Tags(recording), recording.ledger
    await tags.run("a", tag("red", note="new"), last="unknown")
    await tags.run("a", tag("red"), create("LocationSite", {"name": "ams"}, {"name": "ams"}))
    await tags.run("a", tag("red"), last="unknown")
    found = await read(ledger, ALL.with_object(["red"]))
    assert [(item.field, item.new, item.confirmed) for item in found] == [
        (None, {"name": "red", "note": "new"}, False),
        ("name", "red", True),
        ("name", "red", False),
    ]
    assert [item.name for item in await read(ledger, ChangeFilter(kind="LocationSite"))] == ["ams"]


async def test_write_on_a_branch_belongs_to_the_period_of_its_merge(recording: Recorder) -> None:
    ledger, binding = recording.ledger, BINDING.with_branch("week1")
    binding_id = await ledger.bindings.register(binding)
    lease = await recording.writer.claim(binding_id, owner="tests", ttl=60, settle=0, host="host")
    branch = Tags(Recorder(ledger, recording.writer, binding_id, lease, binding))
    for name, merged in [("never", False), ("red", True)]:
        await open_branch(branch.recording, recording)
        await branch.run("a", tag(name))
        await branch.run("a", tag(f"{name}-lost"), last="unknown")
        await close_branch(branch.recording, recording, merged=merged)

    red, lost = await read(ledger)
    assert [(item.name, item.merge and item.merge.merged_by) for item in (red, lost)] == [
        ("red", "grace"),
        ("red-lost", "grace"),
    ]
    assert await read(ledger, ChangeFilter(end=lost.written_at)) == []
    assert await read(ledger, ChangeFilter(red.time, red.time, actor=red.committer.name)) == [red, lost]


async def test_pages_from_the_newest_change_have_the_same_changes(recording: Recorder) -> None:
    tags, ledger = Tags(recording), recording.ledger
    await tags.run("a", tag("red", note="a", size=1), tag("blue", note="b"))
    await tags.run("a", tag("lost"), last="unknown")
    await tags.run("a", delete_tags("red", "blue"))
    whole = await read(ledger)

    for where in (ALL, ChangeFilter(whole[3].position, whole[-1].position - 1)):
        [selection] = await select(ledger, where)
        found: list[FieldChange] = []
        while page := await list_changes(
            ledger, selection, after=found[-1].key if found else None, limit=2, newest_first=True
        ):
            found += page
        assert found == sorted(await read(ledger, where), key=lambda change: -change.position)


async def test_hostile_text_is_no_formula_in_csv_and_no_markup_in_the_report(recording: Recorder) -> None:
    ledger = recording.ledger
    plan = make_covered_plan("run-1", "a", [tag("=1+1", note="<script>\n=2", size=-3)])
    await commit(recording, plan, actor="@ada", reason=" +3;=4\r\n-5\u202e<img>")
    await recording.started(plan)
    await recording.outcome(plan, 0, "applied")

    text = "".join([chunk async for chunk in stream_csv(iter_pages(ledger, await select(ledger, ALL)))])
    for delimiter in ",;":
        cells = [cell for row in csv.reader(io.StringIO(text), delimiter=delimiter) for cell in row]
        assert [cell for cell in cells if cell.lstrip().startswith(("=", "+", "-", "@"))] == []
    _, note, _ = csv.DictReader(io.StringIO(text))
    assert (note["name"], note["committer"], note["committer_proof"]) == ("'=1+1", "'@ada", "claim")
    assert (note["old"], note["new"]) == ("", r"<script>\u000a=2")
    assert "<script>" in (await read_report(ledger))["all"]


async def test_report_marks_a_value_that_was_written_again(projected: Ledger) -> None:
    report = (await read_report(projected))["all"]
    assert ('description: "a" → "warm"' in report, 'name: "red" (unchanged)' in report) == (True, True)


async def test_report_counts_whole_writes_and_lists_those_in_doubt(projected: Ledger) -> None:
    report = await read_report(projected)
    assert "Total 3 3 0 0 14" in report["all"]
    assert report.keys() == {"all", "result", "rules", "unchecked", "unverified", "unknown", "refused_writes"}
    assert report["unknown"].count("update red") == 2
    assert "ada" not in (await read_report(projected, ChangeFilter(source="library")))["unverified"]


async def test_report_starts_with_its_result_and_the_filters_in_use(projected: Ledger) -> None:
    report = await read_report(projected, ChangeFilter(source="library"))
    assert f"Audit report {report['result']}" in report["all"]
    assert report["result"].startswith("Not verified.")
    assert "Source library" in report["result"]
    assert not re.search("Kind|Person|hash", report["result"])
    assert "failure" not in report


async def record_policy(recording: Recorder, key: int, **settings: Any) -> None:
    policy = PolicyChanged(precedence=Precedence(), **settings)
    await recording.writer.append(recording.lease, [recording.build_event("policy.changed", policy, key=key)])


async def test_policy_before_the_first_run_is_the_starting_rule(recording: Recorder) -> None:
    await record_policy(recording, 1, max_deletes=500)
    await record_policy(recording, 2, max_deletes=600)
    await Tags(recording).run("a", tag("red"))
    report = await read_report(recording.ledger)
    assert "They did not change in the period" in report["rules"]
    assert "max_deletes 600 " in report["rules"]
    assert "deletes_need_approval" in report["rules"]  # The event has another name for this setting.
    assert "policy" not in report


async def test_only_a_weaker_policy_is_an_exception_even_if_the_first_run_still_waits(recording: Recorder) -> None:
    await record_policy(recording, 1, require_approval="always")
    plan = make_covered_plan("run-held", "a", [tag("red")])
    await recording.commit(plan)
    await recording.requested(plan, "approval_rule")
    await record_policy(recording, 2, max_deletes=5)

    report = await read_report(recording.ledger)
    assert "Weakened rules : 1" in report["result"]
    assert report["policy"].endswith("require_approval always never")
    assert report["other_policy"].endswith("max_deletes 100 5")


@pytest.mark.slow
@pytest.mark.parametrize(("approver", "is_listed"), [("Ada", True), ("grace", False)])
async def test_approval_under_the_name_of_the_sources_author_is_an_exception(
    recording: Recorder, private_dsns: dict[str, str], approver: str, is_listed: bool
) -> None:
    ledger, token = recording.ledger, generate_token()
    async with await Ledger.open(private_dsns["admin"], allow_unsafe_fsync=True) as admin:
        await admin.tokens.create(token.token_id, name=approver, role="approver", digest=token.digest, seconds=None)
    plan = make_covered_plan("run-1", "netbox", [delete_tags("red")], message="Tidying up")  # By ada.
    await commit(recording, plan, actor="cron", reason="")
    await recording.requested(plan, "approval_rule")
    secret = SecretStr(token.text)
    await ledger.approvals.decide_plan(1, plan.run_id, EventKind.PLAN_APPROVED, plan.checksum, reason="fine", by=secret)
    await recording.started(plan)
    await recording.outcome(plan, 0, "applied")
    await recording.ended(plan, "run.applied")

    report = await read_report(ledger)
    assert ("Approvals by an author of the change : 1" in report["result"]) == is_listed
    assert ("Approved by Ada (token) red BuiltinTag" in report.get("authors", "")) == is_listed
    assert "second person" not in report["all"]


async def test_report_says_how_far_the_checkpoint_covers_it(
    recording: Recorder, keys: KeyFolder, tmp_path: Path
) -> None:
    tags, ledger = Tags(recording), recording.ledger
    await tags.run("a", tag("red"))
    assert "Checkpoint None." in (await read_report(ledger))["all"]
    [row] = await ledger.bindings.list_all()
    await publish_checkpoint(ledger, row, keys, tmp_path)
    assert re.search(rf"{row.head_hash.hex()} key audit:\w+ It covers", (await read_report(ledger))["all"])
    assert "the whole period" not in (await read_report(ledger))["all"]
    assert "the whole period" in (await read_report(ledger, ChangeFilter(end=row.head_position)))["all"]
    await tags.run("a", tag("blue"))
    assert "It does not cover" in (await read_report(ledger))["all"]


async def test_report_says_that_the_tables_are_behind(recording: Recorder, private_dsns: dict[str, str]) -> None:
    await Tags(recording).run("a", tag("red"))
    async with await Ledger.open(private_dsns["reader"], allow_unsafe_fsync=True) as reader:
        assert "This report is incomplete" in (await read_report(reader))["failure"]


@pytest.mark.slow
async def test_report_lists_exceptions_that_wrote_nothing(recording: Recorder, private_dsns: dict[str, str]) -> None:
    tags, ledger = Tags(recording), recording.ledger

    async def limit_deletes(limit: int) -> int:
        policy = PolicyChanged(precedence=Precedence(), max_deletes=limit, set_by="worker" if limit > 5 else None)
        event = recording.build_event("policy.changed", policy, key=limit)
        return (await recording.writer.append(recording.lease, [event])).last_position

    start = await limit_deletes(5) + 1
    await tags.run("a", tag("red", color="1"), tag("blue"))
    await tags.run("b", claims=[claim("red", color="2", forced=["color"])])
    end = await limit_deletes(500)
    await edit(private_dsns, "update ledger.event_kind set by_writer = true where kind = 'loss.accepted'")
    loss = LossAccepted(head_position=99, head_hash="ab" * 32, actor="eve", reason="failover")
    await recording.writer.append(recording.lease, [recording.build_event("loss.accepted", loss, key=0)])

    report = await read_report(ledger, ChangeFilter(start, end))
    assert re.search("Run tags-2 of b.* red BuiltinTag color", report["forced"])
    assert re.findall(r"max_deletes \d+ \d+", report["policy"]) == ["max_deletes 5 500"]
    assert "max_deletes 5 500 (1 change)" in report["rules"]
    assert "max_deletes 500 " in (await read_report(ledger, ChangeFilter(start=end + 1)))["rules"]
    assert "set_by" not in report["policy"]
    assert "eve (unverified user) failover" in report["losses"]
    assert "forced" not in await read_report(ledger, ALL.with_object(["blue"]))


GUESS = Hold(cause="reassigned_ids", reason="it looks like a rename", is_guess=True)
REBUILD = Hold(cause="reassigned_ids", reason="the ids have changed")
MASS_LOSS = Hold(cause="mass_delete", reason="most rows are gone")


@pytest.mark.parametrize(
    ("holds", "exceptions"), [([GUESS], []), ([GUESS, MASS_LOSS], [MASS_LOSS]), ([REBUILD], [REBUILD])]
)
async def test_confirmed_guess_is_the_only_guard_that_is_no_exception(
    recording: Recorder, holds: list[Hold], exceptions: list[Hold]
) -> None:
    plan = make_covered_plan("run-held", "a", [tag("red")])
    await recording.commit(plan)
    await recording.requested(plan, holds[0].cause, holds)
    await recording.ledger.approvals.decide_plan(
        1, plan.run_id, EventKind.PLAN_APPROVED, plan.checksum, reason="fine", by=Principal(name="grace")
    )
    await recording.started(plan)
    await recording.outcome(plan, 0, "applied")
    await recording.ended(plan, "run.applied")

    report = await read_report(recording.ledger)
    assert ("guards" in report) == bool(exceptions)
    assert [hold for hold in holds if hold.reason in report.get("guards", "")] == exceptions


@pytest.mark.slow
async def test_released_delete_is_an_exception_and_an_approved_one_is_not(
    recording: Recorder, private_dsns: dict[str, str]
) -> None:
    ledger, token = recording.ledger, generate_token()
    async with await Ledger.open(private_dsns["admin"], allow_unsafe_fsync=True) as admin:
        await admin.tokens.create(token.token_id, name="grace", role="approver", digest=token.digest, seconds=None)

    async def delete(name: str, cause: HoldCause, by: SecretStr | Principal) -> None:
        plan = make_covered_plan(f"run-{name}", "a", [delete_tags(name, f"{name}-child")])
        await recording.commit(plan)
        await recording.requested(plan, cause)
        await ledger.approvals.decide_plan(1, plan.run_id, EventKind.PLAN_APPROVED, plan.checksum, reason="fine", by=by)
        await recording.started(plan)
        await recording.outcome(plan, 0, "applied")
        await recording.ended(plan, "run.applied")

    await delete("red", "approval_rule", SecretStr(token.text))
    await delete("blue", "mass_delete", Principal(name="grace"))

    approved, _, released, _ = await read(ledger, ChangeFilter(actor="grace"))
    assert (str(approved.approver), approved.releaser) == ("grace (token)", None)
    assert (released.approver, str(released.releaser)) == (None, "grace (unverified user)")
    report = await read_report(ledger)
    assert (
        "Changes 4 in 2 runs, 2 approved Deletes 4 of the changes: 2 approved, 2 without approval" in report["result"]
    )
    assert "Deletes without approval : 2 Confirmed despite a safety check : 1" in report["result"]
    assert "blue BuiltinTag blue-child BuiltinTag" in report["deletes"]
    assert "Confirmed by grace (unverified user) it is risky fine" in report["guards"]
    assert "grace acceptor" in report["unverified"]


async def test_report_from_the_database_ends_at_the_present(projected: Ledger) -> None:
    last = (await read(projected))[-1].time
    future = last + timedelta(days=30)
    for end, is_cut in [(last, False), (future, True), (None, False)]:
        report = await read_report(projected, ChangeFilter(end=end))
        assert ("does not cover the rest of the requested period" in report.get("failure", "")) == is_cut
        assert ("Nothing is known after" in report["result"]) == (end != last)
    with pytest.raises(NotFoundError, match="starts after the end of the available history"):
        await read_report(projected, ChangeFilter(start=future))


async def test_report_lists_what_was_refused_or_rejected(recording: Recorder) -> None:
    ledger = recording.ledger
    stale = make_covered_plan("run-stale", "a", [tag("red")])
    await recording.commit(stale, store=False)
    refused_at = (await recording.refused(stale)).last_position
    held = make_covered_plan("run-held", "b", [delete_tags("blue"), delete_tags("green")])
    await recording.commit(held)
    await recording.requested(held, "mass_delete")
    await ledger.approvals.decide_plan(
        1,
        held.run_id,
        EventKind.PLAN_REJECTED,
        held.checksum,
        reason="in use",
        by=Principal(name="grace"),
        targets=["node-blue"],
    )

    text = (await read_report(ledger))["refusals"]
    assert "Refused by the writer, with 1 operation planned It failed." in text
    assert "Rejected in part by grace (unverified user) : in use delete BuiltinTag 'blue' rejected" in text
    for where in (ChangeFilter(source="b"), ChangeFilter(start=refused_at + 1)):
        assert "run-stale" not in (await read_report(ledger, where))["refusals"]


async def test_merged_write_keeps_the_check_of_its_run_on_the_branch(recording: Recorder) -> None:
    ledger, binding = recording.ledger, BINDING.with_branch("week1")
    binding_id = await ledger.bindings.register(binding)
    lease = await recording.writer.claim(binding_id, owner="tests", ttl=60, settle=0, host="host")
    branch = Recorder(ledger, recording.writer, binding_id, lease, binding)
    await open_branch(branch, recording)
    operation = update("BuiltinTag", {"name": "red"}, {"name": "red", "note": "new"}, destination_id="node-red")
    await branch.whole_run(make_covered_plan("run-1", "a", [operation], {"red": {"note": "old"}}))
    await close_branch(branch, recording, merged=True)
    assert {change.is_old_checked for change in await read(ledger)} == {True}
    assert "unchecked" not in await read_report(ledger)
