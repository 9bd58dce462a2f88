"""Object search, history and blame, and their read models."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import UTC
from typing import Any

from pydantic import Field

from ledger.audit.history.lookup import find_objects
from ledger.audit.history.nodes import Node, NodeFinder
from ledger.audit.history.objects import Result, get_outcome_name, load_blame_summary, load_history_page
from ledger.audit.records import get_text, try_parse_object
from ledger.core.errors import NotFoundError
from ledger.core.models import Position, Sha256, View
from ledger.events.commit import format_utc
from ledger.plan.canonical import object_key
from ledger.plan.records import parse_cascade
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow
from ledger.store.objects import ObjectOutcome, RecentOutcome
from ledger.web.pagination import decode_cursor, encode_cursor

MAX_ITEMS = 20
"""Maximum number of entries in each list of a blame."""

RECENT_EVENTS = 200
"""Number of events at the end of a log that are searched for recent objects."""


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


class ObjectReader:
    """Reads objects. Safe for concurrent use; every method may raise ``StoreError``."""

    def __init__(self, ledger: Ledger, get_binding_row: Callable[[int], Awaitable[BindingRow]]) -> None:
        self._get_binding_row = get_binding_row
        self._ledger = ledger

    async def find(
        self, kind: str | None, identities: Sequence[Mapping[str, Any]], binding_id: int | None = None
    ) -> list[ObjectView]:
        """Return each node that has had an identity, or partial matches if there is no exact one.

        Args:
            kind: The object's kind. A node id, given as ``{"id": ...}``, needs none.
            identities: Alternative interpretations of its identity. The first one that matches is used.
            binding_id: Search only this binding.

        Raises:
            UnserializablePayloadValueError: An identity cannot be encoded.
            NotFoundError: The binding does not exist.
        """
        rows = await self._select_bindings(binding_id)
        matches = await find_objects(self._ledger, rows, kind, identities)
        return [_build_node_view(row, node) for row, node in matches.nodes]

    async def list_recent(self, binding_id: int, *, limit: int) -> list[ObjectView]:
        """Return the most recently attempted objects of a binding, newest first."""
        row = await self._get_binding_row(binding_id)
        objects: dict[str, ObjectView] = {}
        for outcome in await self._ledger.list_recent_outcomes(row.id, scan_limit=RECENT_EVENTS):
            view = _build_recent_view(row, outcome)
            for item in parse_cascade(try_parse_object(outcome.line) or {}):
                member = {"node_id": item.id, "kind": item.kind, "identity": item.identity}
                state = {"object_key": object_key(item.kind, item.identity).hex(), "deleted": view.outcome == "applied"}
                objects.setdefault(item.id, view.model_copy(update=member | state))
            if view.node_id or all(other.object_key != view.object_key for other in objects.values()):
                objects.setdefault(view.node_id or view.object_key, view)
        # A recorded delete has no node id, and hides the earlier writes with its key.
        return [view for view in objects.values() if objects.get(view.object_key, view) is view][:limit]

    async def get_history(self, binding_id: int, key: str, *, cursor: str | None, limit: int) -> ObjectHistoryView:
        """Return one page of an object's history, newest first. ``key`` is a node id or an object key.

        Raises:
            UsageError: The cursor is invalid.
            NotFoundError: The binding or the object is not in the ledger.
        """
        row = await self._get_binding_row(binding_id)
        scope = ["history", binding_id, key]
        before = None if cursor is None else decode_cursor(cursor, scope, (int,))[0]
        node = await self._get_node(row, key)
        history = await load_history_page(self._ledger, row, node, before=before, limit=limit + 1)
        entries = history.to_dict()["assertions"][::-1]
        items = entries[:limit]
        return ObjectHistoryView.model_validate(
            {
                **history.describe_object(),
                "binding_id": binding_id,
                "items": items,
                "next": encode_cursor(scope, (items[-1]["position"],)) if len(entries) > limit else None,
            }
        )

    async def get_blame(self, binding_id: int, key: str) -> BlameView:
        """Return the origin of each value of an object, or raise ``NotFoundError``."""
        row = await self._get_binding_row(binding_id)
        document = await load_blame_summary(self._ledger, row, await self._get_node(row, key), limit=MAX_ITEMS)
        return BlameView.model_validate({**document, "binding_id": binding_id})

    async def _get_node(self, row: BindingRow, key: str) -> Node:
        finder = NodeFinder(self._ledger, row.id)
        if re.fullmatch(r"[0-9a-f]{64}", key):
            node = next(iter(await finder.find(bytes.fromhex(key))), None)
        else:
            node = await finder.get(key)
        if node is None:
            raise _build_missing_object_error(row, key)
        return node

    async def _select_bindings(self, binding_id: int | None) -> list[BindingRow]:
        if binding_id is not None:
            return [await self._get_binding_row(binding_id)]
        return await self._ledger.list_bindings()


def _build_node_view(row: BindingRow, node: Node) -> ObjectView:
    return ObjectView(
        binding_id=row.id,
        object_key=object_key(node.kind, node.identity).hex(),
        node_id=node.id,
        kind=node.kind,
        identity=dict(node.identity),
        deleted=node.is_deleted,
        **(_describe_outcome(node.outcomes[-1]) if node.outcomes else {}),
    )


def _build_recent_view(row: BindingRow, outcome: RecentOutcome) -> ObjectView:
    record = try_parse_object(outcome.line) or {}
    identity = record.get("identity")
    return ObjectView(
        binding_id=row.id,
        object_key=outcome.object_key.hex(),
        node_id=get_text(try_parse_object(outcome.body), "node_id") or get_text(record, "destination_id"),
        kind=str(record.get("kind")),
        identity=identity if isinstance(identity, dict) else {},
        **_describe_outcome(outcome),
    )


def _describe_outcome(outcome: ObjectOutcome | RecentOutcome) -> dict[str, Any]:
    return {
        "outcome": get_outcome_name(outcome.kind),
        "run_id": outcome.run_id,
        "position": outcome.position,
        "recorded_at": format_utc(outcome.recorded_at.astimezone(UTC)),
    }


def _build_missing_object_error(row: BindingRow, key: str) -> NotFoundError:
    return NotFoundError(
        f"Object {key[:12]}… on binding {row.id} does not exist.",
        next_action="look it up by kind and identity: GET /api/v1/objects?kind=KIND&identity={...}",
    )
