-- name: has_migrations
-- Whether this database was ever migrated.
select to_regclass('ledger.schema_migration') is not null;

-- name: applied_migrations
-- The applied migrations, oldest first.
select version, checksum from ledger.schema_migration order by version;

-- name: server_settings
-- The server's durability settings, encoding and version.
select current_setting('fsync') as fsync, current_setting('full_page_writes') as full_page_writes,
       current_setting('synchronous_commit') as synchronous_commit,
       current_setting('server_encoding') as server_encoding,
       current_setting('server_version_num')::int / 10000 as server_version;

-- name: configure_session
-- The settings of a new session. JIT compiling takes about 200 ms, which is longer than our queries run.
select pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', false),
       pg_catalog.set_config('synchronous_commit', 'on', false),
       pg_catalog.set_config('default_transaction_isolation', 'read committed', false),
       pg_catalog.set_config('jit', 'off', false),
       pg_catalog.set_config('statement_timeout', $1, false),
       pg_catalog.set_config('lock_timeout', $2, false),
       pg_catalog.set_config('idle_in_transaction_session_timeout', $3, false);
