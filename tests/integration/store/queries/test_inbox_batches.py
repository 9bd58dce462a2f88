"""Submitting several commits atomically (G7)."""

from __future__ import annotations

from typing import Any

import pytest

from ledger.store.errors import CommandRefusedError, StoreError
from ledger.store.ledger import Ledger
from tests.support.ledgers.store import BINDING, assert_chain_intact, make_commit

pytestmark = pytest.mark.integration


_LOG_STATEMENTS = """
create table public.statement_log (began timestamptz not null);
create function public.note_statement() returns trigger language plpgsql security definer as $$
begin
    insert into public.statement_log values (statement_timestamp());
    return null;
end $$;
create trigger note_statement after insert on ledger.inbox for each row execute function public.note_statement();
"""
"""``statement_timestamp()`` is when the client's latest message arrived."""


async def _list_open_runs(ledger: Ledger, binding_id: int) -> list[str]:
    return [command.run_id for command in await ledger.list_open_commands(binding_id)]


@pytest.mark.rules("G7", "G8")
async def test_g07_batch_keeps_order_and_ignores_duplicates(ledger: Ledger, binding_id: int) -> None:
    first, second, third = (make_commit(f"run-{number}", f"{number:064x}") for number in range(3))
    await ledger.submit_commit(binding_id, first)
    receipts = await ledger.submit_commits(binding_id, [second, first, third, second])
    assert [receipt.first for receipt in receipts] == [True, False, True, False]
    assert receipts[0].inbox_id == receipts[3].inbox_id
    assert await _list_open_runs(ledger, binding_id) == ["run-0", "run-1", "run-2"]
    events = [event async for event in ledger.iter_events(binding_id)]
    assert [(event.kind, event.run_id) for event in events] == [("plan.committed", f"run-{n}") for n in range(3)]
    assert await assert_chain_intact(ledger, binding_id) == 3


@pytest.mark.rules("G7", "G10")
async def test_g07_one_invalid_commit_rejects_batch(ledger: Ledger, binding_id: int) -> None:
    first, second = (make_commit(f"run-{number}", f"{number:064x}") for number in range(2))
    conflicting = make_commit("run-0", f"{0:064x}", source="another")
    with pytest.raises(CommandRefusedError):
        await ledger.submit_commits(binding_id, [first, second, conflicting])
    wrong_binding = make_commit("run-2", f"{2:064x}", binding=BINDING.model_copy(update={"branch": "other"}))
    with pytest.raises(StoreError):
        await ledger.submit_commits(binding_id, [first, wrong_binding])
    assert await _list_open_runs(ledger, binding_id) == []


@pytest.mark.rules("G2", "G7")
async def test_g02_batch_uses_single_statement(ledger: Ledger, binding_id: int, admin: Any) -> None:
    """A client that stops between two statements of a transaction keeps the writer from renewing its lease."""
    await admin.execute(_LOG_STATEMENTS)
    receipts = await ledger.submit_commits(binding_id, [make_commit(f"run-{n}", f"{n:064x}") for n in range(5)])
    assert [receipt.first for receipt in receipts] == [True] * 5
    count_query = "select count(*), count(distinct began) from public.statement_log"
    assert tuple(await admin.fetchrow(count_query)) == (5, 1)
