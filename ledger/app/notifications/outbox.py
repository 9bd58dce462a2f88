"""The queue of notifications for one receiver.

Messages leave the installation, so they contain no field values and no responses of a server (G12).
"""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from datetime import datetime

from pydantic import BaseModel

from ledger.events.catalog import StoredEvent
from ledger.projections.ownership.fold import FOLDED_KINDS
from ledger.settings.notifications import Subject
from ledger.store.ledger import Ledger
from ledger.store.queries.records import BindingRow
from ledger.store.queries.syncs import SyncStatus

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

    async def collect(self, ledger: Ledger) -> AsyncIterator[Message]:
        """Yield a message for each problem that is new since the last call."""
        for row in await ledger.list_bindings():
            start = position = self.positions.get(row.id, 0)
            while events := await ledger.list_events_of_kinds(row.id, position, row.head_position, _KINDS):
                for event in events:
                    if event.recorded_at >= self.since and (failure := await self._check_run(ledger, row, event)):
                        yield failure
                position = self.positions[row.id] = events[-1].position
            if position == start:
                continue
            for approval in await ledger.list_pending_approvals(row.id):
                if approval.state == "waiting" and start < approval.requested_position <= position:
                    reasons = "; ".join(approval.request.reasons)
                    yield Message(
                        subject="approval_needed",
                        about=approval.request.source,
                        text=f"Run {approval.run_id} on {row.binding} is waiting for approval: {reasons}.",
                        path=_build_review_path(row.id, approval.run_id),
                    )
            if conflicts := await self._check_conflicts(ledger, row):
                yield conflicts
        for outage in self._check_syncs(await ledger.list_syncs()):
            yield outage

    async def drop_obsolete_requests(self, ledger: Ledger) -> None:
        """Remove the unsent approval requests of plans that are no longer waiting."""
        if not any(message.subject == "approval_needed" for message in self.pending):
            return
        waiting = {  # A message names its run only in its path.
            _build_review_path(row.id, approval.run_id)
            for row in await ledger.list_bindings()
            for approval in await ledger.list_pending_approvals(row.id)
            if approval.state == "waiting"
        }
        self.pending = [item for item in self.pending if item.subject != "approval_needed" or item.path in waiting]

    async def _check_run(self, ledger: Ledger, row: BindingRow, event: StoredEvent) -> Message | None:
        """Report a failed run, unless the previous run of its source failed in the same way."""
        if event.run_id is None or (commit := await ledger.get_run_commit(row.id, event.run_id)) is None:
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

    async def _check_conflicts(self, ledger: Ledger, row: BindingRow) -> Message | None:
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
            return None
        lines = [f"{new.total()} new, {len(current)} open.", *(f"{text} ({n})" for text, n in new.most_common(5))]
        return Message(subject="new_conflict", about=str(row.binding), text="\n".join(lines), path="/conflicts")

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


def _build_review_path(binding_id: int, run_id: str) -> str:
    return f"/bindings/{binding_id}/runs/{run_id}/review"
