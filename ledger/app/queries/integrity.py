"""Quick integrity checks of one event or checkpoint. They do not replace a full ``verify``."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Literal, NamedTuple

from ledger.app.queries.models import BindingHead
from ledger.app.queries.reader import LedgerReader
from ledger.audit.checkpoints.checkpoint import parse_checkpoint
from ledger.audit.checkpoints.keys import KeyFolder
from ledger.audit.checkpoints.published import count_uncovered_events, decode_checkpoint
from ledger.audit.model.errors import InvalidAuditFileError
from ledger.audit.model.records import is_canonical
from ledger.core.errors import ApplyLedgerError
from ledger.events.catalog import CheckpointPublished, StoredEvent
from ledger.events.chain import event_hash


class EventCheck(NamedTuple):
    """Whether an event matches its hash, links to its predecessor and has a canonical body."""

    hash_matches: bool
    link_matches: bool
    canonical: bool


@dataclass(frozen=True, slots=True)
class LatestCheckpoint:
    """The latest checkpoint of a binding. ``body`` is None if its event is malformed."""

    event_position: int
    recorded_at: datetime
    body: CheckpointPublished | None
    uncovered_events: int


class CheckpointCheck(NamedTuple):
    """The result of comparing a checkpoint with the log and the local public keys.

    ``differs`` means that the log or the event contradicts the signed note. With ``no_key`` and ``other_key`` the
    log matches, but there is no local key, or none of them signed the note.
    """

    result: Literal["confirmed", "no_key", "other_key", "unreadable", "differs"]
    signers: tuple[str, ...] = ()


async def check_event(reader: LedgerReader, binding_id: int, event: StoredEvent) -> EventCheck:
    """Recompute an event's hash and compare its link with the previous event, which may have been deleted (G8)."""
    try:
        hash_matches = event_hash(event) == event.hash
    except ValueError:  # A column was edited to a value that cannot be encoded.
        hash_matches = False
    previous_hash = bytes(32) if event.position == 1 else await _get_hash(reader, binding_id, event.position - 1)
    return EventCheck(hash_matches, event.prev_hash == previous_hash, is_canonical(event.body))


async def get_latest_checkpoints(reader: LedgerReader, bindings: Sequence[BindingHead]) -> dict[int, LatestCheckpoint]:
    """Return the latest checkpoint of each binding that has one, by binding ID."""
    heads = {binding.id: binding.head_position for binding in bindings}
    return {
        binding_id: LatestCheckpoint(
            event.position,
            event.recorded_at,
            decode_checkpoint(event).body,
            count_uncovered_events(heads[binding_id], event),
        )
        for binding_id, event in (await reader.ledger.get_last_checkpoints(list(heads))).items()
    }


async def check_checkpoint(
    reader: LedgerReader, keys: KeyFolder, binding: BindingHead, body: CheckpointPublished
) -> CheckpointCheck:
    """Compare a checkpoint with the log and then verify its signature. A mismatch matters regardless of the signer."""
    try:
        note = parse_checkpoint(body.note.encode())
    except InvalidAuditFileError:
        return CheckpointCheck("unreadable")
    signed = note.checkpoint
    stored_hash = await _get_hash(reader, binding.id, signed.position)
    recorded = (binding.url, binding.branch, body.position, body.head_hash, stored_hash)
    if recorded != (signed.url, signed.branch, signed.position, signed.head_hash.hex(), signed.head_hash):
        return CheckpointCheck("differs")
    try:
        public_keys = keys.load_public_keys()
    except ApplyLedgerError:  # `checkpoint key list` explains why the folder is unreadable.
        public_keys = []
    if not public_keys:
        return CheckpointCheck("no_key")
    signers = tuple(note.find_signers(public_keys))
    return CheckpointCheck("confirmed" if signers else "other_key", signers)


async def _get_hash(reader: LedgerReader, binding_id: int, position: int) -> bytes | None:
    events = await reader.list_event_range(binding_id, after=position - 1, until=position, limit=1)
    return events[0].hash if events else None
