-- name: create_api_token
-- action: create the token
-- Create a token and return its expiry time.
select ledger.create_api_token(:token_id, :name, :role, :digest, :seconds, :sources, :actor);

-- name: revoke_api_token
-- action: revoke the token
-- Revoke a token and return whether it exists.
select ledger.revoke_api_token($1, $2);

-- name: use_api_token
-- action: record the token's last use
-- Update a token's last-used time.
select ledger.use_api_token($1);

-- name: api_token
-- One token by ID.
select token_id, name, roles, sources, subject, parent_id, digest, created_at, created_by, expires_at, revoked_at,
       created_actor, revoked_by, revoked_actor, last_used_at,
       revoked_at is null and (expires_at is null or expires_at > clock_timestamp()) as active
from ledger.api_token where token_id = $1;

-- name: api_tokens
-- The tokens that were created by name, and the sign-ins that are current or that somebody revoked, oldest first.
select token_id, name, roles, sources, subject, parent_id, digest, created_at, created_by, expires_at, revoked_at,
       created_actor, revoked_by, revoked_actor, last_used_at,
       revoked_at is null and (expires_at is null or expires_at > clock_timestamp()) as active
from ledger.api_token
where parent_id is null
  and (subject is null or revoked_by is not null or revoked_at is null and expires_at > clock_timestamp())
order by created_at, token_id;

-- name: people
-- Each name under which a person has ever signed in.
select distinct name, subject from ledger.api_token where subject is not null;

-- name: sign_in
-- action: record the sign-in
-- Store the token of a person who has signed in.
select ledger.sign_in(:token_id, :digest, :name, :subject, :roles, :seconds);

-- name: can_sign_in
-- Whether this login can issue such tokens.
select pg_has_role('ledger_sign_in', 'usage');

-- name: begin_session
-- action: begin the session
-- Exchange a whole token for a session.
select ledger.begin_session(:parent_token, :token_id, :digest, :seconds);

-- name: end_session
-- action: end the session
-- Revoke the session whose whole token is $1.
select ledger.end_session($1);
