-- PostgreSQL stores the body of a function in standard SQL as a parsed tree. Since 15.20, it refuses to alter a table
-- whose row type occurs in such a body. PL/pgSQL is parsed in each session, so it blocks nothing.
--
-- Migration 0011 alters ledger.binding. `migrate` therefore also runs this file just before that one.
create or replace function ledger.insert_event(
    p_binding ledger.binding, p_epoch bigint, p_event_id uuid, p_kind text, p_run_id text, p_body text)
returns bigint
language plpgsql as $$
declare
    v_event ledger.new_event := row(p_event_id, p_kind, 1, p_run_id, null, null, null, p_body);
begin
    return (select last_position from ledger.insert_events(p_binding, p_epoch, array[v_event]));
end
$$;
