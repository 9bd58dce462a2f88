"""Real writer processes that are killed at each step of a delivery."""

import signal
from itertools import count
from pathlib import Path

import pytest

from consumers.writer.settings import Failpoint
from tests.simulations.faults.writer_process import Fault, Task, start_task
from tests.support.harness.delivery import PROPOSE, DeliveryLab
from tests.support.harness.lab import SCHEMA
from tests.support.harness.pipeline import Pipeline
from tests.support.ledgers.store import connection_to, expire_lease
from tests.support.servers.sandbox import RunningSandbox

OTHER_POINTS = {
    Failpoint.AT_TAKEOVER,
    Failpoint.AFTER_TAKEOVER,
    Failpoint.AFTER_GUARD,  # Before every read too. The points around each write say as much.
    Failpoint.BEFORE_PROPOSAL_CLOSED,
    Failpoint.AFTER_PROPOSAL_CLOSED,
    Failpoint.AFTER_BRANCH_DELETED,
}


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("point", [point for point in Failpoint if point not in OTHER_POINTS])
async def test_kill_leaves_one_branch_and_one_proposal(
    point: Failpoint, tmp_path: Path, ledger_dsns: dict[str, str]
) -> None:
    async with RunningSandbox(SCHEMA, token="delivery-token") as sandbox, connection_to(ledger_dsns["admin"]) as admin:
        lab = DeliveryLab(Pipeline(tmp_path, sandbox, "main"))
        pipeline = lab.pipeline
        for occurrence in count(1):  # Both writers pass most points, and some of them several times.
            plan = await lab.plan(f"source-{occurrence}", {"Host": {f"host-{occurrence}": {}}})
            run_id = await pipeline.commit(plan, policy=PROPOSE)
            fault = Fault(point, occurrence)
            process = start_task(
                Task(ledger_dsns["writer"], pipeline.settings(), pipeline.writer().settings, run_id, fault)
            )
            status, _ = await process.wait_for_exit()
            process.clean_up()
            for row in await admin.fetch(
                "select id from ledger.binding where url = $1 and lease_owner is not null", sandbox.url
            ):
                await expire_lease(admin, row["id"])

            assert (await pipeline.drain(run_id)).ending == "run.proposed"
            assert (len(lab.branches), len(lab.changes)) == (occurrence, occurrence)
            assert (pipeline.count("LabHost"), lab.on_branch(run_id).count("LabHost")) == (0, 1)
            if status != -signal.SIGKILL:
                break
        assert (status, occurrence > 1) == (0, True)
        await lab.verify()
