"""The facts about each run that verification collects while reading the log."""

from __future__ import annotations

from dataclasses import dataclass, field
from hashlib import sha256

from ledger.approvals.model import APPROVAL_KINDS
from ledger.audit.model.records import try_parse_object
from ledger.audit.verification.log_order import RunLifecycle
from ledger.audit.verification.plan_lines import OutcomeDigest
from ledger.events.approval_policy import ApprovalPolicy
from ledger.events.catalog import BODIES, OUTCOME_KINDS, PlanCommitted, PlanRefused, StoredEvent, Truncation
from ledger.events.commit import Policy
from ledger.plan.canonical import canonical_json_bytes


@dataclass(frozen=True, slots=True)
class CommitSummary:
    """The fields of a commit that are compared with stored data. ``digest`` is the SHA-256 of its canonical JSON."""

    commit_id: str
    plan_checksum: str
    artifact_digest: str
    operations_count: int
    source: str
    digest: bytes
    actor: str
    policy: Policy


@dataclass(slots=True)
class RunTrace:
    """The facts collected about one run. ``starts`` has the policy in force at each start or resumption."""

    run_id: str
    commit: CommitSummary | None = None
    committed_at: int = 0
    started: bool = False
    outcomes: int = 0
    outcome_digest: OutcomeDigest = field(default_factory=OutcomeDigest)
    last_end: str | None = None
    truncations: list[Truncation] = field(default_factory=list)
    lifecycle: RunLifecycle = field(default_factory=RunLifecycle)
    approval_events: list[StoredEvent] = field(default_factory=list)
    starts: dict[int, ApprovalPolicy] = field(default_factory=dict)

    def feed(self, event: StoredEvent, body: object) -> None:
        """Process the run's next event. ``body`` is its parsed body, or None."""
        if isinstance(body, PlanCommitted):
            # Hash the commit as stored, without the defaults that this version would add.
            received = canonical_json_bytes((try_parse_object(event.body) or {}).get("commit"))
            commit = body.commit
            self.commit = CommitSummary(
                commit.commit_id,
                commit.plan_checksum,
                commit.artifact_digest,
                commit.operations_count,
                commit.source,
                sha256(received).digest(),
                commit.actor,
                commit.policy,
            )
            self.committed_at = event.position
        if isinstance(body, PlanRefused) and body.truncation is not None:
            self.truncations.append(body.truncation)
        if event.kind in APPROVAL_KINDS:
            self.approval_events.append(event)
        elif event.kind == "run.started":
            self.started = True
        elif event.kind in OUTCOME_KINDS:
            self.outcomes += 1
            self.outcome_digest.add(event)
        elif event.kind.startswith("run.") and event.kind != "run.resumed":
            self.last_end = event.kind


def try_parse_body(event: StoredEvent) -> object | None:
    """Parse an event's body, or return None if its kind is unknown or the body is invalid."""
    try:
        return BODIES[event.kind].model_validate_json(event.body)
    except (KeyError, ValueError):
        return None
