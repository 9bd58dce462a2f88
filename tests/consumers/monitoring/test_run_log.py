"""What a worker's log says about a run that has ended."""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs

from consumers.writer.worker import Worker
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.lab import SCHEMA, Inventory, Lab
from tests.support.harness.pipeline import Pipeline
from tests.support.servers.postgres import get_shared_dsns
from tests.support.servers.sandbox import RunningSandbox
from tests.support.waiting import until

pytestmark = pytest.mark.slow

HOSTS: Inventory = {"Host": {name: {"note": "planned", "mtu": 1500} for name in "ab"}}


@pytest.fixture
def server() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token="token") as running:
        yield running


@pytest.fixture
async def lab(server: RunningSandbox, tmp_path: Path) -> Lab:
    """Return a lab with a queued run that overwrites the edited notes of two hosts."""
    lab = Lab(Pipeline(tmp_path, server, "main"))
    await lab.apply(await lab.plan("cmdb", HOSTS))
    for name in "ab":
        lab.edit(name, note="edited")
    await lab.pipeline.commit(await lab.plan("cmdb", HOSTS, config={"on_drift": "overwrite"}))
    return lab


async def work(lab: Lab) -> Sequence[Mapping[str, Any]]:
    """Let a worker execute the queued run, and return its log, which ends with the end of that run."""
    stop = asyncio.Event()
    worker = Worker(get_shared_dsns()["writer"], [lab.pipeline.writer()])
    async with lab.pipeline.open_ledger() as ledger:
        with capture_logs() as logs:
            serving = asyncio.create_task(worker.run_until(ledger, stop))
            try:
                await until(lambda: any(entry["event"] == "run ended" for entry in logs))
            finally:
                stop.set()
                await serving
    return logs[: [entry["event"] for entry in logs].index("run ended") + 1]


async def test_failed_run_names_its_source_and_cause_and_counts_only_what_it_has_overwritten(lab: Lab) -> None:
    lab.pipeline.sandbox.faults.add(FaultRule(answer=FaultAnswer.PERMISSION_DENIED, nth=2))

    *_, ended = await work(lab)

    assert (ended["source"], ended["cause"], ended["overwritten_edits"]) == ("cmdb", "permission_denied", 1)
    assert "You do not have" not in str(ended)  # Infrahub's text can quote a value.


async def test_edit_that_a_person_has_taken_back_is_not_counted_as_overwritten(lab: Lab) -> None:
    lab.edit("b", note="planned")

    *_, notice, _ = await work(lab)

    assert notice["event"].endswith("applied 2 changes, and overwrote 1 manual edit.")
