-- The operations and runs that the change feed reports (ADR 0014).
--
-- One attempt stands for each operation: the first that was applied or skipped, or else the last that is still unknown,
-- or else the last that failed. That gives the outcomes by which ledger.run counts.

-- name: feed_operations
-- For each outcome or check at positions ($2, $3] of binding $1, the attempt that then stands for its operation. The
-- outcome is the checked one, even if the check comes later. An attempt that wrote nothing comes with its coverage line.
select e.position as event_position, o.position, o.revision, o.recorded_at, o.run_id, o.operation_id, o.attempt,
       o.action, o.kind, o.name, o.node_id, o.outcome, o.effect, o.error, o.message, c.line as coverage
from ledger.event e
cross join lateral (
    select *, max(greatest(position, observed_position)) over () as revision
    -- The offset forces the lookup by run, even without statistics.
    from (select * from ledger.operation where (binding_id, run_id, ordinal) = ($1, e.run_id, e.ordinal) offset 0) a
    where position <= e.position
    order by array_position(array['applied', 'skipped', 'unknown', 'failed'], outcome::text), is_repeat, position desc
    limit 1
) o
left join lateral (
    select line from ledger.artifact a join ledger.plan_coverage using (plan_checksum)
    where (a.binding_id, a.run_id, operation_id) = ($1, o.run_id, o.operation_id) and o.outcome in ('failed', 'skipped')
    limit 1
) c on true
where e.binding_id = $1 and e.position > $2 and e.position <= $3 and e.ordinal is not null
order by e.position;

-- name: feed_run_end
-- The end that a run has reached at a position, with the checked outcomes of its operations until then. There is no row
-- while the run is in progress.
with boundary as (
    select position, kind, recorded_at from ledger.event
    where binding_id = :binding_id and run_id = :run_id and position <= :position
      and (kind = any (:start_kinds::text[]) or kind = any (:end_kinds::text[]))
    order by position desc limit 1
)
select b.position, b.kind, b.recorded_at, greatest(b.position, counts.last_check) as revision,
       counts.applied, counts.failed, counts.unknown, counts.skipped
from boundary b
cross join lateral (
    select count(*) filter (where outcome = 'applied') as applied, count(*) filter (where outcome = 'failed') as failed,
           count(*) filter (where outcome = 'unknown') as unknown, count(*) filter (where outcome = 'skipped') as skipped,
           max(last_check) as last_check
    from (
        select distinct on (ordinal) outcome, max(observed_position) over (partition by ordinal) as last_check
        from (select ordinal, position, outcome, observed_position from ledger.operation
              where binding_id = :binding_id and run_id = :run_id offset 0) a
        where position < b.position
        order by ordinal, array_position(array['applied', 'skipped', 'unknown', 'failed'], outcome::text)
    ) operation
) counts
where b.kind = any (:end_kinds);
