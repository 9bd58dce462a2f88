"""Reverting a run on the default branch after its branch was merged."""

from dataclasses import replace
from pathlib import Path

import pytest

from ledger.app.planning.revert import RevertedRun, save_revert_plan
from producers.planner.request import PlanRequest
from tests.support.harness.lab import SCHEMA, Inventory, is_settled
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.reverts import RevertLab
from tests.support.servers.sandbox import RunningSandbox


def hosts(**rows: dict[str, str]) -> Inventory:
    return {"Campus": {"north": {}, "south": {}}, "Host": rows}


@pytest.mark.slow
async def test_links_deletes_and_owners_are_restored(tmp_path: Path) -> None:
    with RunningSandbox(SCHEMA, token="merge-token") as sandbox:
        main = RevertLab(Pipeline(tmp_path, sandbox, "main"))
        await main.load("b", {"Host": {"h": {"note": "b"}}})
        await main.load("a", hosts(h={"place": "north", "note": "a"}, gone={"place": "north"}, kept={}))
        before = await main.dump()

        sandbox.store.create_branch("week")
        branch = RevertLab(replace(main.pipeline, branch="week", binding_id=0, log=[], runs=100))
        await branch.pipeline.apply(branch.pipeline.hand_made())  # The first run makes the branch known.
        changed = hosts(h={"place": "south", "note": "a"}, new={"place": "south"}, kept={})
        run = await branch.load("a", changed, prune=True, force_conflicts=True)
        sandbox.store.merge_branch("week")
        await main.pipeline.apply(main.pipeline.hand_made())  # The writer records the merge.
        assert await main.dump() == await branch.dump() != before
        assert is_settled(await main.plan("a", changed))

        async with main.pipeline.open_reader() as reader, main.pipeline.open_ledger() as ledger:
            rows = {row.binding: row for row in await ledger.bindings.list_all()}
            reverted = RevertedRun(run.run_id, rows[branch.pipeline.binding], rows[main.pipeline.binding])
            request = PlanRequest(reader, main.pipeline.root)
            revert = await save_revert_plan(ledger, reverted, request)
        await main.execute(revert)
        assert await main.dump() == before
