"""Query the entries of a history that are not writes: rejections, reopenings and found deletions.

A decision says only which plan it is about. Its objects are in the stored lines of that plan, which can be read a page
at a time.
"""

import json
from collections.abc import Collection, Sequence
from datetime import datetime
from typing import NamedTuple

from ledger.database.connections import Session
from ledger.plan.describe import format_name
from ledger.store.changes import Selection
from ledger.store.history import Node

_CLAIMS_ORDINAL = 2**32
"""The ordinal after which the claims of a plan are numbered. No plan has that many operations."""


class DecisionEvent(NamedTuple):
    """A ``plan.rejected`` or a ``rejection.lifted``.

    Attributes:
        has_person, has_reason: Whether the decision itself has the selected person and the selected reason.
        operation_ids: The only operations of its plan that can be selected, or None if all can.
    """

    position: int
    run_id: str
    source: str
    plan_checksum: bytes
    has_person: bool
    has_reason: bool
    operation_ids: frozenset[str] | None = None


class DecidedLine(NamedTuple):
    """The stored text of one change in a plan: a main operation with its line of the coverage report, or a claim.

    Attributes:
        plan_index: The index of its decision among those that were asked for.
        ordinal: The place of the change in its plan.
    """

    plan_index: int
    ordinal: int
    operation_id: str | None
    operation: str | None
    claim: str | None
    coverage_ordinal: int | None
    coverage: str | None


class GoneVersion(NamedTuple):
    """A position at which an ownership record or a request marks a node as deleted in Infrahub."""

    position: int
    node_id: str


class RecreationRequest(NamedTuple):
    """A request to create an object again that a sync has found deleted in Infrahub.

    Attributes:
        position, recorded_at: Those of the request's event.
        node_id: The deleted node.
        is_withdrawn: Whether a later plan has replaced the request, or has ended its rejection.
    """

    position: int
    node_id: str
    recorded_at: datetime
    source: str
    run_id: str
    is_withdrawn: bool


class NoteQueries:
    """The rejections, reopenings and found deletions of a period."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def list_decisions(self, selection: Selection) -> list[DecisionEvent]:
        """Return the decisions of the selected period and source, oldest first."""
        rows = await self._session.fetch_all(
            "decision_events",
            binding_id=selection.binding.id,
            first=selection.after + 1,
            last=selection.until,
            source=selection.source,
            actor=selection.actor,
            reason_pattern=selection.reason_pattern,
        )
        return [DecisionEvent(**row) for row in rows if selection.includes_position(row["position"])]

    async def list_lines(
        self, selection: Selection, decisions: Sequence[DecisionEvent], first_ordinal: int, limit: int
    ) -> list[DecidedLine]:
        """Return the changes in the plans of some decisions that may concern the selected objects.

        ``first_ordinal`` is where to start in the first plan.
        """
        whole_plans = []
        operation_ids: set[str] = set()
        for decision in decisions:
            if decision.operation_ids is None:
                whole_plans.append(decision.plan_checksum)
            else:
                operation_ids |= decision.operation_ids
        rows = await self._session.fetch_all(
            "decided_lines",
            binding_id=selection.binding.id,
            checksums=[decision.plan_checksum for decision in decisions],
            whole_plans=whole_plans,
            operation_ids=list(operation_ids),
            first_ordinal=first_ordinal,
            claims_ordinal=_CLAIMS_ORDINAL,
            node_keys=selection.node_keys,
            kind=selection.kind,
            limit=limit,
        )
        return [DecidedLine(**row) for row in rows]

    async def find_rejected_objects(
        self, binding_ids: Sequence[int], *, key: str | None = None, text: str | None = None, limit: int
    ) -> list[Node]:
        """Return the objects in rejected plans that have a ``Node.key``, or have a text in their identity."""
        stored_text = None if text is None else json.dumps(text, ensure_ascii=False)[1:-1]
        rows = await self._session.fetch_all(
            "rejected_objects", binding_ids=binding_ids, key=key, text=stored_text, limit=limit
        )
        nodes = []
        for row in rows:
            identity = json.loads(row["identity"])
            columns = dict(row) | {"identity": identity, "name": format_name(identity)}
            nodes.append(Node(**columns, created_position=None, deleted_position=None))
        return nodes

    async def list_gone_versions(
        self, selection: Selection, after: GoneVersion, limit: int, *, newest_first: bool
    ) -> list[GoneVersion]:
        """Return the versions that follow ``after``, and that may be a selected found deletion."""
        rows = await self._session.fetch_all(
            "gone_versions",
            binding_id=selection.binding.id,
            first=selection.after + 1,
            last=selection.until,
            node_keys=selection.node_keys,
            kind=selection.kind,
            source=selection.source,
            actor=selection.actor,
            reason_pattern=selection.reason_pattern,
            after_position=after.position,
            after_node_id=after.node_id,
            newest_first=newest_first,
            limit=limit,
        )
        return sorted((GoneVersion(**row) for row in rows), reverse=newest_first)

    async def list_recreation_requests(
        self, binding_id: int, node_ids: Collection[str] | None, *, first: int, last: int
    ) -> list[RecreationRequest]:
        """Return the requests of a period to recreate some nodes, or any node, by position and then by node id."""
        rows = await self._session.fetch_all(
            "recreation_requests",
            binding_id=binding_id,
            node_ids=None if node_ids is None else list(node_ids),
            first=first,
            last=last,
        )
        return [RecreationRequest(**row) for row in rows]
