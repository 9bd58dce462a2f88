"""Detect Infrahub branches that were merged or deleted, and record those events in the ledger."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import structlog

from consumers.writer.control import wait_for_any
from consumers.writer.delivery.branches import record_endings
from consumers.writer.settings import WriterHooks
from ledger.app.context import Context
from ledger.app.destinations import build_infrahub_settings
from ledger.app.runs.local_writer import create_writer
from ledger.app.settings import DestinationSettings
from ledger.core.binding import DEFAULT_BRANCH
from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import ApplyLedgerError, UnavailableError
from ledger.core.text import with_close_match
from ledger.infrahub.branches import BranchClient
from ledger.infrahub.errors import DestinationReadError, DestinationUnavailableError, UnknownBranchError
from ledger.infrahub.gateway import open_gateway
from ledger.infrahub.settings import InfrahubSettings

_log = structlog.get_logger(__name__)

_WATCH_SECONDS = 10.0
"""How often a worker asks about open branches. A planner that can only commit waits this long after a merge."""

_WATCH_TIMEOUT_SECONDS = 300.0


@asynccontextmanager
async def explaining_unknown_branch(infrahub: InfrahubSettings) -> AsyncIterator[None]:
    """Raise ``UnknownBranchError`` instead of a failed read in the block, if the server lacks the branch."""
    try:
        yield
    except DestinationReadError as error:
        if isinstance(error, DestinationUnavailableError) or infrahub.branch == DEFAULT_BRANCH:
            raise
        names = None
        with suppress(DestinationReadError):  # The default branch may have another name.
            async with open_gateway(infrahub.model_copy(update={"branch": DEFAULT_BRANCH})) as gateway:
                branches = BranchClient(gateway)
                if await branches.find(infrahub.branch) is None:
                    names = [branch.name for branch in await branches.list_branches()]
        if names is None:
            raise
        raise UnknownBranchError(
            f"Branch {with_close_match(infrahub.branch, names)} does not exist at {infrahub.binding.url}.",
            next_action="correct the name, or create the branch in Infrahub",
        ) from None


async def notice_endings(
    context: Context, destination: DestinationSettings, infrahub: InfrahubSettings | None = None
) -> None:
    """Return once every merge and deletion on a destination's server is recorded.

    This sends no request unless the ledger has written to a branch whose end it has not recorded. ``infrahub``
    replaces the destination's client settings.

    Raises:
        UnavailableError: The end of a branch could not be recorded.
        ApplyLedgerError: Infrahub could not be asked.
    """
    ledger = await context.get_ledger()
    open_branches = await ledger.branches.list_open_lives(destination.binding.url)
    if not open_branches:
        return
    default_binding = open_branches[0].base_binding  # All branches of a server have the same base.
    base = await ledger.bindings.get(default_binding)
    is_served = base is not None and await ledger.workers.is_served(base)
    claim = None
    if (await ledger.read_login()).is_writer:
        claim = create_writer(context, (await context.get_dsns()).writer, destination, WriterHooks()).claim_branch

    def announce_wait_or_fail(name: str) -> None:
        if claim is None and not is_served:
            raise UnavailableError(
                f"Branch '{name}' was merged or deleted, or its Proposed Change was closed. "
                "This database login cannot record that in the ledger.",
                next_action="make sure that a worker is running, then try again",
            )
        context.reporter.info(
            f"Waiting until the ledger records that branch '{name}' was merged or deleted, "
            "or that its Proposed Change was closed."
        )

    infrahub = infrahub or build_infrahub_settings(context.settings, destination)
    # The destination's own branch may be the one that is gone.
    async with open_gateway(infrahub.model_copy(update={"branch": default_binding.branch})) as gateway:
        await record_endings(ledger, BranchClient(gateway), claim, on_wait=announce_wait_or_fail)


async def watch_branches(context: Context, stop: asyncio.Event) -> None:
    """Record merges and deletions until ``stop`` is set, so that they appear even if no plan is made."""
    destinations = {destination.binding.url: destination for destination in context.settings.destination}
    while not stop.is_set():
        for destination in destinations.values():
            noticing = asyncio.create_task(notice_endings(context, destination))
            await wait_for_any([stop], _WATCH_TIMEOUT_SECONDS, noticing)
            noticing.cancel()  # It may be waiting for a merge or a lease.
            [error] = await asyncio.gather(noticing, return_exceptions=True)
            if isinstance(error, ApplyLedgerError):
                _log.warning("could not check for merged branches", url=destination.binding.url, error=error.message)
            elif isinstance(error, Exception):
                raise error
        await wait_unless_stopped(stop, _WATCH_SECONDS)
