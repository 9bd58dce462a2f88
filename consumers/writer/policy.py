"""The record in the log of the writer's policy, and of the schema that it writes to.

Planners on other hosts read the policy from there, and it holds for a later writer whose settings have none.
"""

from __future__ import annotations

import structlog

from consumers.writer.lease import LeaseKeeper
from consumers.writer.settings import WriterSettings
from ledger.core.schema import DestinationSchema
from ledger.database.log import BindingRow
from ledger.events.catalog import ApprovalRules, PolicyChanged
from ledger.lifecycle.approval_rules import validate_approval_kinds
from ledger.ownership.precedence import resolve_precedence
from ledger.plan.read import PlanArtifact
from ledger.store.ledger import Ledger

_log = structlog.get_logger(__name__)


def needs_schema(settings: WriterSettings) -> bool:
    """Return whether the settings name kinds or fields, which only the destination's schema can resolve."""
    if isinstance(settings.require_approval, ApprovalRules) and settings.require_approval.kinds:
        return True
    return settings.precedence is not None and settings.precedence.needs_schema


async def record_policy(
    ledger: Ledger, keeper: LeaseKeeper, schema: DestinationSchema, base: BindingRow | None = None
) -> PolicyChanged:
    """Append ``policy.changed`` if the settings or schedules differ from the record, and return the policy in force.

    ``base`` is the binding of the default branch, if this is the writer of another.

    Raises:
        ConfigurationError: The settings do not match the schema.
    """
    settings, lease = keeper.settings, keeper.lease
    validate_approval_kinds(settings.require_approval, schema)
    declared = {  # None keeps the recorded value. An empty precedence is a value, and replaces it.
        "precedence": None if settings.precedence is None else resolve_precedence(settings.precedence, schema),
        "max_deletes": settings.max_deletes,
        "require_approval": settings.require_approval,
        "deliver": settings.deliver,
    }
    position, recorded = await ledger.get_last_policy(lease.binding_id)
    base_id = base.id if base and settings.inherits_policy else None
    current = await ledger.read_policy(lease.binding_id, base_id)
    policy = current.model_copy(update={name: value for name, value in declared.items() if value is not None})
    if policy != recorded:
        await keeper.record(policy, key=position)
        if recorded.precedence.source_names and not policy.precedence.source_names:
            _log.warning("the recorded precedence was removed, because this writer's settings have none")
    return policy


async def record_schema(ledger: Ledger, keeper: LeaseKeeper, schema: DestinationSchema, plan: PlanArtifact) -> None:
    """Append ``schema.recorded`` for the kinds that are new in a plan, and for those whose fields have changed."""
    kinds = {operation.kind for operation in plan.operations} | {change.kind for change in plan.claims or ()}
    history = await ledger.read_field_history(keeper.lease.binding_id)
    for number, change in enumerate(history.find_changes(schema, kinds), start=history.count):
        key = f"{plan.manifest.run_id}/{number}"  # The count starts again with each new branch of the same name.
        await keeper.record(change, key=key)
