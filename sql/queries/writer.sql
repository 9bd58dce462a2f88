-- name: claim
-- action: claim the writer lease
-- Take the lease of a binding.
select epoch, in_flight_run, in_flight_ordinal, in_flight_attempt, settle_for
from ledger.claim_lease(:binding_id, :owner, :ttl, :settle, :host, :expected_epoch, :event_id, :body);

-- name: renew
-- action: renew the writer lease
-- Extend the lease.
select ledger.renew_lease(:binding_id, :owner, :epoch, :ttl);

-- name: release
-- action: release the writer lease
-- Release the lease.
select ledger.release_lease($1, $2, $3);

-- name: append
-- action: append events
-- Append events, update the in-flight marker and close commands. Requires the lease, and the known event.
select first_position, last_position, head_hash
from ledger.append(ledger.require_head(:binding_id, :known_position, :known_hash),
                   :owner, :epoch, :events, :in_flight, :settle, :close_commands);

-- name: claimable
-- The values needed to build the writer.opened event of a claim.
select url, branch, writer_epoch, session_user::text as role from ledger.binding where id = $1;
