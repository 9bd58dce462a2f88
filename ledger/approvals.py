"""Approvals: which plans need one, how equal changes are recognised, and the state of a request (ADR 0032).

A *target* is the key of a change to one object: its node id or, if it has none yet, the id of its main operation.
"""

from __future__ import annotations

import hashlib
import re
import unicodedata
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence, Set
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from functools import reduce
from itertools import chain
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from ledger.core.errors import ConfigurationError
from ledger.core.schema import DestinationSchema
from ledger.core.text import format_count, shorten_text, with_close_match
from ledger.events.catalog import (
    ApprovalPolicy,
    ApprovalRequested,
    ApprovalRules,
    PlanDecided,
    PlanNarrowed,
    PlanRefused,
    PlanSuperseded,
    ProposalEnded,
    RejectionWithdrawn,
    StoredEvent,
)
from ledger.events.commit import Policy
from ledger.plan.canonical import canonical_json_bytes, same_bytes
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import CoverageLine, read_observed_values
from ledger.plan.errors import ProposalOpenError
from ledger.plan.manifest import Hold
from ledger.plan.model import PlannedOperation, collect_removed, group_steps, list_deletes, merge_steps
from ledger.plan.read import PlanArtifact
from ledger.plan.split import PlanContent

APPROVAL_KINDS = frozenset(
    {
        "approval.requested",
        "plan.approved",
        "plan.rejected",
        "plan.narrowed",
        "plan.superseded",
        "rejection.lifted",
        "rejection.withdrawn",
        "proposal.ended",
    }
)

_TOKEN_SUFFIX = re.compile(r"( \(token [0-9a-f]{16}\))+$")
"""The HTTP API records an actor as ``NAME (token ID)``."""


# Which plans need an approval. A plan is judged by its operations and claims, never by its summary.


def list_approval_reasons(
    plan: PlanArtifact | PlanContent,
    schema: DestinationSchema | None,
    required: ApprovalPolicy,
) -> list[str]:
    """Return why a verified plan needs an approval, as clauses such as "it deletes 2 objects". Empty if it needs none.

    The arguments are those of :func:`match_approval_rules`.
    """
    return list(match_approval_rules(plan, schema, required))


def match_approval_rules(
    plan: PlanArtifact | PlanContent,
    schema: DestinationSchema | None,
    required: ApprovalPolicy,
) -> dict[str, set[str]]:
    """Return each reason why a verified plan needs an approval, with the targets of the changes that it covers.

    Args:
        plan: The plan.
        schema: The destination's schema. Without it, ``kinds`` matches neither generics nor the far ends of links.
        required: The destination's setting.
    """
    matches = {}
    if required == "always" and has_changes(plan):
        matches["the destination requires it for every change"] = collect_targets(plan)
    if isinstance(required, ApprovalRules):
        matches.update(_match_rules(plan, schema, required))
    return matches


def collect_targets(plan: PlanArtifact | PlanContent) -> set[str]:
    """Return the targets of all changes of a plan."""
    return PlanContent(plan.operations, claims=plan.claims).targets


def _match_rules(
    plan: PlanArtifact | PlanContent, schema: DestinationSchema | None, rules: ApprovalRules
) -> Iterator[tuple[str, set[str]]]:
    removed = collect_removed(plan.operations)
    if rules.deletes and removed:
        deletes = {operation.target for operation in list_deletes(plan.operations)}
        yield f"it deletes {format_count(len(removed), 'object')}", deletes

    forced = list_forced_fields(plan)
    if rules.forced_conflicts and forced:
        forcing = {change.node for change in plan.claims or () if change.forced}
        yield f"it forces {format_count(len(forced), 'conflict')}", forcing

    if rules.more_than is not None:
        written = {operation.target for operation in plan.operations if operation.action != "delete"}
        total = len(written.union(removed))
        if total > rules.more_than:
            yield f"it changes {format_count(total, 'object')}, more than {rules.more_than:,}", collect_targets(plan)

    if rules.kinds:
        guarded: set[str] = set()
        for name in rules.kinds:
            guarded.update(schema.concrete_kinds(name) if schema else [name])
        changed, targets = set(), set()
        for operation in plan.operations:
            kinds = guarded & _collect_changed_kinds(operation, schema)
            if kinds:
                changed.update(kinds)
                targets.add(operation.target)
        if changed:
            yield f"it changes {', '.join(sorted(changed))}", targets


def _collect_changed_kinds(operation: PlannedOperation, schema: DestinationSchema | None) -> set[str]:
    if operation.is_recorded_delete:
        return set()
    kinds = set(operation.affected_kinds)
    if schema is not None:
        kinds.update(_iter_relinked_kinds(operation, schema))
    return kinds


def _iter_relinked_kinds(operation: PlannedOperation, schema: DestinationSchema) -> Iterator[str]:
    """Yield the kinds that change at the far end: writing the devices of a rack changes the rack of each device."""
    for reference in operation.relationships or ():
        if operation.action == "create" and not reference.peers:
            continue
        relationship = schema.kinds[operation.kind].relationships[reference.field]
        for kind in schema.concrete_kinds(relationship.peer):
            reverse = schema.find_reverse(relationship, kind)
            if reverse is not None and reverse.cardinality == "one":
                yield kind


def validate_approval_kinds(required: ApprovalPolicy | None, schema: DestinationSchema) -> None:
    """Raise ``ConfigurationError`` if a rule names a kind that the schema lacks, and so could never match."""
    kinds = required.kinds if isinstance(required, ApprovalRules) else ()
    unknown = [with_close_match(kind, schema.kinds) for kind in kinds if kind not in schema.kinds]
    if unknown:
        raise ConfigurationError(
            f"The destination's require_approval names a kind that its schema lacks: {', '.join(unknown)}.",
            next_action="correct or remove the entry in apply-ledger.toml, and restart the worker",
        )


def has_changes(plan: PlanArtifact | PlanContent) -> bool:
    """Return whether a plan writes to the destination or forces a conflict."""
    writes = any(not operation.is_recorded_delete for operation in plan.operations)
    return writes or bool(list_forced_fields(plan))


def list_forced_fields(plan: PlanArtifact | PlanContent) -> list[str]:
    """Return the fields that a plan takes from their owners, as ``node.field``. Admission refuses unlisted ones."""
    return sorted(f"{change.node}.{name}" for change in plan.claims or () for name in change.forced)


# Branch-agnostic writes take effect on every branch at once, so they cannot be proposed and need a decision instead.

AGNOSTIC_HOLD = Hold(
    cause="branch_agnostic",
    reason="it writes branch-agnostic data, and so goes to the default branch without a Proposed Change",
)


def find_agnostic_targets(
    operations: Iterable[PlannedOperation], coverage: Iterable[CoverageLine], schema: DestinationSchema
) -> set[str]:
    """Return the targets of the changes that write an object of a branch-agnostic kind, or update such a field."""
    # An update also lists the fields that only name its object. Its coverage line has just those that change.
    changed = {line.target: line.differences for line in coverage if line.action == "update"}
    targets = set()
    for operation in operations:
        if operation.is_recorded_delete:
            continue
        if any(schema.kinds[kind].is_branch_agnostic for kind in operation.affected_kinds):
            targets.add(operation.target)
        elif operation.action == "update" and operation.created_by is None:
            kind = schema.kinds[operation.kind]
            names = changed.get(operation.target, operation.field_values)
            fields = (kind.attributes.get(name) or kind.relationships.get(name) for name in names)
            if any(field is not None and field.is_branch_agnostic for field in fields):
                targets.add(operation.target)
    return targets


# Fingerprints recognise the same change in different plans. A checksum cannot, because it also covers unchanged rows.


def fingerprint_plan(artifact: PlanArtifact) -> str:
    """Return the SHA-256 hex digest of a verified plan's writes, observed values and forced conflicts."""
    changes = iter_changes(artifact.operations, artifact.raw.coverage_lines)
    fingerprints = sorted(fingerprint_operation(operation, observed) for operation, observed in changes)
    return _hash([fingerprints, list_forced_fields(artifact)])


def fingerprint_operation(operation: PlannedOperation, observed: Mapping[str, Any] | None = None) -> str:
    """Return the SHA-256 hex digest of a change to one object, regardless of its place in a plan.

    Args:
        operation: The object's main operation, merged with its steps. A delete contains its observed values.
        observed: The previous value of each field that an update changes.
    """
    cascade = {removed.id: [removed.values, removed.links] for removed in operation.cascade or ()}
    return _hash([operation.operation_id, operation.destination_id, operation.field_values, cascade, observed or {}])


def iter_changes(
    operations: Sequence[PlannedOperation], coverage_lines: Iterable[bytes] | None
) -> Iterator[tuple[PlannedOperation, Mapping[str, Any] | None]]:
    """Yield each write, merged with its steps, and its observed values. A recorded delete is not a write."""
    observed = read_observed_values(coverage_lines or ())
    steps = group_steps(operations)
    for operation in operations:
        if operation.step is None and not operation.is_recorded_delete:
            yield merge_steps(operation, steps.get(operation.target, ())), observed.get(operation.target)


def _hash(value: object) -> str:
    return hashlib.sha256(canonical_json_bytes(value)).hexdigest()


# The state of a request


class Decision(PlanDecided):
    """A person's decision and its place in the log."""

    position: int
    at: datetime = Field(strict=False)


class Approval(BaseModel):
    """A run's latest request for a decision, and what became of it."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    run_id: str
    state: Literal["waiting", "approved", "superseded", "rejected", "lifted", "withdrawn"] = Field(
        default="waiting",
        description="A rejection ends as `lifted` by a person, or as `withdrawn` once its source asks for none of it.",
    )
    request: ApprovalRequested
    requested_at: datetime
    requested_position: int
    decision: Decision | None = Field(default=None, description="The approval or rejection.")
    lifted: Decision | None = None
    superseded_by: str | None = None
    is_narrowed: bool = Field(default=False, description="Whether some changes were taken out, leaving `remainder`.")
    remainder: str | None = Field(
        default=None, description="The run that waits with the changes that were neither rejected nor withdrawn."
    )
    withdrawn_by: list[str] = Field(default=[], description="The runs that ended the rejection of some changes.")
    admission: Literal["passed", "refused", "deferred"] | None = Field(
        default=None,
        description="The result of the writer's checks after the approval. A run is `deferred` while its source has "
        "an open proposal.",
    )

    @property
    def is_deferred(self) -> bool:
        """Whether the plan is approved, and the first pass after the end of the open proposal resumes it."""
        return self.state == "approved" and self.admission == "deferred"

    @property
    def is_pending(self) -> bool:
        """Whether the plan is waiting, or is approved and has not started since."""
        return self.state in ("waiting", "approved") and self.admission != "passed"

    @property
    def grant(self) -> Decision | None:
        """The decision that lets the run start, if there is one."""
        return self.decision if self.state == "approved" else None

    @property
    def rejection(self) -> Decision | None:
        """The decision that rejected the plan or some of its changes, even if it no longer holds."""
        return self.decision if self.state in ("rejected", "lifted", "withdrawn") else None

    @property
    def needs_token(self) -> bool:
        """Whether only an approver can decide: under an approval rule, or after an approver's rejection."""
        return self.request.needs_approver or (self.rejection is not None and self.rejection.token_id is not None)

    def describe_rejection(self) -> str:
        """Return who rejected the plan, why, and how to lift the rejection."""
        who = f"{self.decision.actor}: {shorten_text(self.decision.reason)}" if self.decision else "nobody"
        return f"rejected by {who} (undo with `apply-ledger approve {self.run_id}`)"

    def covers(self, fingerprint: str) -> bool:
        """Return whether this request has the same changes, and has not failed admission since an approval."""
        return self.admission is None and self.request.fingerprint == fingerprint


def fold_approval(events: Iterable[StoredEvent]) -> Approval | None:
    """Return a run's approval from its events, given oldest first, or None if it has not asked for one."""
    return reduce(advance_approval, events, None)


def advance_approval(approval: Approval | None, event: StoredEvent) -> Approval | None:
    """Return a run's approval after its next event. An unreadable event changes nothing, and ``verify`` reports it."""
    with suppress(ValidationError):
        request = _parse_request(event)
        # A run asks again if a rule has come to apply since its committer released it.
        if request is not None and (approval is None or approval.state == "approved"):
            return Approval(
                run_id=str(event.run_id),
                request=request,
                requested_at=event.recorded_at,
                requested_position=event.position,
            )
        if approval is not None:
            return approval.model_copy(update=_get_updates(approval, event))
    return approval


def _parse_request(event: StoredEvent) -> ApprovalRequested | None:
    if event.kind == "approval.requested":
        return ApprovalRequested.model_validate_json(event.body)
    if event.kind == "proposal.ended":  # A closed Proposed Change is a request that was rejected.
        return ProposalEnded.model_validate_json(event.body).request
    return None


def _get_updates(approval: Approval, event: StoredEvent) -> dict[str, object]:
    """Return the fields that an event changes. An event that does not fit the state changes none."""
    match approval.state, event.kind:
        case "waiting", "plan.approved":
            return _get_decision_updates(approval, event, state="approved", field="decision")
        case "waiting", "plan.rejected":
            return _get_decision_updates(approval, event, state="rejected", field="decision")
        case "rejected" | "withdrawn", "rejection.lifted":
            return _get_decision_updates(approval, event, state="lifted", field="lifted")
        case "rejected", "rejection.withdrawn":
            withdrawal = RejectionWithdrawn.model_validate_json(event.body)
            state = "rejected" if withdrawal.remaining else "withdrawn"
            return {"state": state, "withdrawn_by": [*approval.withdrawn_by, withdrawal.withdrawn_by]}
        case "rejected", "proposal.ended":  # A person has merged the branch of the closed proposal after all.
            return {"state": "withdrawn"}
        case _, "plan.narrowed":
            return {"is_narrowed": True, "remainder": PlanNarrowed.model_validate_json(event.body).remainder}
        case "waiting" | "approved", "plan.superseded":
            successor = PlanSuperseded.model_validate_json(event.body).superseded_by
            return {"state": "superseded", "superseded_by": successor}
        case "approved", "run.started" | "run.resumed" | "delivery.started":
            return {"admission": "passed"}
        case "approved", "plan.refused" if approval.admission != "passed":
            codes = {finding.code for finding in PlanRefused.model_validate_json(event.body).findings}
            return {"admission": "deferred" if codes == {ProposalOpenError.code} else "refused"}
    return {}


def _get_decision_updates(approval: Approval, event: StoredEvent, *, state: str, field: str) -> dict[str, object]:
    """Return the new ``state`` and the decision as ``field``, unless the decision is about another plan."""
    body = PlanDecided.model_validate_json(event.body)
    if body.plan_checksum != approval.request.plan_checksum:
        return {}
    return {"state": state, field: Decision(**dict(body), position=event.position, at=event.recorded_at)}


def describe_as_request(artifact: PlanArtifact, source: str, policy: Policy) -> ApprovalRequested:
    """Describe a proposed plan as a request. Any committer may lift its rejection, which only leads to a new one."""
    manifest = artifact.manifest
    return ApprovalRequested(
        plan_checksum=manifest.plan_checksum,
        source=source,
        holds=[],
        needs_approver=False,
        fingerprint=fingerprint_plan(artifact),
        policy=policy,
        created_at=manifest.created_at,
        reverts=manifest.reverts,
        narrows=manifest.narrows,
    )


def is_same_person(actor: str, other: str) -> bool:
    """Return whether two actors are one person, as the database decides before it accepts an approval."""
    return _parse_person(actor) == _parse_person(other)


def _parse_person(actor: str) -> bytes:
    """Mirror the SQL function ``parse_person``, which changes the case of ASCII letters only."""
    name = _TOKEN_SUFFIX.sub("", unicodedata.normalize("NFKC", actor))
    return name.strip(" ").encode().lower()


# The changes of a request, as later plans are compared with them


@dataclass(frozen=True, slots=True)
class HeldChange:
    """A change to one object that waits for a decision, or was rejected.

    Attributes:
        approval: The request that it belongs to.
        operation: The object's main operation, merged with its steps.
        observed: The previous value of each field that an update changes.
        hold: Why it was held. None if it only needs another held change.
        forced: The nodes and fields that it takes from their owners. A link can be owned at its far end, so a change
            of links has all those of its request.
        is_dependant: Whether it needs another change of its request.
        row_ids: The ids of the object's rows by endpoint, if the request changes the claim on it.
    """

    approval: Approval
    operation: PlannedOperation
    observed: Mapping[str, Any] | None
    hold: Hold | None
    forced: Set[tuple[str, str]]
    is_dependant: bool
    row_ids: Mapping[str, str]

    @property
    def target(self) -> str:
        """The key by which plans and decisions name the change."""
        return self.operation.target

    @property
    def fingerprint(self) -> str:
        """The digest of the whole change."""
        return fingerprint_operation(self.operation, self.observed)

    @property
    def is_doubted_rename(self) -> bool:
        """Whether the change was held because its row id seems to have been reassigned."""
        return self.operation.action == "update" and self.hold is not None and self.hold.cause == "reassigned_ids"

    def is_repeated_by(self, later: PlannedOperation, changed: Container[str]) -> bool:
        """Return whether a later operation on the object also creates or deletes it, or writes one of these values.

        Here and below, ``changed`` has the fields whose values the later operation changes.
        """
        if later.action != self.operation.action:
            return False
        return later.action != "update" or bool(self.find_repeated_fields(later, changed))

    def forbids(self, later: PlannedOperation, changed: Container[str]) -> bool:
        """Return whether the rejection of this change covers a later operation on the object."""
        # A new object with other values may be the correction that the approver asked for.
        if later.action == "create" and not same_bytes(later.field_values, self.operation.field_values):
            return False
        return self.is_repeated_by(later, changed)

    def is_part_of(self, later: PlannedOperation, changed: Container[str]) -> bool:
        """Return whether a later operation of the same action on the object does all that this change does."""
        if later.action == "update":
            return len(self.find_repeated_fields(later, changed)) == len(self.observed or ())
        if later.action == "create":
            return same_bytes(later.field_values, self.operation.field_values)
        return collect_removed([self.operation]).keys() <= collect_removed([later]).keys()

    def find_repeated_fields(self, update: PlannedOperation, changed: Container[str]) -> list[str]:
        """Return the fields to which a later update gives the same value as this one, among those that it changes."""
        values, later_values = self.operation.field_values, update.field_values
        shared = [name for name in self.observed or () if name in changed]
        return [name for name in shared if same_bytes(values.get(name), later_values.get(name))]


@dataclass(frozen=True, slots=True)
class HeldClaim:
    """A claim that waits for a decision in its own right, although nothing is written to its object."""

    approval: Approval
    claim: ClaimChange

    @property
    def target(self) -> str:
        """The key by which plans name the change."""
        return self.claim.node


def list_standalone_claims(plan: PlanArtifact | PlanContent) -> list[ClaimChange]:
    """Return the claims of a held plan that need a decision of their own.

    These are the forced claims on objects that it does not write. If it neither writes nor forces, they are all claims.
    """
    if not has_changes(plan):
        return list(plan.claims or ())
    written = {operation.target for operation in plan.operations}
    return [claim for claim in plan.claims or () if claim.forced and claim.node not in written]


def list_enforced_rejections(rejected: Sequence[HeldChange]) -> list[HeldChange]:
    """Return the rejected changes that later plans must not repeat.

    Rejecting renames as reassigned ids only says how to match their rows. Once those are matched by key, the writes
    that needed the renames may well be right. A rejected delete always stays rejected.
    """
    runs_with_doubted_renames = {change.approval.run_id for change in rejected if change.is_doubted_rename}
    forbidden = []
    for change in rejected:
        waited_for_another = change.hold is None and change.operation.action != "delete"
        may_need_rename = waited_for_another and change.approval.run_id in runs_with_doubted_renames
        if change.is_doubted_rename or may_need_rename:
            continue
        forbidden.append(change)
    return forbidden


def list_held_changes(approval: Approval, artifact: PlanArtifact) -> list[HeldChange]:
    """Return all changes of a request's plan."""
    holds_by_cause = {hold.cause: hold for hold in reversed(approval.request.holds)}  # The first of a cause wins.
    causes = {line.operation_id: line.hold for line in artifact.coverage or ()}
    dependants = {line.target for line in artifact.coverage or () if line.needs}
    forced_by_node = {claim.node: {(claim.node, name) for name in claim.forced} for claim in artifact.claims or ()}
    all_forced = set(chain.from_iterable(forced_by_node.values()))
    row_ids_by_node = {change.node: change.claim.rows for change in artifact.claims or () if change.claim}
    changes = []
    for operation, observed in iter_changes(artifact.operations, artifact.raw.coverage_lines):
        # A plan without holds of its own waits as a whole, because of a rule.
        cause = causes.get(operation.operation_id) if artifact.manifest.holds else "approval_rule"
        hold = holds_by_cause.get(cause) if cause else None
        changes_links = any(link.field in (observed or ()) for link in operation.relationships or ())
        forced = all_forced if changes_links else forced_by_node.get(operation.target, set())
        row_ids = row_ids_by_node.get(operation.target, {})
        changes.append(HeldChange(approval, operation, observed, hold, forced, operation.target in dependants, row_ids))
    return changes
