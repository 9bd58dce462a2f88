"""The lab on a default branch, with the means to propose plans and to act as a person in Infrahub."""

from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from consumers.writer.run import RunOutcome
from consumers.writer.settings import Failpoint, WriterHooks
from ledger.audit.integrity.verify import verify_binding
from ledger.events.commit import Policy
from ledger.lifecycle.proposals import get_branch_name
from ledger.lifecycle.run import Run
from ledger.plan.manifest import PlanHeader
from ledger.plan.read import load_plan_artifact
from ledger.plan.write import write_plan_artifact
from scripts.servers.sandbox import FaultRule
from scripts.servers.sandbox.store.proposed_changes import ProposedChange
from tests.support.harness.lab import Inventory, Lab
from tests.support.harness.pipeline import Pipeline

PROPOSE = Policy(deliver="proposed_change")


def hosts(**notes: str) -> Inventory:
    return {"Host": {name: {"note": note} for name, note in notes.items()}}


class DeliveryLab(Lab):
    """A lab on the default branch."""

    @property
    def changes(self) -> list[ProposedChange]:
        return self.pipeline.sandbox.store.proposed_changes.items

    @property
    def branches(self) -> list[str]:
        return [name for name in self.pipeline.sandbox.store.branches if name != "main"]

    def on_branch(self, run_id: str) -> Pipeline:
        return replace(self.pipeline, branch=get_branch_name(run_id), binding_id=0, log=[])

    def merge(self) -> None:
        self.pipeline.sandbox.store.proposed_changes.merge(self.changes[-1].id)

    def close(self) -> None:
        self.pipeline.sandbox.store.proposed_changes.close(self.changes[-1].id, by="grace")

    def fail(self, **rule: Any) -> None:
        self.pipeline.sandbox.faults.add(FaultRule(**rule))

    def at(self, point: Failpoint, action: Callable[[], object]) -> None:
        """Call ``action`` when a writer next reaches a failpoint."""
        pending = [action]

        def reach(reached: Failpoint) -> None:
            if reached is point and pending:
                pending.pop()()

        self.pipeline.hooks = WriterHooks(on_failpoint=reach)

    async def propose(self, inventory: Inventory, source: str = "netbox") -> RunOutcome:
        return await self.pipeline.apply(await self.plan(source, inventory), policy=PROPOSE)

    async def plan_withdrawal(self, run_id: str, inventory: Inventory) -> Path:
        """Save a plan that withdraws a change of a run."""
        planned = await self.plan("netbox", inventory)
        artifact = load_plan_artifact(planned.run_dir)
        fields = {name: getattr(artifact.manifest, name) for name in PlanHeader.model_fields}
        fields.update(withdraws={run_id: ["op_0"]}, source_snapshot=[])
        header = PlanHeader(**fields)
        run_dir = planned.run_dir.with_name(f"{planned.run_id}-withdrawal")
        run_dir.mkdir()
        write_plan_artifact(
            run_dir,
            header,
            artifact.operations,
            created_at=datetime.now(UTC),
            coverage=artifact.coverage,
            claims=artifact.claims,
        )
        return run_dir

    async def admit_anything(self) -> None:
        """Have the writer look at Infrahub, as it does for any run."""
        assert (await self.pipeline.apply(self.pipeline.hand_made())).ending == "run.applied"

    async def get_run(self, run_id: str) -> Run:
        async with self.pipeline.open_ledger() as ledger:
            run = await ledger.runs.get(self.pipeline.binding_id, run_id)
        assert run is not None
        return run

    async def get_proposal_state(self, run_id: str) -> tuple[str, str | None]:
        run = await self.get_run(run_id)
        return run.state, run.proposal.state if run.proposal else None

    async def verify(self) -> None:
        async with self.pipeline.open_ledger() as ledger:
            for row in await ledger.bindings.list_all():
                if row.url == self.pipeline.binding.url:
                    assert (await verify_binding(ledger, row.binding)).problems == []
