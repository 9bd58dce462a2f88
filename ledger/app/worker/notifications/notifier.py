"""Queue the notifications for one receiver, such as a chat channel, and send them with the Apprise library."""

from __future__ import annotations

import asyncio
import json
import logging
import time
from datetime import UTC, datetime
from threading import Event, Thread
from typing import TYPE_CHECKING

import structlog

from ledger.app.settings import NotificationSettings
from ledger.app.worker.notifications.collector import collect_notifications
from ledger.app.worker.notifications.outbox import Notification, Outbox
from ledger.app.worker.notifications.upgrade import upgrade_outbox
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.store.ledger import Ledger

if TYPE_CHECKING:
    from apprise import Apprise

_log = structlog.get_logger(__name__)

# In seconds.
POLL_INTERVAL = 3
MAX_RETRY_WAIT = 60
SEND_TIMEOUT = 45
LOCK_SECONDS = 60
"""How long a worker has the outbox to itself while it sends a message. It must exceed ``SEND_TIMEOUT``."""


class Notifier:
    """Delivers the notifications of one receiver in order and at least once. Any number of workers may run one.

    Raises:
        ConfigurationError: Apprise is not installed, or the receiver has no valid URL.
    """

    def __init__(self, receiver: NotificationSettings, dashboard_url: str) -> None:
        self._receiver = receiver
        self._dashboard_url = dashboard_url
        self._client = create_client(receiver)
        self._started = datetime.now(UTC)

    async def run_until(self, dsn: str, stop: asyncio.Event) -> None:
        """Deliver until ``stop`` is set, with exponential backoff after a failure."""
        retry_wait, retry_at = POLL_INTERVAL, 0.0
        async with await Ledger.open(dsn, application_name="apply-ledger notifications", connections=1) as ledger:
            while not stop.is_set():
                try:
                    await self.collect(ledger)
                    if time.monotonic() >= retry_at:
                        delivered = await self.deliver(ledger, stop)
                        retry_wait = POLL_INTERVAL if delivered else min(2 * retry_wait, MAX_RETRY_WAIT)
                        retry_at = time.monotonic() + retry_wait
                except ApplyLedgerError as exc:
                    _log.warning("cannot check for notifications", receiver=self._receiver.name, error=str(exc))
                await wait_unless_stopped(stop, POLL_INTERVAL)

    async def collect(self, ledger: Ledger) -> None:
        """Add new messages to the outbox, unless another worker is using it."""
        version, stored, locked = await ledger.workers.read_outbox(self._receiver.name)
        if locked:
            return
        saved = _parse_outbox(stored)
        if saved is not None:
            outbox = saved.model_copy(deep=True)
        elif stored:
            outbox = await upgrade_outbox(ledger, stored)
        else:
            outbox = Outbox(since=self._started)
        await collect_notifications(ledger, outbox, self._receiver.subjects)
        if outbox != saved:
            await ledger.workers.save_outbox(self._receiver.name, version + 1, outbox.model_dump_json())

    async def deliver(self, ledger: Ledger, stop: asyncio.Event) -> bool:
        """Send the outbox, unless another worker is using it. Return False if the receiver failed."""
        name = self._receiver.name
        while not stop.is_set():
            version, stored, locked = await ledger.workers.read_outbox(name)
            outbox = _parse_outbox(stored)
            if locked or outbox is None or not outbox.pending:
                break
            # Only one worker can save each version, so saving the unchanged outbox takes the lock.
            has_lock = await ledger.workers.save_outbox(name, version + 1, stored, LOCK_SECONDS)
            if not has_lock:
                break
            sent = await self._send(outbox.pending[0], stop)
            if sent:
                del outbox.pending[0]
            await ledger.workers.save_outbox(name, version + 2, outbox.model_dump_json())  # This releases the lock.
            if not sent:
                _log.warning("notification not delivered, retrying", receiver=name, pending=len(outbox.pending))
                return False
        return True

    async def _send(self, message: Notification, stop: asyncio.Event) -> bool:
        body = f"{message.text}\n{self._dashboard_url}{message.path}"
        sent = Event()

        def notify() -> None:
            if self._client.notify(body, message.title, notify_type=message.severity, body_format="text"):
                sent.set()

        # In the shared executor, a hanging receiver would take a thread from the writers and block the exit.
        thread = Thread(target=notify, daemon=True)
        thread.start()
        deadline = time.monotonic() + SEND_TIMEOUT
        while thread.is_alive() and not stop.is_set() and time.monotonic() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        return sent.is_set()


def _parse_outbox(document: str) -> Outbox | None:
    """Return a stored outbox, or None if :meth:`Notifier.collect` has yet to create it or to upgrade it."""
    fields = json.loads(document or "{}")
    return Outbox.model_validate(fields) if "format" in fields else None


def create_client(receiver: NotificationSettings) -> Apprise:
    """Return a receiver's client. Raise ``ConfigurationError`` if Apprise is missing or the URL is invalid."""
    try:
        from apprise import Apprise, AppriseAsset
    except ImportError:
        raise ConfigurationError(
            f"Cannot send notifications to '{receiver.name}': Apprise is not installed.",
            next_action="install apply-ledger[notifications] from your checkout, as docs/how-to/install.md shows",
        ) from None
    logging.getLogger("apprise").propagate = False  # Its messages can quote the URL (G12).
    client = Apprise(asset=AppriseAsset(app_id="apply-ledger", app_desc="apply-ledger", async_mode=False))
    url = receiver.read_url()
    if url and client.add(url) and len(client) == 1:
        return client
    origin = receiver.url_file or f"the variable {receiver.url_env}"
    problem = "does not hold exactly one valid Apprise URL" if url else "is unset or empty"
    raise ConfigurationError(
        f"Cannot send notifications to '{receiver.name}': {origin} {problem}.",
        next_action="set it to a URL such as slack://TOKEN/channel or jsons://HOST/path",
    )
