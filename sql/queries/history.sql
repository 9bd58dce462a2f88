-- Object history. Without statistics, the planner turns plain joins into scans that take minutes. Each lateral subquery
-- therefore forces one index by sorting in that index's order. Lookups are written as ranges because the planner drops
-- a sort column that is compared with "=".

-- name: has_other_sources
-- Whether a source other than $2 has had a plan admitted, or may have received claims.
select exists (select from ledger.artifact where binding_id = $1 and source <> $2)
    or exists (select from ledger.event
               where binding_id = $1 and kind = 'ownership.transferred'
                 and kind !~~ 'operation.applied' and kind !~~ 'operation.skipped');

-- name: last_policy
-- The writer's settings as they were last recorded.
select position, body from ledger.event
where binding_id = $1 and kind between 'policy.changed' and 'policy.changed'
  and kind !~~ 'operation.applied' and kind !~~ 'operation.skipped'
order by kind desc, position desc limit 1;

-- name: last_transfer
-- The latest release or transfer of claims from or to source $2.
select position from ledger.event
where binding_id = $1 and kind between 'ownership.transferred' and 'ownership.transferred'
  and kind !~~ 'operation.applied' and kind !~~ 'operation.skipped'
  and $2::text in (body::jsonb ->> 'source', body::jsonb ->> 'to')
order by kind desc, position desc limit 1;

-- name: newer_apply
-- The latest write or change of claims after position $4 by a run of source $2 other than $3.
select last.position
from ledger.inbox i
cross join lateral (
    (select e.position from ledger.event e
     where e.binding_id = $1 and e.run_id between i.run_id and i.run_id and e.kind = 'operation.applied'
       and e.position > $4
     order by e.run_id desc, e.position desc limit 1)
    union all
    (select e.position from ledger.event e
     where e.binding_id = $1 and e.run_id between i.run_id and i.run_id
       and e.kind in ('plan.committed', 'plan.refused', 'run.started', 'run.resumed', 'run.stopped', 'run.applied',
                      'run.failed', 'run.interrupted')
       and e.kind = 'run.applied' and e.position > $4
       and exists (select from ledger.plan p where p.checksum = i.plan_checksum and p.claims <> '')
     order by e.run_id desc, e.position desc limit 1)
) last
where i.binding_id = $1 and i.kind = 'commit' and i.source = $2 and i.run_id <> $3
order by last.position desc limit 1;

-- name: last_applied_manifest
-- The manifest of the last fully applied run of source $2, after passing over $3 of them.
select a.manifest
from ledger.inbox i
cross join lateral (
    select e.position from ledger.event e
    where e.binding_id = $1 and e.run_id between i.run_id and i.run_id
      and e.kind in ('plan.committed', 'plan.refused', 'run.started', 'run.resumed', 'run.stopped', 'run.applied',
                     'run.failed', 'run.interrupted')
      and e.kind = 'run.applied'
    order by e.run_id desc, e.position desc limit 1
) last
join ledger.artifact a on a.binding_id = $1 and a.run_id = i.run_id
where i.binding_id = $1 and i.kind = 'commit' and i.source = $2
order by last.position desc offset $3 limit 1;

-- name: started_manifests
-- The manifests of the started runs of source $2, newest first.
select a.manifest
from ledger.inbox i
join ledger.artifact a on a.binding_id = $1 and a.run_id = i.run_id
where i.binding_id = $1 and i.kind = 'commit' and i.source = $2
  and (select true from ledger.event e
       where e.binding_id = $1 and e.run_id between i.run_id and i.run_id and e.kind = 'run.started'
       order by e.run_id, e.position limit 1)
order by i.inbox_id desc;

-- name: node_keys
-- The object keys under which node $2 was written, or was meant to be.
select o.object_key
from (
    select binding_id, run_id, ordinal from ledger.event
    where kind = 'operation.applied'
      and left(split_part(split_part(body, '"node_id":"', 2), '"', 1), 200) = left($2, 200) offset 0
) e
cross join lateral (
    select i.plan_checksum from ledger.inbox i
    where i.binding_id = $1 and i.run_id = e.run_id and i.kind = 'commit' offset 0
) i
cross join lateral (
    select o.object_key from ledger.plan_operation o
    where o.plan_checksum = i.plan_checksum and o.ordinal = e.ordinal offset 0
) o
where e.binding_id = $1
union
select object_key from ledger.plan_operation
where line like '{"action":"update","destination\_id":"%' and left(split_part(line, '"', 8), 200) = left($2, 200);

-- name: object_history
-- The outcomes for object key $2, oldest first, with their plan lines and commits.
select e.position, e.event_id, e.kind, e.recorded_at, e.run_id, e.operation_id, e.ordinal, e.attempt, e.writer_epoch,
       e.body, o.plan_checksum, o.line, i.body as commit_body
from (select plan_checksum, operation_id, line from ledger.plan_operation
      where object_key = $2 order by object_key, plan_checksum) o
cross join lateral (
    select i.run_id, i.body from ledger.inbox i
    where i.plan_checksum = o.plan_checksum and i.kind = 'commit' and i.binding_id = $1 offset 0
) i
cross join lateral (
    select e.position, e.event_id, e.kind, e.recorded_at, e.run_id, e.operation_id, e.ordinal, e.attempt,
           e.writer_epoch, e.body
    from ledger.event e
    where e.binding_id = $1 and e.run_id between i.run_id and i.run_id
      and e.operation_id between o.operation_id and o.operation_id
      and e.kind in ('operation.applied', 'operation.skipped', 'operation.failed', 'operation.unknown')
    order by e.binding_id, e.run_id, e.operation_id, e.attempt offset 0
) e
order by e.position;

-- name: recent_outcomes
-- Outcomes of operations among the last $2 events of binding $1, with the lines of their plans, the newest first.
select e.position, e.kind, e.recorded_at, e.run_id, e.body, o.object_key, o.line
from (
    select position, kind, recorded_at, run_id, ordinal, body from ledger.event
    where binding_id = $1 order by binding_id desc, position desc limit $2
) e
cross join lateral (
    select i.plan_checksum from ledger.inbox i
    where i.binding_id = $1 and i.run_id = e.run_id and i.kind = 'commit' offset 0
) i
cross join lateral (
    select o.object_key, o.line from ledger.plan_operation o
    where o.plan_checksum = i.plan_checksum and o.ordinal = e.ordinal offset 0
) o
where e.kind in ('operation.applied', 'operation.skipped', 'operation.failed', 'operation.unknown')
order by e.position desc;

-- name: resumptions
-- A run's start and resume events. The start of a previously refused run also has an actor and a reason.
select position, recorded_at, body from ledger.event
where binding_id = $1 and run_id between $2 and $2
  and kind in ('plan.committed', 'plan.refused', 'run.started', 'run.resumed', 'run.stopped', 'run.applied',
               'run.failed', 'run.interrupted')
  and kind in ('run.started', 'run.resumed')
order by run_id, position;
