-- name: proposal_events
-- The events that determine the proposals of the runs $2.
select b.url, b.branch, e.position, e.event_id, e.kind, e.schema_version, e.run_id, e.operation_id, e.ordinal,
       e.attempt, e.writer_epoch, e.recorded_at, e.body, e.prev_hash, e.hash
from unnest($2::text[]) as wanted (run_id)
cross join lateral (select * from ledger.event where binding_id = $1 and run_id = wanted.run_id offset 0) e
join ledger.binding b on b.id = $1
where e.kind in ('delivery.started', 'run.proposed', 'proposal.withdrawn', 'proposal.ended', 'branch.removed')
order by e.position;

-- name: latest_deliveries
-- The run that each source has last begun to deliver. Each step reads one entry of an index, that of the next source.
with recursive latest as (
    (select body::json ->> 'source' as source, run_id from ledger.event
     where binding_id = $1 and kind = 'delivery.started'
     order by 1 desc, position desc limit 1)
    union all
    select next.* from latest cross join lateral (
        select body::json ->> 'source', run_id from ledger.event
        where binding_id = $1 and kind = 'delivery.started' and body::json ->> 'source' < latest.source
        order by 1 desc, position desc limit 1
    ) next
)
select array(select run_id from latest);

-- name: expiring_deliveries
-- The runs that still have a branch, and are $2 days old or were never proposed. The days can be infinite.
select array(
    select run_id from ledger.run
    where binding_id = $1 and details #>> '{proposal,is_branch_removed}' = 'false'
      and details #>> '{proposal,state}' <> 'preparing'
      and committed_at <= now() - least($2::float8, 36500) * interval '1 day'
    union
    select run_id from ledger.run
    where binding_id = $1 and details #>> '{proposal,is_branch_removed}' = 'false'
      and details #>> '{proposal,state}' = 'preparing');

-- name: expiring_and_latest_deliveries
select @expiring_deliveries($1, $2) as expiring, @latest_deliveries($1) as latest;

-- name: proposing_bindings
-- The bindings of the server with URL $1 that have had a proposal.
select id from ledger.binding b
where url = $1 and not is_dormant
  and exists (select from ledger.event where binding_id = b.id and kind = 'run.proposed' offset 0)
order by id;

-- name: was_branch_merged
-- Whether the first branch named $2 of the server with URL $1 was merged, or null if its end is not recorded.
select merged from ledger.branch_life where (url, branch) = ($1, $2) order by opened_position limit 1;

-- name: last_delivery
-- The last delivery.started of run $3 that names branch $2 of the server with URL $1, and whether it is still going on.
select e.binding_id, e.body,
       not exists (select from ledger.event ending
                   where (ending.binding_id, ending.run_id) = (e.binding_id, e.run_id) and ending.position > e.position
                     and ending.kind in ('run.proposed', 'delivery.failed', 'run.stopped', 'plan.refused')) as is_running
from ledger.binding b
join ledger.event e on e.binding_id = b.id and e.run_id = $3 and e.kind = 'delivery.started'
where b.url = $1 and e.body::jsonb ->> 'branch' = $2
order by e.position desc limit 1;
