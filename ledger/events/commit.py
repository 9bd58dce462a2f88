"""Define the commit, which is a request to apply a plan. A commit identifies its plan by checksum and location."""

import uuid
from datetime import datetime
from typing import Annotated, Literal

from pydantic import BaseModel, ConfigDict, Field

from ledger.core.binding import DestinationBinding
from ledger.core.principal import Principal, ProofFields
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.manifest import ConfigVersion
from ledger.plan.model import Sha256Hex

NAMESPACE = uuid.uuid5(uuid.NAMESPACE_URL, "urn:apply-ledger")
"""The UUIDv5 namespace for the IDs of commits, events and created objects."""

MAX_REASON_BYTES = 64 * 1024
MAX_ACTOR_BYTES = 1024
RunId = Annotated[str, Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$")]
SourceName = Annotated[str, Field(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$")]

LedgerPosition = Annotated[int, Field(ge=0, lt=2**63)]
"""A position in a binding's log. 0 precedes the first event."""

FreshnessMode = Literal["objects", "none"]

Delivery = Literal["direct", "proposed_change"]
"""How a plan reaches the default branch: by writing to it, or through a new branch and a Proposed Change."""


class Policy(BaseModel):
    """How the writer handles situations that would otherwise need a decision by a person."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    on_unknown: Literal["stop", "converge"] = "stop"
    on_crash: Literal["resume", "stop"] = "resume"
    allow_destination_change: bool = False
    allow_stale: bool = False
    allow_deletes: bool = Field(
        default=False, description="Whether the run may delete objects. Required if the plan executes deletes."
    )
    freshness: FreshnessMode | None = Field(
        default=None,
        description="How to check that the plan is up to date. `objects` checks whether the plan's objects have "
        "changed in Infrahub since planning. `none` skips the check. The default is `objects`, which refuses the "
        "updates of a plan that does not record Infrahub's old values.",
    )
    deliver: Delivery = Field(
        default="direct",
        description="Whether to write directly or through a Proposed Change. "
        "The destination's settings can require `proposed_change`.",
    )


class PolicyChanges(BaseModel):
    """Policy overrides for a resume command. None keeps the committed value."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    on_unknown: Literal["stop", "converge"] | None = None
    on_crash: Literal["resume", "stop"] | None = None
    allow_destination_change: bool | None = None
    allow_stale: bool | None = None
    allow_deletes: bool | None = None
    freshness: FreshnessMode | None = None

    def apply_to(self, committed: Policy) -> Policy:
        """Return ``committed`` with these overrides applied."""
        return committed.model_copy(update=self.model_dump(exclude_none=True))


class PlanCommit(ProofFields):
    """One request to apply one saved plan to one destination."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    commit_id: str
    run_id: RunId
    binding: DestinationBinding
    plan_checksum: Sha256Hex
    artifact_digest: Sha256Hex
    format_version: int
    operations_count: int = Field(ge=0)
    config_version: ConfigVersion
    source: SourceName
    artifact: str
    ledger_position: LedgerPosition | None = None
    actor: str
    authenticated: bool = Field(default=False, description="Whether the actor's name was verified.")
    reason: str = ""
    triggered_by: list[Principal] = Field(
        default=[],
        exclude_if=lambda people: not people,
        description="Who triggered the scheduled sync that made the plan, or an earlier request for its "
        "changes. This is ignored in a commit that arrives through Kafka or the API.",
    )
    policy: Policy = Policy()
    committed_at: str
    traceparent: str | None = None

    def attribute_to(self, principal: Principal) -> PlanCommit:
        """Return a copy of this commit that is attributed to ``principal`` alone, who cannot vouch for anybody else."""
        cleared: dict[str, object] = {**dict.fromkeys(ProofFields.model_fields), "triggered_by": []}
        return self.model_copy(update=cleared | principal.to_fields() | {"authenticated": principal.is_proven})

    def canonical_bytes(self) -> bytes:
        """Return the bytes that are stored and published."""
        return canonical_json_bytes(self.model_dump(mode="json"))


def commit_id(run_id: str, plan_checksum: str) -> str:
    """Return the deterministic ID that makes a commit idempotent (G7)."""
    return str(uuid.uuid5(NAMESPACE, canonical_json_bytes(["commit", run_id, plan_checksum]).decode()))


def format_utc(timestamp: datetime) -> str:
    """Format a UTC timestamp as ISO 8601 with microseconds."""
    return timestamp.isoformat(timespec="microseconds")
