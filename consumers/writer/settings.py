"""Timeouts and limits of the writer."""

from __future__ import annotations

from pathlib import Path
from typing import Self

from pydantic import BaseModel, ConfigDict, Field, model_validator

from ledger.events.policy import ApprovalPolicy, ApprovalRules, Precedence
from ledger.plan.remote import ObjectStore

MAX_SECONDS = 86_400.0
"""The longest lease or settle period that the database accepts."""


class WriterTimes(BaseModel):
    """Timeouts and retry limits of a writer. Times are in seconds.

    Attributes:
        lease_ttl: How long a lease lasts without renewal. It is renewed after a third of this time.
        request_timeout: Timeout of one request to the destination.
        margin: Safety margin for clock steps and scheduling delays, added to the request timeout.
        settle_seconds: How long writes pause after a lost response, in case the server is still processing the request.
        max_converge_attempts: Attempts per operation with ``on_unknown: converge``.
        converge_wait: Initial delay before ``on_unknown: converge`` retries an unsent operation. It doubles each time.
        poll_interval: How often an idle writer checks for commands or for a free lease.
        stop_poll_interval: How often a busy writer checks for a stop command. 0 checks before every operation.
        open_attempts: Attempts to connect to or read the destination. If all fail, the command stays open.
        open_retry_wait: Initial delay between those attempts. It doubles each time.
        freshness_batch_size: Operations after which a run checks the freshness of the next ones again.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    lease_ttl: float = Field(default=60.0, gt=0, le=MAX_SECONDS)
    request_timeout: float = Field(default=30.0, gt=0)
    margin: float = Field(default=5.0, ge=0)
    settle_seconds: float = Field(default=30.0, ge=0, le=MAX_SECONDS)
    max_converge_attempts: int = Field(default=3, ge=1)
    converge_wait: float = Field(default=10.0, ge=0)
    poll_interval: float = Field(default=1.0, gt=0)
    stop_poll_interval: float = Field(default=0.5, ge=0)
    open_attempts: int = Field(default=4, ge=1)
    open_retry_wait: float = Field(default=0.5, ge=0)
    freshness_batch_size: int = Field(default=200, ge=1)

    @model_validator(mode="after")
    def _validate_lease_ttl(self) -> Self:
        """Reject a TTL that a request could outlive, because two writers could then overlap (G2)."""
        if self.lease_ttl <= self.request_timeout + self.margin:
            raise ValueError(
                f"lease_ttl ({self.lease_ttl} s) must be longer than request_timeout + margin "
                f"({self.request_timeout + self.margin} s)"
            )
        return self


class WriterSettings(WriterTimes):
    """All settings of a writer. A policy setting that is None keeps the value that is recorded in the log.

    Attributes:
        artifact_root: The directory or object store that contains the run directories. The writer only reads it.
        precedence: The destination's precedence of sources, as declared.
        max_deletes: The number of objects that one plan may delete, cascades included.
        require_approval: The plans that wait for an approver.
    """

    artifact_root: Path | ObjectStore
    precedence: Precedence | None = None
    max_deletes: int | None = None
    require_approval: ApprovalPolicy | None = None

    @property
    def approval_kinds(self) -> list[str]:
        """The kinds that ``require_approval`` names."""
        return self.require_approval.kinds if isinstance(self.require_approval, ApprovalRules) else []
