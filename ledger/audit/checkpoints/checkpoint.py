"""Checkpoints: a head of a binding's log, signed, to be kept where whoever owns the database cannot rewrite it.

The text is that of C2SP ``tlog-checkpoint``: origin, size, root, then lines of our own. The tree is RFC 6962's over the
hashes of the events; the head of the hash chain and the time stand below it. A checkpoint says of every event up to its
position what it was; about the events behind it, about events that were never appended, and about the truth of what
was recorded it says nothing.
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
from ledger.audit.model.errors import NoteUnreadableError
from ledger.audit.model.records import try_parse_json
from ledger.events.catalog import CheckpointPublished
from ledger.events.commit import format_utc
from ledger.plan.format.canonical import canonical_json_text

_ORIGIN = "apply-ledger/chain/v1 "
_HEAD = "head "
_TIME = "time "


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """What is signed.

    Attributes:
        url: of the binding.
        branch: of the binding.
        position: of the last event that is covered; also the size of the tree.
        tree_root: RFC 6962 root over the hashes of the events 1 to ``position``.
        head_hash: hash of the event at ``position``.
        signed_at: by the signer's clock, UTC.
    """

    url: str
    branch: str
    position: int
    tree_root: bytes
    head_hash: bytes
    signed_at: datetime

    def to_text(self) -> str:
        """The lines that are signed."""
        return (
            f"{_ORIGIN}{canonical_json_text([self.url, self.branch])}\n"
            f"{self.position}\n"
            f"{base64.b64encode(self.tree_root).decode()}\n"
            f"{_HEAD}{base64.b64encode(self.head_hash).decode()}\n"
            f"{_TIME}{format_utc(self.signed_at)}\n"
        )

    def sign(self, keys: list[SigningKey]) -> str:
        """The signed note."""
        return sign_note(self.to_text(), keys)


@dataclass(frozen=True, slots=True)
class SignedCheckpoint:
    """A checkpoint as read from a note, and who signed it; nothing of it is proven by itself."""

    checkpoint: Checkpoint
    note: SignedNote

    def find_signers(self, keys: list[VerifyingKey]) -> list[str]:
        """The names of those keys that signed it."""
        return [key.name for key in self.note.find_signers(keys)]


def parse_checkpoint(data: bytes) -> SignedCheckpoint:
    """Read a note that holds a checkpoint.

    Raises:
        NoteUnreadableError: it is no note, or its text is no checkpoint of this program.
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
            tree_root=_hash(root),
            head_hash=_hash(head.removeprefix(_HEAD)),
            signed_at=datetime.fromisoformat(time.removeprefix(_TIME)),
        )
    except (ValueError, TypeError, IndexError, KeyError, binascii.Error):
        raise _no_checkpoint(lines) from None
    if checkpoint.position < 0 or checkpoint.signed_at.tzinfo is None or checkpoint.to_text().encode() != note.text:
        raise _no_checkpoint(lines)
    return SignedCheckpoint(checkpoint, note)


def new_checkpoint(url: str, branch: str, position: int, *, root: bytes, head: bytes) -> Checkpoint:
    """A checkpoint of now."""
    return Checkpoint(url, branch, position, root, head, datetime.now(UTC))


def _hash(text: str) -> bytes:
    data = base64.b64decode(text, validate=True)
    if len(data) != 32:
        raise ValueError("no hash of 32 bytes")
    return data


def _no_checkpoint(lines: list[str]) -> NoteUnreadableError:
    first = lines[0][:100] if lines else "nothing"
    return NoteUnreadableError(
        checked="the text of a signed note",
        expected=f"a checkpoint: '{_ORIGIN}[url,branch]', position, root, head, time",
        found=f"{len(lines)} lines that begin with {first!r}",
        next_action="name a file that `apply-ledger checkpoint publish` wrote, unchanged",
    )


class Seal(NamedTuple):
    """What the log seals of a plan: how many lines it has, and the root of their tree. One for each plan is kept."""

    operations_count: int
    lines_root: str


@dataclass(slots=True)
class RecordedNotes:
    """The signed heads that the log knows of."""

    count: int = 0
    signed: dict[str, tuple[int, int]] = field(default_factory=dict)
    """By name of a known key: how many it signed, and the last position."""
    events: dict[int, int] = field(default_factory=dict)
    """By signed position: where the first event is that records it."""

    def take(self, position: int, event_position: int, signers: Sequence[str]) -> None:
        """Take one: of which position, in which event, signed by which known keys."""
        self.count += 1
        self.events.setdefault(position, event_position)
        for name in signers:
            count, last = self.signed.get(name, (0, 0))
            self.signed[name] = (count + 1, max(last, position))

    def told(self) -> str:
        """In words."""
        named = "; ".join(
            f"{count:,} by {name}, the last of event {last:,}" for name, (count, last) in sorted(self.signed.items())
        )
        return (
            f"the log records {self.count:,} signed heads of its own (signed with a key that is known here:"
            f" {named or 'none'}): whoever rewrites a log takes them out, so they prove nothing by themselves"
        )


def parse_checkpoint_body(data: bytes) -> CheckpointPublished | None:
    """The body of a recorded checkpoint, where it is one whose hashes are hashes."""
    try:
        body = CheckpointPublished.model_validate_json(data)
        hashes = [bytes.fromhex(text) for text in (body.head_hash, body.tree_root, *body.frontier)]
    except ValueError:
        return None
    return body if body.position >= 0 and all(len(value) == 32 for value in hashes) else None


def parse_recorded_note(url: str, branch: str, body: CheckpointPublished) -> SignedCheckpoint | None:
    """The note in a recorded checkpoint, where it says what the body says."""
    try:
        read = parse_checkpoint(body.note.encode())
    except (NoteUnreadableError, UnicodeEncodeError):
        return None
    said = read.checkpoint
    same = (said.url, said.branch, said.position) == (url, branch, body.position)
    hashes = (said.head_hash.hex(), said.tree_root.hex()) == (body.head_hash, body.tree_root)
    return read if same and hashes else None


def restore_frontier(body: CheckpointPublished, root: bytes) -> Frontier | None:
    """The tree at a trusted checkpoint, where the log's account of it leads to the root that was signed."""
    try:
        frontier = Frontier(body.position, [bytes.fromhex(text) for text in body.frontier])
    except ValueError:
        return None
    return frontier if frontier.root() == root else None
