"""Track a plan that is applied to a separate Infrahub branch and reviewed as a Proposed Change (ADR 0042).

The ledger keeps one event log for each branch, so such a run appears in two logs under the same run id. The log of the
default branch records the commit, any approvals or rejections, and the progress of the Proposed Change. The log of the
separate branch records the writes.
"""

from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Literal

from pydantic import Field, computed_field

from ledger.core.models import View
from ledger.events.bodies.approvals import ApprovalRequested
from ledger.events.bodies.base import Body
from ledger.events.bodies.branches import BranchRemoved, DeliveryStarted, ProposalEnded, ProposalWithdrawn, RunProposed
from ledger.events.envelope import StoredEvent
from ledger.plan.holds import bypasses_proposal
from ledger.plan.model import PlannedOperation
from ledger.plan.read import PlanArtifact

BRANCH_PREFIX = "apply-ledger-"


def get_branch_name(run_id: str) -> str:
    """Return the name of the branch through which a run is delivered."""
    return BRANCH_PREFIX + run_id


def describe_branch(run_id: str) -> str:
    """Return the description of a run's branch, which distinguishes it from somebody else's branch of the same name."""
    return f"Created by apply-ledger for run {run_id}"


def must_be_proposed(operations: Iterable[PlannedOperation], approved: ApprovalRequested | None) -> bool:
    """Return whether a plan needs a Proposed Change, assuming that its policy asks for Proposed Changes.

    ``approved`` is the plan's approved request. A plan without writes has nothing to review, and a branch cannot
    contain branch-agnostic writes.
    """
    if approved is not None and bypasses_proposal(approved.holds):
        return False
    return any(not operation.is_recorded_delete for operation in operations)


def collect_claimed_nodes(plan: PlanArtifact) -> set[str]:
    """Return the targets that a plan updates, claims or links to. No other source may delete these afterwards.

    Objects that the plan only enriches are not included.
    """
    enriched = {change.node for change in plan.claims or () if change.claim is not None and change.claim.update_only}
    targets: set[str] = {operation.target for operation in plan.operations if operation.action == "update"}
    targets -= enriched
    for change in plan.claims or ():
        if change.claim is not None and not change.claim.update_only:
            targets.update([change.node, *change.claim.list_peers()])
    return targets


class Proposal(View):
    """The branch and the Proposed Change of a run."""

    run_id: str
    source: str
    server_url: str
    address: str | None = Field(
        default=None,
        description="The current URL of the Infrahub server. It differs from `server_url` if the server has moved.",
    )
    branch: str
    base: str = Field(
        description="The name of the branch that the Proposed Change merges into, which is the default branch."
    )
    state: Literal["preparing", "open", "closing", "merged", "rejected", "withdrawn"] = Field(
        default="preparing",
        description="The state of the Proposed Change. `preparing` means that the run has not finished "
        "writing to its branch. `closing` means that apply-ledger is withdrawing the Proposed "
        "Change, and Infrahub has not confirmed yet. `rejected` means that a person closed the "
        "Proposed Change.",
    )
    id: str | None = Field(default=None, description="Infrahub's ID of the Proposed Change, once it is open.")
    started_at: datetime = Field(description="When the writer last began to prepare the Proposed Change.")
    opened_at: datetime | None = None
    ended_at: datetime | None = Field(
        default=None, description="When the ledger learned that the Proposed Change was merged or closed."
    )
    withdrawal: ProposalWithdrawn | None = None
    is_branch_removed: bool = False

    @computed_field  # type: ignore[prop-decorator]
    @property
    def url(self) -> str | None:
        """The page of the Proposed Change in Infrahub."""
        return None if self.id is None else f"{self.address or self.server_url}/proposed-changes/{self.id}"

    @property
    def label(self) -> str:
        """The state as displayed to users."""
        return "superseded" if self.state == "withdrawn" else self.state

    @property
    def is_open(self) -> bool:
        """Whether a person can still merge the proposal, as far as the ledger knows."""
        return self.state in ("open", "closing")

    def is_replaced(self, oldest_first: Sequence[Proposal]) -> bool:
        """Return whether the proposal was never opened, and its source has since begun to deliver another run.

        ``oldest_first`` is in the order of the log, and has this proposal unless it has a later one of its source.
        """
        latest = next((other for other in reversed(oldest_first) if other.source == self.source), self)
        return self.state == "preparing" and latest.run_id != self.run_id


class Backlog(View):
    """The proposal or run that a source's new changes are waiting for, and the number of postponed changes."""

    proposal: Proposal | None = Field(
        default=None,
        description="The source's open Proposed Change. Null if there is none, or if the new plan closes it.",
    )
    approved_run: str | None = Field(
        default=None, description="The approved run that is next in line to open a Proposed Change."
    )
    postponed: int = 0


def advance_proposal(proposal: Proposal | None, event: StoredEvent, body: Body | None) -> Proposal | None:
    """Return a run's proposal after its next event, or None if the run has none."""
    if isinstance(body, DeliveryStarted):
        return Proposal(
            run_id=str(event.run_id),
            source=body.source,
            server_url=event.url,
            branch=body.branch,
            base=event.branch,
            started_at=event.recorded_at,
        )
    if proposal is None:
        return None

    changes: dict[str, object] = {}
    match body:
        case RunProposed():
            changes = {"state": "open", "id": body.proposal_id, "opened_at": event.recorded_at}
        case ProposalWithdrawn():
            changes = {"state": "closing", "withdrawal": body}
        case ProposalEnded():
            changes = {"state": body.state, "ended_at": event.recorded_at}
        case BranchRemoved():
            changes = {"is_branch_removed": True}
    return proposal.model_copy(update=changes)
