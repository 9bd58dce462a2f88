-- name: create_api_token
-- action: create the token
-- Create a token and return its expiry time.
select ledger.create_api_token($1, $2, $3, $4, $5, $6);

-- name: revoke_api_token
-- action: revoke the token
-- Revoke a token and return whether it exists.
select ledger.revoke_api_token($1);

-- name: use_api_token
-- action: record the token's last use
-- Update a token's last-used time.
select ledger.use_api_token($1);

-- name: api_token
-- One token by ID.
select token_id, name, roles, sources, subject, parent_id, digest, created_at, created_by, expires_at, revoked_at,
       last_used_at, revoked_at is null and (expires_at is null or expires_at > clock_timestamp()) as active
from ledger.api_token where token_id = $1;

-- name: api_tokens
-- All tokens, oldest first.
select token_id, name, roles, sources, subject, parent_id, digest, created_at, created_by, expires_at, revoked_at,
       last_used_at, revoked_at is null and (expires_at is null or expires_at > clock_timestamp()) as active
from ledger.api_token order by created_at, token_id;
