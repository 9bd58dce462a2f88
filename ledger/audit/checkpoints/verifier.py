"""Comparison of the log with checkpoints.

Only a checkpoint that was stored outside the database and signed with a trusted key can expose a rewritten log, so only
those make the ``checkpoints`` level pass. Checkpoints recorded in the log are compared too, but an attacker could
remove them.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass, field

from ledger.audit.checkpoints.checkpoint import (
    Checkpoint,
    RecordedNotes,
    Seal,
    SignedCheckpoint,
    parse_checkpoint,
    parse_checkpoint_body,
    parse_recorded_note,
    restore_frontier,
)
from ledger.audit.checkpoints.merkle import Frontier
from ledger.audit.checkpoints.published import count_events_after_checkpoint
from ledger.audit.checkpoints.signed_note import VerifyingKey
from ledger.audit.model.errors import CheckpointBindingError, NoteNotTrustedError, NoTrustedKeyError
from ledger.audit.model.report import COMPARE_WITH_EXPORT, LevelReport
from ledger.audit.model.source import AuditSource
from ledger.events.catalog import CheckpointPublished, PlanSealed, StoredEvent
from ledger.events.chain import GENESIS
from ledger.store.checkpoints import CheckpointEvent
from ledger.store.records import BindingRow

_GET_FRESH_COPIES = "get fresh copies of the checkpoint and the public key from their publisher"


@dataclass(frozen=True, slots=True)
class TrustedCheckpoint:
    """A checkpoint that was stored outside the database.

    Attributes:
        name: Its file name, for messages.
        signers: The trusted keys that signed it. Verification reports a finding if there are none.
    """

    checkpoint: Checkpoint
    name: str
    signers: tuple[str, ...]

    @property
    def position(self) -> int:
        """The position of the last event covered."""
        return self.checkpoint.position

    @property
    def head_hash(self) -> bytes:
        """The hash of the last event covered."""
        return self.checkpoint.head_hash

    def belongs_to(self, url: str, branch: str) -> bool:
        """Return whether the checkpoint is for this binding."""
        return (self.checkpoint.url, self.checkpoint.branch) == (url, branch)


def load_trusted_checkpoint(data: bytes, name: str, keys: Sequence[VerifyingKey]) -> TrustedCheckpoint:
    """Parse an external checkpoint and determine which of ``keys`` signed it.

    Raises:
        NoTrustedKeyError: ``keys`` is empty.
        InvalidAuditFileError: ``data`` is not a checkpoint.
    """
    parsed: SignedCheckpoint = parse_checkpoint(data)
    if not keys:
        raise NoTrustedKeyError(
            f"No public key is available to verify checkpoint {name}.",
            checked=f"the signature of {name}",
            expected="a trusted public key",
            found=f"none; the checkpoint claims to be signed by {', '.join(parsed.note.list_key_names())}",
            next_action="pass the publisher's public key with --key",
        )
    return TrustedCheckpoint(parsed.checkpoint, name, tuple(parsed.find_signers(list(keys))))


def require_known_bindings(checkpoints: Sequence[TrustedCheckpoint], rows: Sequence[BindingRow]) -> None:
    """Check that each checkpoint belongs to one of ``rows``. Ignoring one could hide a deleted binding.

    Raises:
        CheckpointBindingError: A checkpoint belongs to another binding.
    """
    for trusted in checkpoints:
        checkpoint = trusted.checkpoint
        if not any(trusted.belongs_to(row.url, row.branch) for row in rows):
            raise CheckpointBindingError(
                f"Checkpoint {trusted.name} is for {checkpoint.url} [{checkpoint.branch}], "
                "which is not among the bindings being verified.",
                checked=f"the binding of {trusted.name}",
                expected=f"{checkpoint.url} [{checkpoint.branch}] with {checkpoint.position:,} events or more",
                found=", ".join(str(row.binding) for row in rows) or "no binding",
                next_action="check the selected binding and ledger; apply-ledger never deletes a binding",
            )


def require_signed(trusted: TrustedCheckpoint, keys: Sequence[VerifyingKey]) -> None:
    """Reject an untrusted checkpoint up front, so that it is not mistaken for a tampered ledger.

    Raises:
        NoteNotTrustedError: None of ``keys`` signed it.
    """
    if not trusted.signers:
        raise NoteNotTrustedError(
            f"Checkpoint {trusted.name} was modified, or was signed with an untrusted key.",
            checked=f"the signature of {trusted.name}",
            expected=f"a signature by {', '.join(f'{key.name}+{key.key_hash.hex()}' for key in keys)}",
            found="no valid signature",
            next_action=_GET_FRESH_COPIES,
        )


@dataclass(frozen=True, slots=True)
class _Claim:
    """The hash and, optionally, the tree root that a checkpoint expects at a position.

    ``external`` is None for a checkpoint recorded in the log.
    """

    head_hash: bytes
    tree_root: bytes | None
    label: str
    external: TrustedCheckpoint | None = None


@dataclass(slots=True)
class CheckpointVerifier:
    """Compares a stream of events with the claims of checkpoints."""

    report: LevelReport
    claims: dict[int, list[_Claim]]
    head_position: int
    tree: Frontier | None = None
    seals: dict[str, list[Seal]] = field(default_factory=dict)
    recorded: RecordedNotes = field(default_factory=RecordedNotes)
    _seen: set[int] = field(default_factory=set)
    _sorted_positions: list[int] = field(default_factory=list)
    _latest_match: TrustedCheckpoint | None = None

    def feed(self, event: StoredEvent) -> None:
        """Check the next event."""
        if self.tree is not None:
            self.tree.append(event.hash)
        for claim in self.claims.get(event.position, ()):
            self._seen.add(event.position)
            self._compare(event.position, claim, event.hash)

    def has_claims_between(self, first: int, last: int) -> bool:
        """Return whether a checkpoint was signed at any position from ``first`` to ``last``."""
        if len(self._sorted_positions) != len(self.claims):
            self._sorted_positions = sorted(self.claims)
        index = bisect_left(self._sorted_positions, first)
        return index < len(self._sorted_positions) and self._sorted_positions[index] <= last

    def advance(self, hashes: Sequence[bytes]) -> None:
        """Add the hashes of events at which no checkpoint was signed."""
        if self.tree is not None:
            self.tree.extend(hashes)

    def begin(self) -> None:
        """Check the checkpoints of an empty log against the genesis hash."""
        for claim in self.claims.get(0, ()):
            self._seen.add(0)
            self._compare(0, claim, GENESIS)

    def finish(self) -> None:
        """Report checkpoints whose event is missing, and the range that matching checkpoints cover."""
        for position, claims in sorted(self.claims.items()):
            for claim in claims if position not in self._seen else ():
                self._count(claim)
                self.report.add(
                    "CheckpointBeyondHead",
                    f"The log has no event {position:,}, although {claim.label} covers it.",
                    checked=f"{claim.label} at position {position}",
                    expected=f"an event with hash {claim.head_hash.hex()}",
                    found=f"no such event; the head is at {self.head_position}",
                    position=self.head_position + 1,
                    after=min(self.covered_to or 0, self.head_position),
                    next_action=COMPARE_WITH_EXPORT,
                )
        if self.recorded.count:
            self.report.notes.append(self.recorded.describe())
        if self._latest_match is not None:
            self._report_coverage(self._latest_match)
        self.report.finish()

    def compare_external(self, external: TrustedCheckpoint, actual_hash: bytes | None) -> None:
        """Compare an external checkpoint with a hash that was looked up separately."""
        claim = _Claim(external.head_hash, None, f"the checkpoint {external.name}", external)
        self._compare(external.position, claim, actual_hash)

    def _report_coverage(self, external: TrustedCheckpoint) -> None:
        signed = f"{external.name}, signed by {', '.join(external.signers)}"
        covered = f"events 1 to {external.position:,}" if external.position else "no event"
        self.report.notes.append(f"{covered}: covered by {signed}")
        event_position = self.recorded.events.get(external.position)
        reason = f"appended after {external.name} was signed, and not covered by any supplied checkpoint"
        if count_events_after_checkpoint(self.head_position, external.position, event_position):
            self.report.unchecked.append(f"events {external.position + 1:,} to {self.head_position:,}: {reason}")
        elif external.position < self.head_position:
            self.report.notes.append(
                f"event {event_position:,}: not covered; it records that {external.name} was signed"
            )

    @property
    def covered_to(self) -> int | None:
        """The position of the latest trusted checkpoint that matches the log, if any."""
        return None if self._latest_match is None else self._latest_match.position

    def _count(self, claim: _Claim) -> None:
        if claim.external is not None:
            self.report.checked += 1

    def _compare(self, position: int, claim: _Claim, actual_hash: bytes | None) -> None:
        """Compare a claim with the log. A mismatch can originate in any event since the last matching checkpoint."""
        self._count(claim)
        findings_before, after = self.report.total, min(self.covered_to or 0, max(position - 1, 0))
        if actual_hash != claim.head_hash:
            self.report.add(
                "CheckpointMismatch",
                f"The hash of event {position:,} does not match {claim.label}.",
                checked=f"{claim.label} at position {position}",
                expected=f"an event with hash {claim.head_hash.hex()}",
                found="no such event"
                if actual_hash is None
                else f"{actual_hash.hex()}; {_describe_range(after, position)}",
                position=position,
                after=after,
                next_action=COMPARE_WITH_EXPORT,
            )
        root = None if self.tree is None or claim.tree_root is None else self.tree.root()
        if root is not None and root != claim.tree_root:
            self.report.add(
                "CheckpointTreeMismatch",
                f"The Merkle root of events 1 to {position:,} does not match {claim.label}.",
                checked=f"{claim.label} at position {position}",
                expected=f"the root {(claim.tree_root or b'').hex()} over all events up to it",
                found=f"{root.hex()}; {_describe_range(after, position)}",
                position=position,
                after=after,
                next_action=COMPARE_WITH_EXPORT,
            )
        external = claim.external
        if external is not None and external.signers and self.report.total == findings_before:
            reached = -1 if self._latest_match is None else self._latest_match.position
            self._latest_match = external if position > reached else self._latest_match


def _describe_range(after: int, position: int) -> str:
    """Describe the range of events in which the log differs from a checkpoint."""
    if after:
        return f"the log differs from what was signed somewhere in the events {after + 1:,} to {position:,}"
    return f"the log differs from what was signed at or before event {position:,}"


async def create_checkpoint_verifier(
    ledger: AuditSource,
    row: BindingRow,
    external: Sequence[TrustedCheckpoint],
    resume_from: TrustedCheckpoint | None,
    report: LevelReport,
    keys: Sequence[VerifyingKey] = (),
) -> CheckpointVerifier:
    """Create a verifier for the external checkpoints and those recorded in the log.

    Args:
        ledger: A ledger or an export.
        row: The binding, which is verified up to its head.
        external: This binding's checkpoints from outside the database.
        resume_from: A checkpoint up to which events are trusted without being read.
        report: The report of the ``checkpoints`` level.
        keys: Known public keys, used to identify the signers of recorded checkpoints.
    """
    after = 0 if resume_from is None else resume_from.position
    verifier = CheckpointVerifier(report, {}, row.head_position)
    frontier: Frontier | None = Frontier() if after == 0 else None
    async for entry in ledger.iter_checkpoint_events(row.id, until=row.head_position):
        if entry.kind == "plan.sealed":
            _add_seal(verifier, entry.body)
        elif (body := _check_recorded(entry, row, verifier, keys)) is not None:
            if resume_from is not None and after and body.position == after:
                frontier = restore_frontier(body, resume_from.checkpoint.tree_root) or frontier
            if body.position > after or after == 0:
                label = f"the checkpoint of event {entry.position}"
                claim = _Claim(bytes.fromhex(body.head_hash), bytes.fromhex(body.tree_root), label)
                verifier.claims.setdefault(body.position, []).append(claim)
    await _add_external(ledger, row, external, resume_from, verifier)
    if verifier.claims:
        verifier.tree = frontier
        if frontier is None:
            report.unchecked.append("the trees of later checkpoints: computing them requires reading all events")
    verifier.begin()
    return verifier


async def _add_external(
    ledger: AuditSource,
    row: BindingRow,
    external: Sequence[TrustedCheckpoint],
    resume_from: TrustedCheckpoint | None,
    verifier: CheckpointVerifier,
) -> None:
    """Add claims for external checkpoints. Those before ``resume_from`` are compared immediately."""
    after = 0 if resume_from is None else resume_from.position
    checkpoints = external if resume_from is None or resume_from in external else (*external, resume_from)
    # In order, so that a mismatch can name the last match.
    for trusted in sorted(checkpoints, key=lambda item: item.position):
        _check_signed(trusted, verifier.report)
        if trusted.position > after or after == 0:
            label = f"the checkpoint {trusted.name}"
            claim = _Claim(trusted.head_hash, trusted.checkpoint.tree_root, label, trusted)
            verifier.claims.setdefault(trusted.position, []).append(claim)
            continue
        verifier.compare_external(trusted, await _fetch_hash(ledger, row, trusted.position))
        if trusted != resume_from:
            verifier.report.unchecked.append(
                f"the tree of {trusted.name}: verification started after it, so only its event hash was compared"
            )


async def _fetch_hash(ledger: AuditSource, row: BindingRow, position: int) -> bytes | None:
    """Return the hash of an event, or None if the event is missing or unreadable."""
    if position == 0:
        return GENESIS
    event_hash = None
    try:
        async for event in ledger.iter_events(row.id, after=position - 1, until=position):
            event_hash = event.hash
    except (OverflowError, ValueError):
        return None
    return event_hash


def _add_seal(verifier: CheckpointVerifier, data: bytes) -> None:
    try:
        seal = PlanSealed.model_validate_json(data)
    except ValueError:
        return  # Reported by the catalogue level.
    verifier.seals.setdefault(seal.plan_checksum, []).append(Seal(seal.operations_count, seal.lines_root))


def _check_signed(trusted: TrustedCheckpoint, report: LevelReport) -> None:
    if not trusted.signers:
        report.add(
            "CheckpointNotSigned",
            f"Checkpoint {trusted.name} was modified, or was signed with an untrusted key.",
            checked=f"the signature of {trusted.name}",
            expected="a signature by a trusted key",
            found="no valid signature",
            next_action=_GET_FRESH_COPIES,
        )


def _check_recorded(
    entry: CheckpointEvent, row: BindingRow, verifier: CheckpointVerifier, keys: Sequence[VerifyingKey]
) -> CheckpointPublished | None:
    """Check a recorded checkpoint and return its body, or None if it is malformed."""
    report, body = verifier.report, parse_checkpoint_body(entry.body)
    if body is None:
        report.add(
            "CheckpointBodyInvalid",
            f"The checkpoint in event {entry.position:,} is malformed.",
            checked=f"the checkpoint of event {entry.position}",
            expected="a position, hashes of 32 bytes and a note",
            found="an invalid body",
            position=entry.position,
        )
        return None
    parsed = _compare_note(row, body, entry.position, report)
    signers: list[str] = []
    if parsed is not None:
        signers = parsed.find_signers(list(keys))
        for name in parsed.note.find_forged(keys):
            report.add(
                "CheckpointNotSigned",
                f"The checkpoint in event {entry.position:,} has an invalid signature for key {name!r}.",
                checked=f"the note in event {entry.position}",
                expected=f"a valid signature by {name}",
                found="an invalid signature",
                position=entry.position,
            )
    verifier.recorded.add(body.position, entry.position, signers)
    return body


def _compare_note(
    row: BindingRow, body: CheckpointPublished, position: int, report: LevelReport
) -> SignedCheckpoint | None:
    """Return the note of a checkpoint event, and report it if it does not match the event."""
    parsed = parse_recorded_note(row.url, row.branch, body)
    if parsed is None:
        report.add(
            "CheckpointNoteMismatch",
            f"The signed note in event {position:,} does not match the rest of the event.",
            checked=f"the note in event {position}",
            expected=f"a checkpoint of this binding at {body.position}, hash {body.head_hash}",
            found="a different note",
            position=position,
        )
    return parsed
