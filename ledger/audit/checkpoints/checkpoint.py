"""The checkpoint format: a signed head of a binding's log, meant to be stored outside the database.

The text follows C2SP ``tlog-checkpoint`` (origin, size, RFC 6962 root over the event hashes) and adds the chain head
and the signing time. A checkpoint fixes every event up to its position. It proves nothing about later events, or about
whether the recorded facts are true.
"""

from __future__ import annotations

import base64
import binascii
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple

from ledger.audit.checkpoints.merkle import Frontier
from ledger.audit.checkpoints.signed_note import SignedNote, SigningKey, VerifyingKey, parse_note, sign_note
from ledger.audit.model.errors import InvalidAuditFileError
from ledger.audit.model.records import try_parse_json
from ledger.events.catalog import CheckpointPublished
from ledger.events.commit import format_utc
from ledger.plan.canonical import canonical_json_text

_ORIGIN = "apply-ledger/chain/v1 "
_HEAD = "head "
_TIME = "time "


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """The signed content of a checkpoint.

    Attributes:
        position: The last event covered, which is also the size of the tree.
        tree_root: The RFC 6962 root over the hashes of events 1 to ``position``.
        head_hash: The hash of the event at ``position``.
        signed_at: The time on the signer's clock, in UTC.
    """

    url: str
    branch: str
    position: int
    tree_root: bytes
    head_hash: bytes
    signed_at: datetime

    def to_text(self) -> str:
        """Return the text to sign."""
        return (
            f"{_ORIGIN}{canonical_json_text([self.url, self.branch])}\n"
            f"{self.position}\n"
            f"{base64.b64encode(self.tree_root).decode()}\n"
            f"{_HEAD}{base64.b64encode(self.head_hash).decode()}\n"
            f"{_TIME}{format_utc(self.signed_at)}\n"
        )

    def sign(self, keys: list[SigningKey]) -> str:
        """Return the checkpoint as a note signed by all ``keys``."""
        return sign_note(self.to_text(), keys)


@dataclass(frozen=True, slots=True)
class SignedCheckpoint:
    """A parsed checkpoint with its signatures, which are not verified yet."""

    checkpoint: Checkpoint
    note: SignedNote

    def find_signers(self, keys: list[VerifyingKey]) -> list[str]:
        """Return the names of the ``keys`` that signed this checkpoint."""
        return [key.name for key in self.note.find_signers(keys)]


def parse_checkpoint(data: bytes) -> SignedCheckpoint:
    """Parse a signed note that contains a checkpoint.

    Raises:
        InvalidAuditFileError: ``data`` is not a signed apply-ledger checkpoint.
    """
    note = parse_note(data)
    lines = note.text.decode().split("\n")[:-1]
    try:
        origin, size, root, head, time = lines
        names = try_parse_json(origin.removeprefix(_ORIGIN).encode())
        checkpoint = Checkpoint(
            url=str(names[0]),
            branch=str(names[1]),
            position=int(size),
            tree_root=_decode_hash(root),
            head_hash=_decode_hash(head.removeprefix(_HEAD)),
            signed_at=datetime.fromisoformat(time.removeprefix(_TIME)),
        )
    except (ValueError, TypeError, IndexError, KeyError, binascii.Error):
        raise _build_format_error(lines) from None
    if checkpoint.position < 0 or checkpoint.signed_at.tzinfo is None or checkpoint.to_text().encode() != note.text:
        raise _build_format_error(lines)
    return SignedCheckpoint(checkpoint, note)


def create_checkpoint(url: str, branch: str, position: int, *, root: bytes, head: bytes) -> Checkpoint:
    """Create a checkpoint with the current time."""
    return Checkpoint(url, branch, position, root, head, datetime.now(UTC))


def _decode_hash(text: str) -> bytes:
    data = base64.b64decode(text, validate=True)
    if len(data) != 32:
        raise ValueError("a hash must have 32 bytes")
    return data


def _build_format_error(lines: list[str]) -> InvalidAuditFileError:
    first = lines[0][:100] if lines else "nothing"
    return InvalidAuditFileError(
        "The signed note does not contain an apply-ledger checkpoint.",
        checked="the text of a signed note",
        expected=f"a checkpoint: '{_ORIGIN}[url,branch]', position, root, head, time",
        found=f"{len(lines)} lines that begin with {first!r}",
        next_action="pass an unmodified file written by `apply-ledger checkpoint publish`",
    )


class Seal(NamedTuple):
    """The line count and Merkle root that ``plan.sealed`` records for a plan."""

    operations_count: int
    lines_root: str


@dataclass(slots=True)
class RecordedNotes:
    """Statistics about the checkpoints recorded in the log itself."""

    count: int = 0
    signed: dict[str, tuple[int, int]] = field(default_factory=dict)
    """The number of checkpoints and the last position signed, by name of a known key."""
    events: dict[int, int] = field(default_factory=dict)
    """The position of the first event that records a checkpoint, by signed position."""

    def add(self, position: int, event_position: int, signers: Sequence[str]) -> None:
        """Count a checkpoint of ``position``, recorded at ``event_position``."""
        self.count += 1
        self.events.setdefault(position, event_position)
        for name in signers:
            count, last = self.signed.get(name, (0, 0))
            self.signed[name] = (count + 1, max(last, position))

    def describe(self) -> str:
        """Return a summary for the verification report."""
        signers = "; ".join(
            f"{count:,} by {name}, up to event {last:,}" for name, (count, last) in sorted(self.signed.items())
        )
        return (
            f"checkpoints recorded in the log: {self.count:,} (signed with a known key: {signers or 'none'});"
            " they prove nothing by themselves, because a rewritten log could omit them"
        )


def parse_checkpoint_body(data: bytes) -> CheckpointPublished | None:
    """Parse the body of a ``checkpoint.published`` event, or return None if it is malformed."""
    try:
        body = CheckpointPublished.model_validate_json(data)
        hashes = [bytes.fromhex(text) for text in (body.head_hash, body.tree_root, *body.frontier)]
    except ValueError:
        return None
    return body if body.position >= 0 and all(len(value) == 32 for value in hashes) else None


def parse_recorded_note(url: str, branch: str, body: CheckpointPublished) -> SignedCheckpoint | None:
    """Parse the note in a checkpoint event, or return None if it does not match the rest of the event."""
    try:
        signed = parse_checkpoint(body.note.encode())
    except (InvalidAuditFileError, UnicodeEncodeError):
        return None
    checkpoint = signed.checkpoint
    same_position = (checkpoint.url, checkpoint.branch, checkpoint.position) == (url, branch, body.position)
    same_hashes = (checkpoint.head_hash.hex(), checkpoint.tree_root.hex()) == (body.head_hash, body.tree_root)
    return signed if same_position and same_hashes else None


def restore_frontier(body: CheckpointPublished, root: bytes) -> Frontier | None:
    """Restore the Merkle tree recorded with a checkpoint, or return None if its root is not ``root``."""
    try:
        frontier = Frontier(body.position, [bytes.fromhex(text) for text in body.frontier])
    except ValueError:
        return None
    return frontier if frontier.root() == root else None
