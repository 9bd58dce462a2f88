"""Sign and publish checkpoints, which reveal whether an event log was rewritten.

A *checkpoint* is a signed record of the number and hash of a log's latest event. ``docs/reference/chain.md`` specifies
the format.

The owner of the database could rewrite a log and recompute its hashes. The log would then no longer match a checkpoint
kept outside the database, because the signed hash depends on every earlier event. A checkpoint does not protect events
that were added after it.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

import structlog
from pydantic import ValidationError

from ledger.audit.integrity.keys import KeyFolder, PublicKey
from ledger.audit.integrity.witness import Witness, format_folder_name, get_signed_head, list_saved_heads
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.decoding import UndecodableTextError, read_text_file
from ledger.core.errors import ApplyLedgerError, ConflictError, TamperingError, UsageError
from ledger.database.log import BindingRow
from ledger.events.bodies.destination import Checkpoint
from ledger.events.chain import ChainVerifier
from ledger.events.commit import format_utc
from ledger.events.envelope import StoredEvent, new_event
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.files import translate_write_errors, write_durably
from ledger.store.ledger import Ledger


class MalformedCheckpointError(ApplyLedgerError):
    """A file does not contain a checkpoint."""


@dataclass(frozen=True, slots=True)
class PublishedCheckpoint:
    """A checkpoint and its file. ``is_new`` is False if the previous checkpoint still covers the whole log."""

    checkpoint: Checkpoint
    path: Path
    is_new: bool


def sign_checkpoint(checkpoint: Checkpoint, keys: KeyFolder) -> Checkpoint:
    """Return the checkpoint with a signature by each active key. Raise ``ConfigurationError`` if there is none."""
    message = _encode_signed_fields(checkpoint)
    signatures = {str(public): private.sign(message).hex() for public, private in keys.load_private_keys().items()}
    return checkpoint.model_copy(update={"signatures": signatures})


def sign_head(row: BindingRow, keys: KeyFolder, read_at: datetime) -> Checkpoint:
    """Return a checkpoint of a binding's head. Raise ``ConfigurationError`` if there is no usable key.

    The checkpoint is dated ``read_at``, when ``row`` was read. Writers continue while a log is verified or exported, so
    a later date would wrongly state that they wrote nothing in between.
    """
    unsigned = Checkpoint(
        url=row.url,
        branch=row.branch,
        position=row.head_position,
        head_hash=row.head_hash.hex(),
        signed_at=format_utc(read_at),
        signatures={},
    )
    return sign_checkpoint(unsigned, keys)


def find_signers(checkpoint: Checkpoint, keys: Sequence[PublicKey]) -> list[PublicKey]:
    """Return those of ``keys`` that have a valid signature on the checkpoint."""
    message = _encode_signed_fields(checkpoint)
    return [key for key in keys if key.has_signed(message, bytes.fromhex(checkpoint.signatures.get(str(key), "")))]


def find_claimed_signers(checkpoint: Checkpoint, keys: Sequence[PublicKey]) -> list[PublicKey]:
    """Return those of ``keys`` that have a signature on the checkpoint, valid or not."""
    return [key for key in keys if str(key) in checkpoint.signatures]


def _encode_signed_fields(checkpoint: Checkpoint) -> bytes:
    return canonical_json_bytes(checkpoint.model_dump(exclude={"signatures"}))


def read_checkpoint(path: Path) -> Checkpoint:
    """Read a checkpoint file without checking its signatures.

    Raises:
        UsageError: The file cannot be read.
        MalformedCheckpointError: The file is not a checkpoint.
    """
    next_action = "use an unchanged file that `apply-ledger checkpoint publish` wrote"
    try:
        return Checkpoint.model_validate_json(read_text_file(path))
    except OSError as exc:
        raise UsageError(f"Cannot read {path}: {exc.strerror}.", next_action=next_action) from exc
    except UndecodableTextError, ValidationError:
        raise MalformedCheckpointError(f"The file {path} is not a checkpoint.", next_action=next_action) from None


def write_checkpoint(path: Path, checkpoint: Checkpoint) -> None:
    """Write a checkpoint file. An existing file is evidence, so it is left as it is."""
    with translate_write_errors(path):
        path.parent.mkdir(parents=True, exist_ok=True)
        if not path.exists():
            write_durably(path, f"{checkpoint.model_dump_json(indent=2)}\n".encode())


def parse_checkpoint_event(event: StoredEvent) -> Checkpoint:
    """Return the checkpoint in a ``checkpoint.published`` event. Raise ``TamperingError`` if it is malformed."""
    try:
        return Checkpoint.model_validate_json(event.body)
    except ValidationError:
        raise TamperingError(
            f"The checkpoint in event {event.position:,} of {event.url} [{event.branch}] is malformed.",
            next_action="run `apply-ledger verify`",
        ) from None


def count_unsigned_events(row: BindingRow, last_checkpoint_event: StoredEvent | None) -> int:
    """Count the events that the last checkpoint does not cover.

    The event that records the checkpoint is not counted. Otherwise every checkpoint would call for another.
    """
    if last_checkpoint_event is None:
        return row.head_position
    # A forged checkpoint could claim a position far ahead, and so postpone all genuine ones.
    claimed_position = parse_checkpoint_event(last_checkpoint_event).position
    signed_position = min(claimed_position, last_checkpoint_event.position - 1)
    return max(row.head_position - signed_position - 1, 0)


async def publish_checkpoint(
    ledger: Ledger, row: BindingRow, keys: KeyFolder, folder: Path, witness: Witness | None = None
) -> PublishedCheckpoint:
    """Sign the head of a binding, record the checkpoint in the log, and save it in a subfolder of ``folder``.

    Signing a rewritten log would make the rewrite look genuine. So the log must extend both the last checkpoint in the
    folder and the last checkpoint in the log. The latter counts only if one of ``keys`` signed it.

    Raises:
        TamperingError: The log does not extend an earlier checkpoint, or its chain is broken since then.
        LostEventsError: The log lacks the last checkpoint in the folder, or a head that ``witness`` knows.
        ConflictError: The log is empty.
        ConfigurationError: There is no usable signing key.
    """
    if row.head_position == 0:
        raise ConflictError(f"The log of {row.binding} is empty.", next_action="commit a plan first")
    subfolder = folder / format_folder_name(row.binding)
    from_folder = await _read_last_saved(ledger, row, folder)
    last_event = await ledger.events.get_last_checkpoint(row.id)
    from_log = _parse_trusted_checkpoint(last_event, keys)
    # Read the head last. Otherwise a checkpoint that another process has just published could be ahead of it.
    row = await ledger.bindings.get_by_id(row.id) or row
    read_at = datetime.now(UTC)
    if witness is not None:
        await witness.check(ledger, row.binding, [get_signed_head(from_folder)] if from_folder else [])

    earlier = [checkpoint for checkpoint in (from_folder, from_log) if checkpoint is not None]
    for checkpoint in earlier:
        await _require_extended(ledger, row, checkpoint)
    latest = max(earlier, key=lambda checkpoint: checkpoint.position, default=None)
    await _require_unbroken_chain(ledger, row, start=latest)

    is_idle = count_unsigned_events(row, last_event) == 0
    active_keys = keys.list_active_keys()
    # After a rotation, even an idle log needs a checkpoint that the new key has signed.
    if is_idle and from_log is not None and find_signers(from_log, active_keys) == active_keys:
        return await _save(from_log, subfolder, is_new=False)
    return await _save(await _record_checkpoint(ledger, row, keys, read_at), subfolder, is_new=True)


async def require_last_saved(ledger: Ledger, row: BindingRow, folder: Path) -> None:
    """Raise ``TamperingError`` unless the log extends its last checkpoint in ``folder``, if there is one."""
    checkpoint = await _read_last_saved(ledger, row, folder)
    if checkpoint is not None:
        await _require_extended(ledger, row, checkpoint)


def _parse_trusted_checkpoint(event: StoredEvent | None, keys: KeyFolder) -> Checkpoint | None:
    """Return a recorded checkpoint if one of the keys signed it. Anyone who can rewrite the log could forge others."""
    if event is None:
        return None
    checkpoint = parse_checkpoint_event(event)
    return checkpoint if find_signers(checkpoint, keys.list_keys()) else None


async def _save(checkpoint: Checkpoint, folder: Path, *, is_new: bool) -> PublishedCheckpoint:
    path = folder / f"{checkpoint.position:012}.json"
    if path.exists() and read_checkpoint(path).head_hash != checkpoint.head_hash:  # That head was abandoned.
        path = path.with_stem(f"{path.stem}-{checkpoint.head_hash[:12]}")
    await asyncio.to_thread(write_checkpoint, path, checkpoint)
    return PublishedCheckpoint(checkpoint, path, is_new)


async def _read_last_saved(ledger: Ledger, row: BindingRow, folder: Path) -> Checkpoint | None:
    """Return the highest checkpoint in the folder, ignoring checkpoints of events whose loss was accepted."""
    for path in await asyncio.to_thread(list_saved_heads, folder, row.binding):
        checkpoint = await asyncio.to_thread(read_checkpoint, path)
        comparison = await ledger.losses.compare_heads(row.binding, [get_signed_head(checkpoint)])
        if not comparison.abandoned:
            return checkpoint
    return None


async def _require_extended(ledger: Ledger, row: BindingRow, checkpoint: Checkpoint) -> None:
    events = ledger.events.iter_all(row.id, after=checkpoint.position - 1, until=checkpoint.position)
    hashes = [event.hash.hex() async for event in events]
    if hashes != [checkpoint.head_hash]:
        raise _build_refusal(row, f"it does not match the earlier checkpoint of event {checkpoint.position:,}")


async def _require_unbroken_chain(ledger: Ledger, row: BindingRow, start: Checkpoint | None) -> None:
    """Verify the chain from ``start``, or from the first event, up to the head."""
    if start is None:
        chain = ChainVerifier(row.url, row.branch)
    else:
        chain = ChainVerifier(row.url, row.branch, start.position, bytes.fromhex(start.head_hash))
    async for event in ledger.events.iter_all(row.id, after=chain.position, until=row.head_position):
        breaks = chain.feed(event)
        if breaks:
            raise _build_refusal(row, f"its hash chain is broken at event {event.position:,}")
    if (chain.position, chain.head) != (row.head_position, row.head_hash):
        raise _build_refusal(row, "its last event does not match the recorded end of the log")


async def _record_checkpoint(ledger: Ledger, row: BindingRow, keys: KeyFolder, read_at: datetime) -> Checkpoint:
    checkpoint = sign_head(row, keys, read_at)
    # Two processes can sign the same head. The time gives each event its own id.
    discriminator = f"{checkpoint.position} {checkpoint.signed_at}"
    event = new_event(checkpoint, url=row.url, branch=row.branch, key=discriminator)
    await ledger.events.append_control(row.id, [event])
    return checkpoint


def _build_refusal(row: BindingRow, reason: str) -> TamperingError:
    return TamperingError(
        f"The log of {row.binding} was not signed, because {reason}.",
        next_action="run `apply-ledger verify --checkpoint FILE` with a checkpoint that was kept outside the database",
    )


# Automatic checkpoints. A failure is logged, reported by /readyz and retried. It never blocks the writers.

POLL_SECONDS = 5.0

_log = structlog.get_logger(__name__)


@dataclass
class CheckpointScheduler:
    """Publishes a checkpoint of each binding when one is due.

    Attributes:
        keys: The signing keys. They are read for each checkpoint, so they can be rotated without a restart.
        folder: Where the checkpoint files are saved.
        every_events: Publish after this many new events. None disables the limit.
        every_seconds: Publish new events when the last checkpoint is this old. None disables the limit.
        witness: Knows further heads that a log must have to be signed.

    Raises:
        ConfigurationError: There is no usable signing key.
    """

    keys: KeyFolder
    folder: Path
    every_events: int | None = None
    every_seconds: float | None = None
    witness: Witness | None = None
    _problems: dict[int, str] = field(default_factory=dict, init=False)

    def __post_init__(self) -> None:
        self.keys.load_private_keys()  # Report a missing key at startup instead of at the first checkpoint.

    @property
    def problem(self) -> str:
        """Why the last attempts failed, or an empty string if they succeeded."""
        return " ".join(self._problems.values())

    async def run(self, ledger: Ledger, stop: asyncio.Event) -> None:
        """Publish due checkpoints until ``stop`` is set."""
        while not stop.is_set():
            await self.publish_due(ledger)
            await wait_unless_stopped(stop, POLL_SECONDS)

    async def publish_due(self, ledger: Ledger) -> None:
        """Publish the checkpoints that are due now."""
        min_events = self.every_events if self.every_seconds is None else None
        rows = await ledger.bindings.list_to_sign(min_events or 1)
        self._problems = {row.id: self._problems[row.id] for row in rows if row.id in self._problems}
        for row in rows:
            try:
                if await self._is_due(ledger, row):
                    published = await publish_checkpoint(ledger, row, self.keys, self.folder, self.witness)
                    position, file = published.checkpoint.position, str(published.path)
                    _log.info("published a checkpoint", url=row.url, branch=row.branch, position=position, file=file)
            except ApplyLedgerError as exc:
                if exc.message != self._problems.get(row.id):
                    _log.error("could not publish a checkpoint", url=row.url, branch=row.branch, error=str(exc))
                self._problems[row.id] = exc.message
            else:
                self._problems.pop(row.id, None)

    async def _is_due(self, ledger: Ledger, row: BindingRow) -> bool:
        last_event = await ledger.events.get_last_checkpoint(row.id)
        unsigned = count_unsigned_events(row, last_event)
        if unsigned == 0:
            return False
        if self.every_events is not None and unsigned >= self.every_events:
            return True
        if self.every_seconds is None:
            return False
        since = await ledger.events.get_recorded_at(row.id, 1) if last_event is None else last_event.recorded_at
        return since is not None and (datetime.now(UTC) - since).total_seconds() >= self.every_seconds
