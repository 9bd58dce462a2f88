"""Automatic checkpoints.

A failure to publish is logged, reported by ``/readyz`` and retried. It never blocks the writers.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

import structlog

from ledger.audit.checkpoint import count_unsigned_events, publish_checkpoint
from ledger.audit.keys import KeyFolder
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow

POLL_SECONDS = 5.0

_log = structlog.get_logger(__name__)


@dataclass
class CheckpointScheduler:
    """Publishes a checkpoint of each binding when one is due.

    Attributes:
        keys: The signing keys. They are read for each checkpoint, so they can be rotated without a restart.
        folder: Where the checkpoint files are saved.
        events: Publish after this many new events. None disables the limit.
        seconds: Publish when the last checkpoint is this old and there are new events. None disables the limit.

    Raises:
        ConfigurationError: There is no usable signing key.
    """

    keys: KeyFolder
    folder: Path
    events: int | None = None
    seconds: float | None = None
    _problems: dict[int, str] = field(default_factory=dict, init=False)

    def __post_init__(self) -> None:
        self.keys.load_private_keys()  # Report a missing key at startup instead of at the first checkpoint.

    @property
    def problem(self) -> str:
        """Why the last attempts failed, or an empty string if they succeeded."""
        return " ".join(self._problems.values())

    async def run(self, ledger: Ledger, stop: asyncio.Event) -> None:
        """Publish due checkpoints until ``stop`` is set."""
        while not stop.is_set():
            await self.publish_due(ledger)
            await wait_unless_stopped(stop, POLL_SECONDS)

    async def publish_due(self, ledger: Ledger) -> None:
        """Publish the checkpoints that are due now."""
        for row in await ledger.list_bindings():
            try:
                if await self._is_due(ledger, row):
                    await self._publish(ledger, row)
            except ApplyLedgerError as exc:
                if exc.message != self._problems.get(row.id):
                    _log.error("could not publish a checkpoint", url=row.url, branch=row.branch, error=str(exc))
                self._problems[row.id] = exc.message
            else:
                self._problems.pop(row.id, None)

    async def _is_due(self, ledger: Ledger, row: BindingRow) -> bool:
        last_event = await ledger.get_last_checkpoint_event(row.id)
        unsigned = count_unsigned_events(row, last_event)
        if unsigned == 0:
            return False
        if self.events is not None and unsigned >= self.events:
            return True
        if self.seconds is None:
            return False
        since = await ledger.get_recorded_at(row.id, 1) if last_event is None else last_event.recorded_at
        return since is not None and (datetime.now(UTC) - since).total_seconds() >= self.seconds

    async def _publish(self, ledger: Ledger, row: BindingRow) -> None:
        published = await publish_checkpoint(ledger, row, self.keys, self.folder)
        position, file = published.checkpoint.position, str(published.path)
        _log.info("published a checkpoint", url=row.url, branch=row.branch, position=position, file=file)
