"""Ways in which a superuser can tamper with a ledger."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from random import Random
from typing import Any

import asyncpg

from tests.support.ledgers.cover_up import delete_projections, rewrite_inbox

TABLES = (
    "event",
    "binding",
    "inbox",
    "plan",
    "plan_seal",
    "plan_claims",
    "plan_operation",
    "plan_coverage",
    "plan_coverage_range",
    "coverage_pool",
    "artifact",
    "detail",
)


@asynccontextmanager
async def unguarded(admin: Any) -> AsyncIterator[None]:
    """Disable the protective triggers, and restore them afterwards."""
    for table in TABLES:
        await admin.execute(f"alter table ledger.{table} disable trigger all")
    try:
        yield
    finally:
        for table in TABLES:
            await admin.execute(f"alter table ledger.{table} enable trigger all")
            for trigger in ("refuse_row_change", "refuse_truncate"):
                await admin.execute(f"alter table ledger.{table} enable always trigger {trigger}")


async def truncate_log(admin: Any, position: int) -> None:
    """Delete all events after a position and reset the heads."""
    await admin.execute("delete from ledger.event where position > $1", position)
    await admin.execute(_HEADS)


async def rechain(admin: Any) -> None:
    """Recompute all positions and hashes and reset the heads."""
    await admin.execute(_RECHAIN)
    await admin.execute(_HEADS)


_HEADS = """
update ledger.binding b set head_position = e.position, head_hash = e.hash
from (select distinct on (binding_id) binding_id, position, hash from ledger.event order by binding_id, position desc) e
where e.binding_id = b.id
"""

_RECHAIN = """
do $$
declare
    v_event ledger.event;
    v_binding ledger.binding;
    v_position bigint := 0;
    v_head bytea;
    v_hash bytea;
    v_old_position bigint;
begin
    for v_binding in select * from ledger.binding loop
        v_head := decode(repeat('00', 32), 'hex');
        v_position := 0;
        for v_event in select * from ledger.event where binding_id = v_binding.id order by position loop
            v_position := v_position + 1;
            v_old_position := v_event.position;
            v_event.position := v_position;
            v_event.prev_hash := v_head;
            v_hash := ledger.hash_event(v_binding.url, v_binding.branch, v_event);
            update ledger.event set position = v_position, prev_hash = v_head, hash = v_hash
            where binding_id = v_binding.id and position = v_old_position;
            v_head := v_hash;
        end loop;
    end loop;
end $$
"""


@dataclass(frozen=True, slots=True)
class Edit:
    """One edit of a ledger. If ``covered``, the database is self-consistent and only a checkpoint can detect it."""

    description: str
    covered: bool


async def tamper(admin: Any, random: Random, *, signed: int) -> Edit:
    """Make one random edit through a superuser connection, at or before the checkpoint position ``signed``."""
    async with unguarded(admin):
        while True:
            kind = random.choice(_KINDS)
            try:
                async with admin.transaction():
                    description = await kind(admin, random, signed)
            except (asyncpg.IntegrityConstraintViolationError, asyncpg.DataError):
                continue  # A constraint prevented the edit, so try another.
            if description is not None:
                return Edit(description, kind in (_truncate_with_head, _edit_and_rechain))


async def _change_column(admin: Any, random: Random, signed: int) -> str | None:
    """Change one column of one event."""
    position = random.randint(1, signed)
    column, value = random.choice(_COLUMN_CHANGES)
    number = random.randint(1, 10**6)
    expression = value.format(number=number, byte=random.randrange(32))
    status = await admin.execute(
        f"update ledger.event set {column} = {expression}"
        f" where position = $1 and {column} is distinct from {expression}",
        position,
    )
    return f"{column} of event {position}: {expression}" if status == "UPDATE 1" else None


_COLUMN_CHANGES = (
    ("event_id", "gen_random_uuid()"),
    ("kind", "case kind when 'run.failed' then 'run.stopped' else 'run.failed' end"),
    ("schema_version", "schema_version + 1"),
    ("run_id", "coalesce(run_id, '') || 'x'"),
    ("operation_id", "'op_' || lpad(to_hex({number}), 16, '0')"),
    ("ordinal", "coalesce(ordinal, 0) + 1 + {number} % 7"),
    ("attempt", "coalesce(attempt, 0) + 1"),
    ("writer_epoch", "coalesce(writer_epoch, 0) + 1"),
    ("recorded_at", "recorded_at + {number} * interval '1 microsecond'"),
    ("body", "replace(body, 'a', 'b')"),
    ("body", "body || ' '"),
    ("body", "overlay(body placing '9' from position('1' in body) for 1)"),
    ("prev_hash", "set_byte(prev_hash, {byte}, (get_byte(prev_hash, {byte}) + 1) % 256)"),
    ("hash", "set_byte(hash, {byte}, (get_byte(hash, {byte}) + 1) % 256)"),
)


async def _delete_event(admin: Any, random: Random, signed: int) -> str | None:
    position = random.randint(1, signed)
    await admin.execute("delete from ledger.event where position = $1", position)
    return f"event {position} deleted"


async def _swap_events(admin: Any, random: Random, signed: int) -> str | None:
    first, other = random.sample(range(1, signed + 1), 2)
    for old, new in ((first, 10**6), (other, first), (10**6, other)):
        await admin.execute("update ledger.event set position = $2 where position = $1", old, new)
    return f"events {first} and {other} swapped"


async def _insert_event(admin: Any, random: Random, signed: int) -> str | None:
    """Insert a forged event that links to its predecessor."""
    position = random.randint(2, signed)
    await admin.execute("update ledger.event set position = position + 1000000 where position >= $1::bigint", position)
    await admin.execute("update ledger.event set position = position - 999999 where position > 1000000")
    await admin.execute(
        "insert into ledger.event select binding_id, $1::bigint, gen_random_uuid(), 'run.failed', 1, 'run-made-up',"
        " null, null, null, writer_epoch, recorded_at, body, hash, sha256(hash) from ledger.event"
        " where position = $1::bigint - 1",
        position,
    )
    return f"an event inserted at {position}"


async def _truncate_keeping_head(admin: Any, random: Random, signed: int) -> str | None:
    position = random.randint(1, signed)
    await admin.execute("delete from ledger.event where position > $1", position)
    return f"truncated after {position}, head unchanged"


async def _truncate_with_head(admin: Any, random: Random, signed: int) -> str | None:
    position = random.randint(1, signed - 1)
    await truncate_log(admin, position)
    await rewrite_inbox(admin)
    await delete_projections(admin)
    return f"truncated after {position}, head reset"


async def _edit_and_rechain(admin: Any, random: Random, signed: int) -> str | None:
    """Change or remove events, then recompute the chain."""
    statement = random.choice(
        (
            "update ledger.event set body = replace(body, 'node-', 'edon-') where kind = 'operation.applied'",
            "update ledger.event set recorded_at = recorded_at - interval '1 day'",
            "delete from ledger.event where kind in ('operation.failed', 'run.failed')",
            "update ledger.event set writer_epoch = writer_epoch + 1 where writer_epoch is not null",
        )
    )
    await admin.execute("delete from ledger.event where kind in ('plan.sealed', 'checkpoint.published')")
    await admin.execute(statement)
    await rechain(admin)
    await rewrite_inbox(admin)
    await delete_projections(admin)
    return f"re-chained after: {statement}"


async def _edit_plan(admin: Any, random: Random, signed: int) -> str | None:
    statement = random.choice(
        (
            "update ledger.plan_operation set line = replace(line, 'BuiltinTag', 'BuiltinTug') where ordinal = $1",
            "delete from ledger.plan_operation where ordinal = $1",
            "update ledger.plan_operation set object_key = sha256('x') where ordinal = $1",
            "update ledger.plan_operation set operation_id = operation_id || '0' where ordinal = $1",
            "update ledger.plan_coverage set line = replace(line, 'node-', 'edon-') where ordinal >= $1",
            "update ledger.coverage_pool set prefix = replace(prefix, 'node-', 'edon-') where id > $1",
            "delete from ledger.plan_coverage where ordinal = $1",
            # The offset avoids key conflicts and preserves the order of the lines.
            "update ledger.plan_operation set ordinal = ordinal + 1000 where ordinal >= $1",
            "update ledger.plan_coverage set ordinal = ordinal + 1000 where ordinal >= $1",
            "update ledger.plan set body = replace(body, 'v1', 'v2') where $1::bigint >= 0",
            "update ledger.plan set coverage_digest = sha256('x') where $1::bigint >= 0",
            "delete from ledger.plan_seal where checksum in"
            " (select plan_checksum from ledger.artifact order by run_id offset $1 limit 1)",
            "update ledger.artifact set manifest = manifest || ' '::bytea where $1::bigint >= 0",
            "update ledger.artifact set source = 'other' where $1::bigint >= 0",
            "update ledger.inbox set body = replace(body, 'ada', 'eve') where $1::bigint >= 0",
            "update ledger.inbox set source = source || 'x' where $1::bigint >= 0",
        )
    )
    ordinal = random.randint(0, 2)
    status = await admin.execute(statement, ordinal)
    return None if status.endswith(" 0") else f"{statement} ({ordinal})"


async def _edit_command(admin: Any, random: Random, signed: int) -> str | None:
    """Change a command or the writer epoch."""
    statement = random.choice(
        (
            "update ledger.inbox set state = case state when 'done' then 'refused' else 'done' end,"
            " closed_at = clock_timestamp() where inbox_id = $1 and kind <> 'stop'",
            "update ledger.inbox set state = 'open', closed_at = null"
            " where inbox_id = $1 and kind <> 'stop' and state <> 'open'",
            "update ledger.inbox set body = replace(body, 'eve', 'ada') where inbox_id >= $1 and kind = 'resume'"
            " and body like '%eve%'",
            "delete from ledger.inbox where inbox_id = $1",
            "update ledger.inbox set inbox_id = inbox_id + 1000 where inbox_id >= $1",
            "update ledger.inbox set run_id = run_id || 'x' where inbox_id = $1",
            "update ledger.binding set writer_epoch = writer_epoch + $1::bigint",
        )
    )
    # Skip the last command: if it had no effect yet, its removal cannot be detected.
    last = await admin.fetchval("select max(inbox_id) from ledger.inbox")
    number = random.randint(1, last - 1)
    status = await admin.execute(statement, number)
    return None if status.endswith(" 0") else f"{statement} ({number})"


async def _weaken_guard(admin: Any, random: Random, signed: int) -> str | None:
    """Replace a trigger or function with a weaker one of the same name."""
    statements = random.choice(
        (
            (
                "create or replace function ledger.refuse_change() returns trigger language plpgsql"
                " set search_path = pg_catalog, pg_temp as $$begin return new; end$$",
            ),
            (
                "drop trigger refuse_row_change on ledger.plan_operation",
                "create trigger refuse_row_change before update or delete on ledger.plan_operation for each row"
                " when (false) execute function ledger.refuse_change()",
            ),
            (
                "drop trigger refuse_row_change on ledger.artifact",
                "create trigger refuse_row_change before delete on ledger.artifact for each row"
                " execute function ledger.refuse_change()",
            ),
            ("alter function ledger.append set search_path = public, ledger",),
        )
    )
    for statement in statements:
        await admin.execute(statement)
    return statements[-1]


async def _delete_manifest(admin: Any, random: Random, signed: int) -> str | None:
    """Delete the manifest of a run that never started, leaving its plan sealed.

    This cannot be detected if another run has the same plan (see docs/how-to/audit.md).
    """
    status = await admin.execute(
        "delete from ledger.artifact a where not exists (select from ledger.event e where e.binding_id = a.binding_id"
        " and e.run_id = a.run_id and (e.kind = 'run.started' or e.kind like 'operation.%'))"
        " and (select count(*) from ledger.artifact o where o.plan_checksum = a.plan_checksum) = 1"
    )
    return None if status.endswith(" 0") else "the manifest of a run that did not begin"


async def _insert_hidden_row(admin: Any, random: Random, signed: int) -> str | None:
    """Drop a constraint and insert a duplicate or out-of-range row."""
    table, constraint, key_columns, columns, second = random.choice(_SECOND_ROWS)
    await admin.execute(f"alter table ledger.{table} drop constraint {constraint}")
    if constraint.endswith("_pkey"):
        await admin.execute(f"create index {constraint} on ledger.{table} ({key_columns})")
    status = await admin.execute(
        f"insert into ledger.{table} select {columns} from ledger.{table} offset {random.randint(0, 5)} limit 1"
    )
    return None if status.endswith(" 0") else f"{second} of {table}"


_EVENT_AT = (
    "binding_id, {}, gen_random_uuid(), 'run.failed', 1, 'run-made-up', null, null, null, writer_epoch, recorded_at,"
    " body, prev_hash, hash"
)
_SECOND_ROWS = (
    ("event", "event_pkey", "binding_id, position", _EVENT_AT.format("position"), "a second row"),
    ("event", "event_position_check", "", _EVENT_AT.format("-position"), "a negative position"),
    ("plan_operation", "plan_operation_pkey", "plan_checksum, ordinal", "*", "a second row"),
    ("plan_coverage", "plan_coverage_pkey", "plan_checksum, ordinal", "*", "a second row"),
    (
        "projection_document",
        "projection_document_pkey",
        "projection, version, slot, binding_id, subject, item",
        "*",
        "a second row",
    ),
)


async def _edit_projection(admin: Any, random: Random, signed: int) -> str | None:
    number = random.randint(0, 30)
    condition = (
        "(projection, subject, item) in (select projection, subject, item from ledger.projection_document"
        f" order by projection, subject, item offset {number} limit 1)"
    )
    statement = random.choice(
        (
            f"delete from ledger.projection_document where {condition}",
            f"update ledger.projection_document set document = replace(document, '1', '2') where {condition}"
            " and document <> replace(document, '1', '2')",
            f"update ledger.projection_document set subject = subject || 'x' where {condition}",
            f"update ledger.projection_cursor set position = position - {1 + number % 3}",
            "update ledger.projection_cursor set position = 0",
            "delete from ledger.projection_cursor where projection ="
            f" (select projection from ledger.projection_document order by 1 offset {number} limit 1)",
        )
    )
    status = await admin.execute(statement)
    return None if status.endswith(" 0") else statement


_KINDS = (
    _change_column,
    _change_column,
    _change_column,
    _delete_event,
    _swap_events,
    _insert_event,
    _truncate_keeping_head,
    _truncate_with_head,
    _edit_and_rechain,
    _edit_plan,
    _edit_plan,
    _edit_command,
    _edit_command,
    _insert_hidden_row,
    _weaken_guard,
    _delete_manifest,
    _edit_projection,
)
