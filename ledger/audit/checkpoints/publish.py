"""Checkpoint publication: seal new plans, verify new events, sign the head and record the note."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from ledger.audit.checkpoints.checkpoint import (
    Checkpoint,
    create_checkpoint,
    parse_checkpoint_body,
    parse_recorded_note,
    restore_frontier,
)
from ledger.audit.checkpoints.merkle import Frontier
from ledger.audit.checkpoints.published import count_events_after_checkpoint
from ledger.audit.checkpoints.signed_note import SignedNote, SigningKey, VerifyingKey
from ledger.audit.checkpoints.verifier import TrustedCheckpoint
from ledger.audit.model.errors import CannotSignError, CheckpointRefusedError
from ledger.audit.model.records import try_parse_object
from ledger.events.catalog import Body, CheckpointPublished, NewEvent, PlanSealed, new_event
from ledger.events.chain import GENESIS, ChainVerifier
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow

_BATCH_SIZE = 100


@dataclass(frozen=True, slots=True)
class PublishedCheckpoint:
    """The result of publishing a checkpoint.

    Attributes:
        position: The last event covered.
        event_position: The event that records the checkpoint.
        note: The signed text.
        keys: The names of the signing keys.
        sealed: The number of plans sealed.
        new: False if the log had not changed and the previous checkpoint was returned.
    """

    url: str
    branch: str
    position: int
    event_position: int
    note: str
    keys: tuple[str, ...]
    sealed: int
    new: bool


@dataclass(frozen=True, slots=True)
class _LastCheckpoint:
    """A recorded checkpoint that a known key signed."""

    event_position: int
    body: CheckpointPublished


@dataclass(frozen=True, slots=True)
class _LogState:
    """The state of the log at the previous checkpoint."""

    position: int
    head: bytes
    frontier: Frontier


async def publish_checkpoint(
    ledger: Ledger,
    row: BindingRow,
    keys: Sequence[SigningKey],
    *,
    known: Sequence[VerifyingKey] = (),
    previous: TrustedCheckpoint | None = None,
) -> PublishedCheckpoint:
    """Sign the head of a binding and record the checkpoint in its log.

    The log must extend the last checkpoint signed with a known key. Only events after that checkpoint are read.

    Args:
        ledger: A ledger whose role may append control events.
        row: The binding.
        keys: The keys to sign with.
        known: Additional trusted public keys, such as retired ones.
        previous: The latest checkpoint stored outside the database, which the log must also extend.

    Raises:
        CheckpointRefusedError: The log does not extend an earlier checkpoint, or a recorded checkpoint is invalid.
        CannotSignError: The log is empty.
        StoreError: The database is unavailable.
    """
    last = await _find_last_checkpoint(ledger, row, [*(key.public for key in keys), *known])
    row = await _reload_binding(ledger, row)
    _require_events(row)
    await _require_extended(ledger, row, previous)
    if last is not None and not count_events_after_checkpoint(
        row.head_position, last.body.position, last.event_position
    ):
        names, note = tuple(last.body.keys), last.body.note
        return PublishedCheckpoint(
            row.url, row.branch, last.body.position, last.event_position, note, names, 0, new=False
        )
    sealed = await _seal_plans(ledger, row)
    row = await _reload_binding(ledger, row)
    frontier = await _verify_new_events(ledger, row, _restore_state(row, last))
    checkpoint = create_checkpoint(row.url, row.branch, row.head_position, root=frontier.root(), head=row.head_hash)
    note = checkpoint.sign(list(keys))
    appended = await ledger.append_control(row.id, [_build_checkpoint_event(row, checkpoint, frontier, note, keys)])
    names = tuple(key.name for key in keys)
    return PublishedCheckpoint(
        row.url, row.branch, row.head_position, appended.last_position, note, names, sealed, new=True
    )


async def _find_last_checkpoint(
    ledger: Ledger, row: BindingRow, known: Sequence[VerifyingKey]
) -> _LastCheckpoint | None:
    """Return the latest recorded checkpoint that was signed with a known key."""
    before: int | None = None
    while entries := await ledger.list_checkpoints(row.id, before=before, limit=1 if before is None else _BATCH_SIZE):
        for entry in entries:
            body = parse_checkpoint_body(entry.body)
            if body is None:
                raise _build_refusal(
                    row, f"the checkpoint of event {entry.position}", "a valid body", "an invalid body"
                )
            signed = parse_recorded_note(row.url, row.branch, body)
            if signed is None:
                raise _build_refusal(
                    row, f"the checkpoint of event {entry.position}", "a matching note", "a different note"
                )
            require_no_forgery(row, f"the note in event {entry.position}", signed.note, known)
            if signed.find_signers(list(known)):
                return _LastCheckpoint(entry.position, body)
        before = entries[-1].position
    return None


def require_no_forgery(row: BindingRow, subject: str, note: SignedNote, known: Sequence[VerifyingKey]) -> None:
    """Check every signature that names a known key. Signatures of unknown keys are ignored.

    Raises:
        CheckpointRefusedError: A signature is invalid.
    """
    for name in note.find_forged(known):
        raise _build_refusal(row, f"the signature of {name} on {subject}", "a valid signature", "an invalid signature")


def _require_events(row: BindingRow) -> None:
    if row.head_position == 0:
        raise CannotSignError(
            f"The log of {row.url} [{row.branch}] is empty, so there is nothing to sign.",
            checked=f"the log of {row.url} [{row.branch}]",
            expected="at least one event",
            found="none",
            next_action="commit a plan first",
        )


async def _require_extended(ledger: Ledger, row: BindingRow, previous: TrustedCheckpoint | None) -> None:
    """Check that the log still contains the previously signed event, so that a rewritten log is never signed."""
    if previous is None:
        return
    found = "no such event" if previous.position else GENESIS.hex()
    async for event in ledger.iter_events(row.id, after=max(previous.position - 1, 0), until=previous.position):
        found = event.hash.hex()
    if found != previous.head_hash.hex():
        subject = f"event {previous.position} (covered by {previous.name})"
        raise _build_refusal(row, subject, f"hash {previous.head_hash.hex()}", found)


def _build_checkpoint_event(
    row: BindingRow, checkpoint: Checkpoint, frontier: Frontier, note: str, keys: Sequence[SigningKey]
) -> NewEvent:
    body = CheckpointPublished(
        position=checkpoint.position,
        head_hash=checkpoint.head_hash.hex(),
        tree_root=checkpoint.tree_root.hex(),
        frontier=[root.hex() for root in frontier.roots],
        signed_at=checkpoint.to_text().split("\n")[4].removeprefix("time "),
        keys=[key.name for key in keys],
        note=note,
    )
    # Concurrent publishers can sign the same head. The time gives each event its own id.
    return _build_event(row, "checkpoint.published", body, f"{checkpoint.position} {body.signed_at}")


def _restore_state(row: BindingRow, last: _LastCheckpoint | None) -> _LogState:
    """Return the state at the last trusted checkpoint, or that of an empty log if there is none."""
    if last is None:
        return _LogState(0, GENESIS, Frontier())
    frontier = restore_frontier(last.body, bytes.fromhex(last.body.tree_root))
    if frontier is None:
        raise _build_refusal(
            row, f"the checkpoint of event {last.event_position}", "the signed tree", "a different tree"
        )
    return _LogState(last.body.position, bytes.fromhex(last.body.head_hash), frontier)


async def _verify_new_events(ledger: Ledger, row: BindingRow, start: _LogState) -> Frontier:
    """Verify the chain from ``start`` to the head and return the resulting Merkle tree."""
    verifier = ChainVerifier(row.url, row.branch, start.position, start.head)
    frontier = start.frontier
    async for event in ledger.iter_events(row.id, after=start.position, until=row.head_position):
        for chain_break in verifier.feed(event):
            raise _build_refusal(
                row, f"the {chain_break.kind} of event {chain_break.position}", chain_break.expected, chain_break.found
            )
        frontier.append(event.hash)
    if (verifier.position, verifier.head) != (row.head_position, row.head_hash):
        expected = f"position {row.head_position}, hash {row.head_hash.hex()}"
        raise _build_refusal(
            row, "the head of the binding", expected, f"position {verifier.position}, hash {verifier.head.hex()}"
        )
    return frontier


async def _seal_plans(ledger: Ledger, row: BindingRow) -> int:
    """Seal the binding's unsealed plans and return their number."""
    sealed = {
        str((try_parse_object(entry.body) or {}).get("plan_checksum"))
        async for entry in ledger.iter_checkpoint_events(row.id, until=row.head_position)
        if entry.kind == "plan.sealed"
    }
    unsealed = [checksum for checksum in await ledger.list_verified_plans(row.id) if checksum not in sealed]
    for first in range(0, len(unsealed), _BATCH_SIZE):
        events = [
            _build_event(row, "plan.sealed", await compute_seal(ledger, checksum), checksum)
            for checksum in unsealed[first : first + _BATCH_SIZE]
        ]
        await ledger.append_control(row.id, events)
    return len(unsealed)


async def compute_seal(ledger: Ledger, checksum: str) -> PlanSealed:
    """Compute the Merkle root over a stored plan's lines, including their newlines.

    Raises:
        PlanNotStoredError: No plan has this checksum.
    """
    tree = Frontier()
    async for line in ledger.iter_plan_lines(checksum):
        tree.append(line)
    return PlanSealed(plan_checksum=checksum, operations_count=tree.size, lines_root=tree.root().hex())


async def _reload_binding(ledger: Ledger, row: BindingRow) -> BindingRow:
    return await ledger.get_binding_by_id(row.id) or row


def _build_event(row: BindingRow, kind: str, body: Body, discriminator: str) -> NewEvent:
    return new_event(kind, body, url=row.url, branch=row.branch, n=discriminator)


def _build_refusal(row: BindingRow, subject: str, expected: str, found: str) -> CheckpointRefusedError:
    return CheckpointRefusedError(
        f"No checkpoint was signed for {row.url} [{row.branch}], because {subject} failed verification.",
        checked=subject,
        expected=expected,
        found=found,
        next_action="run `apply-ledger verify` with a checkpoint stored outside the database",
    )
