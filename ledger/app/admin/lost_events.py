"""Record that an administrator has accepted the loss of events from a log (ADR 0053).

A log can lose its newest events, for example in a database failover. When apply-ledger detects a loss, it stops
applying plans, signing checkpoints and relaying events to Kafka for that log. These tasks resume once an administrator
accepts the loss, which means agreeing to continue without the lost events.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from ledger.app.context import Context
from ledger.app.lookup import parse_url_option
from ledger.app.runs.submit import validate_reason
from ledger.core.binding import DestinationBinding
from ledger.core.errors import NotFoundError, UsageError
from ledger.events.catalog import LossAccepted
from ledger.store.lost_events import KnownHead, select_highest


async def accept_losses(
    context: Context,
    *,
    reason: str,
    url: str | None = None,
    branch: str | None = None,
    confirm: Callable[[Sequence[KnownHead]], bool] | None = None,
) -> list[KnownHead]:
    """Append ``loss.accepted`` to each log that has lost a head, according to this host or another process.

    Return the highest abandoned head of each log. ``confirm`` gets the same list first, and can decline it.

    Raises:
        UsageError: The reason is empty.
        NotFoundError: No selected log is known to have lost events.
        LedgerPermissionError: The login does not have the writer role.
    """
    validate_reason(context, reason)
    if not reason.strip():
        raise UsageError(
            "A reason is required to accept the loss of events.", next_action="say what happened with --reason"
        )
    ledger = await context.get_existing_ledger()
    found = await context.witness.find_lost_heads(ledger)
    heads = [head for head in found if _is_selected(context, head.binding, url, branch)]
    if not heads:
        raise NotFoundError(
            "No log is known to have lost events.",
            next_action="check --url and --branch, or run this in the folder of the command that noticed the loss",
        )
    highest = select_highest(heads)
    if confirm is not None and not confirm(highest):
        return []

    principal = await ledger.inbox.attribute(context.principal)
    for head in heads:  # Accepting a log's first lost head usually covers its other heads, which then need no event.
        await ledger.losses.report_lost_head(head)
        body = LossAccepted(
            head_position=head.position, head_hash=head.hash.hex(), reason=reason, **principal.to_fields()
        )
        binding_id = await ledger.bindings.register(head.binding)
        await ledger.losses.accept(binding_id, body, settle=context.settings.writer.settle_seconds)
    return highest


def _is_selected(context: Context, binding: DestinationBinding, url: str | None, branch: str | None) -> bool:
    selected = DestinationBinding(url=parse_url_option(url) if url else binding.url, branch=branch or binding.branch)
    return context.settings.resolve_alias(selected) == context.settings.resolve_alias(binding)
