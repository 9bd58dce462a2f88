"""Inputs and results of the audit use cases. ``to_dict`` returns the form that the CLI prints as JSON."""

from __future__ import annotations

import hashlib
import platform
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from importlib.metadata import version
from typing import Any, Self

from ledger.audit.checkpoints.signed_note import VerifyingKey
from ledger.audit.checkpoints.verifier import TrustedCheckpoint, load_trusted_checkpoint, require_signed
from ledger.audit.history.state import ObjectState, StateChange
from ledger.audit.model.report import VerifyReport
from ledger.audit.verification.compare import Comparison
from ledger.core.binding import DestinationBinding
from ledger.events.commit import format_utc


@dataclass(frozen=True, slots=True)
class Evidence:
    """The keys and checkpoints that an auditor trusts.

    Attributes:
        keys: The trusted public keys.
        checkpoints: The checkpoints that the ledger must extend, including ``resume_from``.
        resume_from: A checkpoint whose events are not read again.
        digests: The SHA-256 of each checkpoint file, by name.
    """

    keys: Sequence[VerifyingKey] = ()
    checkpoints: Sequence[TrustedCheckpoint] = ()
    resume_from: TrustedCheckpoint | None = None
    digests: Mapping[str, str] = field(default_factory=dict)

    @classmethod
    def load(cls, keys: Sequence[VerifyingKey], notes: Mapping[str, bytes], resume_from: str | None = None) -> Self:
        """Parse checkpoint files, given by name, and check their signatures. ``resume_from`` names one of them.

        Raises:
            InvalidAuditFileError: A file is not a checkpoint.
            NoTrustedKeyError, NoteNotTrustedError: A checkpoint is not signed by any of the keys.
        """
        checkpoints = {name: load_trusted_checkpoint(data, name, keys) for name, data in notes.items()}
        for checkpoint in checkpoints.values():
            require_signed(checkpoint, keys)
        digests = {name: hashlib.sha256(data).hexdigest() for name, data in notes.items()}
        return cls(keys, list(checkpoints.values()), checkpoints[resume_from] if resume_from else None, digests)


@dataclass(frozen=True, slots=True)
class VerificationInfo:
    """The subject, time, host and evidence of a verification. They make a saved report self-contained."""

    subject: str
    evidence: Evidence = field(default_factory=Evidence)
    started_at: datetime = field(default_factory=lambda: datetime.now(UTC))

    def to_dict(self) -> dict[str, Any]:
        """Return the details as a JSON object."""
        return {
            "at": format_utc(self.started_at),
            "program": f"apply-ledger {version('apply-ledger')}",
            "host": platform.node(),
            "subject": self.subject,
            "keys": [f"{key.name}+{key.key_hash.hex()}" for key in self.evidence.keys],
            "files": [{"name": name, "sha256": digest} for name, digest in self.evidence.digests.items()],
        }


@dataclass(frozen=True, slots=True)
class Verification:
    """The result of verifying a ledger or an export, with one report per binding."""

    reports: Sequence[VerifyReport]
    info: VerificationInfo

    @property
    def is_intact(self) -> bool:
        """Whether no report has a finding."""
        return all(report.is_intact for report in self.reports)


@dataclass(frozen=True, slots=True)
class CopyComparison:
    """The differences between two copies of a binding's events."""

    binding: DestinationBinding
    comparison: Comparison
    info: VerificationInfo

    def to_dict(self) -> dict[str, Any]:
        """Return the result as a JSON object."""
        return {
            **self.binding.model_dump(),
            "same": self.comparison.is_consistent,
            "compared": self.comparison.compared,
            "differences": [difference.to_dict() for difference in self.comparison.differences],
            "differences_total": self.comparison.total,
            "behind_here": self.comparison.trailing_here,
            "behind_there": self.comparison.trailing_there,
            "unreadable": self.comparison.unreadable,
            "verification": self.info.to_dict(),
        }


@dataclass(frozen=True, slots=True)
class RebuiltProjection:
    """One rebuilt projection of one binding. ``equal`` is None if it could not be compared with the live one."""

    projection: str
    binding: str
    position: int
    documents: int
    equal: bool | None
    digest: str


@dataclass(frozen=True, slots=True)
class StateRecord:
    """The state of an object at position ``as_of`` of a binding."""

    url: str
    branch: str
    as_of: int
    state: ObjectState

    def to_dict(self) -> dict[str, Any]:
        """Return the record as a flat JSON object."""
        return {"url": self.url, "branch": self.branch, "as_of": self.as_of, **self.state.to_dict()}


@dataclass(frozen=True, slots=True)
class ChangeRecord:
    """The change of an object between two positions of a binding."""

    url: str
    branch: str
    start: int
    end: int
    change: StateChange

    def to_dict(self) -> dict[str, Any]:
        """Return the record as a flat JSON object."""
        return {"url": self.url, "branch": self.branch, "from": self.start, "to": self.end, **self.change.to_dict()}


@dataclass(frozen=True, slots=True)
class Proof:
    """A proof of one operation's outcome: the content of its file, and a summary of what it covers."""

    content: bytes
    summary: Mapping[str, Any]
