"""Delivery of notifications through Apprise."""

from __future__ import annotations

import asyncio
import logging
import time
from datetime import UTC, datetime
from threading import Event, Thread
from typing import TYPE_CHECKING

import structlog

from ledger.app.notifications.outbox import Message, Outbox
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.settings.notifications import NotificationSettings
from ledger.store.ledger import Ledger

if TYPE_CHECKING:
    from apprise import Apprise

_log = structlog.get_logger(__name__)

POLL_INTERVAL = 3
MAX_RETRY_WAIT = 60
SEND_TIMEOUT = 45
LOCK_SECONDS = 60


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
        version, stored, locked = await ledger.read_outbox(self._receiver.name)
        if locked:
            return
        outbox = Outbox.model_validate_json(stored) if version else Outbox(since=self._started)
        await outbox.drop_obsolete_requests(ledger)
        outbox.pending += [item async for item in outbox.collect(ledger) if item.subject in self._receiver.subjects]
        if not version or outbox != Outbox.model_validate_json(stored):
            await ledger.save_outbox(self._receiver.name, version + 1, outbox.model_dump_json())

    async def deliver(self, ledger: Ledger, stop: asyncio.Event) -> bool:
        """Send the outbox, unless another worker is using it. Return False if the receiver failed."""
        name = self._receiver.name
        while not stop.is_set():
            version, stored, locked = await ledger.read_outbox(name)
            outbox = Outbox.model_validate_json(stored)
            if locked or not outbox.pending or not await ledger.save_outbox(name, version + 1, stored, LOCK_SECONDS):
                break
            if sent := await self._send(outbox.pending[0], stop):
                del outbox.pending[0]
            await ledger.save_outbox(name, version + 2, outbox.model_dump_json())
            if not sent:
                _log.warning("notification not delivered, retrying", receiver=name, pending=len(outbox.pending))
                return False
        return True

    async def _send(self, message: Message, stop: asyncio.Event) -> bool:
        title = f"{message.subject.replace('_', ' ').capitalize()}: {message.about}"
        body, sent = f"{message.text}\n{self._dashboard_url}{message.path}", Event()
        severity = "failure" if message.subject in ("run_failed", "sync_failing") else "warning"

        def notify() -> None:
            if self._client.notify(body, title, notify_type=severity, body_format="text"):
                sent.set()

        # In the shared executor, a hanging receiver would take a thread from the writers and block the exit.
        thread = Thread(target=notify, daemon=True)
        thread.start()
        deadline = time.monotonic() + SEND_TIMEOUT
        while thread.is_alive() and not stop.is_set() and time.monotonic() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        return sent.is_set()


def create_client(receiver: NotificationSettings) -> Apprise:
    """Return a receiver's client. Raise ``ConfigurationError`` if Apprise is missing or the URL is invalid."""
    try:
        from apprise import Apprise, AppriseAsset
    except ImportError:
        found, next_action = "Apprise is not installed", "run `pip install 'apply-ledger[notifications]'`"
    else:
        logging.getLogger("apprise").propagate = False  # Its messages can quote the URL (G12).
        client = Apprise(asset=AppriseAsset(app_id="apply-ledger", app_desc="apply-ledger", async_mode=False))
        url, origin = receiver.read_url(), receiver.url_file or f"the variable {receiver.url_env}"
        if url and client.add(url) and len(client) == 1:
            return client
        found = f"{origin} does not hold exactly one valid Apprise URL" if url else f"{origin} is unset or empty"
        next_action = "set it to a URL such as slack://TOKEN/channel or jsons://HOST/path"
    raise ConfigurationError(
        f"Cannot send notifications to '{receiver.name}': {found}.",
        checked=f"the receiver '{receiver.name}'",
        expected="a URL that Apprise can send to",
        found=found,
        next_action=next_action,
    )
