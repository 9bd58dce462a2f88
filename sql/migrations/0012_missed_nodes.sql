-- The nodes whose row ids the passes of a source have not found (ADR 0027). They are kept apart from last_pass, because
-- a partial or declined pass misses them too, but must not change the status of its sync.
create table ledger.missed_nodes (
    source text not null check (source ~ '^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$'),
    url text not null,
    branch text not null,
    -- A text for each node id. Any committer can store this, so it is checked. The size allows 250,000 nodes.
    fingerprints jsonb not null check (
        jsonb_typeof(fingerprints) = 'object'
        and not fingerprints @? 'strict $.* ? (@.type() != "string")'
        and octet_length(fingerprints::text) <= 16000000),
    primary key (source, url, branch)
);

-- Replace the missed nodes of a source.
create function ledger.record_missed_nodes(p_source text, p_url text, p_branch text, p_fingerprints text) returns void
language sql strict security definer set search_path = pg_catalog, pg_temp as $$
    insert into ledger.missed_nodes (source, url, branch, fingerprints)
    values (p_source, p_url, p_branch, p_fingerprints::jsonb)
    on conflict (source, url, branch) do update set fingerprints = excluded.fingerprints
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
    grant execute on function ledger.submit_checked, ledger.decide_plan, ledger.pause_source, ledger.record_pass,
        ledger.record_missed_nodes, ledger.register_binding to ledger_committer;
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
