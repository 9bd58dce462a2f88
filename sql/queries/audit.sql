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

-- name: recorded_at
-- The timestamp of one event.
select recorded_at from ledger.event where binding_id = $1 and position = $2;

-- name: outcomes_page
-- Events at positions ($2, $3], with the columns needed to reconstruct object state.
select position, kind, run_id, ordinal, recorded_at, body from ledger.event
where binding_id = $1 and position > $2 and position <= $3 order by position limit $4;
