-- name: send_heartbeat
-- action: send the worker heartbeat
-- Record a heartbeat.
select ledger.worker_beat(:worker_id, :host, :serves, :ttl);

-- name: remove_worker
-- action: unregister the worker
-- Unregister a worker.
select ledger.worker_gone($1);

-- name: other_sessions
-- Connections by application name, excluding $1. Unprivileged roles cannot see backend_type, so background processes
-- are recognized by their empty name.
select application_name as name, count(*) as sessions
from pg_stat_activity
where datname = current_database() and application_name not in ('', $1)
group by 1 order by 1;

-- name: read_outbox
select version, outbox, locked_until > clock_timestamp() from ledger.receiver where name = $1;

-- name: save_outbox
-- action: save the outbox of notifications
select ledger.save_outbox(:receiver, :version, :outbox, :lock_seconds);

-- name: live_workers
-- Workers with a current heartbeat.
select worker_id, host, serves, extract(epoch from expires_at - clock_timestamp())::float8 as expires_in
from ledger.worker where expires_at >= clock_timestamp() order by worker_id;

-- name: claim_relay
-- action: claim the relay
-- Claim the relay of a binding and topic.
select epoch, "position", hash from ledger.claim_relay(:binding_id, :topic, :owner, :ttl);

-- name: advance_relay
-- action: advance the relay cursor
-- Move the cursor and renew the claim.
select ledger.advance_relay(:binding_id, :topic, :owner, :epoch, :position, :hash, :ttl);

-- name: set_relay_topic
-- action: record the relay's topic
-- Record the topic's id, and reset the cursor if the id has changed.
select "position", hash from ledger.set_relay_topic(:binding_id, :topic, :owner, :epoch, :topic_id);

-- name: release_relay
-- action: release the relay
-- Release the claim.
select ledger.release_relay(:binding_id, :topic, :owner, :epoch);

-- name: binding_states
-- The gauges of each binding but the finished branches. The cost does not depend on the size of the log.
-- $1 are the topics that are relayed, if they are known.
select b.id, b.url, b.branch, b.head_position,
       coalesce(b.lease_expires_at > clock_timestamp(), false) as lease_held,
       exists (select from ledger.standing_freeze where binding_id = b.id and stops_all_writes offset 0) as is_frozen,
       inbox.commands as open_commands,
       coalesce(extract(epoch from clock_timestamp() - inbox.oldest), 0)::float8 as oldest_open_command_age,
       coalesce(checkpoint.position, 0) as checkpoint_position,
       extract(epoch from clock_timestamp() - checkpoint.recorded_at)::float8 as checkpoint_age,
       (select case when $1::text[] is null then max(r.position) else min(r.position) filter (where r.topic = any ($1)) end
        from ledger.relay r where r.binding_id = b.id) as relay_position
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
where not b.is_dormant and not exists (select from ledger.finished_branch where binding_id = b.id offset 0)
order by b.id;

-- name: refused_message_count
select count(*) from ledger.intake_refusal;
