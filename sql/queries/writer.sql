-- name: claim
-- action: claim the writer lease
-- Take the lease of a binding whose current epoch is $6.
select epoch, in_flight_run, in_flight_ordinal, in_flight_attempt, settle_for
from ledger.claim_lease($1, $2, $3, $4, $5, $6, $7, $8);

-- name: renew
-- action: renew the writer lease
-- Extend the lease.
select ledger.renew_lease($1, $2, $3, $4);

-- name: release
-- action: release the writer lease
-- Release the lease.
select ledger.release_lease($1, $2, $3);

-- name: append
-- action: append events
-- Append events, update the in-flight marker and close commands. Requires the lease, and event $8 with the hash $9.
select first_position, last_position, head_hash
from ledger.append(ledger.require_head($1, $8, $9), $2, $3, $4, $5, $6, $7);

-- name: claimable
-- The values needed to build the writer.opened event of a claim.
select url, branch, writer_epoch, session_user::text as role from ledger.binding where id = $1;
