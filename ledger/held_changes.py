"""The changes that wait for a decision or were rejected, and how a later plan is found to repeat one (ADR 0032).

Suppose that a person rejects a new serial for device sw1. The next plan has another checksum if any row differs, so it
is compared with the request change by change. A *fingerprint* recognises the identical change, and :class:`HeldChange`
also recognises one that overlaps it, such as the same serial along with a new description.
"""

from __future__ import annotations

import hashlib
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from itertools import chain
from typing import Any

from ledger.approval_rules import has_changes, list_forced_fields
from ledger.approvals import Approval
from ledger.events.catalog import ApprovalRequested
from ledger.events.commit import Policy
from ledger.plan.canonical import canonical_json_bytes, same_bytes
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import read_observed_values
from ledger.plan.holds import Hold
from ledger.plan.model import PlannedOperation, collect_removed, group_steps, merge_steps
from ledger.plan.read import PlanArtifact
from ledger.plan.split import PlanContent


@dataclass(frozen=True, slots=True)
class Change:
    """The write of one plan to one object.

    Attributes:
        operation: The object's main operation, merged with its steps.
        observed: The previous value of each field that an update changes. It also sends fields that do not change.
    """

    operation: PlannedOperation
    observed: Mapping[str, Any]

    @property
    def target(self) -> str:
        """The key by which plans and decisions name the change: the node id, or the id of the create."""
        return self.operation.target

    @property
    def fingerprint(self) -> str:
        """The SHA-256 hex digest of the change, regardless of its place in a plan."""
        operation = self.operation
        cascade = {removed.id: [removed.values, removed.links] for removed in operation.cascade or ()}
        return _hash([operation.operation_id, operation.destination_id, operation.field_values, cascade, self.observed])


def iter_changes(operations: Sequence[PlannedOperation], coverage_lines: Iterable[bytes] | None) -> Iterator[Change]:
    """Yield the writes of a plan. A recorded delete is not a write."""
    observed = read_observed_values(coverage_lines or ())
    steps = group_steps(operations)
    for operation in operations:
        if operation.step is None and not operation.is_recorded_delete:
            yield Change(merge_steps(operation, steps.get(operation.target, ())), observed.get(operation.target, {}))


def fingerprint_plan(artifact: PlanArtifact) -> str:
    """Return the SHA-256 hex digest of a verified plan's writes, observed values and forced conflicts."""
    changes = iter_changes(artifact.operations, artifact.raw.coverage_lines)
    return _hash([sorted(change.fingerprint for change in changes), list_forced_fields(artifact)])


def _hash(value: object) -> str:
    return hashlib.sha256(canonical_json_bytes(value)).hexdigest()


@dataclass(frozen=True, slots=True)
class HeldChange(Change):
    """A change that waits for a decision, or was rejected. Its methods take a ``later`` change to the same object.

    Attributes:
        approval: The request that it belongs to.
        hold: Why it was held. None if it has no hold of its own, and only needs another held change.
        forced: The nodes and fields that it takes from their owners. A link can be owned at its far end, so a change
            of links has all those of its request.
        is_dependant: Whether it needs another change of its request, with or without a hold of its own.
        row_ids: The ids of the object's rows by endpoint, if the request changes the claim on it.
    """

    approval: Approval
    hold: Hold | None
    forced: Set[tuple[str, str]]
    is_dependant: bool
    row_ids: Mapping[str, str]

    @property
    def is_rejected(self) -> bool:
        """Whether a person has rejected the change. Otherwise it waits."""
        return self.approval.rejection is not None

    @property
    def is_doubted_rename(self) -> bool:
        """Whether the change was held because its row id seems to have been reassigned."""
        return self.operation.action == "update" and self.hold is not None and self.hold.cause == "reassigned_ids"

    def overlaps(self, later: Change) -> bool:
        """Return whether both create the object, both delete it, or both give some field the same new value."""
        if later.operation.action != self.operation.action:
            return False
        return self.operation.action != "update" or bool(self.find_repeated_fields(later.operation, later.observed))

    def forbids(self, later: Change) -> bool:
        """Return whether the rejection of this change covers the later one."""
        if self.operation.action == "create":  # Other values may be the correction that the approver asked for.
            return self.overlaps(later) and self.is_contained_in(later)
        return self.overlaps(later)

    def is_contained_in(self, later: Change) -> bool:
        """Return whether a later change that overlaps this one does all that this one does."""
        if self.operation.action == "create":
            return same_bytes(later.operation.field_values, self.operation.field_values)
        if self.operation.action == "update":
            return len(self.find_repeated_fields(later.operation, later.observed)) == len(self.observed)
        return collect_removed([self.operation]).keys() <= collect_removed([later.operation]).keys()

    def find_repeated_fields(self, update: PlannedOperation, changed_fields: Container[str]) -> list[str]:
        """Return the fields that this change and a later update both change, and to the same value."""
        values, later_values = self.operation.field_values, update.field_values
        changed_by_both = [name for name in self.observed if name in changed_fields]
        return [name for name in changed_by_both if same_bytes(values.get(name), later_values.get(name))]


def list_held_changes(approval: Approval, artifact: PlanArtifact) -> list[HeldChange]:
    """Return all changes of a request's plan."""
    holds_by_cause = {hold.cause: hold for hold in reversed(approval.request.holds)}  # The first of a cause wins.
    causes = {line.operation_id: line.hold for line in artifact.coverage or ()}
    dependants = {line.target for line in artifact.coverage or () if line.needs}
    forced_by_node = {claim.node: {(claim.node, name) for name in claim.forced} for claim in artifact.claims or ()}
    all_forced = set(chain.from_iterable(forced_by_node.values()))
    row_ids_by_node = {change.node: change.claim.rows for change in artifact.claims or () if change.claim}
    held_changes = []
    for change in iter_changes(artifact.operations, artifact.raw.coverage_lines):
        # A plan without holds of its own waits as a whole, because of a rule.
        cause = causes.get(change.operation.operation_id) if artifact.manifest.holds else "approval_rule"
        changes_links = any(link.field in change.observed for link in change.operation.relationships or ())
        held = HeldChange(
            operation=change.operation,
            observed=change.observed,
            approval=approval,
            hold=holds_by_cause.get(cause) if cause else None,
            forced=all_forced if changes_links else forced_by_node.get(change.target, set()),
            is_dependant=change.target in dependants,
            row_ids=row_ids_by_node.get(change.target, {}),
        )
        held_changes.append(held)
    return held_changes


def split_rejections(rejected: Sequence[HeldChange]) -> tuple[list[HeldChange], list[HeldChange]]:
    """Return the rejected changes that later plans must not repeat, and the doubted renames, which forbid nothing.

    To reject a doubted rename is to say that its row must be matched by key. The writes that waited only for such a
    rename may then well be right, so they are listed with it. A rejected delete is always forbidden.
    """
    runs_with_doubted_renames = {change.approval.run_id for change in rejected if change.is_doubted_rename}
    forbidden, doubted_renames = [], []
    for change in rejected:
        may_have_waited_for_rename = change.hold is None and change.approval.run_id in runs_with_doubted_renames
        if change.is_doubted_rename or (may_have_waited_for_rename and change.operation.action != "delete"):
            doubted_renames.append(change)
        else:
            forbidden.append(change)
    return forbidden, doubted_renames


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
