"""Cutting an installation off from Infrahub, and running the worker that notices it."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from ledger.app.context import Context
from ledger.app.worker.service import ServiceOptions, run_service
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.installation import Installation


@asynccontextmanager
async def running_worker(site: Installation) -> AsyncIterator[None]:
    """Run a worker that shares nothing but the database with the readers of the status."""
    stop = asyncio.Event()
    async with Context.open(site.context.settings) as context:
        worker = asyncio.create_task(run_service(context, ServiceOptions(schedules=False), stop))
        try:
            yield
        finally:
            stop.set()
            await worker


def drop_requests(site: Installation) -> None:
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, operation="any", count=None))


async def is_unreachable(site: Installation) -> bool:
    return (await site.get_status()).unreachable_since is not None
