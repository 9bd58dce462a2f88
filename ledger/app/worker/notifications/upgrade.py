"""Convert the notification state that was saved by version 0.8.0 or earlier to the current format.

Those versions used fragments of message text to remember which incidents they had reported. The strings in this module
must match the text that 0.8.0 stored. Do not update them when the wording of notifications changes.
"""

import hashlib
import re
from datetime import datetime

from pydantic import BaseModel

from ledger.app.worker.notifications.outbox import (
    NEVER,
    Notification,
    Outage,
    Outbox,
    RunFailure,
    RunKey,
    SyncRecord,
    hash_conflict,
)
from ledger.lifecycle.sync_status import SyncStatus, SyncTarget
from ledger.store.ledger import Ledger

_REVIEW_PATH = re.compile(r"/bindings/(\d+)/runs/(.+)/review")
_REFUSAL = re.compile(r" with (.+)")
_OPERATION = re.compile(r" at operation ([^,]+)")


class _FormerOutbox(BaseModel):
    """The stored document. Unless noted, a key is the name of a sync with its destination: "hourly to URL [main]".

    Attributes:
        positions: By binding.
        conflicts: The hashes of the open conflicts, by binding.
        failures: How the last run failed, such as "was refused with StalePlanError", by "BINDING/SOURCE".
        outages: The last success before the latest reported outage.
        unrecovered: The time after which a success is a recovery. The key has the name of the source instead.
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


async def upgrade_outbox(ledger: Ledger, document: str) -> Outbox:
    """Convert an old outbox, keeping its unsent messages and its record of reported incidents."""
    former = _FormerOutbox.model_validate_json(document)
    outbox = Outbox(since=former.since, pending=former.pending)
    for message in outbox.pending:
        if review := _REVIEW_PATH.fullmatch(message.path):
            message.request = RunKey(int(review[1]), review[2])

    for binding_id, position in former.positions.items():
        destination = outbox.get_destination(binding_id)
        destination.position = position
        if hashes := former.conflicts.get(binding_id):
            destination.conflicts = await _convert_conflicts(ledger, binding_id, hashes)

    for sync in await ledger.syncs.list_all():
        _convert_sync(former, sync, outbox.get_sync(sync.target))
        if sync.name in former.unrecovered:  # It failed before its configuration was ever read.
            outbox.get_sync(SyncTarget(sync.name)).recovers_after = former.unrecovered[sync.name] or NEVER
    return outbox


async def _convert_conflicts(ledger: Ledger, binding_id: int, former_hashes: set[str]) -> set[str]:
    await ledger.ownership.wait_until_current(binding_id)
    keys = set()
    for item in await ledger.ownership.list_conflicts(binding_id):
        node_id, owned, conflict, _ = item
        text = f"{node_id} {conflict.source} disagrees with {conflict.owner} on {owned.kind}.{conflict.field}"
        if hashlib.sha256(text.encode()).hexdigest()[:16] in former_hashes:
            keys.add(hash_conflict(item))
    return keys


def _convert_sync(former: _FormerOutbox, sync: SyncStatus, record: SyncRecord) -> None:
    """Add the incidents that were reported under one name to a record. A renamed sync has several names."""
    destination = f" to {sync.url} [{sync.branch}]" if sync.url else ""
    name_key, source_key = sync.name + destination, sync.source + destination

    record.problems |= former.problems.get(name_key, set())
    record.rejected_runs |= former.rejections.get(name_key, set())
    if sync.proposal is not None and former.proposals.get(name_key) == sync.proposal.run_id:
        record.proposed_run = sync.proposal.run_id
    if ending := former.failures.get(f"{sync.binding_id}/{sync.source}"):
        record.run_failures.add(_parse_failure(ending))
    if source_key in former.unrecovered:
        record.recovers_after = former.unrecovered[source_key] or NEVER
    if name_key in former.outages and former.outages[name_key] == sync.last_success:
        record.outage = Outage(failing_since=sync.failing_since, last_success=sync.last_success)
    if sync.warnings:  # Unmapped columns were only a warning, so the columns of such a sync may be known.
        record.unmapped = None


def _parse_failure(ending: str) -> RunFailure:
    if refusal := _REFUSAL.search(ending):
        return RunFailure(codes=tuple(refusal[1].split(", ")))
    if operation := _OPERATION.search(ending):
        return RunFailure(operation_id=operation[1])
    return RunFailure()
