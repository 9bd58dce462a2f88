-- name: record_migration
-- Record a migration, in the transaction that applies it.
insert into ledger.schema_migration (version, checksum) values ($1, $2);

-- name: lock_migrations
-- Block other migrations until this transaction ends.
select pg_advisory_xact_lock(hashtextextended('ledger.migrations', 0));

-- name: become_owner
-- Give a migration the same role in an upgrade as in a new installation, so that its objects have the same owner.
set local role ledger_owner;

-- name: set_privileges
-- Revoke PUBLIC's privileges to create schemas, temporary tables, objects in public and, if run by a superuser, large
-- objects. Then grant the service's roles what they need.
do $$
declare
    v_function regprocedure;
begin
    reset role;  -- A migration has switched to ledger_owner.
    execute format('revoke create, temporary on database %I from public', current_database());
    if to_regnamespace('public') is not null then
        revoke create on schema public from public;
    end if;
    for v_function in
        select p.oid from pg_proc p
        where p.pronamespace = 'pg_catalog'::regnamespace and p.proname in ('lo_creat', 'lo_create', 'lo_from_bytea')
          and pg_has_role(p.proowner, 'usage')
    loop
        execute format('revoke execute on function %s from public', v_function);
    end loop;
    set local role ledger_owner;
    perform ledger.grant_privileges();
end
$$;

-- name: role_password_statement
-- Text of the statement that gives a role a password; $2 is a SCRAM verifier, never the password.
select format('alter role %I with login password %L', $1::text, $2::text);
