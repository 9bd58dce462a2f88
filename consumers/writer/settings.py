"""Define a writer's settings, and the callbacks that the command line, metrics and fault tests use to observe it.

Times are in seconds.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Literal, Self

from pydantic import BaseModel, ConfigDict, Field, model_validator

from ledger.core.binding import DestinationBinding
from ledger.events.bodies.policy import ApprovalPolicy, Precedence, Scopes
from ledger.events.commit import Delivery
from ledger.events.envelope import NewEvent

MAX_SECONDS = 86_400.0
"""The longest lease or settle period that the database accepts."""

_DEFAULT_START_WINDOW = 25.0
_MIN_START_WINDOW = 5.0

POLICY_SETTINGS = frozenset(
    {"precedence", "max_deletes", "require_approval", "deliver", "scopes", "require_scope", "require_authentication"}
)
"""The settings that ``policy.changed`` records."""


class WriterTimeouts(BaseModel):
    """The ``[writer]`` section of the settings file.

    Attributes:
        lease_ttl: How long a lease should last without renewal. If None, the duration is derived from the request
            timeout. See :attr:`lease_seconds`.
        request_timeout: Timeout of one request to the destination.
        margin: Safety margin for clock steps and scheduling delays, added to the request timeout.
        settle_seconds: How long writes pause after a lost response, in case the server is still processing the request.
    """

    model_config = ConfigDict(frozen=True, extra="forbid")

    lease_ttl: float | None = Field(default=None, gt=0, le=MAX_SECONDS)
    request_timeout: float = Field(default=30.0, gt=0)
    margin: float = Field(default=5.0, ge=0)
    settle_seconds: float = Field(default=30.0, ge=0, le=MAX_SECONDS)

    @property
    def request_budget(self) -> float:
        """The time that must be left on the lease when a request starts."""
        return self.request_timeout + self.margin

    @property
    def start_window(self) -> float:
        """The time after a renewal in which a request may start. The next renewal must succeed within it."""
        if self.lease_ttl is None:
            return _DEFAULT_START_WINDOW
        # A lease that leaves no time to renew it is lengthened. That only delays a takeover, so it is safe (G2).
        shortest = min(_MIN_START_WINDOW, self.request_timeout)
        return max(self.lease_ttl - self.request_budget, shortest)

    @property
    def lease_seconds(self) -> float:
        """The time for which the database grants the lease."""
        return self.request_budget + self.start_window

    @model_validator(mode="after")
    def _validate_lease_ttl(self) -> Self:
        """Reject a lease that a request could outlive, because two writers could then overlap (G2)."""
        if self.lease_ttl is not None and self.lease_ttl <= self.request_budget:
            raise ValueError(
                f"lease_ttl ({self.lease_ttl} s) must be longer than request_timeout + margin ({self.request_budget} s)"
                ", or be left out"
            )
        if self.lease_seconds > MAX_SECONDS:
            raise ValueError(f"request_timeout + margin must leave time to renew a lease of {MAX_SECONDS:.0f} s")
        return self


class WriterSettings(WriterTimeouts):
    """All parameters of one destination's writer.

    For each of the ``POLICY_SETTINGS``, None keeps the recorded value.

    Attributes:
        artifact_root: The folder with the run directories of commits that have no upload. The writer only reads it.
        address: The URL to connect to, which may differ from the URL under which the log is recorded.
        separate: The server is a copy, and may have the deployment id of another destination.
        aliases: Other names of the destination that a plan may use.
        covers_branches: A worker also serves the other branches of the server with these settings.
        inherits_policy: On a branch that has no recorded policy, start from the default branch's policy.
        precedence: The precedence of sources, as declared.
        max_deletes: The number of deletes that one plan may have without an approver. 0 forbids all deletes.
        require_approval: The plans that wait for an approver.
        deliver: Whether every plan must go through a Proposed Change.
        scopes: The kinds that each source may write.
        require_scope: Whether a source without a scope is refused.
        require_authentication: Whether a command or a decision under an unverified name is refused.
        retention_days: How long the branch of a merged or closed proposal is kept.
        dashboard_url: The address to which a Proposed Change links.
        max_converge_attempts: Attempts per operation with ``on_unknown: converge``.
        converge_wait: Delay before ``on_unknown: converge`` retries an unsent operation. It doubles each time.
        poll_interval: How often a waiting writer checks for commands.
        stop_poll_interval: How often a busy writer checks for a stop command. 0 checks before every operation.
        read_attempts: Attempts to read the destination, within one lease. If all fail, the command stays open.
        read_retry_wait: Delay between those attempts. It doubles each time.
        freshness_batch_size: The largest number of operations that one freshness check covers during a run.
        allow_unsafe_fsync: Accept a database without fsync. For tests only.
    """

    artifact_root: Path
    address: str | None = None
    separate: bool = False
    aliases: tuple[DestinationBinding, ...] = ()
    covers_branches: bool = False
    inherits_policy: bool = False
    precedence: Precedence | None = None
    max_deletes: int | None = None
    require_approval: ApprovalPolicy | None = None
    deliver: Delivery | None = None
    scopes: Scopes | None = None
    require_scope: bool | None = None
    require_authentication: bool | None = None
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


@dataclass(frozen=True, slots=True)
class WriterProgress:
    """The progress of a run: ``done`` of ``total`` operations. ``seconds`` is what is left of a settle period."""

    phase: Literal["applying", "settling", "merging"]
    run_id: str
    done: int
    total: int
    seconds: float = 0.0


class Failpoint(StrEnum):
    """The places at which a test can pause, freeze or kill the writer, in the order in which a run reaches them."""

    BEFORE_CLAIM = "before_claim"
    AFTER_CLAIM = "after_claim"
    AT_TAKEOVER = "at_takeover"
    AFTER_TAKEOVER = "after_takeover"
    BEFORE_ADMISSION = "before_admission"
    BEFORE_PROPOSAL_CLOSED = "before_proposal_closed"
    AFTER_PROPOSAL_CLOSED = "after_proposal_closed"
    BEFORE_PLAN_STORED = "before_plan_stored"
    BEFORE_BRANCH_CREATED = "before_branch_created"
    AFTER_BRANCH_CREATED = "after_branch_created"
    AFTER_BRANCH_COMMIT = "after_branch_commit"
    BEFORE_RUN_STARTED = "before_run_started"
    AFTER_RUN_STARTED = "after_run_started"
    BEFORE_DISPATCH = "before_dispatch"
    AFTER_GUARD = "after_guard"
    AFTER_WRITE_BEFORE_APPEND = "after_write_before_append"
    INSIDE_APPEND = "inside_append"
    AFTER_APPEND = "after_append"
    BEFORE_TERMINAL = "before_terminal"
    AFTER_TERMINAL = "after_terminal"
    BEFORE_PROPOSAL_OPENED = "before_proposal_opened"
    AFTER_PROPOSAL_OPENED = "after_proposal_opened"
    AFTER_BRANCH_DELETED = "after_branch_deleted"
    BEFORE_RELEASE = "before_release"


WriterObserver = Callable[[WriterProgress], None]
AppendObserver = Callable[[Sequence[NewEvent]], None]


def _ignore(_value: object) -> None:
    pass


@dataclass(frozen=True, slots=True)
class WriterHooks:
    """A writer's callbacks. They run on its event loop, so they must not block.

    Attributes:
        on_progress: Receives the progress after each operation, and during a settle period.
        on_append: Receives the events of each committed append.
        on_failpoint: For fault tests. No setting and no environment variable can install it.
    """

    on_progress: WriterObserver = _ignore
    on_append: AppendObserver = _ignore
    on_failpoint: Callable[[Failpoint], None] = _ignore
