"""The *outbox*, which stores the notification state of one receiver, such as a chat channel.

The outbox contains the unsent messages. It also records the incidents that were already reported, so that they are not
reported again.
"""

import hashlib
import json
from collections.abc import Collection
from datetime import UTC, datetime
from typing import Any, Literal, NamedTuple

from pydantic import BaseModel, field_serializer, field_validator

from ledger.app.settings import Subject
from ledger.lifecycle.sync_status import SyncStatus, SyncTarget
from ledger.plan.report import UnmappedColumn
from ledger.store.ownership import ObjectConflict

NEVER = datetime.fromtimestamp(0, UTC)
"""Stands for the last success of a sync that has had none."""


class RunKey(NamedTuple):
    """A run. Its id alone is not unique among destinations."""

    binding_id: int
    run_id: str


class Delivery(BaseModel, frozen=True):
    """The attempts to send one message to one recipient.

    Attributes:
        is_overtaken: Whether a later message has reached the recipient while this one kept failing.
        is_finished: Whether the message has arrived, or was given up.
    """

    failures: int = 0
    is_overtaken: bool = False
    is_finished: bool = False


class Notification(BaseModel):
    """One message.

    Attributes:
        about: The name of a sync, source or destination.
        path: The related page in the dashboard.
        is_recovery: Whether the message ends a failure. Its subject is then ``sync_failing``.
        request: The run that waits for a decision. The message is obsolete once that run no longer waits.
        deliveries: The attempts so far, by the key of the recipient.
    """

    subject: Subject
    about: str
    text: str
    path: str
    is_recovery: bool = False
    request: RunKey | None = None
    deliveries: dict[str, Delivery] = {}

    @property
    def title(self) -> str:
        """The headline, such as "Run failed: netbox"."""
        if self.is_recovery:
            topic = "Sync recovered"
        elif self.subject == "approval_needed":
            topic = "Decision needed"  # The request may need only a confirmation.
        else:
            topic = self.subject.replace("_", " ").capitalize()
        return f"{topic}: {self.about}"

    @property
    def severity(self) -> Literal["success", "failure", "warning"]:
        """The type of the notification in Apprise."""
        if self.is_recovery:
            return "success"
        return "failure" if self.subject in ("run_failed", "sync_failing") else "warning"

    def is_finished(self, recipient_key: str) -> bool:
        """Return whether the message has reached a recipient, or was given up for it."""
        return self.deliveries.get(recipient_key, Delivery()).is_finished

    def may_end(self, other: Notification) -> bool:
        """Return whether this is a recovery, and ``other`` a failure that may concern the same sync."""
        if not self.is_recovery or other.severity != "failure":
            return False
        # A failed run is named after its source, and the sync can have another name.
        return other.subject == "run_failed" or other.about == self.about


class RunFailure(BaseModel, frozen=True):
    """The key of a failed run: the sorted error codes of a refusal, or else the operation at which it has ended.

    An operation has the same id in every plan. Its outcome is not in the key, because a later check can change it.
    """

    codes: tuple[str, ...] = ()
    operation_id: str | None = None


class Outage(BaseModel):
    """The key of a sync's failures between two successes.

    Attributes:
        failing_since, last_success: As in the status of the sync, when it was last seen failing.
        error_codes: The causes that were reported. Empty if the reported cause is not known.
    """

    failing_since: datetime | None
    last_success: datetime | None
    error_codes: set[str] = set()

    def includes(self, sync: SyncStatus) -> bool:
        """Return whether the present failure of a sync is a part of this outage."""
        if sync.failing_since == self.failing_since:
            return True
        # A sync that sets a refused write aside stops failing until it retries that write, but it does not succeed.
        return sync.last_success == self.last_success


class SyncRecord(BaseModel):
    """What a receiver has been told about one source at one destination.

    Attributes:
        outage: The latest outage, which is kept after the sync has recovered.
        run_failures: The run failures since the last success.
        recovers_after: A success after this time is reported as a recovery. None if no reported failure is open.
        problems: The keys of the open problems.
        rejected_runs: The rejected runs whose changes the source still asks for.
        proposed_run: The run of the latest proposal.
        unmapped: The columns whose values are not synced. If None, the next pass's columns count as already reported.
    """

    outage: Outage | None = None
    run_failures: set[RunFailure] = set()
    recovers_after: datetime | None = None
    problems: set[str] = set()
    rejected_runs: set[str] = set()
    proposed_run: str | None = None
    unmapped: set[UnmappedColumn] | None = set()


class DestinationRecord(BaseModel):
    """What a receiver has been told about one destination.

    Attributes:
        position: The position of the last event that was considered.
        conflicts: The keys of the open conflicts, from :func:`hash_conflict`.
        field_requests: The reported requests that only rules on fields hold, with those rules, by run id.
    """

    position: int = 0
    conflicts: set[str] = set()
    field_requests: dict[str, list[str]] = {}


class Outbox(BaseModel):
    """The whole state of one receiver, which is saved as one JSON document.

    Attributes:
        since: When the receiver was added. Runs that failed earlier are not reported.
        pending: The messages that some recipient still waits for, oldest first.
        destinations: The record of each destination, by binding id.
    """

    format: Literal[2] = 2
    since: datetime
    pending: list[Notification] = []
    destinations: dict[int, DestinationRecord] = {}
    syncs: dict[SyncTarget, SyncRecord] = {}

    @property
    def unsent_requests(self) -> set[RunKey]:
        """The requests whose messages some recipient still waits for."""
        return {message.request for message in self.pending if message.request is not None}

    def get_destination(self, binding_id: int) -> DestinationRecord:
        """Return the record of a destination. Add an empty one if there is none."""
        return self.destinations.setdefault(binding_id, DestinationRecord())

    def get_sync(self, target: SyncTarget) -> SyncRecord:
        """Return the record of a sync. Add an empty one if there is none."""
        return self.syncs.setdefault(target, SyncRecord())

    def remove_finished(self, recipient_keys: Collection[str]) -> None:
        """Remove the messages that none of these recipients waits for."""
        self.pending = [message for message in self.pending if not all(map(message.is_finished, recipient_keys))]

    # The keys of a JSON object are texts, so the syncs are stored as a list of pairs.

    @field_serializer("syncs")
    def _encode_syncs(self, syncs: dict[SyncTarget, SyncRecord]) -> list[tuple[SyncTarget, SyncRecord]]:
        return list(syncs.items())

    @field_validator("syncs", mode="before")
    @classmethod
    def _decode_syncs(cls, pairs: Any) -> dict[SyncTarget, Any]:
        return {SyncTarget(*target): record for target, record in pairs}


def parse_outbox(document: str) -> Outbox | None:
    """Return a stored outbox, or None if a notifier has yet to create it or to upgrade it."""
    fields = json.loads(document or "{}")
    return Outbox.model_validate(fields) if "format" in fields else None


def hash_conflict(item: ObjectConflict) -> str:
    """Return the key of a conflict. It is a short hash, because every object can have several conflicts."""
    parts = [item.node_id, item.conflict.field, item.conflict.source, item.conflict.owner]
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:16]
