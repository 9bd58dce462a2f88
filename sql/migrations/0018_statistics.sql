-- Analyse a table of nodes if its statistics do not know a binding (ADR 0078). Only its owner may do that.
create function ledger.refresh_statistics(p_table text, p_binding_id bigint) returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_has_rows boolean;
    v_known_bindings bigint[];
begin
    if p_table not in ('operation', 'node', 'node_name', 'field_write', 'ownership') then
        raise invalid_parameter_value;
    end if;
    select reltuples > 0 into v_has_rows
    from pg_class where relnamespace = 'ledger'::regnamespace and relname = p_table;
    select most_common_vals::text::bigint[] into v_known_bindings
    from pg_stats where schemaname = 'ledger' and tablename = p_table and attname = 'binding_id';
    if v_has_rows and p_binding_id = any(v_known_bindings) then
        return;
    end if;
    -- Waiting for the lock could deadlock with the projector of another binding.
    execute format('analyze (skip_locked) ledger.%I (binding_id, node_id)', p_table);
end
$$;

create or replace function ledger.grant_privileges() returns void
language plpgsql as $$
declare
    v_function regprocedure;
begin
    grant usage on schema ledger to ledger_writer, ledger_committer, ledger_projector, ledger_reader;
    grant select on all tables in schema ledger to ledger_writer, ledger_committer, ledger_projector, ledger_reader;
    grant insert, update, delete on
        ledger.projection_cursor, ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write,
        ledger.ownership
        to ledger_projector, ledger_writer;
    grant execute on function ledger.refresh_statistics to ledger_projector;
    for v_function in select oid from pg_proc where pronamespace = 'ledger'::regnamespace and prosecdef loop
        execute format('grant execute on function %s to ledger_writer', v_function);
    end loop;

    -- These need a token's secret and give no more than it does, so a server with any login may call them.
    grant execute on function ledger.begin_session, ledger.end_session
        to ledger_committer, ledger_projector, ledger_reader;

    -- With sign_in(), the login that commits plans could make itself an approver.
    revoke execute on function ledger.sign_in from ledger_writer;
    grant usage on schema ledger to ledger_sign_in;
    grant select on all tables in schema ledger to ledger_sign_in;
    grant execute on function ledger.sign_in to ledger_sign_in;
end
$$;

revoke all on all functions in schema ledger from public;
