"""Two workers on one branch, with a request that is still in flight when the next attempt is due.

A relay holds the request until the next mutation arrives, so that the server processes both at once, or until the
request has timed out. A worker that skips the settle period therefore duplicates its write, and one that waits never
overlaps its first attempt.
"""

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from typing import Literal

from ledger.plan.model import PlannedOperation
from tests.real_servers.live.worker_process import WorkerConfig, run
from tests.real_servers.live.writing import LiveWriter, create
from tests.support.harness.processes import RealProcess
from tests.support.ledgers.store import connection_to
from tests.support.plans.operations import many, update
from tests.support.proxies.http import HttpFault, HttpProxy, http_proxy
from tests.support.servers.live_infrahub import LiveBranch
from tests.support.waiting import until

WorkerFault = Literal["late", "frozen", "killed"]
"""What happens to the worker whose request is held.

``late``: it times out and retries on resume. ``frozen``: it is stopped until the other worker has taken over.
``killed``: it receives SIGKILL.
"""

TIMEOUTS = {"request_timeout": 12.0, "lease_ttl": 60.0, "settle_seconds": 30.0, "poll_interval": 0.1}
HOLD_SECONDS: dict[WorkerFault, float] = {"late": 15.0, "frozen": 3.5, "killed": 3.5}
"""Longer than the time to a retry without the settle period, and short enough for a busy server to finish within it."""
_EXPIRE_LEASE = """update ledger.binding set lease_expires_at = clock_timestamp()
where branch = $1 and lease_owner is not null"""
_TAG_SETS = (("red", "blue"), ("green", "amber"))


def create_named_tags(branch: LiveBranch, *names: str) -> dict[str, str]:
    """Create tags and return their ids by name."""
    return {name: create(branch, "BuiltinTag", name={"value": name}) for name in names}


class Worker:
    """One process that serves the lane."""

    def __init__(self, config: WorkerConfig) -> None:
        self.process = RealProcess(run, config)
        self._started_runs: list[str] = []

    def has_started(self, run_id: str) -> bool:
        """Return whether the worker has started or resumed a run."""
        while self.process.connection.poll():
            self._started_runs.append(self.process.connection.recv())
        return run_id in self._started_runs

    async def end(self) -> None:
        """Stop the worker and assert that it exits cleanly."""
        self.process.send_signal(signal.SIGTERM)
        assert (await self.process.wait_for_exit())[0] == 0


@dataclass
class Lane:
    """A branch with its own relay, two workers and a site that they update.

    The lease is long enough to survive a busy machine, so the test expires it explicitly after injecting a fault.
    """

    writer: LiveWriter
    admin_dsn: str
    relay: HttpProxy
    config: WorkerConfig
    site: str
    tags: dict[str, str]
    workers: list[Worker] = field(default_factory=list)
    applied: dict[int, Worker] = field(default_factory=dict)
    """The worker of each epoch under which an operation was applied."""

    async def start_workers(self) -> None:
        """Start workers until two are running."""
        while len(self.workers) < 2:
            self.workers.append(await asyncio.to_thread(Worker, self.config))

    async def overlap(self, turn: int, fault: WorkerFault, *, hold_seconds: float | None = None) -> list[str]:
        """Apply an update whose first attempt is held back, and return any problems found afterwards."""
        run_id, names = f"turn-{turn}", _TAG_SETS[turn % 2]
        self.relay.max_in_flight = 0
        self.relay.faults.append(
            HttpFault("hold for next", HOLD_SECONDS[fault] if hold_seconds is None else hold_seconds)
        )
        await self.writer.commit(run_id, [self._build_tag_update(names, run_id)], position=await self.writer.head())
        await until(lambda: self.relay.max_in_flight > 0)
        (holder,) = (worker for worker in self.workers if worker.has_started(run_id))
        successor = holder
        if fault != "late":
            (successor,) = (worker for worker in self.workers if worker is not holder)
            await self._inject_fault(holder, fault)
        endings = await self.writer.wait_for_run(run_id, resume=fault == "late")
        assert endings == ["run.interrupted", "run.applied"], "the request was not late"
        if fault == "frozen":
            holder.process.send_signal(signal.SIGCONT)
        await until(lambda: self.relay.in_flight == 0)
        await self._assert_attempts(run_id, fault, successor)
        await self.start_workers()
        return self._find_problems(run_id, names)

    async def end(self) -> None:
        """Stop the workers and assert that none appended an event after being fenced.

        One worker may have applied every turn, because either can claim the next run. Each takeover is checked by
        ``_assert_attempts``.
        """
        for worker in self.workers:
            await worker.end()
        epochs = [event.writer_epoch for event in await self.writer.events() if event.writer_epoch is not None]
        assert epochs == sorted(epochs), "a fenced worker appended an event"

    def _build_tag_update(self, names: tuple[str, ...], description: str) -> PlannedOperation:
        """Build an update that replaces the site's tags."""
        tags = many("tags", "BuiltinTag", *({"name": name} for name in names))
        payload = {"name": "s", "description": description}
        return update("LocationSite", {"name": "s"}, payload, tags, destination_id=self.site)

    async def _inject_fault(self, holder: Worker, fault: WorkerFault) -> None:
        if fault == "frozen":
            holder.process.send_signal(signal.SIGSTOP)
            await holder.process.wait_until_frozen()
        else:
            holder.process.send_signal(signal.SIGKILL)
            assert (await holder.process.wait_for_exit())[0] == -signal.SIGKILL
            holder.process.clean_up()
            self.workers.remove(holder)
        async with connection_to(self.admin_dsn) as connection:
            await connection.execute(_EXPIRE_LEASE, self.writer.branch)

    async def _assert_attempts(self, run_id: str, fault: WorkerFault, successor: Worker) -> None:
        """Assert that the first attempt is unknown and that the successor applied the second."""
        assert await self.writer.outcomes(run_id) == [(0, "unknown", 1), (0, "applied", 2)]
        assert successor.has_started(run_id)
        epochs = {event.kind: event.writer_epoch for event in await self.writer.events(run_id)}
        first, unknown, applied = (epochs[kind] for kind in ("run.started", "operation.unknown", "operation.applied"))
        assert first is not None
        assert applied is not None
        if fault == "late":  # A worker releases its lease when it is idle, so the resume may begin another epoch.
            assert first == unknown
            assert applied == epochs["run.resumed"]
            assert applied >= first
            return
        assert unknown == applied
        assert applied > first
        assert self.applied.setdefault(applied, successor) is successor

    def _find_problems(self, run_id: str, names: tuple[str, ...]) -> list[str]:
        expected = {"description": run_id, "tags": sorted(self.tags[name] for name in names), "count": len(names)}
        actual = self.writer.site(self.site)
        problems = [] if actual == expected else [f"corrupted: expected {expected}, found {actual}"]
        if self.relay.max_in_flight > 1:
            problems.append("two attempts at one object overlapped")
        return problems


@asynccontextmanager
async def open_lane(first: LiveWriter, admin_dsn: str, **times: float) -> AsyncIterator[Lane]:
    """Yield a new lane with two polling workers.

    ``admin_dsn`` connects as the ledger's owner, and ``times`` overrides the workers' timeouts.
    """
    branch = first.live.infrahub.new_branch("lane")
    async with http_proxy(branch.url) as relay:
        root, changes = first.root / branch.name, TIMEOUTS | times | {"separate": True}  # Each has an address.
        writer = replace(first, url=relay.url, branch=branch.name, live=branch, root=root, changes=changes)
        config = WorkerConfig(first.dsn, relay.url, branch.name, first.token, str(root), changes)
        tags = create_named_tags(branch, *(name for names in _TAG_SETS for name in names))
        site = create(branch, "LocationSite", name={"value": "s"})
        running = Lane(writer, admin_dsn, relay, config, site, tags)
        try:
            await running.start_workers()
            yield running
        finally:
            for worker in running.workers:
                worker.process.clean_up()
    branch.discard()
