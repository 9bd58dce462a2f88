"""A process that submits commit, stop and resume commands until it is killed."""

from __future__ import annotations

import asyncio
import random
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path

import structlog

from ledger.core.binding import DestinationBinding
from ledger.events.commit import PlanCommit, Policy
from ledger.store.errors import CommandRefusedError, LedgerUnavailableError, StoreError
from ledger.store.inbox import Receipt
from ledger.store.ledger import Ledger
from tests.resilience.faults.campaign.script import ScheduledAction
from tests.resilience.faults.campaign.trail import Trail

_OPEN_AGAIN_AFTER = 0.1
_EXPECTED_ERRORS = (
    CommandRefusedError,
    CommandRefusedError,
    CommandRefusedError,
    CommandRefusedError,
    CommandRefusedError,
)
"""The expected errors for a badly timed command."""


@dataclass(frozen=True)
class OperatorTask:
    """The operator's schedule. ``seed`` determines the policies of its resume commands."""

    dsn: str
    url: str
    branches: tuple[str, ...]
    commits: tuple[tuple[int, PlanCommit], ...]
    commands: tuple[ScheduledAction, ...]
    trail: Path
    log: Path
    seed: str


def run(task: OperatorTask, _connection: Connection) -> None:
    """Submit commands until the process is killed."""
    sys.stderr = task.log.open("a", buffering=1, encoding="utf-8")
    structlog.configure(logger_factory=structlog.PrintLoggerFactory(sys.stderr))
    asyncio.run(_work(task))


async def _work(task: OperatorTask) -> None:
    trail, rng, started_at = Trail(task.trail), random.Random(task.seed), time.monotonic()
    trail.step("started")
    ledger = await _open(task.dsn)
    for command in _iter_commands(task, rng):
        await asyncio.sleep(max(0.0, started_at + command.at - time.monotonic()))
        place, commit = task.commits[command.number]
        branch = task.branches[place]
        policy = Policy(on_unknown="converge", allow_stale=rng.random() < 0.8, allow_deletes=True)
        trail.step(command.what, branch, run_id=commit.run_id)
        try:
            binding = DestinationBinding(url=task.url, branch=branch)
            receipt = await submit(ledger, binding, command.what, commit, policy)
        except LedgerUnavailableError as refusal:
            trail.step("refused", branch, error=type(refusal).__name__)
        except StoreError as wrong:
            trail.step("wrong", branch, error=f"{type(wrong).__name__}: {wrong}")
        else:
            trail.step("receipt", branch, run_id=commit.run_id, what=command.what, inbox_id=receipt.inbox_id)


async def _open(dsn: str) -> Ledger:
    """Open the ledger as soon as it accepts connections."""
    while True:
        try:
            return await Ledger.open(dsn, retry_for=1.0)
        except LedgerUnavailableError:
            await asyncio.sleep(_OPEN_AGAIN_AFTER)


def _iter_commands(task: OperatorTask, rng: random.Random) -> Iterator[ScheduledAction]:
    """Yield the scheduled commands, then random resume commands indefinitely."""
    yield from task.commands
    at = task.commands[-1].at
    while True:
        at += rng.uniform(0.05, 0.25)
        yield ScheduledAction(at, "resume", rng.randrange(len(task.commits)))


async def submit(ledger: Ledger, binding: DestinationBinding, what: str, commit: PlanCommit, policy: Policy) -> Receipt:
    """Submit one command. A ``StoreError`` means that it was refused or that its result is unknown."""
    binding_id = await ledger.register_binding(binding)
    if what == "commit":
        later = commit.model_copy(update={"committed_at": f"2026-11-29T18:05:00.{time.time_ns() % 10**6:06d}+00:00"})
        return await ledger.submit_commit(binding_id, later)
    if what == "stop":
        return await ledger.submit_stop(binding_id, run_id=commit.run_id, by="operator", reason="campaign")
    return await ledger.submit_resume(binding_id, run_id=commit.run_id, by="operator", reason="campaign", policy=policy)
