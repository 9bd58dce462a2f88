-- What the planner and the history need to say who changed something in a source (ADR 0054).

-- name: read_times
-- When source $2 read the rows behind its last applied write of each node in the bindings $1. The nodes are given by
-- their ids or object keys $3. For one that it has never written, its first run counts.
with first_run as (
    select coalesce(
        (select run_id from ledger.run
         where binding_id = any ($1) and source = $2 and (started_at is not null or state = 'proposed')
         order by committed_at limit 1),
        -- All of its objects have come by merges.
        (select run_id from ledger.run
         where url in (select url from ledger.binding where id = any ($1)) and source = $2 and started_at is not null
         order by committed_at limit 1)) as run_id
), undone as materialized (
    select reverted.run_id, reverted.started_at, revert.run_id as revert_id, revert.last_outcome_at as reverted_at
    from ledger.run revert
    join ledger.run reverted on reverted.run_id = revert.reverts collate "C"
    where revert.binding_id = any ($1) and revert.source = $2 and revert.reverts is not null and revert.applied > 0
), last_write as materialized (
    select wanted.key, coalesce(w.run_id, (select run_id from first_run)) as run_id
    from unnest($3::text[]) as wanted (key)
    left join lateral (
        select run_id
        from (
            select distinct w.recorded_at, w.run_id, w.node_id
            from (
                select wanted.key as node_id
                union
                select node_id from ledger.node_name
                where binding_id = any ($1::bigint[])
                  and object_key = case when wanted.key ~ '^[0-9a-f]{64}$' then decode(wanted.key, 'hex') end
            ) node
            cross join lateral (
                -- The offset keeps this a lookup by node, even without statistics.
                select * from ledger.field_write where binding_id = any ($1) and node_id = node.node_id offset 0
            ) w
            where w.source = $2 and w.confirmed and w.action <> 'unlink'
            order by w.recorded_at desc
        ) own
        -- A revert runs under the name of the source, but has not read it.
        where not exists (select from ledger.run where run_id = own.run_id and reverts is not null offset 0)
          -- An undone edit may still be in the source, and then needs its author again. So a reverted run does not
          -- count. Neither does a write between that run and a revert of the node, which would hide the edit too.
          and not exists (
              select from undone
              where own.recorded_at between undone.started_at and undone.reverted_at
                and (own.run_id = undone.run_id or exists (
                    select from ledger.field_write
                    where binding_id = any ($1) and node_id = own.node_id and run_id = undone.revert_id offset 0)))
        limit 1
    ) w on true
)
select written.keys, coalesce(plan.manifest ->> 'source_log_time', plan.manifest ->> 'created_at') as read_at
from (select run_id, array_agg(key) as keys from last_write group by run_id) written
cross join lateral (
    select convert_from(a.manifest, 'UTF8')::json as manifest
    from ledger.run r join ledger.artifact a using (binding_id, run_id)
    where r.run_id = written.run_id and r.source = $2 and r.started_at is not null
    limit 1
) plan;

-- name: plans_with_changed_mapping
-- Those of the plans $1 whose mapping differs from that of their source's previous run.
select encode(checksum, 'hex') from ledger.plan
where checksum = any ($1::bytea[]) and body::json ->> 'is_mapping_changed' = 'true';
