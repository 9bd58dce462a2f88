"""Publishing of every event at least once, in order for each binding (G8, G10).

One relay at a time holds a binding's claim, which has an epoch. The cursor advances under that epoch after the brokers
have acknowledged a batch. A relay that wakes from a freeze can publish duplicates, but cannot move the cursor, so no
event is skipped. If the topic is re-created, the cursor returns to the first event.
"""

from __future__ import annotations

import asyncio
import time
import uuid
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Protocol

import structlog

from consumers.relay.errors import EventsNotSentError, RelayDivergedError
from consumers.relay.settings import RelaySettings
from ledger.core.cancellation import wait_unless_stopped
from ledger.events.catalog import StoredEvent
from ledger.store.errors import FencedError, IntegrityError, LeaseHeldError, LedgerUnavailableError, StoreError
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow
from ledger.store.relay import RelayClaim

_log = structlog.get_logger(__name__)

_TRANSIENT_ERRORS = (LedgerUnavailableError, EventsNotSentError)
"""Errors after which the relay waits and continues from its cursor."""

_ALARM_BACKOFF = 30
"""Multiplier of the retry delay for a binding that needs an operator's attention."""


class EventSink(Protocol):
    """The interface of :class:`consumers.relay.sender.EventSender`."""

    async def get_topic_id(self) -> str: ...  # noqa: D102

    async def send(self, events: Sequence[StoredEvent]) -> None: ...  # noqa: D102 - see the class


BatchObserver = Callable[[str, str, int, int], None]
"""Receives the URL, branch, event count and last position of each published batch."""


class Relay:
    """Publishes the events of all bindings. Several relays can run at the same time."""

    def __init__(
        self, settings: RelaySettings, ledger: Ledger, sink: EventSink, *, on_batch: BatchObserver | None = None
    ) -> None:
        self._settings = settings
        self._ledger = ledger
        self._sink = sink
        self._on_batch = on_batch or (lambda *_: None)
        self._problems: dict[int, str] = {}

    @property
    def problem(self) -> str:
        """The reason why a binding is not being relayed, or "" if all are."""
        return next(iter(self._problems.values()), "")

    async def run_until(self, stop: asyncio.Event) -> None:
        """Relay existing and new bindings until ``stop`` is set. A diverged binding does not block the others.

        Raises:
            StoreError: The ledger is misconfigured.
        """
        tasks: dict[int, asyncio.Task[None]] = {}
        try:
            while not stop.is_set():
                with suppress(*_TRANSIENT_ERRORS):
                    for row in await self._ledger.list_bindings():
                        if row.id not in tasks:
                            name = f"relay of {row.binding}"
                            tasks[row.id] = asyncio.create_task(self._relay_binding(row, stop), name=name)
                for task in tasks.values():
                    if task.done():
                        task.result()
                await wait_unless_stopped(stop, max(1.0, self._settings.poll_interval))
            await asyncio.gather(*tasks.values())
        finally:
            for task in tasks.values():
                task.cancel()
            await asyncio.gather(*tasks.values(), return_exceptions=True)

    async def _relay_binding(self, row: BindingRow, stop: asyncio.Event) -> None:
        owner = uuid.uuid4().hex
        while not stop.is_set():
            try:
                claim = await self._ledger.claim_relay(
                    row.id, self._settings.topic, owner=owner, ttl=self._settings.claim_ttl
                )
            except LeaseHeldError:
                await wait_unless_stopped(stop, max(1.0, self._settings.poll_interval))
                continue
            except _TRANSIENT_ERRORS as exc:
                self._report_problem(row, exc)
                await wait_unless_stopped(stop, self._settings.retry_wait)
                continue
            try:
                await self._relay_claimed(claim, row, stop)
            except FencedError as exc:
                _log.warning("another relay has taken over", binding=str(row.binding), error=str(exc))
            except _TRANSIENT_ERRORS as exc:
                self._report_problem(row, exc)
                await wait_unless_stopped(stop, self._settings.retry_wait)
            except (RelayDivergedError, IntegrityError) as exc:
                self._report_problem(row, exc)
                await wait_unless_stopped(stop, self._settings.retry_wait * _ALARM_BACKOFF)
            finally:
                await self._release(claim)
            # Use a new owner, because an abandoned call under the old one may still be running.
            owner = uuid.uuid4().hex

    async def _relay_claimed(self, claim: RelayClaim, row: BindingRow, stop: asyncio.Event) -> None:
        settings = self._settings
        position, head = claim.position, claim.hash
        topic_id, renew_at = "", 0.0
        while not stop.is_set():
            events = await self._read_batch(claim.binding_id, position)
            if not events and time.monotonic() < renew_at:
                await wait_unless_stopped(stop, settings.poll_interval)
                continue
            if (current_id := await self._sink.get_topic_id()) not in ("", topic_id):
                topic_id, previous = current_id, position
                position, head = await self._ledger.set_relay_topic(claim, topic_id)
                if position < previous:
                    _log.warning("topic re-created, publishing all events again", binding=str(row.binding))
                    continue
            if events:
                _require_same_log(row, events[0], position, head)
                await self._sink.send(events)
                position, head = events[-1].position, events[-1].hash
            await self._ledger.advance_relay(claim, position=position, hash_=head, ttl=settings.claim_ttl)
            renew_at = time.monotonic() + settings.claim_ttl / 3
            self._problems.pop(row.id, None)
            self._on_batch(row.url, row.branch, len(events), position)

    def _report_problem(self, row: BindingRow, error: Exception) -> None:
        """Expose the error to health checks, and log it unless it is a repeat."""
        if self._problems.get(row.id) != str(error):
            if isinstance(error, _TRANSIENT_ERRORS):
                _log.warning("relay paused", binding=str(row.binding), error=str(error))
            else:
                _log.error("relay paused", binding=str(row.binding), error=str(error))
        self._problems[row.id] = str(error)

    async def _read_batch(self, binding_id: int, position: int) -> list[StoredEvent]:
        last = position + self._settings.batch_events
        return [event async for event in self._ledger.iter_events(binding_id, after=position, until=last)]

    async def _release(self, claim: RelayClaim) -> None:
        """Release the claim, so that the next relay does not have to wait for it to expire."""
        try:
            await self._ledger.release_relay(claim)
        except StoreError as exc:
            _log.warning("could not release the relay claim, leaving it to expire", error=str(exc))


def _require_same_log(row: BindingRow, event: StoredEvent, position: int, head: bytes) -> None:
    if (event.position, event.prev_hash) == (position + 1, head):
        return
    raise RelayDivergedError(
        f"The log of {row.binding} does not continue from the last published event, {position}.",
        checked=f"the log of {row.binding} after position {position}",
        expected=f"event {position + 1} with previous hash {head.hex()}",
        found=f"event {event.position} with previous hash {event.prev_hash.hex()}",
        next_action="compare `apply-ledger verify` with `apply-ledger verify --from-kafka`",
    )
