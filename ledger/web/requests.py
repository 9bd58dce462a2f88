"""Commands as the HTTP API and the dashboard receive them."""

from __future__ import annotations

import uuid
from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field

from ledger.app.context import Context
from ledger.app.decisions import MAX_DECISION_REASON
from ledger.app.destinations import Target
from ledger.app.submit import Receipt, commit_plan
from ledger.events.commit import NAMESPACE, Policy, PolicyChanges
from ledger.plan.canonical import canonical_json_bytes


class _Request(BaseModel):
    model_config = ConfigDict(extra="forbid", frozen=True)

    reason: str = Field(
        default="",
        max_length=64 * 1024,
        pattern=r"^[^\x00]*$",
        description="Stored permanently in the ledger.",
        examples=["approved in CHG-4711"],
    )


_Line = Annotated[str, Field(max_length=255, pattern=r"^[^\x00-\x20]+$")]


class CommitRequest(_Request):
    """Apply a reviewed plan."""

    run: str = Field(
        pattern=r"^([A-Za-z0-9][A-Za-z0-9._-]{0,127}/)?[A-Za-z0-9][A-Za-z0-9._-]{0,127}$",
        description="`<sync-name>/<run-id>` in the server's `cache_dir`, or just the run ID.",
        examples=["netbox/20261129T1900-0a1b2c3d"],
    )
    expected_checksum: str = Field(
        pattern=r"^[0-9a-f]{64}$", description="The checksum of the reviewed plan.", examples=["ab" * 32]
    )
    policy: Policy = Policy()
    url: _Line | None = Field(
        default=None,
        description="The declared destination to write to. Defaults to the plan's. Another URL or branch than the"
        " plan's needs `policy.allow_destination_change`.",
    )
    branch: _Line | None = Field(default=None, description="The branch to write to. Defaults to the plan's.")

    async def submit(self, context: Context) -> Receipt:
        """Commit the plan."""
        return await commit_plan(
            context,
            self.run,
            expected_checksum=self.expected_checksum,
            reason=self.reason,
            policy=self.policy,
            target=Target(self.url, self.branch),
        )


class ResumeRequest(_Request):
    """Continue a run, optionally with changes to the policy of its commit."""

    policy: PolicyChanges = PolicyChanges()


class StopRequest(_Request):
    """Stop a run after the operation in flight."""


class DecisionRequest(_Request):
    """Decide on a reviewed plan."""

    reason: str = Field(min_length=1, max_length=MAX_DECISION_REASON, examples=["CHG-4711"])
    expected_checksum: str = Field(pattern=r"^[0-9a-f]{64}$", examples=["ab" * 32])


class RejectionRequest(DecisionRequest):
    """Reject a reviewed plan, or only some of its changes."""

    only: list[str] = Field(
        default=[], max_length=1000, description="The `target` or `name` of each change to reject. Empty for all."
    )


class PauseRequest(_Request):
    """Stop scheduling a sync. The reason is kept until it is unpaused."""


def derive_command_id(token_id: str | None, key: str | None) -> uuid.UUID | None:
    """Return the command ID for an idempotency key. Keys of different tokens do not collide."""
    if key is None:
        return None
    return uuid.uuid5(NAMESPACE, canonical_json_bytes(["idempotency-key", token_id, key]).decode())
