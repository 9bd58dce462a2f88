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
