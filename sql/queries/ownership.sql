-- name: base_at
-- If binding $1 is a branch at position $2, or now if that is null: the binding of the default branch, and the position
-- in that log on which the branch's last run has built.
select base.id as binding_id, coalesce((
    select (body::json ->> 'base_position')::bigint from ledger.event
    where binding_id = $1 and kind = 'run.started' and position between opened.position and $2
    order by position desc limit 1), 0) as position
from (
    select position, body::json ->> 'base' as base from ledger.event
    where binding_id = $1 and kind = 'branch.opened' and position <= coalesce($2::bigint, 9223372036854775807)
    order by position desc limit 1
) opened
join ledger.binding b on b.id = $1
left join ledger.binding base on (base.url, base.branch) = (b.url, opened.base);

-- name: present_ownership
-- The ownership of all nodes. A planner keeps every document in memory, so they have only the columns that it uses.
select node_id, is_empty, to_json(o) as document from ledger.ownership,
lateral (
    select kind, claims, owners, created_by, orphan_of, dropped_rows, former_identities, former_ids, baseline_overrides
) o
where binding_id = $1 and to_position is null;

-- name: conflicting_ownership
select node_id, is_empty, to_json(o) as document from ledger.ownership o
where binding_id = $1 and to_position is null and has_conflict
  and not exists (select from ledger.finished_branch f where f.binding_id = $1);

-- name: bindings_with_conflicts
-- Every proposal leaves a finished branch behind, so a scrape of the metrics must not visit those one by one.
select b.id, b.url, b.branch from ledger.binding b
where b.id in (select binding_id from ledger.ownership where to_position is null and has_conflict)
  and b.id not in (select binding_id from ledger.finished_branch);

-- name: ownership_of_nodes
-- The ownership of the nodes $2 after the event at position $3, or at present if that is null.
select o.node_id, is_empty, to_json(o) as document
from unnest($2::text[]) as wanted (node_id)
cross join lateral (
    select * from ledger.ownership
    where binding_id = $1 and node_id = wanted.node_id and from_position <= coalesce($3::bigint, 9223372036854775807)
    order by node_id desc, from_position desc limit 1
) o
where o.to_position is null or o.to_position > $3;

-- name: nodes_with_changed_ownership
-- The nodes whose ownership has a version that begins or ends from position $2 to $3.
select node_id from ledger.ownership where binding_id = $1 and from_position between $2 and $3
union
select node_id from ledger.ownership where binding_id = $1 and to_position between $2 and $3;

-- name: is_ownership_current
-- Whether the tables include every event of the kinds $2. Those of a run that never started change nothing.
-- Nor does the refusal of a Kafka message, which has no run.
select not exists (
    select from ledger.event e
    where binding_id = $1 and kind = any($2::text[])
      and position > coalesce((select position from ledger.projection_cursor where binding_id = $1), 0)
      and ((run_id is null and kind <> 'plan.refused') or exists (
          select from ledger.event where binding_id = $1 and run_id = e.run_id and kind = 'run.started'))
);

-- name: attempt_events
-- The events of run $2 without its outcomes, as in the index event_run_lifecycle, and with only the checks that saw a write.
select position, kind from ledger.event
where binding_id = $1 and run_id = $2
  and kind not in ('operation.applied', 'operation.skipped', 'operation.failed', 'operation.unknown')
  and (kind <> 'write.observed' or body::json ->> 'effect' = 'seen')
order by position;

-- name: drift_policies
-- The on_drift settings in the last plan that each source has started, or null. Merged runs count, and reverts do not.
select s.source, last.on_drift
from (select distinct source from ledger.artifact) s
cross join lateral (
    select body::json ->> 'on_drift' as on_drift
    from (
        select a.plan_checksum
        from ledger.effective_event e
        join ledger.artifact a on (a.binding_id, a.run_id) = (e.log_binding_id, e.run_id)
        where e.binding_id = $1 and e.position > (select start_position from ledger.present_life where binding_id = $1)
          and e.kind = 'run.started' and a.source = s.source
          and (select body::json ->> 'reverts' from ledger.plan where checksum = a.plan_checksum) is null
        order by e.position desc, e.branch_position desc limit 1
    ) started
    join ledger.plan on checksum = started.plan_checksum
) last;

-- name: transfers
select body::json ->> 'source' as source, body::json ->> 'to' as recipient from ledger.effective_event
where binding_id = $1 and kind = 'ownership.transferred' and body::json ->> 'to' is not null
order by position, branch_position;

-- name: last_ownership_of_nodes
-- The last version of the ownership of the nodes $2, even if a delete has ended it.
select o.node_id, is_empty, to_json(o) as document
from unnest($2::text[]) as wanted (node_id)
cross join lateral (
    select * from ledger.ownership where binding_id = $1 and node_id = wanted.node_id
    order by node_id desc, from_position desc limit 1
) o;

-- name: runs_without_claims
-- The runs of binding $1, and of its merged branches, whose plans were made without knowledge of ownership.
select a.run_id from ledger.artifact a join ledger.plan p on p.checksum = a.plan_checksum
where (a.binding_id = $1 or a.binding_id in (select branch_binding_id from ledger.merge where binding_id = $1))
  and p.body::json ->> 'claims' is null;
