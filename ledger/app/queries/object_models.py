"""Read models for object search, history and blame."""

from __future__ import annotations

from typing import Any

from pydantic import Field

from ledger.app.queries.models import Position, Sha256, View
from ledger.audit.history.objects import Result


class ObjectView(View):
    """An object and the latest attempt to write it, if there was one."""

    binding_id: int
    object_key: Sha256 = Field(description="The digest of `kind` and `identity`.")
    node_id: str | None = Field(description="Identifies the object in URLs. If it is null, use `object_key`.")
    kind: str
    identity: dict[str, Any]
    deleted: bool = Field(default=False, description="Whether a run has deleted the object.")
    outcome: Result | None = None
    run_id: str | None = None
    position: Position | None = None
    recorded_at: str | None = None


class ResumptionView(View):
    """The command that resumed a run."""

    position: Position
    by: str | None
    reason: str | None


class GrantView(ResumptionView):
    """The approval of a run."""

    at: str


class OutcomeView(View):
    """An outcome event and the commit that led to it."""

    position: Position
    recorded_at: str
    event_id: str
    outcome: Result
    action: str
    run_id: str
    plan_checksum: Sha256
    operation_id: str
    ordinal: int
    attempt: int
    writer_epoch: int | None
    source: str | None
    actor: str | None
    reason: str | None
    committed_at: str | None = Field(description="According to the committer's clock.")
    node_id: str | None = Field(description="The object ID that the destination returned.")
    error: str | None
    message: str | None
    approval: GrantView | None
    cascade_of: dict[str, Any] | None = Field(
        default=None, description="The `id`, `kind` and `identity` of the object whose delete includes this one."
    )


class HistoryEntryView(OutcomeView):
    """An outcome event with the values that the operation set."""

    resumed: ResumptionView | None = Field(description="The resume command that preceded this attempt.")
    fields: dict[str, dict[str, Any]] = Field(description="The `value` of each field and, if known, `before`.")


class ObjectHistoryView(View):
    """One page of an object's history, newest first."""

    binding_id: int
    url: str
    branch: str
    object_key: Sha256
    kind: str
    identity: dict[str, Any]
    node_id: str | None
    identities: list[dict[str, Any]] = Field(description="Every identity that the node has had.")
    items: list[HistoryEntryView]
    next: str | None = Field(description="Pass it as `cursor`; null at the end.")


class ValueView(OutcomeView):
    """A value of an attribute and the operation that set it."""

    value: Any


class UncertainValueView(ValueView):
    """A value that may have been written, because the response was lost."""

    before: Any = Field(default=None, description="The previous value that the plan observed; omitted if unknown.")
    resumed: ResumptionView | None


class AttributeView(View):
    """The last confirmed value of an attribute, its origin, and any later unconfirmed values.

    If no write is confirmed, `outcome` is `unknown` and the event fields are omitted.
    """

    name: str
    owner: str | None = Field(description="The source that owns the attribute now.")
    value: Any
    before: Any = Field(default=None, description="The previous value that the plan observed; omitted if unknown.")
    outcome: Result
    position: Position | None = None
    recorded_at: str | None = None
    event_id: str | None = None
    action: str | None = None
    run_id: str | None = None
    plan_checksum: Sha256 | None = None
    operation_id: str | None = None
    ordinal: int | None = None
    attempt: int | None = None
    writer_epoch: int | None = None
    source: str | None = None
    actor: str | None = None
    reason: str | None = None
    committed_at: str | None = None
    node_id: str | None = None
    error: str | None = None
    message: str | None = None
    resumed: ResumptionView | None = None
    approval: GrantView | None = None
    earlier: list[ValueView] = Field(description="The most recent previous values, newest first.")
    earlier_total: int
    in_doubt: list[UncertainValueView] = Field(description="Later attempts with an unknown outcome, newest first.")
    in_doubt_total: int


class NodeChangeView(View):
    """A write with which a node took an identity that another node had."""

    position: Position
    run_id: str
    before: str = Field(description="The ID of the other node.")


class BlameView(View):
    """The origin of each value of an object."""

    binding_id: int
    url: str
    branch: str
    object_key: Sha256
    kind: str
    identity: dict[str, Any]
    node_id: str | None
    identities: list[dict[str, Any]] = Field(description="Every identity that the node has had.")
    node_changes: list[NodeChangeView]
    owners: dict[str, str] = Field(description="The owner of each field, including fields that needed no write.")
    claimed_by: list[str] = Field(description="The sources that map the object.")
    attributes: list[AttributeView]
    deletes_recorded: list[OutcomeView] = Field(description="Deletes that were recorded and not executed.")
    deletes_recorded_total: int
    deleted: OutcomeView | None = Field(description="The delete that removed the object or, if `unknown`, may have.")
