-- name: send_heartbeat
-- action: send the worker heartbeat
-- Record a heartbeat.
select ledger.worker_beat($1, $2, $3, $4);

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
select ledger.save_outbox($1, $2, $3, $4);

-- name: live_workers
-- Workers with a current heartbeat.
select worker_id, host, serves, extract(epoch from expires_at - clock_timestamp())::float8 as expires_in
from ledger.worker where expires_at >= clock_timestamp() order by worker_id;
