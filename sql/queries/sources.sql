-- What each source has applied so far.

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
