"""Record merged and deleted Infrahub branches before a command reads the ledger, so that its result includes them."""

import asyncio

from ledger.app.context import Context
from ledger.app.lookup import parse_url_option
from ledger.core.errors import ApplyLedgerError

_QUERY_TIMEOUT_SECONDS = 20.0


async def try_noticing_endings(context: Context, url: str | None = None) -> None:
    """Record merged and deleted branches, but only warn on failure, because queries must work without Infrahub."""
    ledger = await context.get_ledger()
    open_branches = await ledger.branches.list_open_lives(None if url is None else parse_url_option(url))
    if not open_branches:
        return
    from ledger.app.runs.branches import notice_endings  # It imports the writer, which is slow.

    destinations = {destination.binding.url: destination for destination in context.settings.destination}
    for base in {branch.base_binding for branch in open_branches}:
        try:
            destination = destinations.get(base.url) or context.settings.get_destination(base)
            async with asyncio.timeout(_QUERY_TIMEOUT_SECONDS):
                await notice_endings(context, destination)
        except (ApplyLedgerError, TimeoutError) as error:
            cause = error.message if isinstance(error, ApplyLedgerError) else "The check took too long."
            context.reporter.warning(f"A merge into {base} may not be recorded yet. {cause}")
