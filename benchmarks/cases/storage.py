"""Growth of the database per run: all tables with their indexes, including projections.

The planner, the writer and the projections are real. The destination is in memory.
"""

import asyncio
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

from benchmarks.cases.plan_rows import silence_logs
from benchmarks.model import Case, Figure, RunOptions, Series, Target
from benchmarks.server import ledger_server, open_connection
from consumers.writer.settings import WriterSettings
from consumers.writer.writer import BindingWriter
from ledger.database.embedded import Dsns
from ledger.events.commit import Policy
from ledger.plan.model import PlannedOperation
from ledger.plan.read import load_plan_artifact
from ledger.store.ledger import Ledger
from producers.planner.request import LedgerState, PlanRequest
from producers.planner.sync import make_plan
from scripts.paths import ROOT
from tests.support.fakes.reader import FakeDestination, real_schema
from tests.support.fakes.scripted_destination import ScriptedDestination
from tests.support.plans.committed import commit_of
from tests.support.plans.planning import entry, mapped, write_config

_MAKER, _TYPE = "OrganizationManufacturer", "DcimDeviceType"
_MAKERS = 10
_FIELDS = (mapped("name"), mapped("slug"), mapped("part_number"), mapped("manufacturer", reference=_MAKER))
_MAPPING = (
    entry(_MAKER, "makers", ["name"], mapped("name")),
    entry(_TYPE, "types", ["manufacturer", "name"], *_FIELDS),
)
_SIZES = (ROOT / "examples/deploy/sizes.sql").read_text(encoding="utf-8")


class _Destination(ScriptedDestination):
    """A write surface whose objects the planner can read."""

    def __init__(self) -> None:
        super().__init__(schema=real_schema())
        self.reader = FakeDestination()

    def write(self, operation: PlannedOperation) -> str:
        self.reader.apply([operation])
        return operation.destination_id or next(reversed(self.reader.objects[operation.kind]))


class _Inventory:
    """Manufacturers and device types that one source syncs."""

    def __init__(self, folder: Path, dsns: Dsns, ledger: Ledger, count: int) -> None:
        self._folder, self._dsns, self._ledger = folder, dsns, ledger
        self._destination = _Destination()
        self._makers = [{"name": f"maker {n}"} for n in range(_MAKERS)]
        self._types = [
            {"name": f"model {n}", "slug": f"model-{n}", "part_number": "p", "manufacturer": f"maker {n % _MAKERS}"}
            for n in range(count - _MAKERS)
        ]

    async def measure_run(self, changes: int) -> Counter[str]:
        """Change one field in each of ``changes`` scattered rows, sync, and return the added bytes by table."""
        for number in range(changes):
            self._types[number * len(self._types) // changes]["part_number"] += "x"
        async with open_connection(self._dsns.writer) as connection:
            before = Counter({row["table"]: row["bytes"] for row in await connection.fetch(_SIZES)})
            await self._sync()
            return Counter({row["table"]: row["bytes"] for row in await connection.fetch(_SIZES)}) - before

    async def _sync(self) -> None:
        root, binding = self._folder / "plans", self._destination.reader.binding
        binding_id = await self._ledger.bindings.register(binding)
        run = await make_plan(
            write_config(self._folder, {"makers": self._makers, "types": self._types}, _MAPPING),
            PlanRequest(
                self._destination.reader,
                root,
                ledger=LedgerState(ownership=await self._ledger.ownership.read(binding_id)),
            ),
            environ={},
        )
        artifact, (row,) = load_plan_artifact(run.run_dir), await self._ledger.bindings.list_all()
        commit = commit_of(
            root,
            run.run_dir,
            binding=binding,
            policy=Policy(freshness="none"),
            ledger_position=row.head_position,
            config_version=artifact.manifest.config_version,
        )
        await self._ledger.inbox.submit_commit(binding_id, commit)
        writer = BindingWriter(self._dsns.writer, binding, self._destination, WriterSettings(artifact_root=root))
        outcome = await writer.drain(commit.run_id, actor="bench")
        if outcome.ending != "run.applied":
            raise RuntimeError(f"The benchmark run ended with {outcome.ending}: {outcome.findings}")
        await self._ledger.projections.update(binding_id)


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure the initial load and the runs after it. Sizes do not depend on timing, so there is one round."""
    silence_logs()
    return asyncio.run(_measure(options))


async def _measure(options: RunOptions) -> Sequence[Figure]:
    count, limit = options.choose_size(20_000, 200), Target("at most", 200)
    runs = (
        (f"initial load of {count:,} objects", 0, None),
        ("one change in the next run", 1, limit),
        (f"{count // 200:,} scattered changes", count // 200, None),
        (f"{count // 20:,} scattered changes", count // 20, None),
        ("one change after those", 1, limit),
    )
    figures = []
    async with ledger_server(options.scratch) as dsns, await Ledger.open(dsns.writer) as ledger:
        inventory = _Inventory(options.scratch.absolute(), dsns, ledger, count)
        for name, changes, target in runs:
            added = await inventory.measure_run(changes)
            tables = tuple(Series(table, "kB", (size / 1000,)) for table, size in added.most_common(6))
            figures.append(Figure(name, Series("growth", "kB", (added.total() / 1000,)), target, details=tables))
    return figures


CASE = Case("storage", "growth of the database per run with 20,000 objects", measure)
