-- name: has_migrations
-- Whether this database was ever migrated.
select to_regclass('ledger.schema_migration') is not null;

-- name: applied_migrations
-- The applied migrations, oldest first.
select version, checksum from ledger.schema_migration order by version;

-- name: record_migration
-- Record a migration, in the transaction that applies it.
insert into ledger.schema_migration (version, checksum, applied_by, applied_at, duration)
values ($1, $2, session_user, clock_timestamp(), clock_timestamp() - transaction_timestamp());

-- name: lock_migrations
-- Block other migrations until this transaction ends.
select pg_advisory_xact_lock(hashtextextended('ledger.migrations', 0));

-- name: restrict_database
-- Revoke PUBLIC's privileges to create schemas, temporary tables, objects in public and, if run by a superuser, large
-- objects. This runs on every migrate because a template does not copy database-level privileges.
do $$
declare
    v_function regprocedure;
begin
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
end
$$;

-- name: restore_privileges
-- Repeat the grants of the migrations, which a role can drop from itself with DROP OWNED BY.
do $$
declare
    v_readers text := concat_ws(', ', 'ledger_writer, ledger_projector, ledger_reader', to_regrole('ledger_committer'));
    v_table regclass;
    v_function regprocedure;
begin
    set local role ledger_owner;
    execute 'grant usage on schema ledger to ' || v_readers;
    for v_table in
        select c.oid from pg_class c
        where c.relnamespace = 'ledger'::regnamespace and c.relkind in ('r', 'p') and c.relowner = 'ledger_owner'::regrole
    loop
        execute format('grant select on %s to %s', v_table, v_readers);
    end loop;
    execute 'alter default privileges for role ledger_owner in schema ledger grant select on tables to ' || v_readers;
    if to_regclass('ledger.projection_document') is not null then
        grant insert, update, delete on ledger.projection_cursor, ledger.projection_document to ledger_projector;
    end if;
    for v_function in
        select p.oid from pg_proc p
        where p.pronamespace = 'ledger'::regnamespace and p.prosecdef and p.proowner = 'ledger_owner'::regrole
    loop
        execute format('grant execute on function %s to ledger_writer', v_function);
        if (select proname from pg_proc where oid = v_function)
            in ('submit_checked_v1', 'decide_plan_v1', 'pause_source_v1', 'record_pass_v1') then
            execute format('grant execute on function %s to ledger_committer', v_function);
        end if;
    end loop;
end
$$;

-- name: role_password_statement
-- Text of the statement that gives a role a password; $2 is a SCRAM verifier, never the password.
select format('alter role %I with login password %L', $1::text, $2::text);

-- name: server_settings
-- The server's durability settings, encoding and version.
select current_setting('fsync') as fsync, current_setting('full_page_writes') as full_page_writes,
       current_setting('synchronous_commit') as synchronous_commit,
       current_setting('server_encoding') as server_encoding,
       current_setting('server_version_num')::int as server_version;
