-- name: database_clock
-- The clock used for leases and event timestamps.
select clock_timestamp();

-- name: login_privileges
-- The role memberships of the current login.
select session_user::text as login,
       pg_has_role(session_user, 'ledger_writer', 'usage') as writer,
       pg_has_role(session_user, 'ledger_projector', 'usage') as projector,
       pg_has_role(session_user, 'ledger_reader', 'usage') as reader,
       pg_has_role(session_user, 'ledger_committer', 'usage') as committer,
       pg_has_role(session_user, 'ledger_owner', 'member') as owner,
       (select rolsuper from pg_roles where rolname = session_user) as superuser;
