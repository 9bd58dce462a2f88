"""Notifications about the plans, runs, conflicts and syncs that need attention.

Each receiver has an outbox in the database, which any worker fills and delivers through Apprise. Messages leave the
installation, so they contain no field values and no responses of a server (G12).
"""

from __future__ import annotations

import asyncio
import hashlib
import json
import logging
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from threading import Event, Thread
from typing import TYPE_CHECKING

import structlog
from pydantic import BaseModel

from ledger.app.settings import NotificationSettings, Subject
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.events.catalog import StoredEvent
from ledger.projections.ownership.fold import FOLDED_KINDS
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow
from ledger.store.syncs import SyncStatus

if TYPE_CHECKING:
    from apprise import Apprise

_log = structlog.get_logger(__name__)

POLL_INTERVAL = 3
MAX_RETRY_WAIT = 60
SEND_TIMEOUT = 45
LOCK_SECONDS = 60

_FAILURES = {"run.failed": "failed", "run.interrupted": "was interrupted", "plan.refused": "was refused"}
_KINDS = FOLDED_KINDS | {*_FAILURES, "approval.requested"}


class Message(BaseModel):
    """One notification. ``path`` is its page in the dashboard."""

    subject: Subject
    about: str
    text: str
    path: str


class Outbox(BaseModel):
    """The unsent messages of a receiver, and the state that prevents duplicates.

    Attributes:
        since: When the receiver was added. Runs that failed earlier are not reported.
        positions: The last event that was considered, by binding.
        conflicts: Digests of the open conflicts, by binding.
        failures: How the last run failed, by binding and source.
        outages: The last success of each failing sync.
    """

    since: datetime
    pending: list[Message] = []
    positions: dict[int, int] = {}
    conflicts: dict[int, set[str]] = {}
    failures: dict[str, str] = {}
    outages: dict[str, datetime | None] = {}

    async def collect(self, ledger: Ledger) -> list[Message]:
        """Return a message for each problem that is new since the last call."""
        messages = []
        for row in await ledger.list_bindings():
            start = self.positions.get(row.id, 0)
            messages += await self._check_runs(ledger, row)
            end = self.positions.get(row.id, 0)
            if end > start:
                messages += await _list_approval_requests(ledger, row, start, end)
                messages += await self._check_conflicts(ledger, row)
        messages += self._check_syncs(await ledger.list_syncs())
        return messages

    async def drop_obsolete_requests(self, ledger: Ledger) -> None:
        """Remove the unsent approval requests of plans that are no longer waiting."""
        if not any(message.subject == "approval_needed" for message in self.pending):
            return
        waiting = set()  # A message names its run only in its path.
        for row in await ledger.list_bindings():
            requests = await _list_approval_requests(ledger, row, 0, row.head_position)
            waiting.update(message.path for message in requests)
        self.pending = [item for item in self.pending if item.subject != "approval_needed" or item.path in waiting]

    async def _check_runs(self, ledger: Ledger, row: BindingRow) -> list[Message]:
        """Read a binding's new events, and report the runs that failed."""
        messages: list[Message] = []
        while True:
            events = await ledger.list_events_of_kinds(row.id, self.positions.get(row.id, 0), row.head_position, _KINDS)
            if not events:
                return messages
            for event in events:
                if event.recorded_at < self.since:
                    continue
                if failure := await self._check_run(ledger, row, event):
                    messages.append(failure)
            self.positions[row.id] = events[-1].position

    async def _check_run(self, ledger: Ledger, row: BindingRow, event: StoredEvent) -> Message | None:
        """Report a failed run, unless the previous run of its source failed in the same way."""
        commit = await ledger.get_run_commit(row.id, event.run_id) if event.run_id else None
        if commit is None:
            return None
        key = f"{row.id}/{commit.source}"
        if event.kind in ("run.applied", "approval.requested"):
            self.failures.pop(key, None)
        if event.kind not in _FAILURES:
            return None
        body, failure = json.loads(event.body), _FAILURES[event.kind]
        if codes := {finding["code"] for finding in body.get("findings", ())}:
            failure += f" with {', '.join(sorted(codes))}"
        elif operation := body.get("failed_operation"):
            failure += f" at operation {operation}"
        if self.failures.get(key) == failure:
            return None
        self.failures[key] = failure
        text, path = f"Run {event.run_id} on {row.binding} {failure}.", f"/bindings/{row.id}/runs/{event.run_id}"
        return Message(subject="run_failed", about=commit.source, text=text, path=path)

    async def _check_conflicts(self, ledger: Ledger, row: BindingRow) -> list[Message]:
        """Report all new conflicts of a destination in one message."""
        ownership, current = await ledger.read_conflicts(row.id), {}
        for node_id, owned in ownership.objects.items():
            for conflict in owned.iter_conflicts():
                if conflict.get_status(owned.kind, ownership.precedence) == "open":
                    text = f"{conflict.source} disagrees with {conflict.owner} on {owned.kind}.{conflict.field}"
                    current[hashlib.sha256(f"{node_id} {text}".encode()).hexdigest()[:16]] = text
        new = Counter(text for digest, text in current.items() if digest not in self.conflicts.get(row.id, ()))
        self.conflicts[row.id] = set(current)
        if not new:
            return []
        lines = [f"{new.total()} new, {len(current)} open.", *(f"{text} ({n})" for text, n in new.most_common(5))]
        return [Message(subject="new_conflict", about=str(row.binding), text="\n".join(lines), path="/conflicts")]

    def _check_syncs(self, syncs: Sequence[SyncStatus]) -> Iterator[Message]:
        """Report a failing sync once, and again only after it has succeeded."""
        for sync in syncs:
            if sync.state in ("in_sync", "conflicts"):  # A source can recover without a run.
                self.failures.pop(f"{sync.binding_id}/{sync.source}", None)
            key = f"{sync.name} to {sync.url} [{sync.branch}]" if sync.url else sync.name
            is_active = sync.served or (sync.last_check is not None and sync.last_check >= self.since)
            if is_active and sync.state == "failing" and (key, sync.last_success) not in self.outages.items():
                self.outages[key] = sync.last_success
                last = f"{sync.last_success:%Y-%m-%d %H:%M %Z}" if sync.last_success else "never"
                text = f"The sync {key} is failing. Last success: {last}."
                yield Message(subject="sync_failing", about=sync.name, text=text, path="/")


async def _list_approval_requests(ledger: Ledger, row: BindingRow, start: int, end: int) -> list[Message]:
    """Report the waiting plans whose approval was requested after position ``start``, up to ``end``."""
    messages = []
    for approval in await ledger.list_pending_approvals(row.id):
        if approval.state == "waiting" and start < approval.requested_position <= end:
            reasons = "; ".join(approval.request.reasons)
            message = Message(
                subject="approval_needed",
                about=approval.request.source,
                text=f"Run {approval.run_id} on {row.binding} is waiting for approval: {reasons}.",
                path=f"/bindings/{row.id}/runs/{approval.run_id}/review",
            )
            messages.append(message)
    return messages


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
        messages = await outbox.collect(ledger)
        outbox.pending += [message for message in messages if message.subject in self._receiver.subjects]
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
        next_action=next_action,
    )
