"""The state of a run's request for approval, folded from its events."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime
from typing import Literal, Protocol

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from ledger.core.text import shorten_text
from ledger.events.catalog import ApprovalRequested, PlanDecided, PlanSuperseded

APPROVAL_KINDS = frozenset({"approval.requested", "plan.approved", "plan.rejected", "plan.reopened", "plan.superseded"})
REJECTED_BY = "rejected by "


class RunEvent(Protocol):
    """A stored event of a run."""

    @property
    def position(self) -> int: ...  # noqa: D102

    @property
    def kind(self) -> str: ...  # noqa: D102

    @property
    def recorded_at(self) -> datetime: ...  # noqa: D102

    @property
    def body(self) -> bytes: ...  # noqa: D102


class Decision(PlanDecided):
    """An approver's decision and its place in the log."""

    position: int
    at: datetime = Field(strict=False)


class Approval(BaseModel):
    """A request for approval and what became of it. A run has at most one."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    run_id: str
    state: Literal["waiting", "approved", "rejected", "reopened", "superseded"] = "waiting"
    request: ApprovalRequested
    requested_at: datetime
    requested_position: int
    decision: Decision | None = Field(default=None, description="The approval or rejection.")
    reopened: Decision | None = None
    superseded_by: str | None = None
    admission: Literal["passed", "refused"] | None = Field(
        default=None, description="The result of the writer's checks after the approval."
    )

    @property
    def is_pending(self) -> bool:
        """Whether the plan is waiting, or is approved and has not started since."""
        return self.state in ("waiting", "approved") and self.admission != "passed"

    @property
    def grant(self) -> Decision | None:
        """The decision that lets the run start, if there is one."""
        return self.decision if self.state == "approved" else None

    def describe_rejection(self) -> str:
        """Return who rejected the plan, why, and how to reopen it."""
        who = f"{self.decision.actor}: {shorten_text(self.decision.reason)}" if self.decision else "nobody"
        return f"{REJECTED_BY}{who} (undo with `apply-ledger reopen {self.run_id}`)"

    def covers(self, fingerprint: str) -> bool:
        """Return whether this pending request makes another one for a plan with this fingerprint unnecessary."""
        return self.admission is None and self.request.fingerprint == fingerprint

    def yields_to(self, *, has_changes: bool) -> bool:
        """Return whether a different, later plan supersedes this one. An idle pass says nothing about a revert."""
        return has_changes or self.request.reverts is None


def fold_approval(run_id: str, events: Iterable[RunEvent]) -> Approval | None:
    """Return the approval in a run's events, given oldest first. Unreadable events are left to ``verify``."""
    approval = None
    for event in events:
        with suppress(ValidationError):
            if approval is not None:
                approval = approval.model_copy(update=_get_changes(approval, event))
            elif event.kind == "approval.requested":
                request = ApprovalRequested.model_validate_json(event.body)
                approval = Approval(
                    run_id=run_id, request=request, requested_at=event.recorded_at, requested_position=event.position
                )
    return approval


def _get_changes(approval: Approval, event: RunEvent) -> dict[str, object]:
    match approval.state, event.kind:
        case ("waiting", "plan.approved" | "plan.rejected") | ("rejected", "plan.reopened"):
            body, state = PlanDecided.model_validate_json(event.body), event.kind.removeprefix("plan.")
            if body.plan_checksum == approval.request.plan_checksum:
                decision = Decision(**dict(body), position=event.position, at=event.recorded_at)
                return {"state": state, "reopened" if state == "reopened" else "decision": decision}
        case "waiting" | "approved", "plan.superseded":
            successor = PlanSuperseded.model_validate_json(event.body).superseded_by
            return {"state": "superseded", "superseded_by": successor}
        case "approved", "run.started" | "run.resumed":
            return {"admission": "passed"}
        case "approved", "plan.refused":
            return {"admission": approval.admission or "refused"}
    return {}
