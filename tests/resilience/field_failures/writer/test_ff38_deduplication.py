"""FF38: operations are deduplicated by run and recorded success, never by operation id alone."""

from __future__ import annotations

import asyncio

import pytest

from ledger.store.errors import LeaseHeldError
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.real_writer import RealWriter
from tests.support.plans.inventory_operations import changed_manufacturer, device_type, manufacturer

pytestmark = pytest.mark.integration

MANUFACTURER = "OrganizationManufacturer"


def get_description(real: RealWriter, name: str) -> str | None:
    """Return a manufacturer's description at the destination."""
    [values] = [
        row["values"] for row in real.content() if row["kind"] == MANUFACTURER and row["values"]["name"] == name
    ]
    text: str | None = values["description"]
    return text


async def apply(real: RealWriter, run_id: str) -> str:
    return (await real.writer().drain(run_id, by="ada")).ending


@pytest.mark.rules("G7", "A54", "P112")
async def test_ff38_failed_operation_runs_in_new_plan(real: RealWriter) -> None:
    [first] = await real.commit("run-1", [device_type("Juniper", "EX")])
    assert await apply(real, "run-1") == "run.failed"
    real.sandbox.store.create(MANUFACTURER, {"name": "Juniper"}, branch=real.branch)
    [second] = await real.commit("run-2", [device_type("Juniper", "EX")], position=await real.head())
    assert second.operation_id == first.operation_id
    assert await apply(real, "run-2") == "run.applied"
    assert len(real.sent()) == 1
    assert real.sandbox.store.count("DcimDeviceType", branch=real.branch) == 1


@pytest.mark.rules("G5", "G7", "A54")
@pytest.mark.parametrize("wrote", [True, False], ids=["written", "not written"])
async def test_ff38_unknown_operation_runs_in_new_plan(real: RealWriter, wrote: bool) -> None:
    real.sandbox.faults.add(FaultRule(branch=real.branch, answer=FaultAnswer.DROP, write=wrote))
    await real.commit("run-1", [manufacturer("Juniper", description="text")])
    assert await apply(real, "run-1") == "run.interrupted"
    await real.commit("run-2", [manufacturer("Juniper", description="text")], position=await real.head())
    assert await apply(real, "run-2") == "run.applied"
    assert len(real.sent()) == 2
    assert real.sandbox.store.count(MANUFACTURER, branch=real.branch) == 1


@pytest.mark.rules("G7", "A54")
async def test_ff38_identical_plan_runs_again_after_manual_edit(real: RealWriter) -> None:
    """The third run has the same plan checksum as the first."""
    node = real.sandbox.store.create(MANUFACTURER, {"name": "Juniper", "description": "before"}, branch=real.branch)
    checksums = []
    for number, text in enumerate(("wanted", "other", "wanted"), start=1):
        planned = changed_manufacturer("Juniper", node, description=text)
        await real.commit(f"run-{number}", [planned], position=await real.head())
        commit = await real.ledger.get_run_commit(await real.binding_id(), f"run-{number}")
        assert commit is not None
        checksums.append(commit.plan_checksum)
        assert await apply(real, f"run-{number}") == "run.applied"
        assert get_description(real, "Juniper") == text
        real.sandbox.store.update(node, {"description": "by hand"}, branch=real.branch)
    assert checksums[0] == checksums[2] != checksums[1]
    assert len(real.sent()) == 3
    operations = {event.operation_id for event in await real.events() if event.operation_id}
    assert len(operations) == 1


@pytest.mark.rules("G7")
async def test_ff38_redelivered_commit_runs_once(real: RealWriter) -> None:
    """The commit is redelivered before, during and after the run."""
    await real.commit("run-1", [manufacturer("Juniper"), manufacturer("Cisco")])
    commit = await real.ledger.get_run_commit(await real.binding_id(), "run-1")
    assert commit is not None
    await asyncio.gather(*(real.submit(commit) for _ in range(5)))
    held = real.sandbox.faults.add(FaultRule(branch=real.branch, hold="before-answer"))
    running = asyncio.create_task(real.writer().drain("run-1", by="ada"))
    assert await asyncio.to_thread(held.wait_reached, 30.0)
    await real.submit(commit)
    with pytest.raises(LeaseHeldError):
        await real.writer().drain("run-1", by="grace")
    held.release()
    assert (await running).ending == "run.applied"
    for _ in range(2):
        await real.submit(commit)
        outcome = await real.writer().drain("run-1", by="ada")
        assert (outcome.ending, outcome.repeated) == ("run.applied", True)
    assert len(real.sent()) == 2
    assert (await real.kinds("run-1")).count("plan.committed") == 1
    assert await real.outcomes("run-1") == [(0, "applied", 1), (1, "applied", 1)]


@pytest.mark.rules("G7", "G5")
async def test_ff38_redelivered_commit_does_not_resume_run(real: RealWriter) -> None:
    await real.commit("run-1", [manufacturer("Juniper"), manufacturer("Cisco")])
    real.sandbox.faults.add(FaultRule(branch=real.branch, answer=FaultAnswer.TEXT_500))
    assert await apply(real, "run-1") == "run.interrupted"
    commit = await real.ledger.get_run_commit(await real.binding_id(), "run-1")
    assert commit is not None
    await real.submit(commit)
    outcome = await real.writer().drain("run-1", by="ada")
    assert (outcome.ending, outcome.repeated, len(real.sent())) == ("run.interrupted", True, 1)
    await real.resume("run-1")
    assert await apply(real, "run-1") == "run.applied"
    assert len(real.sent()) == 3
