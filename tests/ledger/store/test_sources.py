"""What the ledger knows about the earlier runs of a source."""

import json
from dataclasses import dataclass
from functools import partial

import pytest

from ledger.core.binding import DestinationBinding
from ledger.database.log import Lease
from ledger.plan.manifest import SourceRevision
from ledger.store.append import WriterStore
from ledger.store.ledger import Ledger
from tests.support.ledgers.store import TinyPlan, applied_operation, make_commit, run_applied, run_stopped

MANIFEST = {
    "format_version": 2,
    "created_at": "2026-01-01T00:00:00+00:00",
    "config_version": "1",
    "source_snapshot": [],
    "operations_count": 1,
    "delete_operations_computed": True,
    "plan_checksum": "0" * 64,
}


@dataclass
class Recorder:
    """Records runs of one operation on a binding."""

    ledger: Ledger
    writer: WriterStore
    lease: Lease
    binding: DestinationBinding

    async def run(self, run_id: str, source: str = "one", *, ended: bool = True, **manifest: object) -> int:
        """Record a run and return the position of its write."""
        plan, binding_id = TinyPlan.of([run_id.removesuffix(".again")]), self.lease.binding_id
        await plan.store(self.ledger)
        await self.ledger.inbox.submit_commit(
            binding_id, make_commit(run_id, plan.checksum, source=source, binding=self.binding)
        )
        await self.ledger.plans.store_artifact(
            binding_id=binding_id,
            run_id=run_id,
            checksum=plan.checksum,
            source=source,
            manifest=json.dumps({**MANIFEST, "run_id": run_id, **manifest}).encode(),
            digest="d" * 64,
        )
        write = applied_operation(self.lease, plan.operation_ids[0], 0, run_id=run_id)
        end = run_applied if ended else run_stopped
        return (await self.writer.append(self.lease, [write, end(self.lease, run_id=run_id)])).first_position

    async def get_baseline(self) -> str | None:
        manifest = await self.ledger.sources.get_baseline_manifest(self.lease.binding_id, "one")
        return None if manifest is None else manifest.run_id


@pytest.fixture
def recorder(ledger: Ledger, writer: WriterStore, lease: Lease, binding: DestinationBinding) -> Recorder:
    return Recorder(ledger, writer, lease, binding)


async def test_revision_follows_the_effects_of_one_source_and_never_recurs(recorder: Recorder, ledger: Ledger) -> None:
    get_revision = partial(ledger.sources.get_revision, recorder.lease.binding_id, "one")
    a, b = (TinyPlan.of([name]).checksum for name in "ab")
    assert await get_revision() == SourceRevision()

    await recorder.run("a", ended=False)
    await recorder.run("foreign", "two")
    assert await get_revision() == SourceRevision(last_plan=a, progress=1)

    await recorder.run("b")
    assert await get_revision() == SourceRevision(last_plan=b, progress=1)

    await recorder.run("a.again")
    assert await get_revision() == SourceRevision(last_plan=a, progress=2)
    assert await get_revision(without_run="a.again") == SourceRevision(last_plan=b, progress=1)


@pytest.mark.parametrize("projected_runs", range(4))
async def test_revision_does_not_depend_on_how_far_the_tables_are(
    recorder: Recorder, ledger: Ledger, projected_runs: int
) -> None:
    lease = recorder.lease
    for number, run_id in enumerate("abc", start=1):
        await recorder.run(run_id, ended=False)
        if number == projected_runs:
            await ledger.projections.update(lease.binding_id)
    get_revision = partial(ledger.sources.get_revision, lease.binding_id, "one")
    b, c = (SourceRevision(last_plan=TinyPlan.of([name]).checksum, progress=1) for name in "bc")

    # The oldest run becomes the most recently active one, but has no further effect.
    await recorder.writer.append(lease, [run_applied(lease, run_id="a")])
    assert (await get_revision(), await get_revision(without_run="c")) == (c, b)
    await ledger.projections.update(lease.binding_id)
    assert (await get_revision(), await get_revision(without_run="c")) == (c, b)


async def test_partial_run_is_no_baseline(recorder: Recorder) -> None:
    await recorder.run("full", withdraws={"only": ["a change of a run with that name"]})
    await recorder.run("partial", only=["BuiltinTag"])
    assert await recorder.get_baseline() == "full"


async def test_baseline_is_the_last_complete_run_that_was_not_reverted(recorder: Recorder) -> None:
    assert await recorder.get_baseline() is None
    await recorder.run("first")
    await recorder.run("second")
    await recorder.run("stopped", ended=False)
    await recorder.run("foreign", "two")
    assert await recorder.get_baseline() == "second"
    await recorder.run("undo", reverts="second")
    assert await recorder.get_baseline() == "first"
    await recorder.run("redo", reverts="undo")
    assert await recorder.get_baseline() == "second"
