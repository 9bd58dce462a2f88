"""End a recorded outage as soon as Infrahub answers again.

A run or a pass that reaches Infrahub ends an outage too, but the next one may be hours away.
"""

import asyncio

from consumers.writer.control import wait_for_any
from consumers.writer.refusals import RETRY_LATER_ERRORS
from consumers.writer.writer import BindingWriter
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError
from ledger.store.ledger import Ledger

_POLLS_PER_PROBE = 5


async def end_outages_until(ledger: Ledger, writer: BindingWriter, stop: asyncio.Event) -> None:
    """Probe the destinations of a writer while they have an outage. Without one, Infrahub gets no request."""
    while not stop.is_set():
        probing = asyncio.create_task(_end_outages(ledger, writer))
        try:
            await wait_for_any([stop], None, probing)  # A probe that gets no answer must not delay a shutdown.
        finally:
            probing.cancel()
            await asyncio.gather(probing, return_exceptions=True)  # The writer reports a ledger that does not respond.
        await wait_unless_stopped(stop, _POLLS_PER_PROBE * writer.settings.poll_interval)


async def _end_outages(ledger: Ledger, writer: BindingWriter) -> None:
    for branch in await ledger.outages.list_branches(writer.binding.url):
        is_served = branch == writer.binding.branch or writer.settings.covers_branches
        if is_served and await _is_reachable(writer.for_branch(branch)):
            await ledger.outages.end(writer.binding.with_branch(branch))


async def _is_reachable(writer: BindingWriter) -> bool:
    try:
        await writer.probe()
    except ApplyLedgerError as error:
        return not isinstance(error, RETRY_LATER_ERRORS)  # Any other error, such as a deleted branch, is an answer.
    return True
