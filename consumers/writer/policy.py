"""The record of the writer's settings in the log, which holds for later writers that lack them."""

from __future__ import annotations

import structlog

from consumers.writer.errors import WriterConfigurationError
from consumers.writer.lease import LeaseKeeper, run_to_completion
from consumers.writer.ports import LedgerPort
from consumers.writer.settings import WriterSettings
from ledger.approvals.rules import validate_approval_kinds
from ledger.core.errors import ConfigurationError
from ledger.core.schema import DestinationSchema
from ledger.events.catalog import PolicyChanged, new_event
from ledger.ownership.precedence import resolve_precedence

_log = structlog.get_logger(__name__)


async def record_policy(
    ledger: LedgerPort, keeper: LeaseKeeper, settings: WriterSettings, schema: DestinationSchema
) -> PolicyChanged:
    """Append ``policy.changed`` if the settings differ from the last recorded ones, and return the policy in force.

    Raises:
        WriterConfigurationError: The settings do not match the schema.
    """
    try:
        validate_approval_kinds(settings.require_approval, schema)
        precedence = settings.precedence and resolve_precedence(settings.precedence, schema)
    except ConfigurationError as exc:
        raise WriterConfigurationError(
            exc.message, checked=exc.checked, expected=exc.expected, found=exc.found, next_action=exc.next_action
        ) from exc
    lease = keeper.lease
    position, recorded = await ledger.get_last_policy(lease.binding_id)
    body = PolicyChanged(
        precedence=precedence or recorded.precedence,
        max_deletes=recorded.max_deletes if settings.max_deletes is None else settings.max_deletes,
        require_approval=settings.require_approval or recorded.require_approval,
    )
    if body != recorded:
        event = new_event("policy.changed", body, url=lease.url, branch=lease.branch, n=position)
        await run_to_completion(keeper.append([event]))
        if recorded.precedence.source_names and not body.precedence.source_names:
            _log.warning("the recorded precedence was removed, because this writer's settings have none")
    return body
