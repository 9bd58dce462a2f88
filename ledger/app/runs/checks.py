"""Before planning, find out what happened to earlier writes whose outcome is unknown.

If the response to a write was lost, the ledger does not know whether the write succeeded. This module has a writer
check the object in Infrahub, so that the new plan is based on accurate records. If the check is not possible now, it is
left for the next writer.
"""

import asyncio
import time
from contextlib import suppress

from consumers.writer.recovery.checks import check_leftover_writes
from consumers.writer.settings import WriterHooks
from ledger.app.context import Context
from ledger.app.runs.local_writer import POLL_INTERVAL, create_writer
from ledger.app.settings import DestinationSettings
from ledger.core.errors import ConfigurationError
from ledger.database.errors import LeaseHeldError
from ledger.database.log import BindingRow
from ledger.infrahub.errors import DestinationReadError

_WORKER_SECONDS = 10.0
"""How long another process gets for a check, after the settle period."""


async def check_unknown_outcomes(context: Context, destination: DestinationSettings) -> None:
    """Check the unknown outcomes on a destination's server, or wait for another process to check them.

    A write that turns out to have succeeded changes ownership, and makes its source's earlier plans stale. This
    function therefore waits for the settle period of the destination's own branch. If a check is not possible now, it
    is left for the next writer.
    """
    ledger = await context.get_ledger()
    for row in await ledger.events.list_unchecked_bindings(destination.binding.url):
        is_own_branch = row.branch == destination.binding.branch
        if await ledger.workers.is_served(row):
            if is_own_branch:
                await _wait_for_checks(context, row)
        elif (is_own_branch or row.settle_for == 0) and (await ledger.read_login()).is_writer:
            writer = create_writer(context, (await context.get_dsns()).writer, destination, WriterHooks())
            with suppress(LeaseHeldError, DestinationReadError, ConfigurationError):
                async with writer.claim_branch(row.branch) as session:
                    await check_leftover_writes(session)


async def _wait_for_checks(context: Context, row: BindingRow) -> None:
    ledger = await context.get_ledger()
    context.reporter.info(f"Waiting until an earlier write has been checked in {row.binding}.")
    deadline = time.monotonic() + row.settle_for + _WORKER_SECONDS
    while await ledger.events.list_unchecked_writes(row.id):
        if time.monotonic() > deadline:
            return
        await asyncio.sleep(POLL_INTERVAL)
