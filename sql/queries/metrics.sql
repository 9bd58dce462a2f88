-- name: binding_states
-- The gauges of each binding but the finished branches. The cost does not depend on the size of the log.
select b.id, b.url, b.branch, b.head_position,
       coalesce(b.lease_expires_at > clock_timestamp(), false) as lease_held,
       inbox.commands as open_commands,
       coalesce(extract(epoch from clock_timestamp() - inbox.oldest), 0)::float8 as oldest_open_command_age,
       coalesce(checkpoint.position, 0) as checkpoint_position,
       extract(epoch from clock_timestamp() - checkpoint.recorded_at)::float8 as checkpoint_age,
       (select max(r.position) from ledger.relay r where r.binding_id = b.id) as relay_position
from ledger.binding b
cross join lateral (
    select count(*) as commands, min(i.received_at) as oldest
    from ledger.inbox i
    where i.binding_id = b.id and i.state = 'open'
) inbox
left join lateral (
    select e.position, e.recorded_at
    from ledger.event e
    where e.binding_id = b.id and e.kind = 'checkpoint.published'
    order by e.position desc
    limit 1
) checkpoint on true
where b.id not in (select binding_id from ledger.finished_branch)
order by b.id;

-- name: event_counts
-- The number of events of each kind in binding $1, after position $2 and up to position $3.
select kind, count(*) as events
from ledger.event
where binding_id = $1 and position > $2 and position <= $3
group by kind;

-- name: refused_message_count
select count(*) from ledger.intake_refusal;
