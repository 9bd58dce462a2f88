"""A notification wakes a writer that polls only once an hour."""

from __future__ import annotations

import asyncio

import pytest

from ledger.store.notifications import CommandListener
from tests.support.harness.real_writer import RealWriter
from tests.support.plans.inventory_operations import manufacturer
from tests.support.waiting import until, until_true

pytestmark = [pytest.mark.integration]


@pytest.mark.rules("G10")
async def test_g10_notification_wakes_idle_writer(real: RealWriter) -> None:
    real.changes["poll_interval"] = 3600.0
    listener, stop = CommandListener(real.dsn), asyncio.Event()
    tasks = [
        asyncio.create_task(listener.run_until(stop)),
        asyncio.create_task(real.writer(listener=listener).run_until(stop)),
    ]

    async def is_served() -> bool:
        row = await real.ledger.get_binding(real.binding)
        return row is not None and row.has_live_lease

    await until(lambda: listener.is_listening)
    await until_true(is_served)
    for number in range(2):
        await real.commit(f"run-{number}", [manufacturer(f"Maker {number}")], position=await real.head())

        async def is_applied(run_id: str = f"run-{number}") -> bool:
            return "run.applied" in await real.kinds(run_id)

        await until_true(is_applied)
    stop.set()
    await asyncio.gather(*tasks)
