-- name: claim_relay
-- Claim the relay of a binding and topic.
select epoch, "position", hash from ledger.claim_relay_v1($1, $2, $3, $4);

-- name: advance_relay
-- Move the cursor and renew the claim.
select ledger.advance_relay_v1($1, $2, $3, $4, $5, $6, $7);

-- name: set_relay_topic
-- Record the topic's id, and reset the cursor if the id has changed.
select "position", hash from ledger.set_relay_topic_v1($1, $2, $3, $4, $5);

-- name: release_relay
-- Release the claim.
select ledger.release_relay_v1($1, $2, $3, $4);

-- name: relay_cursors
-- Each binding's head and its cursor for a topic.
select b.id, b.url, b.branch, b.head_position, coalesce(r.position, 0) as relayed_position
from ledger.binding b left join ledger.relay r on r.binding_id = b.id and r.topic = $1
order by b.id;
