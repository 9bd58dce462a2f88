"""What 1.0.0rc4 was the first to record. The steps in tests/ledger/formats/scenario say what has happened."""

import asyncio
from collections.abc import AsyncIterator, Iterator
from datetime import timedelta
from itertools import pairwise
from pathlib import Path

import pytest

from ledger.app.worker.notifications.notifier import Notifier
from ledger.audit.history.object_history import get_blame
from ledger.core.trigger_reasons import split_reasons
from ledger.store.ledger import Ledger
from tests.ledger.formats.scenario.operations import REACHED_ADDRESS, RECEIVER, REFUSED_ADDRESS
from tests.support.ledgers.recordings import copy_recording, list_runs, read_histories
from tests.support.ledgers.store import connection_to
from tests.support.servers.mail import MailServer
from tests.support.servers.postgres import PostgresServer


@pytest.fixture
def dsn(postgres: PostgresServer, releases: Path, tmp_path: Path) -> Iterator[str]:
    with copy_recording(postgres, releases / "1.0.0rc4", tmp_path) as copy:
        yield copy


@pytest.fixture
async def rc4(dsn: str) -> AsyncIterator[Ledger]:
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
        yield ledger


async def test_recorded_manual_edits_were_overwritten_or_kept_by_a_person(rc4: Ledger) -> None:
    histories = await read_histories(rc4)

    overwrite = histories["desk-1"].entries[0]
    assert overwrite.changes["description"].old == "mistyped"
    assert overwrite.release.reason == "a typing error"

    kept = (await get_blame(rc4, histories["desk-2"].node)).get_field("description").kept_edit
    assert kept.value == "by hand"
    assert kept.decision.reason == "an emergency edit"


async def test_recorded_pass_names_the_edit_without_a_baseline(rc4: Ledger) -> None:
    [edited] = [item for source, item in await rc4.syncs.list_edited_objects(1) if source == "office"]

    assert edited.identity == {"name": "phone-1"}
    assert edited.fields == ["description"]


async def test_recorded_delete_names_the_value_that_a_person_entered(rc4: Ledger) -> None:
    device = (await read_histories(rc4))["lobby-a"]
    deletion = device.entries[0]

    plan = await rc4.plans.read(1, deletion.run_id)

    assert [line.entered for line in plan.coverage if line.entered] == [{device.node.node_id: {"owner": []}}]
    assert deletion.release.reason == "the owner has agreed"


async def test_recorded_rejection_of_a_mass_delete_keeps_its_objects(rc4: Ledger) -> None:
    [rejected] = await rc4.approvals.list_rejections(1, "hall")

    kept_names = set()
    for name, history in (await read_histories(rc4)).items():
        if any(keep.run_id == rejected.run_id for keep in history.keeps):
            kept_names.add(name)

    assert rejected.causes == {"mass_delete"}
    assert kept_names == {f"hall-{letter} / uplink" for letter in "abcde"}


async def test_recorded_confirmation_overrides_a_keep_that_no_approver_made(rc4: Ledger) -> None:
    deletion = (await read_histories(rc4))["hall-a"].entries[0]

    request = (await rc4.approvals.get(1, deletion.run_id)).request

    assert {hold.cause: hold.kept_by for hold in request.holds if hold.kept_by} == {"undecided_delete": "ada"}
    assert not request.needs_approver
    assert deletion.release.reason == "this one is retired"


async def test_recorded_deletion_in_infrahub_is_in_the_history(rc4: Ledger) -> None:
    histories = await read_histories(rc4)
    _, finding_run = await list_runs(rc4, "bins")

    assert [found.run_id for found in histories["bin-1"].found_deletions] == [finding_run.run_id]
    assert histories["bin-2"].found_deletions == []


async def test_recorded_partial_revert_has_undone_only_the_named_object(rc4: Ledger) -> None:
    histories = await read_histories(rc4)
    undone, untouched = histories["shelf-1"].entries[0], histories["shelf-2"].entries[0]

    assert undone.changes["description"].new == "old"
    assert untouched.changes["description"].new == "right"
    assert (await rc4.runs.get(1, untouched.run_id)).reverted_by == [undone.run_id]
    assert list((await rc4.plans.read(1, undone.run_id)).manifest.only) == ["--only=shelf-1"]


async def test_recorded_run_has_the_reasons_of_its_trigger_and_of_the_failed_pass_before_it(rc4: Ledger) -> None:
    update = (await read_histories(rc4))["locker-1"].entries[0]

    reasons = split_reasons(update.committer, update.reason)

    assert [reason.rpartition(": ")[2] for reason in reasons] == ["CHG-90", "CHG-91"]


async def test_next_pass_gets_the_recorded_reasons_that_no_run_has_used(rc4: Ledger) -> None:
    tomorrow = await rc4.read_time() + timedelta(days=1)

    assert await rc4.schedules.claim_pass("lockers", "worker", 30, tomorrow)

    reasons = (await rc4.schedules.read_pass_triggers("lockers")).reasons
    assert [reason.rpartition(": ")[2] for reason in reasons] == ["CHG-92", "CHG-93"]


async def test_recorded_periods_of_failure_agree_with_the_status(rc4: Ledger, dsn: str) -> None:
    [status] = await rc4.syncs.list_all("lockers")
    async with connection_to(dsn) as connection:
        query = "select started_at, ended_at from ledger.sync_failure where source = 'lockers' order by started_at"
        ended, ongoing = await connection.fetch(query)

    assert ended["started_at"] < ended["ended_at"] < ongoing["started_at"]
    assert ongoing["ended_at"] is None
    assert status.failing_since == ongoing["started_at"]


async def test_recorded_status_names_the_unpruned_object(rc4: Ledger) -> None:
    [status] = await rc4.syncs.list_all("lockers")

    assert status.unpruned_objects == 1
    assert "locker-3" in status.unpruned_examples[0]


async def test_recorded_notification_goes_only_to_the_address_that_it_has_not_reached(
    rc4: Ledger, monkeypatch: pytest.MonkeyPatch
) -> None:
    with MailServer() as mail:
        monkeypatch.setenv(RECEIVER.url_env, f"{mail.url}&to={REACHED_ADDRESS},{REFUSED_ADDRESS}")
        await Notifier(RECEIVER, "https://ledger.example").deliver(rc4, asyncio.Event())

    assert mail.inboxes == {REFUSED_ADDRESS: ["Sync failing: lockers"]}


async def test_recorded_clock_step_is_where_the_times_go_backwards(rc4: Ledger) -> None:
    events = [event async for event in rc4.events.iter_all(1)]
    [step] = [later.position for earlier, later in pairwise(events) if later.recorded_at < earlier.recorded_at]

    assert await rc4.events.list_clock_steps(1, events[-1].position) == [step]
