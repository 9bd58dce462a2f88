"""A run whose connection to the ledger fails, before or after a transaction has committed."""

from collections import Counter

import pytest

from tests.support.harness.real_writer import RealWriter
from tests.support.ledgers.store import assert_chain_intact
from tests.support.plans.inventory_operations import manufacturer
from tests.support.proxies.postgres import Fault, postgres_proxy


@pytest.mark.rules("G4", "G7")
@pytest.mark.parametrize(
    ("fault", "step"),
    [
        ("lose response", 11),
        pytest.param("lose response", 3, marks=pytest.mark.slow),
        pytest.param("lose request", 3, marks=pytest.mark.slow),
    ],
)
async def test_run_is_applied_once_whichever_database_message_is_lost(
    real: RealWriter, fault: Fault, step: int
) -> None:
    interrupted_runs = 0
    async with postgres_proxy(real.dsn) as (proxy, dsn):
        for skipped_messages in range(3, 60, step):
            run_id = f"run-{skipped_messages}"
            await real.commit(run_id, [manufacturer(f"{run_id}-a"), manufacturer(f"{run_id}-b")], source=run_id)
            proxy.arm(fault, after=skipped_messages)
            await real.writer(dsn=dsn).drain(run_id, actor="ada")
            proxy.disarm()

            assert await real.outcomes(run_id) == [(0, "applied", 1), (1, "applied", 1)]
            assert (await real.kinds(run_id))[-1] == "run.applied"
            if not proxy.triggered.is_set():  # The whole run needs fewer messages.
                break
            interrupted_runs += 1

    assert interrupted_runs >= 3
    assert set(Counter(entry.data["name"]["value"] for entry in real.sent()).values()) == {1}
    await assert_chain_intact(real.ledger, await real.binding_id())
