"""Queue the notifications for one receiver, such as a chat channel, and send them with the Apprise library."""

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from threading import Event, Thread
from typing import Literal

import structlog

from ledger.app.settings import NotificationSettings
from ledger.app.worker.notifications.collector import collect_notifications
from ledger.app.worker.notifications.outbox import Notification, Outbox, parse_outbox
from ledger.app.worker.notifications.queue import RecipientQueue
from ledger.app.worker.notifications.recipients import Recipient, create_recipients
from ledger.app.worker.notifications.upgrade import upgrade_outbox
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError
from ledger.store.ledger import Ledger

_log = structlog.get_logger(__name__)

# In seconds.
POLL_INTERVAL = 3
MAX_RETRY_WAIT = 60
SEND_TIMEOUT = 45
LOCK_SECONDS = 60
"""How long a worker has the outbox to itself while it sends a message. It must exceed ``SEND_TIMEOUT``."""


@dataclass(slots=True)
class _Backoff:
    """When to send to a recipient again. The wait doubles after each failure."""

    seconds: float = POLL_INTERVAL
    retry_at: float = 0.0

    def record(self, *, delivered: bool) -> None:
        self.seconds = POLL_INTERVAL if delivered else min(2 * self.seconds, MAX_RETRY_WAIT)
        self.retry_at = 0.0 if delivered else time.monotonic() + self.seconds


class Notifier:
    """Delivers the notifications of one receiver to each of its recipients. Any number of workers may run one.

    Raises:
        ConfigurationError: Apprise is not installed, or the receiver has no valid URL.
    """

    def __init__(self, receiver: NotificationSettings, dashboard_url: str) -> None:
        self._receiver = receiver
        self._dashboard_url = dashboard_url
        self._recipients = create_recipients(receiver)
        self._keys = [recipient.key for recipient in self._recipients]
        self._backoffs = {key: _Backoff() for key in self._keys}
        self._started = datetime.now(UTC)

    async def run_until(self, dsn: str, stop: asyncio.Event) -> None:
        """Deliver until ``stop`` is set."""
        async with await Ledger.open(dsn, application_name="apply-ledger notifications", connections=1) as ledger:
            while not stop.is_set():
                try:
                    await self.collect(ledger)
                    await self.deliver(ledger, stop)
                except ApplyLedgerError as exc:
                    _log.warning("cannot check for notifications", receiver=self._receiver.name, error=str(exc))
                await wait_unless_stopped(stop, POLL_INTERVAL)

    async def collect(self, ledger: Ledger) -> None:
        """Add new messages to the outbox, unless another worker is using it."""
        version, stored, locked = await ledger.workers.read_outbox(self._receiver.name)
        if locked:
            return
        saved = parse_outbox(stored)
        if saved is not None:
            outbox = saved.model_copy(deep=True)
        elif stored:
            outbox = await upgrade_outbox(ledger, stored)
        else:
            outbox = Outbox(since=self._started)
        await collect_notifications(ledger, outbox, self._receiver.subjects)
        outbox.remove_finished(self._keys)  # An address may have been removed from the URL.
        if outbox != saved:
            await ledger.workers.save_outbox(self._receiver.name, version + 1, outbox.model_dump_json())

    async def deliver(self, ledger: Ledger, stop: asyncio.Event) -> bool:
        """Send the outbox, unless another worker is using it. Return False if a recipient has to be tried again."""
        is_complete = True
        for recipient in self._recipients:
            backoff = self._backoffs[recipient.key]
            if time.monotonic() < backoff.retry_at:
                is_complete = False
                continue
            delivered = await self._deliver_to(recipient, ledger, stop)
            backoff.record(delivered=delivered)
            is_complete = is_complete and delivered
        return is_complete

    async def _deliver_to(self, recipient: Recipient, ledger: Ledger, stop: asyncio.Event) -> bool:
        """Send messages in order until one fails, and then perhaps a later one. Return False after a failure."""
        while True:
            result = await self._attempt(recipient, RecipientQueue.get_oldest, ledger, stop)
            if result == "idle":
                return True
            if result == "failed":
                await self._attempt(recipient, RecipientQueue.find_overtaker, ledger, stop)
                return False

    async def _attempt(
        self,
        recipient: Recipient,
        choose: Callable[[RecipientQueue], Notification | None],
        ledger: Ledger,
        stop: asyncio.Event,
    ) -> Literal["idle", "finished", "failed"]:
        """Lock the outbox, send the chosen message, and save the result."""
        name = self._receiver.name
        version, stored, locked = await ledger.workers.read_outbox(name)
        outbox = parse_outbox(stored)
        if locked or outbox is None or stop.is_set():
            return "idle"
        queue = RecipientQueue(outbox, recipient.key)
        message = choose(queue)
        if message is None:
            return "idle"
        # Only one worker can save each version, so saving the unchanged outbox takes the lock.
        has_lock = await ledger.workers.save_outbox(name, version + 1, stored, LOCK_SECONDS)
        if not has_lock:
            return "idle"

        sent = await self._send(recipient, message, stop)
        is_given_up = False
        if sent:
            queue.record_success(message)
        elif not stop.is_set():  # A shutdown says nothing about the message.
            is_given_up = queue.record_failure(message)
        outbox.remove_finished(self._keys)
        await ledger.workers.save_outbox(name, version + 2, outbox.model_dump_json())  # This releases the lock.

        log = _log.bind(receiver=name, recipient=recipient.number)
        if is_given_up:
            log.error("notification given up, because a later one has arrived", title=message.title)
        elif not sent:
            log.warning("notification not delivered, retrying", pending=len(queue.messages))
        return "finished" if sent or is_given_up else "failed"

    async def _send(self, recipient: Recipient, message: Notification, stop: asyncio.Event) -> bool:
        body = f"{message.text}\n{self._dashboard_url}{message.path}"
        sent = Event()

        def notify() -> None:
            if recipient.client.notify(body, message.title, notify_type=message.severity, body_format="text"):
                sent.set()

        # In the shared executor, a hanging receiver would take a thread from the writers and block the exit.
        thread = Thread(target=notify, daemon=True)
        thread.start()
        deadline = time.monotonic() + SEND_TIMEOUT
        while thread.is_alive() and not stop.is_set() and time.monotonic() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        return sent.is_set()
