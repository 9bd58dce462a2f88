"""Notifications about the plans, runs, conflicts and syncs that need attention."""

from __future__ import annotations

import asyncio
import hashlib
import json
import logging
import re
import time
from collections import Counter
from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from datetime import UTC, datetime, timedelta
from threading import Event, Thread
from typing import TYPE_CHECKING, Literal, assert_never

import structlog
from pydantic import BaseModel

from ledger.app.settings import NotificationSettings, Subject
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.core.text import format_count
from ledger.database.log import BindingRow
from ledger.events.catalog import EVENT_KINDS, EventKind, StoredEvent
from ledger.events.run_state import RUN_STATES, RunState
from ledger.lifecycle.approvals import Approval
from ledger.lifecycle.run import Run
from ledger.plan.errors import OwnershipConflictError
from ledger.projections.claims import OWNERSHIP_KINDS
from ledger.store.ledger import Ledger
from ledger.store.syncs import SyncStatus

if TYPE_CHECKING:
    from apprise import Apprise

_log = structlog.get_logger(__name__)

# In seconds.
POLL_INTERVAL = 3
MAX_RETRY_WAIT = 60
SEND_TIMEOUT = 45
LOCK_SECONDS = 60
"""How long a worker has the outbox to itself while it sends a message. It must exceed ``SEND_TIMEOUT``."""

_MAX_LISTED_CONFLICTS = 5
_WORKING_STATES = ("in_sync", "waiting", "proposed", "problems", "rejected")
"""The states of a sync whose last pass has ended, and has succeeded."""

_MARKUP = re.compile(r"[@<&#~\]:](?=\S)|/(?=/)|(?<=[^\W\d])\.(?=\S)|\.(?=[^\W\d])")
"""The characters without which no chat finds a link or a mention. A dot between digits makes neither."""

_ZERO_WIDTH_SPACE = "\u200b"


def _classify_state(state: RunState | None) -> Literal["failure", "recovery"] | None:
    """Return whether a run that reaches a state is reported, or ends the failure of its source, or neither."""
    match state:
        case RunState.FAILED | RunState.INTERRUPTED | RunState.REFUSED:
            return "failure"
        case RunState.APPLIED | RunState.PROPOSED | RunState.WAITING:
            return "recovery"
        case RunState.OPEN | RunState.STOPPED | RunState.REJECTED | RunState.SUPERSEDED | None:
            return None
        case _:
            assert_never(state)


_RUN_KINDS = {kind for kind, definition in EVENT_KINDS.items() if _classify_state(definition.state)}
_KINDS = _RUN_KINDS | OWNERSHIP_KINDS | {EventKind.POLICY_CHANGED}
"""The events that can bring or end a failure, a request for approval or a conflict."""


class Notification(BaseModel):
    """One notification. ``path`` is its page in the dashboard. A recovery has the subject ``sync_failing``."""

    subject: Subject
    about: str
    text: str
    path: str
    is_recovery: bool = False

    @property
    def title(self) -> str:
        """The headline, such as "Run failed: netbox"."""
        topic = "Sync recovered" if self.is_recovery else self.subject.replace("_", " ").capitalize()
        return f"{topic}: {self.about}"

    @property
    def severity(self) -> Literal["success", "failure", "warning"]:
        """The type of the notification in Apprise."""
        if self.is_recovery:
            return "success"
        return "failure" if self.subject in ("run_failed", "sync_failing") else "warning"


class Outbox(BaseModel):
    """The unsent messages of a receiver, and the state that prevents duplicates.

    Attributes:
        since: When the receiver was added. Runs that failed earlier are not reported.
        positions: The last event that was considered, by binding.
        conflicts: Digests of the open conflicts, by binding.
        failures: How the last run failed, by binding and source.
        outages: The last success before each sync's latest reported outage. Another one means a new outage.
        unrecovered: The sources whose failure was reported, each with the time after which a success counts.
        problems: The keys of the open problems of each sync.
        proposals: The run of the latest reported proposal of each sync.
        rejections: The rejected runs that keep changes of each sync out.
    """

    since: datetime
    pending: list[Notification] = []
    positions: dict[int, int] = {}
    conflicts: dict[int, set[str]] = {}
    failures: dict[str, str] = {}
    outages: dict[str, datetime | None] = {}
    unrecovered: dict[str, datetime | None] = {}
    problems: dict[str, set[str]] = {}
    proposals: dict[str, str] = {}
    rejections: dict[str, set[str]] = {}

    async def collect(self, ledger: Ledger, subjects: Collection[Subject]) -> AsyncIterator[Notification]:
        """Yield a message for each problem of these subjects that is new since the last call, and each recovery."""
        for row in await ledger.list_bindings_without_proposals():
            async for message in self._check_binding(ledger, row, subjects):
                if message.subject in subjects:
                    yield message
        syncs = await ledger.list_syncs()
        for message in self._check_syncs(syncs, subjects):
            if message.subject in subjects:
                yield message
        for sync in syncs:
            if recovery := self._check_recovery(sync):
                yield recovery

    async def drop_obsolete_requests(self, ledger: Ledger) -> None:
        """Remove the unsent approval requests of plans that are no longer waiting."""
        if not any(message.subject == "approval_needed" for message in self.pending):
            return
        waiting = set()  # A message names its run only in its path.
        for row in await ledger.list_active_bindings():
            for approval in await ledger.list_pending_approvals(row.id):
                if approval.state == "waiting":
                    waiting.add(_build_review_path(row.id, approval.run_id))
        self.pending = [item for item in self.pending if item.subject != "approval_needed" or item.path in waiting]

    async def _check_binding(
        self, ledger: Ledger, row: BindingRow, subjects: Collection[Subject]
    ) -> AsyncIterator[Notification]:
        """Report the failed runs, requests for approval and conflicts that the binding's new events have brought."""
        start = self.positions.get(row.id, 0)
        position = start
        while events := await ledger.list_events_of_kinds(row.id, position, row.head_position, _KINDS):
            for event in events:
                if "run_failed" in subjects and (failure := await self._check_run(ledger, row, event)):
                    yield failure
            position = events[-1].position
            self.positions[row.id] = position
        if position == start:
            return
        for approval in await ledger.list_pending_approvals(row.id):
            if approval.state == "waiting" and start < approval.requested_position <= position:
                yield _describe_request(row, approval, await ledger.get_run(row.id, approval.run_id))
        if conflicts := await self._check_conflicts(ledger, row):
            yield conflicts

    async def _check_run(self, ledger: Ledger, row: BindingRow, event: StoredEvent) -> Notification | None:
        """Report a failed run, unless the previous run of its source failed in the same way."""
        state = EVENT_KINDS[EventKind(event.kind)].state
        if state is None or event.run_id is None or event.recorded_at < self.since:
            return None
        commit = await ledger.get_run_commit(row.id, event.run_id)
        if commit is None:
            return None
        key = f"{row.id}/{commit.source}"
        if _classify_state(state) == "recovery":
            self.failures.pop(key, None)
        if _classify_state(state) != "failure":
            return None
        run = await ledger.get_run(row.id, event.run_id)
        if run is None or (run.approval and run.approval.is_deferred):  # It only waits for an earlier proposal to end.
            return None
        failure = _describe_failure(event, state, run)
        if self.failures.get(key) == failure:
            return None
        self.failures[key] = failure
        # The time of a success is that of its commit, and this very run can succeed when it is resumed.
        self.unrecovered[f"{commit.source} to {row.binding}"] = run.committed_at - timedelta.resolution
        return Notification(
            subject="run_failed",
            about=commit.source,
            text=f"Run {event.run_id} on {row.binding} {failure}.",
            path=f"/bindings/{row.id}/runs/{event.run_id}",
        )

    async def _check_conflicts(self, ledger: Ledger, row: BindingRow) -> Notification | None:
        """Report all new conflicts of a destination in one message."""
        await ledger.wait_for_ownership(row.id)
        current = await _describe_open_conflicts(ledger, row)
        reported = self.conflicts.get(row.id, set())
        new = Counter(text for digest, text in current.items() if digest not in reported)
        self.conflicts[row.id] = set(current)
        if not new:
            return None
        lines = [f"{new.total()} new, {len(current)} open."]
        lines += [f"{text} ({count})" for text, count in new.most_common(_MAX_LISTED_CONFLICTS)]
        return Notification(subject="new_conflict", about=str(row.binding), text="\n".join(lines), path="/conflicts")

    def _check_syncs(self, syncs: Sequence[SyncStatus], subjects: Collection[Subject]) -> Iterator[Notification]:
        """Report a failing sync once, and again only after it has succeeded. Report new problems and proposals."""
        for sync in syncs:
            has_failed_write = any(problem.is_failed_write for problem in sync.problems)
            # A source can recover without a run.
            if sync.state in ("in_sync", "problems", "rejected") and not has_failed_write:
                self.failures.pop(f"{sync.binding_id}/{sync.source}", None)
            key = _add_destination(sync.name, sync)
            is_active = sync.served or (sync.last_check is not None and sync.last_check >= self.since)
            is_reported = key in self.outages and self.outages[key] == sync.last_success
            if is_active and sync.state == "failing" and not is_reported:
                self.outages[key] = sync.last_success
                if "sync_failing" in subjects:
                    self.unrecovered.setdefault(_add_destination(sync.source, sync), sync.last_success)
                last = f"{sync.last_success:%Y-%m-%d %H:%M %Z}" if sync.last_success else "never"
                text = f"The sync {key} is failing. Last success: {last}."
                yield Notification(subject="sync_failing", about=sync.name, text=text, path=f"/syncs/{sync.name}")
            if is_active:
                yield from self._check_problems(key, sync)
                yield from self._check_rejections(key, sync)
            if sync.proposal is not None and self.proposals.get(key) != sync.proposal.run_id:
                self.proposals[key] = sync.proposal.run_id
                text = f"The sync {key} has changes that wait for a merge: {sync.proposal.url}"
                path = f"/bindings/{sync.binding_id}/runs/{sync.proposal.run_id}"
                yield Notification(subject="proposal_opened", about=sync.name, text=text, path=path)

    def _check_recovery(self, sync: SyncStatus) -> Notification | None:
        """Report the first success of a sync after the receiver was told that it, or one of its runs, has failed."""
        has_failed_write = any(problem.is_failed_write for problem in sync.problems)
        if sync.state not in _WORKING_STATES or has_failed_write or sync.last_success is None:
            return None
        has_recovered = False
        # While its configuration cannot be read, a sync has only a name.
        for key in (_add_destination(sync.source, sync), sync.name):
            if key not in self.unrecovered:
                continue
            failed_after = self.unrecovered[key]
            if failed_after is None or sync.last_success > failed_after:
                del self.unrecovered[key]
                has_recovered = True
        if not has_recovered:
            return None
        text = f"The sync {_add_destination(sync.name, sync)} works again."
        path = f"/syncs/{sync.name}"
        return Notification(subject="sync_failing", about=sync.name, text=text, path=path, is_recovery=True)

    def _check_rejections(self, key: str, sync: SyncStatus) -> Iterator[Notification]:
        new = set(sync.rejected_runs) - self.rejections.get(key, set())
        self.rejections[key] = set(sync.rejected_runs)
        for run_id in sorted(new):
            text = (
                f"The sync {key} still asks for the rejected changes of run {run_id}. "
                "Correct the source, or lift the rejection."
            )
            path = f"/bindings/{sync.binding_id}/runs/{run_id}"
            yield Notification(subject="changes_rejected", about=sync.name, text=text, path=path)

    def _check_problems(self, key: str, sync: SyncStatus) -> Iterator[Notification]:
        """Report the new problems of a sync in one message. Conflicts have a subject of their own."""
        problems = [problem for problem in sync.problems if problem.code != OwnershipConflictError.code]
        reported = self.problems.get(key, set())
        self.problems[key] = {problem.key for problem in problems}
        new = [problem for problem in problems if problem.key not in reported]
        if new:
            codes = ", ".join(sorted({problem.code for problem in new}))  # The texts may quote the source.
            text = f"The sync {key} has {format_count(len(new), 'new problem')} ({codes})."
            yield Notification(subject="new_problem", about=sync.name, text=text, path=f"/syncs/{sync.name}")


def _add_destination(name: str, sync: SyncStatus) -> str:
    return f"{name} to {sync.url} [{sync.branch}]" if sync.url else name


def _describe_failure(event: StoredEvent, state: RunState, run: Run) -> str:
    """Return how an event ended a run, such as "was refused with StalePlanError", with what is now known about that."""
    body = json.loads(event.body)
    phrase = RUN_STATES[state].phrase
    codes = {finding["code"] for finding in body.get("findings", ())}
    if codes:
        return f"{phrase} with {', '.join(sorted(codes))}"
    operation_id = body.get("failed_operation") or run.failed_operation  # A failed delivery does not name it.
    if operation_id is None:
        return phrase
    outcomes = {operation.operation_id: operation.outcome for operation in run.attempts}
    if outcomes.get(operation_id) == "failed":
        return f"failed at operation {operation_id}"
    if outcomes.get(operation_id) == "unknown":
        return f"{phrase} at operation {operation_id}, which is in doubt"
    return f"{phrase} at operation {operation_id}, which has since been applied"


def _describe_request(row: BindingRow, approval: Approval, run: Run | None) -> Notification:
    title = f"{_defuse_markup(run.title)}. " if run else ""
    labels = ", ".join(dict.fromkeys(hold.label for hold in approval.request.holds))
    reasons = _defuse_markup("; ".join(approval.request.reasons))
    return Notification(
        subject="approval_needed",
        about=approval.request.source,
        text=f"{title}Run {approval.run_id} on {row.binding} is waiting for approval ({labels}): {reasons}.",
        path=_build_review_path(row.id, approval.run_id),
    )


def _defuse_markup(text: str) -> str:
    """Return a text that names objects, in a form that looks the same but has no link or mention.

    Escapes differ from chat to chat, and do not keep one from linking ``example.com``. Invisible spaces work in all.
    """
    return _MARKUP.sub(rf"{_ZERO_WIDTH_SPACE}\g<0>{_ZERO_WIDTH_SPACE}", text)


async def _describe_open_conflicts(ledger: Ledger, row: BindingRow) -> dict[str, str]:
    """Return the text of each open conflict, by a digest that also tells objects with the same text apart."""
    texts = {}
    for node_id, owned, conflict, status in await ledger.list_conflicts(row.id):
        if status == "open":
            text = f"{conflict.source} disagrees with {conflict.owner} on {owned.kind}.{conflict.field}"
            digest = hashlib.sha256(f"{node_id} {text}".encode()).hexdigest()[:16]
            texts[digest] = text
    return texts


def _build_review_path(binding_id: int, run_id: str) -> str:
    return f"/bindings/{binding_id}/runs/{run_id}/review"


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
        is_new = version == 0
        outbox = Outbox(since=self._started) if is_new else Outbox.model_validate_json(stored)
        await outbox.drop_obsolete_requests(ledger)
        outbox.pending += [item async for item in outbox.collect(ledger, self._receiver.subjects)]
        if is_new or outbox != Outbox.model_validate_json(stored):
            await ledger.save_outbox(self._receiver.name, version + 1, outbox.model_dump_json())

    async def deliver(self, ledger: Ledger, stop: asyncio.Event) -> bool:
        """Send the outbox, unless another worker is using it. Return False if the receiver failed."""
        name = self._receiver.name
        while not stop.is_set():
            version, stored, locked = await ledger.read_outbox(name)
            outbox = Outbox.model_validate_json(stored)
            if locked or not outbox.pending:
                break
            # Only one worker can save each version, so saving the unchanged outbox takes the lock.
            has_lock = await ledger.save_outbox(name, version + 1, stored, LOCK_SECONDS)
            if not has_lock:
                break
            sent = await self._send(outbox.pending[0], stop)
            if sent:
                del outbox.pending[0]
            await ledger.save_outbox(name, version + 2, outbox.model_dump_json())  # This releases the lock.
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
