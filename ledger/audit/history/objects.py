"""Object history and blame: every recorded write to an object, and the origin of each of its values.

Both read only the ledger. Changes made directly at the destination do not appear.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC
from functools import cached_property, partial
from operator import itemgetter
from typing import Any, Literal, TypeVar

from ledger.approvals import Approval, Decision
from ledger.audit.history.lookup import describe_missing_object, find_objects
from ledger.audit.history.nodes import Node, NodeFinder
from ledger.audit.history.outcomes import find_relationships, get_written_fields
from ledger.audit.records import get_text, try_parse_json, try_parse_object
from ledger.core.errors import NotFoundError
from ledger.events.commit import format_utc
from ledger.plan.canonical import object_key
from ledger.plan.describe import format_object, format_value
from ledger.plan.model import RemovedObject
from ledger.plan.records import get_removed_fields, observed_values, parse_cascade
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow
from ledger.store.objects import ObjectOutcome, Resumption

T = TypeVar("T")

_MAX_CONCURRENT_QUERIES = 16
_MAX_LISTED_MATCHES = 5

Result = Literal["applied", "skipped", "failed", "unknown"]
"""The result of an attempt. ``failed`` is proven to have written nothing, and ``unknown`` may have written."""

_OUTCOMES: Mapping[str, Result] = {
    "operation.applied": "applied",
    "operation.skipped": "skipped",
    "operation.failed": "failed",
}


def get_outcome_name(kind: str) -> Result:
    """Return the result that an event of this kind records."""
    return _OUTCOMES.get(kind, "unknown")


@dataclass(frozen=True)
class Assertion:
    """One attempt to apply an operation to the object.

    Attributes:
        outcome: The stored event, plan line and commit.
        operation: The parsed plan line.
        fields: The values that the request carries.
        coverage: The operation's coverage record, which has the previous values of changed fields.
        resumed: The resumption that preceded this attempt, if any.
        approval: The approval that preceded this attempt, if any.
        preceding: The values that earlier operations of the same run wrote to the object.
        removed: For an executed delete, the object as the plan observed it.
    """

    outcome: ObjectOutcome
    operation: Mapping[str, Any]
    fields: Mapping[str, Any]
    coverage: Mapping[str, Any] | None = None
    resumed: Resumption | None = None
    preceding: Mapping[str, Any] = field(default_factory=dict)
    removed: RemovedObject | None = None
    approval: Decision | None = None

    @property
    def action(self) -> str:
        """The operation's action: create, update or delete."""
        return str(self.operation.get("action"))

    @property
    def result(self) -> Result:
        """The result of the attempt."""
        return get_outcome_name(self.outcome.kind)

    @cached_property
    def provenance(self) -> Mapping[str, Any]:
        """The event, run and actor of this attempt, as a JSON object."""
        outcome, body = self.outcome, try_parse_object(self.outcome.body) or {}
        commit = try_parse_object(outcome.commit) or {}
        return {
            "position": outcome.position,
            "recorded_at": format_utc(outcome.recorded_at.astimezone(UTC)),
            "event_id": str(outcome.event_id),
            "outcome": self.result,
            "action": self.action,
            "run_id": outcome.run_id,
            "plan_checksum": outcome.plan_checksum,
            "operation_id": outcome.operation_id,
            "ordinal": outcome.ordinal,
            "attempt": outcome.attempt,
            "writer_epoch": outcome.writer_epoch,
            "source": get_text(commit, "source"),
            "actor": get_text(commit, "actor"),
            "reason": get_text(commit, "reason"),
            "committed_at": get_text(commit, "committed_at"),
            "node_id": get_text(body, "node_id"),
            "error": get_text(body, "error"),
            "message": get_text(body, "message"),
            "resumed": None if self.resumed is None else _describe_resumption(self.resumed),
            "approval": self.approval and _describe_approval(self.approval),
            **self._describe_removal(),
        }

    def _describe_removal(self) -> dict[str, Any]:
        if self.removed is None:
            return {}
        root = parse_cascade(self.operation)[0]
        cause = None if root.id == self.removed.id else root.model_dump(include={"id", "kind", "identity"})
        return {"node_id": self.removed.id, "cascade_of": cause}

    @cached_property
    def changes(self) -> Mapping[str, dict[str, Any]]:
        """Each field's ``value`` and, if known, its value ``before``.

        The coverage of an update lists every changed field, so any other field already had the value that was sent.
        """
        if self.removed is not None:
            last = {**get_removed_fields(self.removed), **self.preceding}
            return {name: {"value": None, "before": value} for name, value in last.items()}
        changes: dict[str, dict[str, Any]] = {}
        observed = {**observed_values(self.coverage), **self.preceding}
        for name, value in self.fields.items():
            changes[name] = {"value": value}
            if name in observed:
                changes[name]["before"] = observed[name]
            elif self.action == "update" and self.coverage is not None:
                changes[name]["before"] = value
        return changes


@dataclass(frozen=True, slots=True)
class ObjectHistory:
    """All assertions of one node on one binding, oldest first."""

    url: str
    branch: str
    node: Node
    assertions: Sequence[Assertion]

    @property
    def kind(self) -> str:
        """The object's kind."""
        return self.node.kind

    @property
    def identity(self) -> Mapping[str, Any]:
        """The object's most recent identity."""
        return self.node.identity

    @property
    def owners(self) -> dict[str, str]:
        """The source that owns each field, including fields that it never had to write."""
        return {} if self.node.ownership is None else dict(sorted(self.node.ownership.owners.items()))

    def describe_object(self) -> dict[str, Any]:
        """Return the keys that identify the object and its binding."""
        key = object_key(self.kind, self.identity).hex()
        return {
            "url": self.url,
            "branch": self.branch,
            "kind": self.kind,
            "identity": dict(self.identity),
            "object_key": key,
            "node_id": self.node.id,
            "identities": list(self.node.identities),
        }

    def to_dict(self) -> dict[str, Any]:
        """Return the history as a JSON object, oldest first."""
        return {
            **self.describe_object(),
            "assertions": [{**assertion.provenance, "fields": assertion.changes} for assertion in self.assertions],
        }

    def blame(self) -> dict[str, Any]:
        """Return, for each attribute, its last write, earlier writes and any later unknown outcomes."""
        return {
            **self.describe_object(),
            "node_changes": list(self.node.successions),
            "owners": self.owners,
            "claimed_by": [] if self.node.ownership is None else self.node.ownership.claimants,
            "attributes": [attribute.to_dict() for attribute in self.blame_attributes()],
            "deletes_recorded": [dict(assertion.provenance) for assertion in self.list_recorded_deletes()],
            "deleted": dict(last.provenance) if (last := self.find_delete()) else None,
        }

    def find_delete(self) -> Assertion | None:
        """Return the delete that removed the object or may have, unless a later write shows that it did not."""
        effective = [entry for entry in self.assertions if entry.result in ("applied", "unknown")]
        return effective[-1] if effective and effective[-1].removed else None

    def list_recorded_deletes(self) -> list[Assertion]:
        """Return the deletes that were recorded but not executed, oldest first."""
        return [entry for entry in self.assertions if entry.action == "delete" and entry.result == "skipped"]

    def blame_attributes(self) -> list[AttributeBlame]:
        """Return the blame of each attribute that was or may have been written, sorted by name."""
        by_field: dict[str, list[Assertion]] = {}
        for assertion in self.assertions:
            if assertion.result in ("applied", "unknown"):
                for name in assertion.fields:
                    by_field.setdefault(name, []).append(assertion)
        return [_blame_attribute(name, by_field[name], self.owners.get(name)) for name in sorted(by_field)]


@dataclass(frozen=True, slots=True)
class AttributeBlame:
    """The writes to one attribute.

    Attributes:
        last: The last applied write, if any.
        earlier: The applied writes before it, oldest first.
        in_doubt: The later writes whose outcome is unknown, oldest first.
        owner: The source that owns the attribute now. It need not be the one that wrote it last.
    """

    name: str
    last: Assertion | None
    earlier: Sequence[Assertion]
    in_doubt: Sequence[Assertion]
    owner: str | None

    def to_dict(self) -> dict[str, Any]:
        """Return the blame as a JSON object."""
        return {
            "name": self.name,
            "owner": self.owner,
            **({"value": None, "outcome": "unknown"} if self.last is None else self.describe(self.last)),
            "earlier": [self.describe(assertion) for assertion in self.earlier],
            "in_doubt": [self.describe(assertion) for assertion in self.in_doubt],
        }

    def describe(self, assertion: Assertion) -> dict[str, Any]:
        """Return one assertion's change to this attribute, with its provenance."""
        return {**assertion.changes[self.name], **assertion.provenance}


def _blame_attribute(name: str, assertions: Sequence[Assertion], owner: str | None) -> AttributeBlame:
    applied = [assertion for assertion in assertions if assertion.result == "applied"]
    since = applied[-1].outcome.position if applied else 0
    in_doubt = [entry for entry in assertions if entry.result == "unknown" and entry.outcome.position > since]
    return AttributeBlame(name, applied[-1] if applied else None, applied[:-1], in_doubt, owner)


async def load_history(ledger: Ledger, row: BindingRow, kind: str, identity: Mapping[str, Any]) -> ObjectHistory | None:
    """Return the history of the node that last had exactly this identity, or None.

    Raises:
        UnserializablePayloadValueError: ``identity`` has a value that plans cannot contain.
    """
    nodes = await NodeFinder(ledger, row.id).find(object_key(kind, identity))
    return await load_node_history(ledger, row, nodes[0]) if nodes else None


async def load_node_history(ledger: Ledger, row: BindingRow, node: Node) -> ObjectHistory:
    """Return the complete history of a node."""
    return ObjectHistory(row.url, row.branch, node, await _load_details(ledger, row.id, _build_assertions(node)))


async def load_history_page(
    ledger: Ledger, row: BindingRow, node: Node, *, before: int | None, limit: int
) -> ObjectHistory:
    """Return a node's last ``limit`` assertions before position ``before``, oldest first."""
    earlier = [entry for entry in _build_assertions(node) if before is None or entry.outcome.position < before]
    return ObjectHistory(row.url, row.branch, node, await _load_details(ledger, row.id, earlier[-limit:]))


async def load_blame_summary(ledger: Ledger, row: BindingRow, node: Node, *, limit: int) -> dict[str, Any]:
    """Return a node's blame.

    Unlike in :meth:`ObjectHistory.blame`, each list has at most ``limit`` entries, newest first, and a ``*_total``.
    """
    blame = (await load_node_history(ledger, row, node)).blame()
    _truncate(blame, "deletes_recorded", limit)
    for attribute in blame["attributes"]:
        _truncate(attribute, "earlier", limit)
        _truncate(attribute, "in_doubt", limit)
    return blame


def _truncate(document: dict[str, Any], name: str, limit: int) -> None:
    document[f"{name}_total"] = len(document[name])
    document[name] = document[name][: -limit - 1 : -1]


def _build_assertions(node: Node) -> list[Assertion]:
    """Convert the outcomes of one object to assertions, without their coverage and resumptions."""
    outcomes = node.outcomes
    operations = {line: try_parse_object(line) or {} for line in {outcome.line for outcome in outcomes}}
    relationships: set[str] = set()
    for outcome in outcomes:
        body = try_parse_json(outcome.body)
        omitted = body.get("omitted_fields", ()) if isinstance(body, dict) else ()
        relationships |= find_relationships(operations[outcome.line], omitted)
    fields = {line: get_written_fields(operation, relationships) for line, operation in operations.items()}
    assertions = []
    written: dict[str, dict[str, Any]] = {}
    for outcome in outcomes:
        preceding = written.get(outcome.run_id, {})
        operation = operations[outcome.line]
        removed = next((item for item in parse_cascade(operation) if item.id == node.id), None)
        assertions.append(Assertion(outcome, operation, fields[outcome.line], preceding=preceding, removed=removed))
        if outcome.kind == "operation.applied":
            written[outcome.run_id] = preceding | fields[outcome.line]
    return assertions


async def _load_details(ledger: Ledger, binding_id: int, assertions: Sequence[Assertion]) -> list[Assertion]:
    """Return copies of ``assertions`` with their coverage, approvals and resumptions, and without unsent fields."""
    coverage_queries, resumption_queries, plan_queries = {}, {}, {}
    for assertion in assertions:
        outcome = assertion.outcome
        coverage_queries[outcome.plan_checksum, outcome.operation_id] = partial(
            ledger.find_coverage, outcome.plan_checksum, assertion.operation
        )
        resumption_queries[outcome.run_id] = partial(ledger.list_resumptions, binding_id, outcome.run_id)
        plan_queries[outcome.plan_checksum] = partial(_has_partial_updates, ledger, outcome.plan_checksum)
    is_partial = await _run_queries(plan_queries)
    coverage, resumptions = await _run_queries(coverage_queries), await _run_queries(resumption_queries)
    # An approval queues its run with a resume command, so other runs need no query.
    resumed = (run_id for run_id, items in resumptions.items() if any(_describe_resumption(i)["by"] for i in items))
    approval_queries = {run_id: partial(ledger.get_approval, binding_id, run_id) for run_id in resumed}
    approvals = await _run_queries(approval_queries)
    detailed = [
        _attribute(
            replace(assertion, coverage=coverage[assertion.outcome.plan_checksum, assertion.outcome.operation_id]),
            resumptions[assertion.outcome.run_id],
            approvals.get(assertion.outcome.run_id),
        )
        for assertion in assertions
    ]
    return [_omit_unchanged_keys(entry) if is_partial[entry.outcome.plan_checksum] else entry for entry in detailed]


async def _has_partial_updates(ledger: Ledger, checksum: str) -> bool:
    plan = await ledger.get_plan(checksum)
    return plan is not None and (try_parse_object(plan.body) or {}).get("partial_updates") is True


def _omit_unchanged_keys(assertion: Assertion) -> Assertion:
    """Remove the identity fields that a partial update lists but does not send."""
    identity = assertion.operation.get("identity")
    if assertion.action != "update" or not isinstance(identity, dict):
        return assertion
    unsent = identity.keys() - observed_values(assertion.coverage).keys()
    return replace(assertion, fields={name: value for name, value in assertion.fields.items() if name not in unsent})


async def _run_queries(queries: Mapping[Any, Callable[[], Awaitable[T]]]) -> dict[Any, T]:
    """Run a few queries at a time, to overlap round trips without exhausting the pool."""
    pending = list(queries.values())
    results: list[T] = []
    for start in range(0, len(pending), _MAX_CONCURRENT_QUERIES):
        results += await asyncio.gather(*(query() for query in pending[start : start + _MAX_CONCURRENT_QUERIES]))
    return dict(zip(queries, results, strict=True))


def _attribute(assertion: Assertion, resumptions: Sequence[Resumption], approval: Approval | None) -> Assertion:
    """Add the approval and the resumption before an attempt. The start that an approval causes is no resumption."""
    before = assertion.outcome.position
    grant = approval.grant if approval and approval.grant and approval.grant.position < before else None
    earlier = [entry for entry in resumptions if entry.position < before and _describe_resumption(entry)["by"]]
    if (
        grant
        and earlier
        and itemgetter("by", "reason")(_describe_resumption(earlier[-1])) == (grant.actor, grant.reason)
    ):
        earlier = []
    return replace(assertion, approval=grant, resumed=earlier[-1] if earlier else None)


async def require_histories(
    ledger: Ledger, rows: Sequence[BindingRow], kind: str | None, identities: Sequence[Mapping[str, Any]]
) -> list[ObjectHistory]:
    """Return the history of each node that :func:`find_objects` finds.

    Raises:
        NotFoundError: No object matches, or a partial identity matches unrelated objects.
    """
    nodes, matches = await find_objects(ledger, rows, kind, identities)
    if nodes and not matches:
        return [await load_node_history(ledger, row, node) for row, node in nodes]
    if kind is None or list(identities[0]) == ["id"]:
        raise NotFoundError(
            f"The ledger has no record of a {kind or 'node'} with the id {format_value(identities[0].get('id'))}.",
            next_action="check the id, or name the object by its kind and identity",
        )
    if len(matches) > 1:
        name = format_object(kind, identities[0])
        message = f"{name} matches {len(matches):,} objects: {_format_matches(kind, matches)}."
    else:
        message = await describe_missing_object(ledger, rows, kind, identities[0])
    raise NotFoundError(
        message,
        next_action="check the kind and identity with `apply-ledger show RUN`, and write a reference as site=lab or"
        " site.name=lab",
    )


def _format_matches(kind: str, matches: Sequence[Mapping[str, Any]]) -> str:
    shown = "; ".join(format_object(kind, identity) for identity in matches[:_MAX_LISTED_MATCHES])
    return f"{shown}; …" if len(matches) > _MAX_LISTED_MATCHES else shown


def _describe_approval(grant: Decision) -> dict[str, Any]:
    return grant.model_dump(include={"position", "reason"}) | {
        "by": grant.actor,
        "at": format_utc(grant.at.astimezone(UTC)),
    }


def _describe_resumption(resumed: Resumption) -> dict[str, Any]:
    body = try_parse_object(resumed.body) or {}
    return {"position": resumed.position, "by": get_text(body, "actor"), "reason": get_text(body, "reason")}
