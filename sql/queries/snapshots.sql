-- name: start_snapshot
-- Make the rest of this transaction see one moment, and print values in the same way on every server.
set transaction isolation level repeatable read, read only;
set local statement_timeout = 0;
set local timezone = 'UTC';
set local datestyle = 'ISO';
set local bytea_output = 'hex';

-- name: snapshot_bindings
-- The fields of SnapshotBinding. A writer updates the tables after each run, while it still has the lease. A migration
-- may empty them.
select id, url, branch, head_position, head_hash,
       (select max(position) from ledger.projection_cursor where binding_id = b.id) as cursor,
       coalesce((
           select position from ledger.event
           where binding_id = b.id and kind = 'run.applied'
             and recorded_at > (select max(applied_at) from ledger.schema_migration)
             and (b.lease_expires_at > now()) is not true
           order by position desc limit 1), 0) as due_position
from ledger.binding b order by id;

-- name: relation_columns
select attname as name from pg_attribute
where attrelid = to_regclass('ledger.' || $1::text) and attnum > 0 and not attisdropped
order by attname;

-- name: relation_rows
-- A template for the rows of any relation, except those of the bindings in the first parameter. Values become text,
-- which every type has, and which tells SQL null from JSON null.
select {binding_id}::bigint as binding_id, array[{key}]::text[] as key, array[{cells}] as cells
from ledger.{relation} where ({binding_id} = any($1::bigint[])) is not true;
