"""Periodic checkpoints of the bindings that this process writes.

A failure to publish is logged, reported by ``/readyz`` and retried. It never blocks the writers.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

import structlog

from ledger.audit.checkpoints.note_files import publish_and_save
from ledger.audit.checkpoints.published import count_uncovered_events
from ledger.audit.checkpoints.signed_note import SigningKey, VerifyingKey
from ledger.core.binding import DestinationBinding
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class CheckpointPolicy:
    """When and how to publish checkpoints.

    Attributes:
        events: Publish after this many new events. None disables the limit.
        seconds: Publish when the last checkpoint is this old and there are new events. None disables the limit.
        keys: Loads the signing keys. It is called for each checkpoint, so keys can be rotated without a restart.
        folder: The directory of signed notes. A new checkpoint must extend the latest one there.
        poll_interval: Seconds between checks.
        known: Loads additional trusted public keys, such as retired ones.
    """

    events: int | None
    seconds: float | None
    keys: Callable[[], Sequence[SigningKey]]
    folder: Path
    poll_interval: float = 5.0
    known: Callable[[], Sequence[VerifyingKey]] = tuple


@dataclass
class CheckpointScheduler:
    """Publishes checkpoints when they are due.

    Attributes:
        policy: When and how to publish.
        held: Returns the bindings whose lease this process holds.
        problem: Why the last attempt failed, or "" if it succeeded.
    """

    policy: CheckpointPolicy
    held: Callable[[], Collection[DestinationBinding]]
    problem: str = ""

    async def run_until(self, ledger: Ledger, stop: asyncio.Event) -> None:
        """Publish due checkpoints until ``stop`` is set.

        Raises:
            StoreError: The ledger is unavailable or denies access.
        """
        while not stop.is_set():
            for binding in sorted(self.held(), key=str):
                row = await ledger.get_binding(binding)
                if row is not None and await self.is_due(ledger, row):
                    await self._publish(ledger, row)
            await wait_unless_stopped(stop, self.policy.poll_interval)

    async def is_due(self, ledger: Ledger, row: BindingRow) -> bool:
        """Return whether the binding needs a new checkpoint."""
        last = await ledger.get_last_checkpoint(row.id)
        uncovered = count_uncovered_events(row.head_position, last)
        if uncovered == 0:
            return False
        if self.policy.events is not None and uncovered >= self.policy.events:
            return True
        covered_at = await ledger.get_recorded_at(row.id, 1) if last is None else last.recorded_at
        age = 0.0 if covered_at is None else (datetime.now(UTC) - covered_at).total_seconds()
        return self.policy.seconds is not None and age >= self.policy.seconds

    async def _publish(self, ledger: Ledger, row: BindingRow) -> None:
        try:
            policy = self.policy
            checkpoint, path = await publish_and_save(ledger, row, policy.keys(), policy.folder, known=policy.known())
        except ApplyLedgerError as exc:
            problem = f"{exc.code}: {exc.checked}: {exc.found}"
            if problem != self.problem:
                _log.error("could not publish a checkpoint", url=row.url, branch=row.branch, error=str(exc))
            self.problem = problem
            return
        self.problem = ""
        _log.info(
            "published a checkpoint", url=row.url, branch=row.branch, position=checkpoint.position, file=str(path)
        )
