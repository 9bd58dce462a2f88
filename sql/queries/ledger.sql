-- name: read_login
-- The current login and what it may do. A superuser is a member of every role.
select session_user::text as name,
       pg_has_role(session_user, 'ledger_writer', 'usage') as is_writer,
       pg_has_role(session_user, 'ledger_owner', 'member') as is_owner;

-- name: read_privileges
-- Whether this login can submit commands but cannot be a writer, and whether it can update the projections.
select pg_has_role('ledger_committer', 'usage') and not pg_has_role('ledger_writer', 'usage') as is_committer,
       has_table_privilege('ledger.projection_cursor', 'update')
           and current_setting('transaction_read_only') = 'off' as is_projector;

-- name: ledger_id
select ledger_id::text from ledger.installation;
