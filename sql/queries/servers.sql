-- Which server a log is about, and what would show that it was restored.

-- name: server_events
-- The events of a ServerHistory, each with whether a run started, or was requested and approved, before the next one.
select kind, position, recorded_at, body, exists (
    select from ledger.event run
    where run.binding_id = $1 and run.kind in ('run.started', 'run.resumed', 'delivery.started')
      and run.position between e.position and e.next_position
) or exists (
    select from ledger.event request join ledger.event approval using (binding_id, run_id)
    where binding_id = $1 and request.kind = 'approval.requested' and approval.kind = 'plan.approved'
      and request.position > e.position and approval.position < e.next_position
) as has_runs
from (
    select kind, position, recorded_at, body,
           lead(position, 1, 9223372036854775807) over (order by position) as next_position
    from ledger.event where binding_id = $1 and kind in ('server.identified', 'loss.accepted')
) e
order by position;

-- name: is_server_change_repaired
-- Whether a source has applied a repair of a change, under any of its names. For a source that is newer than the
-- change, the repair of any source counts.
select exists (
    select from ledger.effective_event e
    join ledger.artifact a on (a.binding_id, a.run_id) = (e.log_binding_id, e.run_id)
    join ledger.plan p on p.checksum = a.plan_checksum
    where e.binding_id = :binding_id and e.kind = 'run.applied' and e.position > :change_position
      and p.body::jsonb -> 'server' @> jsonb_build_object('changes', :change_number::integer, 'is_repair', true)
      and (a.source = any(:source_names::text[]) or not exists (
          select from ledger.inbox
          where binding_id = :binding_id and kind = 'commit' and source = any(:source_names)
            and position < :change_position)));

-- name: is_url_in_use
select exists (
    select from ledger.binding b join ledger.event e on e.binding_id = b.id
    where b.url = $1 and e.kind in ('server.identified', 'run.started'));

-- name: log_of_server
-- The name of the oldest log whose last server.identified has the value $2 under the key $1.
select b.url from ledger.binding b
cross join lateral (
    select body from ledger.event where binding_id = b.id and kind = 'server.identified' order by position desc limit 1
) e
where e.body::json ->> $1::text = $2
order by b.id limit 1;

-- name: next_identifying_binding
-- The first log named $1 after binding $2 that has identified a server.
select id from ledger.binding b
where url = $1 and id > $2
  and exists (select from ledger.event where binding_id = b.id and kind = 'server.identified' offset 0)
order by id limit 1;

-- name: server_address
-- The address that a writer of any log named $1 has recorded last, or else that name.
select coalesce((
    select e.body::json ->> 'url' from ledger.event e
    where e.kind = 'server.identified' and (select url = $1 from ledger.binding where id = e.binding_id)
    order by e.recorded_at desc limit 1), $1);

-- name: first_log_url
-- Which of the URLs $1 names the oldest log. A log of branch $2 comes before those of other branches.
select coalesce((select url from ledger.binding where url = any($1::text[]) and branch = $2 order by id limit 1),
                (select url from ledger.binding where url = any($1::text[]) order by id limit 1)) as url;

-- name: deleted_nodes
select node_id, deleted_position,
       deleted_position in (select position from ledger.event where binding_id = $1 and kind = 'branch.closed') as is_merged
from ledger.node where binding_id = $1 and deleted_position <= $2;

-- name: replaced_values
-- The attributes that a source has changed directly in a period, with the values that they had. Only values that the
-- ledger wrote count. Any other may be Infrahub's own spelling of the new one.
select w.node_id, w.field, w.old
from (
    select distinct e.body::json ->> 'node_id' as node_id
    from ledger.artifact a join ledger.event e using (binding_id, run_id)
    where a.binding_id = :binding_id and a.source = :source and e.kind = 'operation.applied' and e.position > :after
      and e.position <= :until
    order by 1 limit 1000
) written
cross join lateral (
    select distinct on (field) * from ledger.field_write
    where binding_id = :binding_id and node_id = written.node_id and position > :after and position <= :until
    order by field, position
) w
where w.confirmed and w.action = 'update' and w.branch_position = 0 and w.peer_ids is null
  and w.new not in ('null', w.old)
  and exists (
      select from ledger.field_write
      where binding_id = :binding_id and node_id = w.node_id and field = w.field and position < w.position
        and new = w.old);
