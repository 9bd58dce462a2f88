"""FF29: a failure in mid-run keeps earlier writes and leaves later operations unattempted."""

from __future__ import annotations

import json
import signal
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.plan.files import OPERATIONS_FILE
from ledger.plan.model import PlannedOperation
from producers.planner.run import PlannedRun
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.cli import SHORT_LEASE_VARIABLES, CommandLine
from tests.support.harness.real_writer import RealWriter
from tests.support.harness.sync import SyncHarness
from tests.support.plans.planning import Rows, entry, mapped, operations

pytestmark = [pytest.mark.integration, pytest.mark.slow]

MANUFACTURER, TYPE = "OrganizationManufacturer", "DcimDeviceType"
MAPPING = [
    entry(MANUFACTURER, "makers", ["name"], mapped("name")),
    entry(TYPE, "types", ["manufacturer", "name"], mapped("name"), mapped("manufacturer", reference=MANUFACTURER)),
]
NAMES = ("one", "two", "three", "four", "five")
ROWS: Rows = {
    "makers": [{"id": name, "name": name} for name in NAMES],
    "types": [{"id": name, "name": f"type {name}", "manufacturer": {"id": name}} for name in NAMES],
}


@dataclass
class Scenario:
    """A plan of five creates, each referring to a different existing peer."""

    real: RealWriter
    sync: SyncHarness
    manufacturers: dict[str, str]
    run: PlannedRun

    @classmethod
    async def build(cls, real: RealWriter) -> Scenario:
        store, branch = real.sandbox.store, real.branch
        manufacturers = {name: store.create(MANUFACTURER, {"name": name}, branch=branch) for name in NAMES}
        sync = SyncHarness(real, MAPPING)
        scenario = cls(real, sync, manufacturers, await sync.plan(ROWS))
        assert len(scenario.operations) == 5
        return scenario

    @property
    def operations(self) -> Sequence[PlannedOperation]:
        return operations(self.run)

    def get_peer_name(self, ordinal: int) -> str:
        """Return the name of the manufacturer that an operation refers to."""
        name: str = self.operations[ordinal].identity["manufacturer"]["identity"]["name"]
        return name

    def types(self) -> set[str]:
        """Return the names of the device types at the destination."""
        return {row["values"]["name"] for row in self.real.content() if row["kind"] == TYPE}

    def names(self, *ordinals: int) -> set[str]:
        """Return the names of the device types that these operations create."""
        return {self.operations[ordinal].identity["name"] for ordinal in ordinals}

    async def assert_stopped_at_third(self, verdict: str, terminal: str) -> None:
        """Assert that two operations were applied, the third has ``verdict``, and the rest were not attempted."""
        assert await self.real.outcomes(self.run.run_id) == [(0, "applied", 1), (1, "applied", 1), (2, verdict, 1)]
        ended = await self.real.body(self.run.run_id, terminal)
        assert (ended["applied"], ended["skipped"], ended["not_attempted"]) == (2, 0, 2)
        assert ended["failed_operation"] == self.operations[2].operation_id
        assert ended["failed_operation_wrote"] is (False if verdict == "failed" else None)
        assert [e.data["name"]["value"] for e in self.real.sent()[:2]] == [
            operation.identity["name"] for operation in self.operations[:2]
        ]


async def fail_third_operation(real: RealWriter) -> Scenario:
    scenario = await Scenario.build(real)
    real.sandbox.store.delete(scenario.manufacturers[scenario.get_peer_name(2)], branch=real.branch)
    outcome = await scenario.sync.apply(scenario.run)
    assert outcome.exit_code is ExitCode.STOPPED_UNWRITTEN
    await scenario.assert_stopped_at_third("failed", "run.failed")
    assert scenario.types() == scenario.names(0, 1)
    assert len(real.sent()) == 2
    return scenario


def restore_peer(scenario: Scenario) -> None:
    """Recreate the deleted peer."""
    scenario.real.sandbox.store.create(MANUFACTURER, {"name": scenario.get_peer_name(2)}, branch=scenario.real.branch)


@pytest.mark.rules("G3", "P65", "P66", "P110", "P112", "P127")
async def test_ff29_resume_rechecks_plan_and_continues_at_failed_operation(real: RealWriter) -> None:
    scenario = await fail_third_operation(real)
    restore_peer(scenario)
    file = scenario.run.run_dir / OPERATIONS_FILE
    reviewed = file.read_bytes()
    file.write_bytes(reviewed.replace(scenario.operations[4].identity["name"].encode(), b"type edited"))
    await real.resume(scenario.run.run_id)
    refused = await real.writer().drain(scenario.run.run_id, by="ada")
    assert (refused.ending, refused.exit_code) == ("plan.refused", ExitCode.REFUSED)
    assert len(real.sent()) == 2

    file.write_bytes(reviewed)
    await real.resume(scenario.run.run_id)
    assert (await real.writer().drain(scenario.run.run_id, by="ada")).ending == "run.applied"
    assert (await real.body(scenario.run.run_id, "run.resumed"))["from_ordinal"] == 2
    assert (await real.outcomes(scenario.run.run_id))[3:] == [(2, "applied", 2), (3, "applied", 1), (4, "applied", 1)]
    assert scenario.types() == scenario.names(0, 1, 2, 3, 4)
    assert len(real.sent()) == 5


@pytest.mark.rules("G3", "P127", "H30", "H31")
async def test_ff29_new_plan_after_failure_has_only_remaining_operations(real: RealWriter) -> None:
    scenario = await fail_third_operation(real)
    restore_peer(scenario)
    fresh = await scenario.sync.plan(ROWS)
    assert {operation.identity["name"] for operation in operations(fresh)} == scenario.names(2, 3, 4)
    assert (await scenario.sync.apply(fresh)).ending == "run.applied"
    assert scenario.types() == scenario.names(0, 1, 2, 3, 4)
    assert len(real.sent()) == 5
    assert operations(await scenario.sync.plan(ROWS)) == ()
    await real.resume(scenario.run.run_id)
    stale = await real.writer().drain(scenario.run.run_id, by="ada")
    assert [finding.code for finding in stale.findings] == ["StalePlanError"]
    assert len(real.sent()) == 5


@pytest.mark.rules("G3", "G5", "P127", "P129")
@pytest.mark.parametrize("wrote", [True, False], ids=["written", "not written"])
async def test_ff29_unknown_operation_can_be_resumed_or_replanned(real: RealWriter, wrote: bool) -> None:
    scenario = await Scenario.build(real)
    real.sandbox.faults.add(FaultRule(branch=real.branch, nth=3, answer=FaultAnswer.DROP, write=wrote))
    assert (await scenario.sync.apply(scenario.run)).exit_code is ExitCode.STOPPED_MAYBE_WRITTEN
    await scenario.assert_stopped_at_third("unknown", "run.interrupted")
    fresh = operations(await scenario.sync.plan(ROWS))
    remaining = scenario.names(3, 4) if wrote else scenario.names(2, 3, 4)
    assert {operation.identity["name"] for operation in fresh} == remaining
    await real.resume(scenario.run.run_id)
    assert (await real.writer().drain(scenario.run.run_id, by="ada")).ending == "run.applied"
    assert (await real.body(scenario.run.run_id, "run.resumed"))["from_ordinal"] == 2
    assert [entry.data["name"]["value"] for entry in real.sent()] == [
        scenario.operations[ordinal].identity["name"] for ordinal in (0, 1, 2, 2, 3, 4)
    ]
    assert real.sandbox.store.count(TYPE, branch=real.branch) == 5


def counts(summary: dict[str, Any]) -> dict[str, int]:
    return {name: summary[name] for name in ("applied", "skipped", "failed", "unknown", "not_attempted")}


@pytest.mark.rules("G3", "G4", "P124", "P138")
def test_ff29_counts_add_up_after_kill_and_apply_resumes(cli: CommandLine) -> None:
    cli.variables |= SHORT_LEASE_VARIABLES
    cli.source(*({"name": name} for name in NAMES))
    planned = cli.plan()
    held = cli.sandbox.faults.add(FaultRule(branch=cli.branch, nth=3, hold="before-answer"))
    process = cli.start("apply", planned["run"], "--expected-checksum", planned["plan_checksum"])
    assert held.wait_reached(60)
    process.send_signal(signal.SIGKILL)
    process.communicate(timeout=60)
    held.release()
    status = json.loads(cli.run("runs", "show", planned["run_id"], "--output", "json").stdout)
    assert (status["state"], status["planned"], status["running"]) == ("open", 5, True)
    assert counts(status) == {"applied": 2, "skipped": 0, "failed": 0, "unknown": 0, "not_attempted": 3}
    assert f"in flight: operation 2 of run {planned['run_id']}" in cli.run("runs").stderr

    summary = cli.summary(cli.apply(planned), 0)
    assert counts(summary) == {"applied": 5, "skipped": 0, "failed": 0, "unknown": 0, "not_attempted": 0}
    assert cli.mutations() == 6
    assert cli.sandbox.store.count("BuiltinTag", branch=cli.branch) == 5
