-- name: start_snapshot
-- Make the rest of this transaction see one moment, and print values in the same way on every server.
set transaction isolation level repeatable read, read only;
set local statement_timeout = 0;
set local timezone = 'UTC';
set local datestyle = 'ISO';
set local bytea_output = 'hex';

-- name: snapshot_bindings
-- The fields of SnapshotBinding.
select id, url, branch, head_position, head_hash,
       (select max(position) from ledger.projection_cursor where binding_id = b.id) as cursor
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
