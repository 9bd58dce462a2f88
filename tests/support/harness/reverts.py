"""Reverts with the real planner and writer."""

import json
from pathlib import Path
from typing import Any
from unittest.mock import patch

from consumers.writer.recovery.checks import check_leftover_writes
from ledger.app.planning.revert import RevertedRun, save_revert_plan
from ledger.app.runs.revert_filter import RevertFilter
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.plan import read_saved_plan
from producers.planner.request import PlanRequest
from producers.planner.result import Plan
from producers.revert.ownership import OwnershipHistory
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.documents import DocumentLab
from tests.support.harness.lab import Inventory
from tests.support.plans.planning import CLOCK


class RevertLab(DocumentLab):
    """Applies, interrupts and reverts runs."""

    async def load(self, source: str, inventory: Inventory, **options: Any) -> Plan:
        return await self.execute(await self.plan(source, inventory, **options))

    async def execute(self, run: Plan, *, fail_at: int = 0, write: bool = True) -> Plan:
        """Apply a plan. The outcome of operation number ``fail_at`` is unknown, ends the run and is checked."""
        pipeline, log = self.pipeline, self.pipeline.log
        if fail_at:
            pipeline.sandbox.faults.add(
                FaultRule(answer=FaultAnswer.TEXT_500, branch=pipeline.branch, nth=fail_at, write=write)
            )
        outcome = await pipeline.apply(run, policy=Policy(allow_deletes=True), ledger_position=len(log))
        expected = ExitCode.STOPPED_MAYBE_WRITTEN if fail_at else ExitCode.DONE
        assert outcome.exit_code is expected, b"\n".join(event.body for event in log[-2:]).decode()
        if fail_at:
            async with pipeline.open_ledger(), pipeline.writer().claim() as session:
                await check_leftover_writes(session)
        return run

    async def plan_revert(self, run: Plan | Path, *only: str) -> Plan:
        """Plan a revert, and check that it equals the plan that results from reading everything."""
        with (
            patch("producers.revert.planning.select_nodes", return_value=None),
            patch.object(OwnershipHistory, "_has_changed_identity", return_value=True),
        ):
            expected = await self.plan_revert_once(run, *only)
        plan = await self.plan_revert_once(run, *only)
        assert _read_content(plan) == _read_content(expected)
        assert plan.warnings == expected.warnings
        return plan

    async def plan_revert_once(self, run: Plan | Path, *only: str) -> Plan:
        run_id = run.name if isinstance(run, Path) else run.run_id
        async with self.pipeline.open_reader() as reader, self.pipeline.open_ledger() as ledger:
            row = await ledger.bindings.get_by_id(self.pipeline.binding_id)
            assert row is not None
            reverted = RevertedRun(run_id, row, row, where=RevertFilter(only))
            return await save_revert_plan(ledger, reverted, PlanRequest(reader, self.pipeline.root, clock=CLOCK))

    async def revert(self, run: Plan | Path, *only: str) -> Plan:
        return await self.execute(await self.plan_revert(run, *only))

    def edit(self, name: str, /, **fields: Any) -> None:
        self.pipeline.sandbox.store.update(self.find(name).id, fields, branch=self.pipeline.branch)

    def delete(self, name: str) -> None:
        self.pipeline.sandbox.store.delete(self.find(name).id, branch=self.pipeline.branch)

    async def dump(self) -> dict[str, Any]:
        """Return the objects and their ownership, with names instead of node ids."""
        nodes = self.pipeline.sandbox.store.branches[self.pipeline.branch].nodes
        states = (await self.read_ownership()).objects
        history = {"kind", "former_ids", "former_identities", "dropped_rows"}
        text = json.dumps(
            {key: states[key].model_dump(exclude=history, exclude_defaults=True) for key in nodes.keys() & states}
        )
        for node in nodes.values():
            text = text.replace(node.id, node.values["name"])
        owned = json.loads(
            text,
            object_hook=lambda item: {
                key: sorted(part) if isinstance(part, list) else part for key, part in item.items()
            },
        )
        return {"content": self.pipeline.content(), **{name: state for name, state in owned.items() if state}}


def _read_content(plan: Plan) -> dict[str, str]:
    content = {path.name: path.read_text() for path in plan.run_dir.glob("plan/*.jsonl")}
    assert "operations.jsonl" in content
    return content


def list_reasons(run: Plan) -> list[str]:
    """Return the reasons in a plan's coverage report."""
    return sorted(
        item.line.reason for item in read_saved_plan(run.run_dir).resources(None) if item.line and item.line.reason
    )
