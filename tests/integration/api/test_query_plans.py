"""Every list query uses an index, so that all pages cost the same."""

from __future__ import annotations

import re
from typing import Any

import pytest

from ledger.store.sql_files import get_query, get_sql_dir
from tests.support.ledgers.store import connection_to

pytestmark = pytest.mark.integration

PAGES = {
    "runs_page": ["inbox_by_time", "projection_document_pkey"],
    "runs_page_of_binding": ["inbox_pkey", "projection_document_pkey"],
    "run_row": ["inbox_one_commit_of_a_run", "projection_document_pkey"],
    "run_document": ["projection_document_pkey"],
    "operations_page": ["plan_operation_pkey", "projection_document_pkey"],
    "operations_at": ["plan_operation_pkey", "projection_document_pkey"],
    "events": ["event_pkey"],
    "events_of_run": ["event_of_run"],
    "command_backlogs": ["inbox_open"],
    "commands_page": ["inbox_pkey"],
    "refused_messages_page": ["intake_refusal_by_time"],
    "api_token": ["api_token_pkey"],
    "checkpoints_page": ["event_checkpoint"],
    "newest_lifecycle_events": ["event_run_lifecycle"],
    "events_of_kind": ["event_by_kind"],
    "attempted_ordinals": ["event_by_kind"],
    "refusals_page": ["event_refusal_by_time"],
    "writer_openings": ["event_one_opening"],
    "run_commands": ["inbox_of_run"],
    "lines_of_runs": ["projection_document_pkey"],
}


async def _plan(admin: Any, name: str) -> str:
    text = get_query(name)
    count = max([int(number) for number in re.findall(r"\$(\d+)", text)], default=0)
    await admin.execute(f"prepare {name} as {text}")
    arguments = f"({', '.join(['null'] * count)})" if count else ""
    rows = await admin.fetch(f"explain (costs off) execute {name}{arguments}")
    return "\n".join(row[0] for row in rows)


FILL = """
insert into ledger.binding (url, branch) values ('http://infrahub.example', 'main');
insert into ledger.inbox (binding_id, inbox_id, command_id, kind, run_id, body, position, commit_id, plan_checksum,
                          artifact_digest, source)
select 1, n, gen_random_uuid(), 'commit', 'run-' || n, '{}', n, gen_random_uuid(), sha256(n::text::bytea),
       sha256('artifact'), 'netbox'
from generate_series(1, 3000) n;
insert into ledger.intake_refusal (topic, partition, "offset", digest, reason)
select 'plan-commits', 0, n, sha256('x'), 'no JSON' from generate_series(1, 3000) n;
analyze ledger.inbox, ledger.intake_refusal;
"""


@pytest.mark.parametrize("filled", [False, True], ids=["empty", "filled"])
async def test_list_queries_read_in_index_order(private_dsns: dict[str, str], filled: bool) -> None:
    """Empty tables matter too, because PostgreSQL caches the plan that it makes for them (ADR 0009)."""
    async with connection_to(private_dsns["admin"]) as admin:
        await admin.execute(FILL if filled else "select 1")
        await admin.execute("set enable_seqscan = off; set plan_cache_mode = force_generic_plan")
        for name, indexes in PAGES.items():
            plan = await _plan(admin, name)
            for index in indexes:
                assert re.search(rf"(using|on) {index}( |$)", plan, re.MULTILINE), (name, plan)
            for table in ("event", "inbox", "plan_operation", "projection_document", "intake_refusal"):
                assert f"Seq Scan on {table}" not in plan, (name, plan)
            # The planner may reasonably sort an empty table.
            assert not (filled and re.search(r"Limit\n +-> +(Incremental )?Sort", plan)), (name, plan)


EVENTS = """
insert into ledger.binding (url, branch) values ('http://infrahub.example', 'main');
insert into ledger.event (binding_id, position, event_id, kind, schema_version, run_id, operation_id, ordinal, attempt,
                          writer_epoch, recorded_at, body, prev_hash, hash)
select 1, n, gen_random_uuid(), 'operation.applied', 1, 'run-' || n / 200, 'op_' || lpad(to_hex(n), 16, '0'), n % 200,
       1, 1, clock_timestamp(), '{"duration_ms":2,"node_id":"n","note":null,"sent_ms":1}', sha256('a'),
       sha256(n::text::bytea)
from generate_series(1, 20000) n;
analyze ledger.event, ledger.binding;
"""


def _list_event_queries() -> list[str]:
    """Return the names of all queries that read the event table."""
    files = sorted((get_sql_dir() / "queries").glob("*.sql"))
    blocks = [block for file in files for block in file.read_text(encoding="utf-8").split("-- name: ")[1:]]
    return [block.split("\n", 1)[0] for block in blocks if re.search(r"\bledger\.event\b", block)]


async def test_no_query_scans_the_log(private_dsns: dict[str, str]) -> None:
    """Sequential scans are enabled here, on a log that is long enough to make them expensive."""
    names = _list_event_queries()
    assert {"events", "hashed_events", "object_history", "recent_outcomes"} <= set(names)
    async with connection_to(private_dsns["admin"]) as admin:
        await admin.execute(EVENTS)
        await admin.execute("set plan_cache_mode = force_generic_plan")
        for name in names:
            plan = await _plan(admin, name)
            assert "Seq Scan on event" not in plan, (name, plan)
