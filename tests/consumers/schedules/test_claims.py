"""Coordination of passes in PostgreSQL."""

import asyncio
from collections.abc import AsyncIterator
from datetime import UTC, datetime, timedelta

import pytest

from ledger.core.principal import SCHEDULER, Principal
from ledger.core.trigger_reasons import join_reasons, split_reasons
from ledger.lifecycle.sync_status import SyncTarget
from ledger.store.ledger import Ledger
from tests.support.ledgers.store import connection_to

pytestmark = pytest.mark.usefixtures("reused_ledger")

PAST, FUTURE = datetime(2000, 1, 1, tzinfo=UTC), datetime(2999, 1, 1, tzinfo=UTC)
TARGET = SyncTarget("tags", "http://infrahub", "main")


@pytest.fixture
async def ledger(private_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    """Yield a ledger with a schedule that has missed many passes."""
    async with await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True) as opened:
        await opened.schedules.declare("tags", TARGET, "* * * * *", PAST)
        yield opened


async def count_due_passes(ledger: Ledger) -> int:
    for count in range(5):
        if not await ledger.schedules.claim_pass("tags", "counter", 3600, FUTURE):
            return count
        await ledger.schedules.release_pass("tags", "counter", repeat=False)
    raise AssertionError("a pass is always due")


async def test_one_worker_claims_a_pass(ledger: Ledger) -> None:
    assert sum(await asyncio.gather(*(ledger.schedules.claim_pass("tags", name, 3600, FUTURE) for name in "abcd"))) == 1
    assert (await ledger.syncs.list_all())[0].running


async def test_missed_passes_coalesce_after_restart_and_pause(ledger: Ledger) -> None:
    await ledger.schedules.control("tags", "pause", Principal(name="ada"))
    await ledger.schedules.declare("tags", TARGET, "* * * * *", FUTURE)
    assert await count_due_passes(ledger) == 0
    await ledger.schedules.control("tags", "unpause")
    assert await count_due_passes(ledger) == 1


async def test_changed_expression_replaces_next_pass(ledger: Ledger) -> None:
    await ledger.schedules.declare("tags", TARGET, "0 2 * * *", FUTURE)
    assert await count_due_passes(ledger) == 0


async def test_restart_corrects_the_times_of_a_clock_that_was_ahead(
    ledger: Ledger, private_dsns: dict[str, str]
) -> None:
    assert await ledger.schedules.claim_pass("tags", "stopped", 30, FUTURE)
    soon = datetime.now(UTC) + timedelta(hours=1)
    async with connection_to(private_dsns["admin"]) as admin:
        await admin.execute("update ledger.schedule set polled_at = $1, lease_expires_at = $1", FUTURE)
        await ledger.schedules.declare("tags", TARGET, "* * * * *", soon)
        assert (await ledger.syncs.list_all())[0].next_pass == soon
        assert await admin.fetchval("select greatest(polled_at, lease_expires_at) from ledger.schedule") < soon
    assert await count_due_passes(ledger) == 0  # The holder may still be running.


async def test_poll_corrects_the_times_of_a_clock_that_was_ahead(ledger: Ledger, private_dsns: dict[str, str]) -> None:
    assert await ledger.schedules.claim_pass("tags", "stopped", 30, FUTURE)
    soon = datetime.now(UTC) + timedelta(hours=1)
    async with connection_to(private_dsns["admin"]) as admin:
        await admin.execute("update ledger.schedule set polled_at = $1, lease_expires_at = $1", FUTURE)
        assert not await ledger.schedules.claim_pass("tags", "polling", 30, soon)  # The holder may still be running.
        assert await admin.fetchval("select lease_expires_at from ledger.schedule") < soon
    assert (await ledger.syncs.list_all())[0].next_pass == soon


async def test_only_the_end_of_a_pause_requests_a_pass(ledger: Ledger) -> None:
    assert await count_due_passes(ledger) == 1
    await ledger.schedules.control("tags", "unpause")
    assert await count_due_passes(ledger) == 0

    await ledger.schedules.control("tags", "pause")
    await ledger.schedules.control("tags", "unpause")
    assert await count_due_passes(ledger) == 1


async def test_reason_of_a_trigger_during_a_pass_belongs_to_the_next_pass(ledger: Ledger) -> None:
    ada = Principal(name="ada", proof="token")
    for reason in ("CHG-1", "", "CHG-1"):
        await ledger.schedules.control("tags", "trigger", ada, reason)
    assert await ledger.schedules.claim_pass("tags", "a", 3600, FUTURE)
    await ledger.schedules.control("tags", "retry", ada, "CHG-2")
    assert (await ledger.schedules.read_pass_triggers("tags")).reasons == ["ada (token): CHG-1"]

    await ledger.schedules.clear_pass_triggers("tags")
    await ledger.schedules.release_pass("tags", "a", repeat=False)
    assert await ledger.schedules.claim_pass("tags", "a", 3600, FUTURE)
    assert (await ledger.schedules.read_pass_triggers("tags")).reasons == ["ada (token): CHG-2"]


async def test_flood_of_reasons_is_bounded_and_its_run_says_so(ledger: Ledger) -> None:
    for number in range(20):
        await ledger.schedules.control("tags", "trigger", Principal(name="ada"), f"CHG-{number} ".ljust(1000, "x"))
    assert await ledger.schedules.claim_pass("tags", "a", 3600, FUTURE)

    reasons = (await ledger.schedules.read_pass_triggers("tags")).reasons
    assert len(reasons) < 20
    assert split_reasons(SCHEDULER, join_reasons(reasons)) == [*reasons[:7], "and more"]


async def list_people_of_next_pass(ledger: Ledger) -> list[str]:
    assert await ledger.schedules.claim_pass("tags", "a", 3600, FUTURE)
    return [person.name for person in (await ledger.schedules.read_pass_triggers("tags")).people]


async def test_person_who_triggers_during_a_pass_belongs_to_the_next_pass(ledger: Ledger) -> None:
    await ledger.schedules.control("tags", "trigger", Principal(name="ada"))
    assert await list_people_of_next_pass(ledger) == ["ada"]

    await ledger.schedules.control("tags", "trigger", Principal(name="bob"))
    await ledger.schedules.clear_pass_triggers("tags")
    await ledger.schedules.release_pass("tags", "a", repeat=False)
    assert await list_people_of_next_pass(ledger) == ["bob"]


async def test_flood_of_reasons_and_sessions_crowds_out_no_person(ledger: Ledger) -> None:
    for number in range(101):
        ada = Principal(name="ada", proof="sign_in", via=f"{number:016x}", subject="issuer#1")
        await ledger.schedules.control("tags", "trigger", ada, f"CHG-{number} ".ljust(1000, "x"))
    await ledger.schedules.control("tags", "trigger", Principal(name="bob"))

    assert await list_people_of_next_pass(ledger) == ["ada", "bob"]


async def test_pass_names_the_first_hundred_people(ledger: Ledger) -> None:
    names = [f"user{number}" for number in range(101)]
    for name in names:
        await ledger.schedules.control("tags", "trigger", Principal(name=name))

    assert await list_people_of_next_pass(ledger) == names[:100]


async def test_late_declaration_does_not_repeat_a_pass(ledger: Ledger) -> None:
    assert await count_due_passes(ledger) == 1
    await ledger.schedules.declare("tags", TARGET, "* * * * *", PAST)
    assert await count_due_passes(ledger) == 0


async def test_triggers_during_a_pass_cause_one_more(ledger: Ledger) -> None:
    assert await ledger.schedules.claim_pass("tags", "a", 3600, FUTURE)
    for _ in range(3):
        await ledger.schedules.control("tags", "trigger")
    assert await count_due_passes(ledger) == 0
    await ledger.schedules.release_pass("tags", "a", repeat=False)
    assert await count_due_passes(ledger) == 1


async def test_pass_of_dead_worker_is_repeated(ledger: Ledger) -> None:
    assert await ledger.schedules.claim_pass("tags", "dead", 0, FUTURE)
    assert await ledger.schedules.claim_pass("tags", "b", 3600, FUTURE)
    assert not await ledger.schedules.renew_pass("tags", "dead", 3600)
    await ledger.schedules.release_pass("tags", "dead", repeat=False)
    assert await ledger.schedules.renew_pass("tags", "b", 3600)
    await ledger.schedules.release_pass("tags", "b", repeat=True)
    assert await count_due_passes(ledger) == 1
