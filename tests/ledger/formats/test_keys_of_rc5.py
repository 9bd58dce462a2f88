"""What 1.0.0rc5 was the first to record. The steps in tests/ledger/formats/scenario say what has happened."""

import hashlib
import json
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from ledger.events.catalog import EventKind
from ledger.store.ledger import Ledger
from tests.support.ledgers.recordings import copy_recording, read_histories
from tests.support.servers.postgres import PostgresServer


@pytest.fixture
def dsn(postgres: PostgresServer, releases: Path, tmp_path: Path) -> Iterator[str]:
    with copy_recording(postgres, releases / "1.0.0rc5", tmp_path) as copy:
        yield copy


@pytest.fixture
async def rc5(dsn: str) -> AsyncIterator[Ledger]:
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
        yield ledger


async def test_recorded_plan_names_who_has_overwritten_edits_in_advance(rc5: Ledger) -> None:
    overwrite = (await read_histories(rc5))["board-1"].entries[0]

    plan = await rc5.plans.read(1, overwrite.run_id)

    assert overwrite.changes["description"].old == "by hand"
    assert plan.manifest.waived_by == "ada"


async def test_recorded_partial_lift_has_freed_only_the_named_object(rc5: Ledger) -> None:
    histories = await read_histories(rc5)

    assert histories["annex-a / uplink"].notes[0].reason == "this one is back"
    assert histories["annex-b / uplink"].notes[0].reason == "both are unplugged"


async def test_recorded_keep_of_a_deletion_names_the_deleted_node_and_its_parent(rc5: Ledger) -> None:
    histories = await read_histories(rc5)
    [rejected] = await rc5.approvals.list_rejections(1, "annex")

    plan = await rc5.plans.read(1, rejected.run_id)

    [line] = [line for line in plan.coverage if line.recreates == histories["annex-b / uplink"].node.node_id]
    assert line.new_peer_ids == {"device": [histories["annex-b"].node.node_id]}


async def test_recorded_document_names_the_keep_that_it_overrides(rc5: Ledger) -> None:
    overwrite = (await read_histories(rc5))["door-1"].entries[0]
    [rejected] = await rc5.approvals.list_rejections(1, "doors")

    plan = await rc5.plans.read(1, overwrite.run_id)

    assert [line.overridden_keeps for line in plan.coverage] == [[rejected.run_id]]


async def test_recorded_request_names_the_reverted_run_that_it_repeats(rc5: Ledger) -> None:
    _, reverted, _ = (await read_histories(rc5))["sign-1"].entries
    [rejected] = await rc5.approvals.list_rejections(1, "signs")

    plan = await rc5.plans.read(1, rejected.run_id)

    assert rejected.causes == {"reverted_change"}
    assert [line.reverted for line in plan.coverage] == [{reverted.run_id: ["description"]}]


async def test_recorded_doubt_about_serial_numbers_was_confirmed(rc5: Ledger) -> None:
    swap = (await read_histories(rc5))["leaf-1"].entries[0]

    approval = await rc5.approvals.get(1, swap.run_id)

    assert approval.causes == {"doubted_match"}
    assert swap.release.reason == "the labels were swapped"


async def test_recorded_rule_on_a_field_has_counted_one_change_and_held_the_next(rc5: Ledger) -> None:
    histories = await read_histories(rc5)
    counted, held = histories["spine-0"].entries[0], histories["spine-1"].entries[0]

    starts = await rc5.events.list_of_kinds(1, 0, counted.position, [EventKind.RUN_STARTED], limit=None)
    request = (await rc5.approvals.get(1, held.run_id)).request

    mark = hashlib.sha256(histories["spine-0"].node.node_id.encode()).hexdigest()[:16]
    assert json.loads(starts[-1].body)["unapproved"] == {"LabDevice.owner": [mark]}
    assert [hold.rule for hold in request.holds] == ["LabDevice.owner"]


async def test_recorded_revert_has_restored_the_dropped_row_of_a_deleted_object(rc5: Ledger) -> None:
    ownership = await rc5.ownership.read(1)

    [restored] = [owned for owned in ownership.objects.values() if owned.orphan_of == "trays"]

    assert restored.dropped_rows["trays"].values["name"] == "tray-1"


async def test_recorded_run_and_schedule_name_who_has_triggered_them(rc5: Ledger) -> None:
    update = (await read_histories(rc5))["locker-1"].entries[0]
    [status] = await rc5.syncs.list_all("lockers")

    assert [person.name for person in update.triggered_by] == ["ada"]
    assert [person.name for person in status.triggered_by] == ["ada"]


async def test_recorded_outage_has_not_ended(rc5: Ledger) -> None:
    [status] = await rc5.syncs.list_all("desks")

    assert await rc5.outages.list_branches(status.url) == ["main"]
