-- name: checkpoint_events
-- The newest $3 checkpoints of a binding, up to position $2 if it is given.
select b.url, b.branch, e.position, e.event_id, e.kind, e.schema_version, e.run_id, e.operation_id, e.ordinal,
       e.attempt, e.writer_epoch, e.recorded_at, e.body, e.prev_hash, e.hash
from ledger.event e join ledger.binding b on b.id = e.binding_id
where e.binding_id = $1 and e.kind = 'checkpoint.published' and ($2::bigint is null or e.position <= $2)
order by e.position desc limit $3;

-- name: count_surplus_events
-- The number of events beyond what the head position allows. One statement sees both in the same snapshot.
select (select count(*) from ledger.event where binding_id = $1) - head_position from ledger.binding where id = $1;

-- name: altered_commits
-- The plan.committed events whose row in the inbox is missing or different. Both bodies are canonical JSON, so they
-- can be compared as text, which also works for an edited body that is no longer JSON.
select e.position
from ledger.event e
where e.binding_id = $1 and e.kind = 'plan.committed'
  and not exists (
      select from ledger.inbox i
      where i.binding_id = $1 and i.run_id = e.run_id and i.kind = 'commit'
        and e.body = '{"commit":' || i.body || '}'
        and strpos(i.body, '"plan_checksum":"' || encode(i.plan_checksum, 'hex') || '"') > 0)
order by e.position;

-- name: unguarded_tables
-- The tables that have a disabled trigger. Their triggers are what makes them append-only.
select distinct t.relname as name from pg_trigger g join pg_class t on t.oid = g.tgrelid
where t.relnamespace = to_regnamespace('ledger') and g.tgenabled not in ('O', 'A')
order by name;
