-- name: projection_progress
-- The head and the cursor of binding $1, or of all active bindings, with the hash that the log has at the cursor.
select b.id as binding_id, b.head_position, c.position, c.hash,
       (select hash from ledger.event where binding_id = b.id and position = c.position) as logged_hash
from ledger.binding b
left join lateral (select * from ledger.projection_cursor where binding_id = b.id limit 1) c on true
where b.id = $1 or $1::bigint is null and not b.is_dormant
order by b.id;

-- name: progress_and_base
-- The progress of binding $1, and the binding of its default branch if it is another branch.
select progress.*, parent.position is not null as is_branch, parent.binding_id as base_id
from @projection_progress($1) progress left join @base_at($1, null) parent on true;

-- name: create_cursor
-- action: update the projections
insert into ledger.projection_cursor (binding_id) values ($1) on conflict do nothing;

-- name: try_lock_cursor
-- Returns no row while another projector holds the lock.
select position, hash from ledger.projection_cursor where binding_id = $1 for update skip locked;

-- name: move_cursor
update ledger.projection_cursor set position = $2, hash = $3 where binding_id = $1;

-- name: refresh_statistics
select ledger.refresh_statistics($1, $2);

-- name: projection_page
-- Up to $3 events after position $2. An outcome comes with the lines of its plan, and the
-- start of a run with its manifest. The subqueries with a limit force key lookups, even without statistics.
select b.url, b.branch, e.position, e.event_id, e.kind, e.schema_version, e.run_id, e.operation_id, e.ordinal,
       e.attempt, e.writer_epoch, e.recorded_at, e.body, e.prev_hash, e.hash,
       a.source, a.plan_checksum, a.manifest, o.object_key, o.line, c.line as coverage
from (
    select * from ledger.event where binding_id = $1 and position > $2 order by position limit $3
) e
join ledger.binding b on b.id = $1
left join lateral (
    select source, plan_checksum, case e.kind when 'run.started' then manifest end as manifest
    from ledger.artifact where binding_id = $1 and run_id = e.run_id limit 1
) a on true
left join lateral (
    select object_key, line from ledger.plan_operation
    where plan_checksum = a.plan_checksum and ordinal = e.ordinal limit 1
) o on true
left join lateral (
    select line from ledger.plan_coverage
    where plan_checksum = a.plan_checksum and operation_id = e.operation_id limit 1
) c on true
order by e.position;

-- name: digest_projections
-- A digest of a binding's rows in each table, which does not depend on their order.
select 'run' as name, count(*), sum(hashtextextended(t::text, 0)) from ledger.run t where binding_id = $1
union all
select 'operation', count(*), sum(hashtextextended(t::text, 0)) from ledger.operation t where binding_id = $1
union all
select 'node', count(*), sum(hashtextextended(t::text, 0)) from ledger.node t where binding_id = $1
union all
select 'node_name', count(*), sum(hashtextextended(t::text, 0)) from ledger.node_name t where binding_id = $1
union all
select 'field_write', count(*), sum(hashtextextended(t::text, 0)) from ledger.field_write t where binding_id = $1
union all
select 'ownership', count(*), sum(hashtextextended(t::text, 0)) from ledger.ownership t where binding_id = $1
order by name;

-- name: delete_projections
with run as (delete from ledger.run where binding_id = $1),
     operation as (delete from ledger.operation where binding_id = $1),
     node as (delete from ledger.node where binding_id = $1),
     node_name as (delete from ledger.node_name where binding_id = $1),
     field_write as (delete from ledger.field_write where binding_id = $1)
delete from ledger.ownership where binding_id = $1;
