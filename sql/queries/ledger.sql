-- name: read_login
-- The current login and what it may do. A superuser is a member of every role.
select session_user::text as name,
       pg_has_role(session_user, 'ledger_writer', 'usage') as is_writer,
       pg_has_role(session_user, 'ledger_owner', 'member') as is_owner;

-- name: is_committer
-- Whether this login can submit commands but cannot be a writer.
select pg_has_role('ledger_committer', 'usage') and not pg_has_role('ledger_writer', 'usage');
