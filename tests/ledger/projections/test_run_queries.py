"""Reading runs and operations from the projection tables."""

from collections.abc import AsyncIterator, Iterator
from datetime import UTC, datetime, timedelta

import pytest

from ledger.events.run_state import RunState
from ledger.lifecycle.run import Run, RunSummary
from ledger.store.ledger import Ledger
from ledger.store.runs import OperationFilter, RunFilter
from tests.support.ledgers.ended_runs import APPLIED, REJECTED, record_runs
from tests.support.ledgers.recorded_runs import copy_scenario
from tests.support.servers.postgres import PostgresServer

LONG_AGO = datetime(2000, 1, 1, tzinfo=UTC)


@pytest.fixture(scope="module")
def dsns(postgres: PostgresServer) -> Iterator[dict[str, str]]:
    yield from copy_scenario(postgres, record_runs)


@pytest.fixture
async def ledger(dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(dsns["writer"], allow_unsafe_fsync=True) as opened:
        yield opened


async def get_run(ledger: Ledger, run_id: str) -> Run:
    run = await ledger.runs.get(1, run_id, with_operation_ids=True)
    assert run is not None
    return run


@pytest.mark.rules("P121", "P125", "P126")
@pytest.mark.parametrize("run_id", ["run-empty", "run-refused"])
async def test_run_without_outcomes_has_all_summary_fields(ledger: Ledger, run_id: str) -> None:
    assert RunSummary.model_validate(await get_run(ledger, run_id)).model_dump() == {
        "applied_operations": [],
        "skipped_delete_operations": [],
        "skipped_delete_count": 0,
        "failed_operation": None,
        "failed_operation_wrote": None,
        "may_have_partially_written": False,
    }


@pytest.mark.rules("P110", "P111", "P113", "P120", "P145", "P146", "P147", "G3")
async def test_completed_run_lists_all_operations_in_order(ledger: Ledger) -> None:
    run = await get_run(ledger, "run-applied")
    ids = [operation.operation_id for operation in APPLIED.operations]
    assert (run.applied_operations, run.skipped_delete_operations, run.skipped_delete_count) == (ids[:3], ids[3:], 2)
    assert (run.title, run.command_state, run.plan_stored) == ("netbox: 3 created", "done", True)


@pytest.mark.rules("P112", "P132", "P133", "G3", "G5")
async def test_interrupted_run_lists_only_confirmed_operations(ledger: Ledger) -> None:
    run = await get_run(ledger, "run-rejected")
    ids = [operation.operation_id for operation in REJECTED.operations]
    assert (run.applied_operations, run.failed_operation) == (ids[:2], ids[2])
    assert (run.title, run.error) == ("library: 2 created, 1 in doubt", "Invalid")


async def test_runs_are_filtered_and_searched(ledger: Ledger) -> None:
    cases = [
        (RunFilter(source="library"), ["run-rejected"]),
        (RunFilter(states=(RunState.APPLIED, RunState.REFUSED)), ["run-refused", "run-empty", "run-applied"]),
        (RunFilter(active_since=LONG_AGO), ["run-rejected", "run-applied"]),
        (RunFilter(active_until=LONG_AGO), []),
        (RunFilter(binding_id=2), []),
    ]
    for filters, expected in cases:
        assert [run.run_id for run in await ledger.runs.list_all(filters)] == expected

    searches = [
        ("SOMEBODY", {"run-applied", "run-refused", "run-rejected"}),
        ("n-emp", {"run-empty"}),  # Only its ID finds an applied run that wrote nothing.
        ("%", set()),
    ]
    for text, run_ids in searches:
        assert {run.run_id for run in await ledger.runs.search(text)} == run_ids


async def test_status_of_each_source_comes_from_its_own_runs(ledger: Ledger) -> None:
    library, netbox = await ledger.syncs.list_all()
    assert (library.last_run, library.last_change_run, library.last_success) == ("run-rejected", "run-rejected", None)
    assert (netbox.last_run, netbox.last_change_run) == ("run-refused", "run-applied")
    assert netbox.last_success == (await get_run(ledger, "run-empty")).committed_at


async def test_operations_are_filtered_by_outcome(ledger: Ledger) -> None:
    run = await get_run(ledger, "run-rejected")
    cases = [
        (OperationFilter("applied"), [0, 1]),
        (OperationFilter("failed"), []),
        (OperationFilter("unknown"), [2]),
        (OperationFilter("not_attempted"), [3]),
    ]
    for filters, expected in cases:
        assert [operation.ordinal for operation in await ledger.runs.list_operations(run, filters)] == expected


@pytest.mark.rules("G5")
async def test_chart_counts_an_unchecked_refusal_as_in_doubt(ledger: Ledger) -> None:
    assert await ledger.runs.count_operations(LONG_AGO, timedelta(days=100_000), LONG_AGO) == [
        (LONG_AGO, "library", 2, 0, 1),
        (LONG_AGO, "netbox", 3, 0, 0),
    ]
