"""Offline verification of a proof, using only the file and a public key."""

from __future__ import annotations

import base64
import binascii
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal
from uuid import UUID

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from ledger.audit.checkpoints.checkpoint import Checkpoint, parse_checkpoint
from ledger.audit.checkpoints.merkle import compute_root
from ledger.audit.checkpoints.signed_note import VerifyingKey
from ledger.audit.model.errors import InvalidAuditFileError, NoTrustedKeyError
from ledger.core.errors import Finding
from ledger.events.catalog import (
    BODIES,
    OUTCOME_KINDS,
    Body,
    PlanCommitted,
    PlanSealed,
    RunResumed,
    RunStarted,
    StoredEvent,
)
from ledger.events.chain import event_hash
from ledger.events.commit import PlanCommit

_KINDS = OUTCOME_KINDS | {"plan.committed", "run.started", "run.resumed", "plan.sealed"}
MAX_PROOF_BYTES = 64 * 1024 * 1024
_NEXT_ACTION = "request a new proof from a ledger that passes `apply-ledger verify`"

NOT_PROVEN = (
    "that the log has no other event about this operation (use `apply-ledger export` for that)",
    "that the sealed lines match the plan's checksum (`apply-ledger verify` checks that in the ledger)",
    "who resumed a refused run, if its start event lists other objects and was therefore omitted",
    "that the recorded facts are true",
)


class _StrictModel(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True, strict=True)


class _About(_StrictModel):
    url: str
    branch: str
    run_id: str
    operation_id: str
    plan_checksum: str
    events: int


class ProvenEvent(_StrictModel):
    """An event in a proof, with its Merkle path to the checkpoint's root."""

    url: str
    branch: str
    position: int
    recorded_at: datetime
    kind: str
    schema_version: int
    run_id: str | None
    operation_id: str | None
    ordinal: int | None
    attempt: int | None
    writer_epoch: int | None
    event_id: UUID
    prev_hash: str
    hash: str
    body: str
    path: list[str] = Field(max_length=64)

    def to_event(self) -> StoredEvent:
        """Convert to a stored event.

        Raises:
            ValueError: A hash is not hexadecimal.
        """
        values = {name: getattr(self, name) for name in StoredEvent._fields}
        values |= {
            "body": self.body.encode(),
            "prev_hash": bytes.fromhex(self.prev_hash),
            "hash": bytes.fromhex(self.hash),
        }
        return StoredEvent(**values)


class _ProvenLine(_StrictModel):
    ordinal: int
    line: str
    plan_size: int
    path: list[str] = Field(max_length=64)


class OperationLine(BaseModel):
    """The required keys of a plan line. Other keys are preserved."""

    model_config = ConfigDict(extra="allow", frozen=True, strict=True)

    operation_id: str
    action: str
    kind: str
    identity: dict[str, Any]


@dataclass(frozen=True, slots=True)
class _ProofContents:
    """The parts of a proof that are reported if it is valid."""

    commit: PlanCommit
    line: OperationLine
    outcomes: Sequence[_VerifiedEvent]
    resumptions: Sequence[_VerifiedEvent]


class Proof(_StrictModel):
    """The proof file."""

    format: Literal["apply-ledger-proof"]
    version: Literal[1]
    about: _About
    checkpoint: str
    operation: _ProvenLine
    events: list[ProvenEvent]


@dataclass(slots=True)
class ProofReport:
    """The result of verifying a proof.

    Attributes:
        findings: The failed checks.
        facts: What the proof establishes, as a JSON object. Empty if there are findings.
    """

    findings: list[Finding] = field(default_factory=list)
    facts: dict[str, Any] = field(default_factory=dict)

    def add(self, name: str, message: str, checked: str, expected: str, found: str) -> None:
        """Record a failed check."""
        self.findings.append(
            Finding(
                code=name, message=message, checked=checked, expected=expected, found=found, next_action=_NEXT_ACTION
            )
        )


def check_proof(data: bytes, keys: Sequence[VerifyingKey]) -> ProofReport:
    """Verify the content of a proof file against trusted public keys.

    Raises:
        NoTrustedKeyError: ``keys`` is empty.
        InvalidAuditFileError: ``data`` is not a proof.
    """
    proof = _parse_proof(data)
    if not keys:
        raise NoTrustedKeyError(
            "No public key is available to verify the proof.",
            checked="the signature of the proof's checkpoint",
            expected="a trusted public key",
            found="none",
            next_action="pass the publisher's public key with --key",
        )
    report = ProofReport()
    checkpoint, signers = _check_signature(proof, keys, report)
    contents = _check_links(proof, _check_events(proof, checkpoint, report), checkpoint, report)
    if contents is not None and not report.findings:
        report.facts = _collect_facts(contents, checkpoint, signers)
    return report


def _parse_proof(data: bytes) -> Proof:
    try:
        if len(data) > MAX_PROOF_BYTES:
            raise ValueError(f"more than {MAX_PROOF_BYTES:,} bytes")
        return Proof.model_validate_json(data)
    except ValidationError as exc:
        found = "; ".join(f"{'.'.join(map(str, error['loc']))}: {error['msg']}" for error in exc.errors()[:3])
    except ValueError as exc:
        found = str(exc)
    raise InvalidAuditFileError(
        "The file is not an apply-ledger proof.",
        checked="the format of the proof",
        expected="a file written by `apply-ledger prove`",
        found=found,
        next_action="pass an unmodified proof file",
    )


def _check_signature(proof: Proof, keys: Sequence[VerifyingKey], report: ProofReport) -> tuple[Checkpoint, list[str]]:
    try:
        signed = parse_checkpoint(proof.checkpoint.encode())
    except InvalidAuditFileError as exc:
        raise InvalidAuditFileError(
            "The checkpoint in the proof is malformed.",
            checked="the proof's checkpoint",
            expected=exc.expected,
            found=exc.found,
            next_action=exc.next_action,
        ) from exc
    signers = signed.find_signers(list(keys))
    if not signers:
        message = "The checkpoint in the proof is not signed with a trusted key."
        report.add("CheckpointNotSigned", message, "the checkpoint", "a signature by a trusted key", "none")
    return signed.checkpoint, signers


@dataclass(frozen=True, slots=True)
class _VerifiedEvent:
    """An event that the checkpoint covers, with its parsed body."""

    event: StoredEvent
    body: Body


def _check_events(proof: Proof, checkpoint: Checkpoint, report: ProofReport) -> list[_VerifiedEvent]:
    """Check each event against the checkpoint and return the valid ones."""
    verified: list[_VerifiedEvent] = []
    last = 0
    for proven in proof.events:
        findings_before, label = len(report.findings), f"event {proven.position}"
        if proven.position <= last:
            message = f"Event {proven.position} is out of order in the proof."
            report.add("ProofEventOutOfOrder", message, label, f"a position above {last}", str(proven.position))
        last = proven.position
        try:
            event, path = proven.to_event(), [base64.b64decode(text, validate=True) for text in proven.path]
            computed = event_hash(event)
        except (ValueError, binascii.Error) as exc:
            message = f"Event {proven.position} in the proof is malformed."
            report.add("ProofEventInvalid", message, label, "fields that can be hashed", type(exc).__name__)
            continue
        if computed != event.hash:
            message = f"Event {event.position} in the proof does not match its hash."
            report.add("ProofEventChanged", message, f"the hash of {label}", computed.hex(), event.hash.hex())
        if (event.url, event.branch) != (checkpoint.url, checkpoint.branch):
            message = f"Event {event.position} and the checkpoint belong to different bindings."
            expected, found = f"{checkpoint.url} [{checkpoint.branch}]", f"{event.url} [{event.branch}]"
            report.add("ProofBindingMismatch", message, label, expected, found)
        root = compute_root(event.hash, event.position - 1, checkpoint.position, path)
        if root != checkpoint.tree_root:
            message = f"Event {event.position} is not covered by the checkpoint."
            found = "a path of the wrong length" if root is None else root.hex()
            report.add("ProofEventNotCovered", message, f"the path of {label}", checkpoint.tree_root.hex(), found)
        body = _parse_body(event)
        if body is None:
            message = f"Event {event.position} in the proof has an unexpected kind or an invalid body."
            report.add("ProofEventInvalid", message, label, "a valid commit, resumption, outcome or seal", event.kind)
        elif len(report.findings) == findings_before:
            verified.append(_VerifiedEvent(event, body))
    return verified


def _parse_body(event: StoredEvent) -> Body | None:
    model = BODIES[event.kind] if event.kind in _KINDS else None
    try:
        return None if model is None else model.model_validate_json(event.body)
    except ValueError:
        return None


def _check_links(
    proof: Proof, verified: Sequence[_VerifiedEvent], checkpoint: Checkpoint, report: ProofReport
) -> _ProofContents | None:
    """Check that the line, the seal, the commit and the outcomes all refer to each other."""
    commits = [item.body.commit for item in verified if isinstance(item.body, PlanCommitted)]
    seals = [item.body for item in verified if isinstance(item.body, PlanSealed)]
    outcomes = [item for item in verified if item.event.kind in OUTCOME_KINDS]
    if len(commits) != 1 or len(seals) != 1 or not outcomes:
        found = f"{len(commits)} commits, {len(seals)} seals, {len(outcomes)} outcomes"
        message = "The proof lacks a valid commit, plan seal or outcome."
        report.add("ProofIncomplete", message, "the events", "one commit, one seal and at least one outcome", found)
        return None
    commit, seal, root = commits[0], seals[0], _compute_plan_root(proof.operation)
    if root != seal.lines_root or seal.operations_count != proof.operation.plan_size:
        message = "The operation in the proof is not part of the sealed plan."
        report.add("ProofLineNotSealed", message, "the path of the line", seal.lines_root, root)
    if seal.plan_checksum != commit.plan_checksum:
        message = "The sealed plan is not the plan that was committed."
        report.add("ProofPlanMismatch", message, "the plan", commit.plan_checksum, seal.plan_checksum)
    try:
        line = OperationLine.model_validate_json(proof.operation.line)
    except ValueError:
        message = "The plan line in the proof is malformed."
        report.add("ProofLineInvalid", message, "the line", "an operation", "an invalid record")
        return None
    for event in [item.event for item in verified if not isinstance(item.body, PlanSealed)]:
        if event.run_id != commit.run_id:
            message = f"Event {event.position} does not belong to run {commit.run_id}."
            report.add("ProofRunMismatch", message, f"event {event.position}", commit.run_id, str(event.run_id))
    _compare_outcomes(outcomes, line, proof.operation.ordinal, report)
    proven = _About(
        url=checkpoint.url,
        branch=checkpoint.branch,
        run_id=commit.run_id,
        operation_id=line.operation_id,
        plan_checksum=commit.plan_checksum,
        events=len(proof.events),
    )
    if proof.about != proven:
        message = "The 'about' section of the proof does not match its contents."
        report.add("ProofHeaderMismatch", message, "the 'about' section", str(proven), str(proof.about))
    resumptions = [item for item in verified if isinstance(item.body, RunResumed | RunStarted)]
    return _ProofContents(commit, line, outcomes, resumptions)


def _compare_outcomes(
    outcomes: Sequence[_VerifiedEvent], line: OperationLine, ordinal: int, report: ProofReport
) -> None:
    for item in outcomes:
        event = item.event
        if (event.operation_id, event.ordinal) != (line.operation_id, ordinal):
            report.add(
                "ProofOperationMismatch",
                f"Event {event.position} is not an outcome of operation {line.operation_id}.",
                f"the outcome at {event.position}",
                f"{line.operation_id}, operation {ordinal}",
                f"{event.operation_id}, operation {event.ordinal}",
            )


def _compute_plan_root(line: _ProvenLine) -> str:
    """Return the root that the line's path leads to, in hex, or a description of what is wrong with the path."""
    try:
        path = [base64.b64decode(text, validate=True) for text in line.path]
    except (ValueError, binascii.Error):
        return "a malformed path"
    root = compute_root(line.line.encode(), line.ordinal, line.plan_size, path)
    return "a path of the wrong length" if root is None else root.hex()


def _collect_facts(contents: _ProofContents, checkpoint: Checkpoint, signers: Sequence[str]) -> dict[str, Any]:
    commit = contents.commit
    return {
        "url": checkpoint.url,
        "branch": checkpoint.branch,
        "signed_by": list(signers),
        "signed_at": checkpoint.signed_at.isoformat(),
        "checkpoint_position": checkpoint.position,
        "run_id": commit.run_id,
        "plan_checksum": commit.plan_checksum,
        "source": commit.source,
        "actor": commit.actor,
        "reason": commit.reason,
        "resumptions": [
            {"position": item.event.position, "by": item.body.actor, "reason": item.body.reason}
            for item in contents.resumptions
            if isinstance(item.body, RunResumed | RunStarted)
        ],
        "operation": contents.line.model_dump(mode="json", exclude_unset=True),
        "outcomes": [
            {
                "position": item.event.position,
                "recorded_at": item.event.recorded_at.isoformat(),
                "kind": item.event.kind,
                "attempt": item.event.attempt,
                "writer_epoch": item.event.writer_epoch,
                **item.body.model_dump(mode="json"),
            }
            for item in contents.outcomes
        ],
        "not_proven": list(NOT_PROVEN),
    }
