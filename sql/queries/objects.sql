-- The history of sources and objects.

-- name: has_other_sources
-- Whether a source other than $2 has had a plan admitted, or may have received claims.
select exists (select from ledger.artifact where binding_id = $1 and source <> $2)
    or exists (select from ledger.event where binding_id = $1 and kind = 'ownership.transferred');

-- name: last_policy
-- The writer's settings as they were last recorded.
select position, body from ledger.event
where binding_id = $1 and kind = 'policy.changed'
order by position desc limit 1;

-- name: source_revision
-- The revision of source $2, leaving out run $3. An effect is a write, or the end of a run that changes claims.
with effect as not materialized (
    select a.run_id, a.plan_checksum, e.position
    from ledger.artifact a
    join ledger.event e using (binding_id, run_id)
    where a.binding_id = $1 and a.source = $2 and a.run_id is distinct from $3
      and (e.kind = 'operation.applied'
           or e.kind = 'run.applied'
              and exists (select from ledger.plan p where p.checksum = a.plan_checksum and p.claims <> ''))
), last_plan as (
    -- One lookup for each run of the source, so that the cost does not grow with the number of operations.
    select a.plan_checksum
    from ledger.artifact a
    cross join lateral (select position from effect where effect.run_id = a.run_id order by position desc limit 1) last
    where a.binding_id = $1 and a.source = $2
    order by last.position desc limit 1
)
select (select encode(plan_checksum, 'hex') from last_plan) as last_plan,
       (select count(*) from effect where plan_checksum = (select plan_checksum from last_plan)) as progress,
       (select count(*) from ledger.event
        where binding_id = $1 and kind = 'ownership.transferred'
          and $2 in (body::jsonb ->> 'source', body::jsonb ->> 'to')) as transfers;

-- name: last_applied_manifest
-- The manifest of the last fully applied run of source $2, after passing over $3 of them.
select a.manifest
from ledger.event e join ledger.artifact a using (binding_id, run_id)
where e.binding_id = $1 and e.kind = 'run.applied' and a.source = $2
order by e.position desc offset $3 limit 1;

-- name: started_manifests
-- The manifests of the started runs of source $2, newest first.
select a.manifest
from ledger.inbox i join ledger.artifact a using (binding_id, run_id)
where i.binding_id = $1 and i.kind = 'commit' and i.source = $2
  and exists (select from ledger.event e where e.binding_id = $1 and e.run_id = i.run_id and e.kind = 'run.started')
order by i.inbox_id desc;

-- name: node_keys
-- The object keys under which node $2 was written, or was meant to be. The expressions are those of the indexes
-- event_by_node and plan_operation_by_node.
select o.object_key
from ledger.event e
join ledger.inbox i on i.binding_id = e.binding_id and i.run_id = e.run_id and i.kind = 'commit'
join ledger.plan_operation o on o.plan_checksum = i.plan_checksum and o.ordinal = e.ordinal
where e.binding_id = $1 and e.kind = 'operation.applied'
  and left(split_part(split_part(e.body, '"node_id":"', 2), '"', 1), 200) = left($2, 200)
union
select object_key from ledger.plan_operation
where line like '{"action":"update","destination\_id":"%' and left(split_part(line, '"', 8), 200) = left($2, 200);

-- name: object_history
-- The outcomes for object key $2, oldest first, with their plan lines and commits.
select e.position, e.event_id, e.kind, e.recorded_at, e.run_id, e.operation_id, e.ordinal, e.attempt, e.writer_epoch,
       e.body, o.plan_checksum, o.line, i.body as commit_body
from ledger.plan_operation o
join ledger.inbox i on i.plan_checksum = o.plan_checksum and i.kind = 'commit'
join ledger.event e on e.binding_id = i.binding_id and e.run_id = i.run_id and e.operation_id = o.operation_id
where i.binding_id = $1 and o.object_key = $2
  and e.kind in ('operation.applied', 'operation.skipped', 'operation.failed', 'operation.unknown')
order by e.position;

-- name: recent_outcomes
-- The outcomes among the last $2 events of a binding, newest first, with their plan lines.
select e.position, e.kind, e.recorded_at, e.run_id, e.body, o.object_key, o.line
from (select * from ledger.event where binding_id = $1 order by position desc limit $2) e
join ledger.inbox i on i.binding_id = e.binding_id and i.run_id = e.run_id and i.kind = 'commit'
join ledger.plan_operation o on o.plan_checksum = i.plan_checksum and o.ordinal = e.ordinal
order by e.position desc;

-- name: resumptions
-- A run's start and resume events. The start of a previously refused run also has an actor and a reason.
select position, recorded_at, body from ledger.event
where binding_id = $1 and run_id = $2 and kind in ('run.started', 'run.resumed')
order by position;

-- name: known_kinds
-- The kinds in up to $2 lines of the newest plans. Text matching is enough because the lines are canonical JSON.
select distinct pg_catalog.substring(known.line, '"kind":"([^"]*)","operation_id"') as kind
from (
    select o.line
    from (select plan_checksum from ledger.inbox where binding_id = $1 and kind = 'commit' order by inbox_id desc) i
    cross join lateral (
        select o.line from ledger.plan_operation o where o.plan_checksum = i.plan_checksum order by o.ordinal
    ) o
    limit $2
) known
where known.line like '%"kind":"%'
order by kind;

-- name: search_plan_lines
-- Up to $3 lines that contain every text in $2, scanning at most $4 lines.
select known.line
from (
    select o.line
    from (select plan_checksum from ledger.inbox where binding_id = $1 and kind = 'commit' order by inbox_id desc) i
    cross join lateral (
        select o.line from ledger.plan_operation o where o.plan_checksum = i.plan_checksum order by o.ordinal
    ) o
    limit $4
) known
where (select pg_catalog.bool_and(pg_catalog.strpos(known.line, t) > 0) from unnest($2::text[]) as t)
limit $3;
