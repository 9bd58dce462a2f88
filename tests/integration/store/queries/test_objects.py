"""Object history queries and their query plans."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

import pytest

from ledger.store.ledger import Ledger
from ledger.store.log import Lease
from ledger.store.sql_files import get_query
from ledger.store.writer import WriterStore
from tests.support.ledgers.store import (
    TinyPlan,
    applied_operation,
    make_commit,
    run_applied,
    run_stopped,
    until,
)

pytestmark = pytest.mark.integration


class History:
    """Runs of several sources on one binding."""

    def __init__(self, ledger: Ledger, writer: WriterStore, lease: Lease) -> None:
        self.ledger, self.writer, self.lease = ledger, writer, lease

    async def run(
        self, run_id: str, source: str, plan: TinyPlan, *, applied: Sequence[int] | None = None, ended: bool = True
    ) -> dict[int, int]:
        """Commit a plan, apply all or some of its operations and return their positions by ordinal."""
        await plan.store(self.ledger)
        binding_id = self.lease.binding_id
        await self.ledger.submit_commit(binding_id, make_commit(run_id, plan.checksum, source=source))
        await self.ledger.store_artifact(
            binding_id=binding_id,
            run_id=run_id,
            checksum=plan.checksum,
            source=source,
            manifest=f'{{"run_id":"{run_id}"}}'.encode(),
            digest="d" * 64,
        )
        ordinals = list(range(len(plan.lines)) if applied is None else applied)
        positions: dict[int, int] = {}
        for start in range(0, len(ordinals), 500):
            batch = ordinals[start : start + 500]
            appended = await self.writer.append(
                self.lease, [applied_operation(self.lease, plan.operation_ids[n], n, run_id=run_id) for n in batch]
            )
            positions |= {n: appended.first_position + offset for offset, n in enumerate(batch)}
        end = run_applied if ended else run_stopped
        await self.writer.append(self.lease, [end(self.lease, run_id=run_id)])
        return positions


@pytest.fixture
def history(ledger: Ledger, writer: WriterStore, lease: Lease) -> History:
    return History(ledger, writer, lease)


@pytest.mark.rules("G7")
async def test_newer_apply_considers_other_runs_of_same_source(history: History, ledger: Ledger, lease: Lease) -> None:
    plan = TinyPlan.of(["a", "b"])
    positions = await history.run("run-1", "one", plan)

    async def newer(source: str, run_id: str, after: int) -> int | None:
        return await ledger.find_newer_apply(lease.binding_id, source=source, run_id=run_id, after_position=after)

    assert await newer("one", "run-0", 0) == positions[1]
    assert await newer("one", "run-0", positions[1]) is None
    assert await newer("one", "run-1", 0) is None, "a run is not newer than itself"
    assert await newer("two", "run-0", 0) is None, "another source does not make a plan stale"


async def test_last_manifest_ignores_incomplete_runs(history: History, ledger: Ledger, lease: Lease) -> None:
    assert await ledger.get_last_applied_manifest(lease.binding_id, "one") is None
    await history.run("run-1", "one", TinyPlan.of(["a"]))
    await history.run("run-2", "one", TinyPlan.of(["b"]))
    await history.run("run-3", "one", TinyPlan.of(["c"]), ended=False)
    await history.run("run-4", "two", TinyPlan.of(["d"]))
    assert await ledger.get_last_applied_manifest(lease.binding_id, "one") == b'{"run_id":"run-2"}'


def list_nodes(plan: dict[str, Any]) -> list[dict[str, Any]]:
    """Return all nodes of a query plan."""
    return [plan, *(node for child in plan.get("Plans", []) for node in list_nodes(child))]


@pytest.mark.parametrize("analysed", ["never", "while empty", "now"])
@pytest.mark.slow
async def test_history_queries_use_index_lookups(
    history: History, ledger: Ledger, lease: Lease, admin: Any, analysed: str
) -> None:
    if analysed == "while empty":
        await history.run("first", "source-0", TinyPlan.of(["a"]))
        await admin.execute("vacuum analyze")
    names = [f"name {n}" for n in range(2_000)]
    for number in range(4):
        await history.run(f"run-{number}", f"source-{number % 2}", TinyPlan.of(names, note=str(number)))
    if analysed == "now":
        await admin.execute("analyze")
    keys = list(TinyPlan.of(names[:50]).object_keys)
    queries: dict[str, tuple[Any, ...]] = {
        "object_history": (lease.binding_id, keys[0]),
        "node_keys": (lease.binding_id, "no such node"),
        "recent_outcomes": (lease.binding_id, 4),
        "resumptions": (lease.binding_id, "run-0"),
        "newer_apply": (lease.binding_id, "source-0", "run-0", 0),
        "last_policy": (lease.binding_id,),
        "last_transfer": (lease.binding_id, "source-0"),
        "last_applied_manifest": (lease.binding_id, "source-0", 0),
    }
    await admin.execute("set enable_seqscan = off")  # as in every session of the store
    for name, arguments in queries.items():
        explained = await admin.fetchval(f"explain (analyze, format json) {get_query(name)}", *arguments)
        for node in list_nodes(json.loads(explained)[0]["Plan"]):
            if node.get("Relation Name") in {"event", "plan_operation"}:
                read = node["Actual Rows"] + node.get("Rows Removed by Filter", 0)
                assert node["Node Type"] in {"Index Scan", "Index Only Scan", "Bitmap Heap Scan"}, (name, node)
                assert read <= 4, f"{name} reads {read} rows of {node['Relation Name']} in one look-up"


@pytest.mark.parametrize("analysed", [False, True], ids=["no statistics", "statistics"])
@pytest.mark.slow
async def test_append_uses_index_lookups_on_long_log(
    history: History, ledger: Ledger, writer: WriterStore, lease: Lease, admin: Any, analysed: bool
) -> None:
    plan = TinyPlan.of([f"name {n}" for n in range(3_000)])
    for n in range(12):  # PostgreSQL caches a generic plan after a few calls, while the table is small.
        await writer.append(lease, [applied_operation(lease, plan.operation_ids[n], n, run_id="small")])
        if analysed:
            await admin.execute("vacuum analyze ledger.event")
    await history.run("run", "source", plan)

    async def read_statistics() -> Any:
        await admin.execute("select pg_stat_clear_snapshot()")
        return await admin.fetchrow(
            "select n_tup_ins, seq_tup_read + (select sum(idx_tup_read) from pg_stat_all_indexes i"
            " where i.relid = t.relid) as rows_read from pg_stat_all_tables t where relid = 'ledger.event'::regclass"
        )

    async def all_counted() -> bool:
        counts: int = (await read_statistics())["n_tup_ins"]
        return counts == 1 + 12 + 1 + 3_000 + 1 + 20

    for n in range(20):
        await writer.append(lease, [applied_operation(lease, plan.operation_ids[n], n, run_id="another")])
    await writer.close()  # Closing a session flushes its statistics.
    await ledger.close()
    await until(all_counted)
    # Each event ID reads at most one neighbouring index entry.
    assert (await read_statistics())["rows_read"] < 2 * 3_035
