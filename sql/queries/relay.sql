-- name: claim_relay
-- action: claim the relay
-- Claim the relay of a binding and topic.
select epoch, "position", hash from ledger.claim_relay($1, $2, $3, $4);

-- name: advance_relay
-- action: advance the relay cursor
-- Move the cursor and renew the claim.
select ledger.advance_relay($1, $2, $3, $4, $5, $6, $7);

-- name: set_relay_topic
-- action: record the relay's topic
-- Record the topic's id, and reset the cursor if the id has changed.
select "position", hash from ledger.set_relay_topic($1, $2, $3, $4, $5);

-- name: release_relay
-- action: release the relay
-- Release the claim.
select ledger.release_relay($1, $2, $3, $4);
