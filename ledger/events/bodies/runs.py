"""Define the bodies of the events that commit or refuse a plan, and that start or end its run."""

from typing import Literal

from pydantic import BaseModel, ConfigDict, Field

from ledger.core.errors import Finding
from ledger.core.principal import ProofFields
from ledger.events.bodies.base import Body, Detailed
from ledger.events.commit import FreshnessMode, PlanCommit, Policy


class Truncation(BaseModel):
    """The original length of a truncated list, and the SHA-256 under which ``ledger.detail`` stores the longer list."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    total: int
    sha256: str


class Freshness(BaseModel):
    """The freshness mode that was in force and the result of its check."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    mode: FreshnessMode
    result: Literal["fresh", "stale", "unchecked"]


class PlanCommitted(Body):
    """A commit was added to the inbox."""

    commit: PlanCommit


class PlanRefused(Detailed, ProofFields):
    """A run, or the rest of it, was refused.

    Attributes:
        actor, reason: Set if a resume command was refused.
        reverts: As in the manifest, if that could be read. Releases up to 1.0.0rc5 did not record it.
    """

    findings: list[Finding]
    truncation: Truncation | None = None
    actor: str | None = None
    reason: str | None = None
    freshness: Freshness | None = None
    reverts: str | None = Field(default=None, exclude_if=lambda value: value is None)


class StartBody(Body, ProofFields):
    """The base of the events that start, resume or deliver a run.

    Attributes:
        unapproved: For each approval rule on a field, a hash of each object on which the run changes that field without
            an approver.
        counts_by_id: The destination has a rule on a kind or field, and the writer has counted by node id, including
            the objects that a delete unlinks. Writers up to release 1.0.0rc5 counted the far end of a link by its name.
    """

    unapproved: dict[str, list[str]] = Field(default_factory=dict, exclude_if=lambda value: not value)
    counts_by_id: bool = Field(default=False, exclude_if=lambda value: not value)


class RunStarted(StartBody):
    """A run passed admission.

    Attributes:
        base_position: For a run on a branch, the position in the default branch's log from which the run inherits
            ownership.
        actor, reason: Set if a resume command started a previously refused run.
    """

    plan_checksum: str
    operations_count: int
    policy: Policy
    source: str
    base_position: int | None = None
    actor: str | None = None
    reason: str | None = None
    freshness: Freshness | None = None


class RunResumed(StartBody):
    """A stopped or interrupted run was resumed."""

    actor: str
    reason: str
    from_ordinal: int
    policy: Policy
    freshness: Freshness | None = None


class RunStopped(Body, ProofFields):
    """A run was stopped between two operations."""

    actor: str
    reason: str
    last_ordinal: int | None


class RunEnded(Body):
    """The body of ``run.applied``, ``run.failed`` and ``run.interrupted``. Counts cover all attempts of the run."""

    applied: int
    skipped: int
    not_attempted: int
    failed_operation: str | None
    failed_operation_wrote: Literal[False] | None
    last_ordinal: int | None
