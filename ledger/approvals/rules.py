"""Evaluation of ``require_approval``. A plan is judged by its operations and claims, never by its summary."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from ledger.core.errors import ConfigurationError
from ledger.core.schema import DestinationSchema
from ledger.core.text import format_count, with_close_match
from ledger.events.commit import Policy
from ledger.events.policy import ApprovalPolicy, ApprovalRules
from ledger.plan.claims import ClaimChange
from ledger.plan.model import PlannedOperation, collect_removed
from ledger.plan.read import PlanArtifact


class PlanContent(NamedTuple):
    """The parts of a plan that the rules read, for callers without its files."""

    operations: Sequence[PlannedOperation] = ()
    claims: Sequence[ClaimChange] = ()


def list_approval_reasons(
    artifact: PlanArtifact | PlanContent,
    schema: DestinationSchema | None,
    required: ApprovalPolicy,
    policy: Policy | None = None,
) -> list[str]:
    """Return why a verified plan needs an approval, as clauses such as "it deletes 2 objects". Empty if it needs none.

    Args:
        artifact: The plan.
        schema: The destination's schema. Without it, ``kinds`` matches neither generics nor the far ends of links.
        required: The destination's setting.
        policy: The commit's policy, which can only add reasons.
    """
    requested = policy and policy.require_approval
    rules = required if isinstance(required, ApprovalRules) else None
    reasons = []
    if "always" in (required, requested) and has_changes(artifact):
        reasons.append(
            "the destination requires it for every change" if required == "always" else "its commit asks for it"
        )
    if (requested == "deletes" or (rules and rules.deletes)) and (removed := collect_removed(artifact.operations)):
        reasons.append(f"it deletes {format_count(len(removed), 'object')}")
    if rules is None:
        return reasons
    if rules.forced_conflicts and (forced := list_forced_fields(artifact)):
        reasons.append(f"it forces {format_count(len(forced), 'conflict')}")
    if rules.more_than is not None:
        written = {item.target for item in artifact.operations if item.action != "delete"}
        if (total := len(written.union(collect_removed(artifact.operations)))) > rules.more_than:
            reasons.append(f"it changes {format_count(total, 'object')}, more than {rules.more_than:,}")
    named = {kind for name in rules.kinds for kind in (schema.concrete_kinds(name) if schema else [name])}
    if named and (kinds := named.intersection(_iter_changed_kinds(artifact, schema))):
        reasons.append(f"it changes {', '.join(sorted(kinds))}")
    return reasons


def validate_approval_kinds(required: ApprovalPolicy | None, schema: DestinationSchema) -> None:
    """Raise ``ConfigurationError`` if a rule names a kind that the schema lacks, and so could never match."""
    kinds = required.kinds if isinstance(required, ApprovalRules) else ()
    if unknown := [with_close_match(kind, schema.kinds) for kind in kinds if kind not in schema.kinds]:
        raise ConfigurationError(
            f"The destination's require_approval names the unknown kind {unknown[0]}.",
            checked="require_approval.kinds in the settings",
            expected="kinds of the destination's schema",
            found=", ".join(unknown),
            next_action="correct or remove the entry in apply-ledger.toml, and restart the worker",
        )


def has_changes(artifact: PlanArtifact | PlanContent) -> bool:
    """Return whether a plan writes to the destination or forces a conflict."""
    return any(not item.is_recorded_delete for item in artifact.operations) or bool(list_forced_fields(artifact))


def list_forced_fields(artifact: PlanArtifact | PlanContent) -> list[str]:
    """Return the fields that a plan takes from their owners, as ``node.field``. Admission refuses unlisted ones."""
    return sorted(f"{change.node}.{name}" for change in artifact.claims or () for name in change.forced)


def _iter_changed_kinds(artifact: PlanArtifact | PlanContent, schema: DestinationSchema | None) -> Iterator[str]:
    for operation in (item for item in artifact.operations if not item.is_recorded_delete):
        yield from operation.affected_kinds
        if schema is None:
            continue
        for reference in operation.relationships or ():
            # Writing the devices of a rack changes the rack of each device.
            relationship = schema.kinds[operation.kind].relationships[reference.field]
            for kind in schema.concrete_kinds(relationship.peer):
                reverse = schema.find_reverse(relationship, kind)
                if reverse and reverse.cardinality == "one" and (reference.peers or operation.action == "update"):
                    yield kind
