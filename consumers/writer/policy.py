"""The record of the writer's settings in the log, so that ownership can be rebuilt without them."""

from __future__ import annotations

import structlog

from consumers.writer.state.errors import WriterConfigurationError
from consumers.writer.state.lease import LeaseKeeper, run_to_completion
from consumers.writer.state.ports import LedgerPort
from consumers.writer.state.settings import WriterSettings
from ledger.core.errors import ConfigurationError
from ledger.core.schema import DestinationSchema
from ledger.events.catalog import PolicyChanged, new_event
from ledger.ownership.precedence import resolve_precedence

_log = structlog.get_logger(__name__)


async def record_policy(
    ledger: LedgerPort, keeper: LeaseKeeper, settings: WriterSettings, schema: DestinationSchema
) -> None:
    """Append ``policy.changed`` if the settings differ from the last recorded ones.

    Raises:
        WriterConfigurationError: The precedence does not match the schema.
    """
    try:
        precedence = resolve_precedence(settings.precedence, schema)
    except ConfigurationError as exc:
        raise WriterConfigurationError(
            exc.message, checked=exc.checked, expected=exc.expected, found=exc.found, next_action=exc.next_action
        ) from exc
    lease = keeper.lease
    position, recorded = await ledger.get_last_policy(lease.binding_id)
    body = PolicyChanged(precedence=precedence, max_deletes=settings.max_deletes)
    if body != recorded:
        event = new_event("policy.changed", body, url=lease.url, branch=lease.branch, n=position)
        await run_to_completion(keeper.append([event]))
        if recorded.precedence.source_names and not precedence.source_names:
            _log.warning("the recorded precedence was removed, because this writer's settings have none")
