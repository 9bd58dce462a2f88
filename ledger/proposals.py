"""The state of a plan that is delivered through a branch and a Proposed Change (ADR 0042).

Such a run is recorded twice, under one id. The default branch's log has its commit, its decisions and the steps of the
delivery. The log of its own branch has its writes.
"""

from __future__ import annotations

from datetime import datetime
from typing import Literal

from pydantic import Field, computed_field

from ledger.core.models import View
from ledger.events.catalog import (
    Body,
    BranchRemoved,
    DeliveryStarted,
    ProposalEnded,
    ProposalWithdrawn,
    RunProposed,
    StoredEvent,
)


def get_branch_name(run_id: str) -> str:
    """Return the name of the branch through which a run is delivered."""
    return f"apply-ledger-{run_id}"


class Proposal(View):
    """The branch and the Proposed Change of a run."""

    run_id: str
    source: str
    server_url: str
    branch: str
    state: Literal["preparing", "open", "closing", "merged", "rejected", "withdrawn"] = Field(
        default="preparing",
        description="It is `preparing` until the run on its branch is complete, and `closing` until Infrahub confirms "
        "a withdrawal. `rejected` means that a person closed it.",
    )
    id: str | None = Field(default=None, description="Infrahub's ID of the Proposed Change, once it is open.")
    opened_at: datetime | None = None
    ended_at: datetime | None = Field(default=None, description="When the ledger learned that it was merged or closed.")
    withdrawal: ProposalWithdrawn | None = None
    is_branch_removed: bool = False

    @computed_field  # type: ignore[prop-decorator]
    @property
    def url(self) -> str | None:
        """The page of the Proposed Change in Infrahub."""
        return None if self.id is None else f"{self.server_url}/proposed-changes/{self.id}"

    @property
    def is_open(self) -> bool:
        """Whether a person can still merge it, as far as the ledger knows."""
        return self.state in ("open", "closing")


def advance_proposal(proposal: Proposal | None, event: StoredEvent, body: Body | None) -> Proposal | None:
    """Return a run's proposal after its next event, or None if the run has none."""
    if proposal is None:
        if not isinstance(body, DeliveryStarted):
            return None
        return Proposal(run_id=str(event.run_id), source=body.source, server_url=event.url, branch=body.branch)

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
