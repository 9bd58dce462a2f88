"""Proofs of one operation's outcome, which can be verified offline without disclosing the rest of the plan.

A proof contains a signed checkpoint, the relevant events, and a Merkle path from each event to the checkpoint's root.
One event is ``plan.sealed``, which has the root of a second tree over the plan's lines. A further path links the
operation's line to that root. Everything else appears only as hashes, although a hash can confirm an exact guess of a
neighbouring line.

See ``proof_check.NOT_PROVEN`` for the limits of a proof.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.audit.checkpoints.checkpoint import parse_checkpoint
from ledger.audit.checkpoints.merkle import InclusionProof
from ledger.audit.model.errors import NoCheckpointForProofError, OperationNotProvableError
from ledger.audit.model.records import event_to_dict, try_parse_object
from ledger.events.catalog import OUTCOME_KINDS, StoredEvent
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow

FORMAT = "apply-ledger-proof"
VERSION = 1
_RUN_EVENT_KINDS = frozenset({"plan.committed", "run.resumed"})


@dataclass(slots=True)
class _LineProof:
    """An operation's plan line and its Merkle path to the plan's seal."""

    checksum: str
    ordinal: int
    line: bytes
    size: int
    path: list[bytes]


async def prove_operation(ledger: Ledger, row: BindingRow, run_id: str, operation_id: str) -> dict[str, Any]:
    """Build the proof of an operation's outcome, streaming the log's hashes and the plan's lines.

    Raises:
        OperationNotProvableError: The run has no such operation, or the operation has no outcome.
        NoCheckpointForProofError: No checkpoint covers both the last outcome and the plan's seal.
        StoreError: The database cannot be read.
    """
    line = await _prove_line(ledger, row, run_id, operation_id)
    events = await _load_events(ledger, row, run_id, operation_id)
    note, size, seal = await _find_checkpoint(ledger, row, line.checksum, max(event.position for event in events))
    async for event in ledger.iter_events(row.id, after=seal - 1, until=seal):
        events.append(event)
    events.sort(key=lambda event: event.position)
    paths = await _compute_paths(ledger, row, [event.position for event in events], size)
    return {
        "format": FORMAT,
        "version": VERSION,
        "about": {
            "url": row.url,
            "branch": row.branch,
            "run_id": run_id,
            "operation_id": operation_id,
            "plan_checksum": line.checksum,
            "events": len(events),
        },
        "checkpoint": note,
        "operation": {
            "ordinal": line.ordinal,
            "line": line.line.decode(),
            "plan_size": line.size,
            "path": _encode_path(line.path),
        },
        "events": [
            {**_encode_event(event), "path": _encode_path(path)} for event, path in zip(events, paths, strict=True)
        ],
    }


def encode_proof(proof: Mapping[str, Any]) -> bytes:
    """Encode a proof in the file format that ``verify --proof`` reads."""
    return json.dumps(proof, indent=1, ensure_ascii=False).encode() + b"\n"


async def _prove_line(ledger: Ledger, row: BindingRow, run_id: str, operation_id: str) -> _LineProof:
    artifact = await ledger.get_artifact(row.id, run_id)
    if artifact is None:
        raise _build_unprovable_error(run_id, operation_id, "a stored plan", "the run has no stored plan")
    match: tuple[int, bytes] | None = None
    size = 0
    async for stored in ledger.iter_plan_operations(artifact.checksum):
        if stored.operation_id == operation_id:
            match = (size, stored.line)
        size += 1
    if match is None:
        raise _build_unprovable_error(run_id, operation_id, "an operation of this plan", "the plan does not contain it")
    proof = InclusionProof(match[0], size)
    async for line in ledger.iter_plan_lines(artifact.checksum):
        proof.feed(line)
    return _LineProof(artifact.checksum, match[0], match[1], size, proof.path)


async def _load_events(ledger: Ledger, row: BindingRow, run_id: str, operation_id: str) -> list[StoredEvent]:
    """Return the run's commit and resumptions, and the operation's outcomes.

    ``run.started`` can disclose other objects. It is included only if it resumes a refused run and lists no overlaps.
    """
    events = [
        event
        async for event in ledger.iter_events(row.id, until=row.head_position, run_id=run_id)
        if event.kind in _RUN_EVENT_KINDS
        or (event.kind in OUTCOME_KINDS and event.operation_id == operation_id)
        or _is_resumed_start(event)
    ]
    outcomes = [event.position for event in events if event.kind in OUTCOME_KINDS]
    if not outcomes:
        raise _build_unprovable_error(run_id, operation_id, "an operation that was attempted", "it has no outcome")
    # Later resumptions are irrelevant to this operation.
    return [event for event in events if event.position <= outcomes[-1]]


def _is_resumed_start(event: StoredEvent) -> bool:
    body = (try_parse_object(event.body) or {}) if event.kind == "run.started" else {}
    return body.get("actor") is not None and not body.get("overlaps")


async def _find_checkpoint(ledger: Ledger, row: BindingRow, checksum: str, last: int) -> tuple[str, int, int]:
    """Find the first checkpoint that covers the plan's seal and event ``last``.

    Returns:
        The note, its tree size and the position of the seal.
    """
    seal: int | None = None
    async for entry in ledger.iter_checkpoint_events(row.id, until=row.head_position):
        body = try_parse_object(entry.body) or {}
        if entry.kind == "plan.sealed" and body.get("plan_checksum") == checksum and seal is None:
            seal = entry.position
        elif entry.kind == "checkpoint.published" and seal is not None:
            note = str(body.get("note"))
            size = parse_checkpoint(note.encode()).checkpoint.position
            if size >= max(seal, last):
                return note, size, seal
    raise NoCheckpointForProofError(
        f"No checkpoint covers the operation's outcome (event {last:,}) yet.",
        checked=f"the checkpoints after position {last:,}",
        expected="a checkpoint that covers the outcome and the plan's seal",
        found="none",
        next_action="run `apply-ledger verify` with any saved checkpoint, then `apply-ledger checkpoint publish`",
    )


async def _compute_paths(ledger: Ledger, row: BindingRow, positions: Sequence[int], size: int) -> list[list[bytes]]:
    """Compute the Merkle paths of several events in one pass over the log."""
    proofs = [InclusionProof(position - 1, size) for position in positions]
    async for _, leaf in ledger.iter_event_hashes(row.id, until=size):
        for proof in proofs:
            proof.feed(leaf)
    return [proof.path for proof in proofs]


def _encode_event(event: StoredEvent) -> Mapping[str, Any]:
    """Convert an event to a JSON object whose body is the exact text that was hashed."""
    record = {key: value for key, value in event_to_dict(event).items() if key not in ("body", "body_text")}
    return {**record, "body": event.body.decode("utf-8", errors="backslashreplace")}


def _encode_path(path: Sequence[bytes]) -> list[str]:
    return [base64.b64encode(value).decode() for value in path]


def _build_unprovable_error(run_id: str, operation_id: str, expected: str, found: str) -> OperationNotProvableError:
    return OperationNotProvableError(
        f"Cannot prove operation {operation_id} of run {run_id}: {found}.",
        checked=f"operation {operation_id} of run {run_id}",
        expected=expected,
        found=found,
        next_action=f"list the attempted operations with `apply-ledger replay --run {run_id}`",
    )
