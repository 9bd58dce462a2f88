"""Settings of the writer. Times are in seconds."""

from __future__ import annotations

from pathlib import Path
from typing import Self

from pydantic import BaseModel, ConfigDict, Field, model_validator

from ledger.core.binding import DestinationBinding
from ledger.events.commit import Delivery
from ledger.events.policy import ApprovalPolicy, Precedence
from ledger.plan.remote import ObjectStore

MAX_SECONDS = 86_400.0
"""The longest lease or settle period that the database accepts."""


class WriterTimeouts(BaseModel):
    """The ``[writer]`` section of the settings file.

    Attributes:
        lease_ttl: How long a lease lasts without renewal. It is renewed after a third of this time.
        request_timeout: Timeout of one request to the destination.
        margin: Safety margin for clock steps and scheduling delays, added to the request timeout.
        settle_seconds: How long writes pause after a lost response, in case the server is still processing the request.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    lease_ttl: float = Field(default=60.0, gt=0, le=MAX_SECONDS)
    request_timeout: float = Field(default=30.0, gt=0)
    margin: float = Field(default=5.0, ge=0)
    settle_seconds: float = Field(default=30.0, ge=0, le=MAX_SECONDS)

    @property
    def request_budget(self) -> float:
        """The time that must be left on the lease when a request starts."""
        return self.request_timeout + self.margin

    @model_validator(mode="after")
    def _validate_lease_ttl(self) -> Self:
        """Reject a lease that a request could outlive, because two writers could then overlap (G2)."""
        if self.lease_ttl <= self.request_budget:
            raise ValueError(
                f"lease_ttl ({self.lease_ttl} s) must be longer than request_timeout + margin ({self.request_budget} s)"
            )
        return self


class WriterSettings(WriterTimeouts):
    """All parameters of one destination's writer.

    The attributes from ``precedence`` to ``deliver`` are recorded in the log. None keeps the recorded value.

    Attributes:
        artifact_root: The directory or object store that contains the run directories. The writer only reads it.
        aliases: Other names of the destination that a plan may use.
        covers_branches: A worker also serves the other branches of the server with these settings.
        inherits_policy: On a branch that has recorded no policy, start from that of the default branch.
        precedence: The precedence of sources, as declared.
        max_deletes: The number of objects that one plan may delete, cascades included.
        require_approval: The plans that wait for an approver.
        deliver: Whether every plan must go through a Proposed Change.
        retention_days: How long the branch of a merged or closed proposal is kept.
        dashboard_url: The address to which a Proposed Change links.
        max_converge_attempts: Attempts per operation with ``on_unknown: converge``.
        converge_wait: Delay before ``on_unknown: converge`` retries an unsent operation. It doubles each time.
        poll_interval: How often a waiting writer checks for commands.
        stop_poll_interval: How often a busy writer checks for a stop command. 0 checks before every operation.
        read_attempts: Attempts to read the destination. If all fail, the command stays open.
        read_retry_wait: Delay between those attempts. It doubles each time.
        freshness_batch_size: The number of operations that one freshness check covers during a run.
        allow_unsafe_fsync: Accept a database without fsync. For tests only.
    """

    artifact_root: Path | ObjectStore
    aliases: tuple[DestinationBinding, ...] = ()
    covers_branches: bool = False
    inherits_policy: bool = False
    precedence: Precedence | None = None
    max_deletes: int | None = None
    require_approval: ApprovalPolicy | None = None
    deliver: Delivery | None = None
    retention_days: float = 30.0
    dashboard_url: str = ""

    # The settings file has no keys for these.
    max_converge_attempts: int = 3
    converge_wait: float = 10.0
    poll_interval: float = 1.0
    stop_poll_interval: float = 0.5
    read_attempts: int = 4
    read_retry_wait: float = 0.5
    freshness_batch_size: int = 200
    allow_unsafe_fsync: bool = False
