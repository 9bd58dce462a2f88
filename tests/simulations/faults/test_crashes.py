"""Real writer processes that are killed or frozen at each failpoint. The checker judges what they leave behind."""

import signal
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from consumers.writer.settings import Failpoint
from ledger.core.binding import DestinationBinding
from ledger.events.commit import Policy
from ledger.store.ledger import Ledger
from tests.simulations.faults.campaign import run_campaign
from tests.simulations.faults.checker import Evidence, collect_evidence, find_violations
from tests.simulations.faults.scenario import SCHEMA, Scenario
from tests.simulations.faults.writer_process import DIRECT_POINTS, WAITING, Fault, start_writer
from tests.support.harness.processes import RealProcess
from tests.support.harness.real_writer import TOKEN, RealWriter
from tests.support.ledgers.store import connection_to, expire_lease
from tests.support.servers.sandbox import RunningSandbox
from tests.support.waiting import until_true

RUN = "run"
AFTER_SECOND_WRITE = Fault(Failpoint.AFTER_WRITE_BEFORE_APPEND, 2)
TAKEOVER_POINTS = (Failpoint.AT_TAKEOVER, Failpoint.AFTER_TAKEOVER)
OCCURRENCES = {
    Failpoint.BEFORE_DISPATCH: 3,
    Failpoint.AFTER_GUARD: 7,
    Failpoint.AFTER_WRITE_BEFORE_APPEND: 5,  # The executed delete.
    Failpoint.INSIDE_APPEND: 3,
    Failpoint.AFTER_APPEND: 3,
}


class Site:
    """A committed run, and the writer processes that are started for it."""

    def __init__(self, scenario: Scenario, admin: Any) -> None:
        self.scenario = scenario
        self.real = scenario.real
        self.admin = admin
        self.processes: list[RealProcess] = []

    def start(self, fault: Fault | None = None) -> RealProcess:
        self.processes.append(start_writer(self.real, RUN, fault))
        return self.processes[-1]

    async def kill(self, fault: Fault) -> None:
        assert await self.start(fault).wait_for_exit() == (-signal.SIGKILL, "")

    async def expire_lease(self) -> None:
        await expire_lease(self.admin, await self.real.binding_id())

    async def take_over(self) -> None:
        await self.expire_lease()
        assert await self.start().wait_for_exit() == (0, "run.applied")

    async def check(self) -> Evidence:
        evidence = await collect_evidence(self.scenario)
        assert find_violations(evidence) == []
        return evidence


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token=TOKEN) as running:
        yield running


@pytest.fixture
async def site(
    ledger_dsns: dict[str, str], sandbox: RunningSandbox, binding: DestinationBinding, tmp_path: Path
) -> AsyncIterator[Site]:
    dsn = ledger_dsns["writer"]
    sandbox.store.create_branch(binding.branch)
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger, connection_to(ledger_dsns["admin"]) as admin:
        real = RealWriter(dsn=dsn, ledger=ledger, sandbox=sandbox, branch=binding.branch, root=tmp_path)
        real.changes["settle_seconds"] = 0.05
        site = Site(Scenario(real), admin)
        await site.scenario.commit(RUN, Policy(allow_deletes=True))
        yield site
        for process in site.processes:
            process.clean_up()


@pytest.mark.rules("G3", "G4", "G5", "G6", "G7", "P124")
@pytest.mark.parametrize("point", DIRECT_POINTS)
@pytest.mark.slow
async def test_successor_recovers_after_a_kill(site: Site, point: Failpoint) -> None:
    if point in TAKEOVER_POINTS:
        await site.kill(AFTER_SECOND_WRITE)
        await site.expire_lease()
    await site.kill(Fault(point, OCCURRENCES.get(point, 1)))
    await site.take_over()
    await site.check()
    assert (await site.real.kinds(RUN)).count("operation.unknown") <= 1


@pytest.mark.rules("G2", "G3", "G5", "G7")
@pytest.mark.parametrize(
    "point",
    [
        Failpoint.BEFORE_RUN_STARTED,
        Failpoint.BEFORE_DISPATCH,
        Failpoint.AFTER_WRITE_BEFORE_APPEND,
        Failpoint.BEFORE_TERMINAL,
    ],
)
@pytest.mark.slow
async def test_writer_that_wakes_after_a_takeover_appends_and_sends_nothing(site: Site, point: Failpoint) -> None:
    frozen = site.start(Fault(point, OCCURRENCES.get(point, 1), "suspend"))
    await frozen.wait_until_frozen()
    await site.take_over()
    head, sent = await site.real.head(), len(site.real.sent())

    frozen.send_signal(signal.SIGCONT)

    assert await frozen.wait_for_exit() == (0, "lost")
    assert (await site.real.head(), len(site.real.sent())) == (head, sent)
    await site.check()


@pytest.mark.rules("G3", "G4", "G7", "G8")
@pytest.mark.slow
@pytest.mark.main_scenario
async def test_append_that_commits_after_the_kill_is_not_repeated(site: Site) -> None:
    async def is_append_waiting() -> bool:
        return bool(await site.admin.fetchval("select count(*) from pg_locks where not granted"))

    writer = site.start(replace(AFTER_SECOND_WRITE, action="wait"))
    await writer.expect_message(WAITING)
    async with site.admin.transaction():
        await site.admin.execute("select from ledger.binding where id = $1 for update", await site.real.binding_id())
        writer.proceed()
        await until_true(is_append_waiting)
        writer.send_signal(signal.SIGKILL)
        await writer.wait_for_exit()
    await site.take_over()
    await site.check()


@pytest.mark.rules("G3", "G4", "G5")
@pytest.mark.slow
async def test_sigterm_finishes_the_operation_in_flight_and_leaves_the_run_open(site: Site) -> None:
    writer = site.start(Fault(Failpoint.BEFORE_DISPATCH, 2, "wait"))
    await writer.expect_message(WAITING)
    await writer.deliver_signal(signal.SIGTERM)
    writer.proceed()
    assert await writer.wait_for_exit() == (0, "left_open")
    assert await site.real.outcomes(RUN) == [(0, "applied", 1), (1, "applied", 1)]

    assert await site.start().wait_for_exit() == (0, "run.applied")
    await site.check()


@pytest.mark.slow
async def test_checker_finds_each_sort_of_violation(site: Site) -> None:
    await site.kill(AFTER_SECOND_WRITE)
    await site.take_over()
    true = await site.check()
    first, *others = true.requests

    def edit_events(kind: str, edit: Callable[[Any], Any]) -> Evidence:
        return replace(true, events=[edit(event) if event.kind == kind else event for event in true.events])

    forgeries = [
        ("G1", replace(true, requests=[replace(first, data={"name": {"value": "other"}}), *others])),
        ("G2", replace(true, requests=[replace(first, checked_at=float("inf")), *others])),
        ("G2", replace(true, settle_seconds=1000.0)),
        ("G3", edit_events("run.applied", lambda event: replace(event, body=event.body | {"skipped": 0}))),
        ("G4", replace(true, events=[event for event in true.events if event.kind != "operation.unknown"])),
        ("G5", edit_events("operation.unknown", lambda event: replace(event, kind="operation.failed"))),
        ("G4", replace(true, events=[event for event in true.events if event.kind != "write.observed"])),
        ("G5", edit_events("write.observed", lambda event: replace(event, body=event.body | {"effect": "not_seen"}))),
        ("G6", edit_events("write.observed", lambda event: replace(event, body=event.body | {"node_id": "other"}))),
        ("G6", replace(true, requests=others)),
        ("G7", replace(true, events=[true.events[0], *true.events])),
        ("end state", replace(true, objects=true.objects * 2)),
    ]
    for guarantee, forged in forgeries:
        assert any(violation.startswith(guarantee) for violation in find_violations(forged)), guarantee


@pytest.mark.slow
def test_one_episode_of_the_campaign() -> None:
    assert run_campaign(count=1, seed=1) == 0
