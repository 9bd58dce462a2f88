"""Define the bodies of the events about branches, and about the delivery of a run as a Proposed Change (ADR 0042)."""

from typing import Literal

from pydantic import Field

from ledger.core.errors import Remedy
from ledger.events.bodies.approvals import ApprovalRequested
from ledger.events.bodies.base import Body, Detailed
from ledger.events.bodies.runs import Freshness, StartBody
from ledger.events.commit import Policy


class BranchOpened(Body):
    """A run is about to write to a branch for the first time.

    Any earlier events in this log are about previous branches with the same name.

    Attributes:
        branch_id: Infrahub's id of the branch.
        base: The name of the default branch.
        branched_from: When the branch was created or last rebased, by Infrahub's clock.
    """

    branch_id: str
    base: str
    branched_from: str | None = None


class BranchClosed(Body):
    """A branch was merged or deleted. This event is in the log of the default branch.

    Attributes:
        opened_position: The position of ``branch.opened`` in the branch's log.
        head_position, head_hash: The last event of that log about this branch.
        merged_at, merged_by: The time of the merge in UTC and the account that merged, if Infrahub reports them.
        proposal_id: The id of the Proposed Change through which it was merged, if any.
    """

    branch: str
    branch_id: str
    opened_position: int
    head_position: int
    head_hash: str
    merged: bool
    merged_at: str | None = None
    merged_by: str | None = None
    proposal_id: str | None = None


class DeliveryStarted(StartBody):
    """A run passed admission on the default branch, and is about to start or resume on a branch of its own.

    Attributes:
        policy: The policy for the run on that branch.
        reverts: As in the manifest.
        actor, reason: Set if a resume command asked for this attempt.
    """

    plan_checksum: str
    source: str
    branch: str
    policy: Policy
    reverts: str | None = None
    actor: str | None = None
    reason: str | None = None
    freshness: Freshness | None = None


class DeliveryFailed(Detailed):
    """A failed or uncertain operation ended the run on its branch.

    These fields copy that outcome from the branch's log.
    """

    error: str
    message: str | None
    next_action: str | None
    remedy: Remedy = Field(strict=False)
    http_status: int | None
    server_code: str | None


class RunProposed(Body):
    """The run is complete on its branch, and the Proposed Change with this id is open."""

    proposal_id: str


class ProposalWithdrawn(Body):
    """The writer is about to close a Proposed Change, because the run ``withdrawn_by`` withdraws changes from it."""

    withdrawn_by: str
    reason: str


class ProposalEnded(Body):
    """A Proposed Change is no longer open. Unless it was merged, ``plan.rejected`` or ``plan.superseded`` follows.

    This event is recorded a second time, as ``merged``, if a person merges the branch of a closed proposal.

    Attributes:
        request: The rejected changes, if a person has closed the Proposed Change. This becomes the run's request.
    """

    state: Literal["merged", "rejected", "withdrawn"]
    request: ApprovalRequested | None = None


class BranchRemoved(Body):
    """The branch that the writer made for this run no longer exists."""

    branch: str
