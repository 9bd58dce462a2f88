"""A complete sync from source rows to a sandbox, through a real ledger."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from consumers.writer.run import RunOutcome
from ledger.events.commit import PlanCommit, Policy
from ledger.infrahub.reader import open_reader
from ledger.infrahub.settings import InfrahubSettings
from producers.commit import build_commit
from producers.planner.result import Plan
from producers.planner.sync import make_plan
from tests.support.harness.real_writer import TOKEN, RealWriter
from tests.support.plans.planning import Rows, build_request, write_config
from tests.support.servers.sandbox import SCHEMA_CACHE


@dataclass
class SyncHarness:
    """A source and its mapping, attached to a writer's destination and ledger."""

    real: RealWriter
    mapping: Sequence[Mapping[str, Any]]
    name: str = "small"

    async def plan(self, rows: Rows, **options: Any) -> Plan:
        """Note the ledger's position, read both sides and save the plan."""
        loaded = write_config(self.real.root, rows, self.mapping, name=self.name)
        settings = InfrahubSettings.model_validate(
            {"url": self.real.sandbox.url, "branch": self.real.branch, "token": TOKEN}
        )
        options = {"ledger_position": await self.real.head(), **options}
        async with open_reader(settings, schema_cache=SCHEMA_CACHE) as reader:
            return await make_plan(loaded, build_request(reader, self.real.root, **options), environ={})

    def build_commit(self, run: Plan, policy: Policy | None = None) -> PlanCommit:
        """Build the commit of a planned run."""
        return build_commit(run.run_dir, actor="ada", reason="", policy=policy or Policy())

    async def apply(self, run: Plan, policy: Policy | None = None) -> RunOutcome:
        """Commit the run and apply it."""
        await self.real.submit(self.build_commit(run, policy))
        return await self.real.writer().drain(run.run_id, actor="ada")
