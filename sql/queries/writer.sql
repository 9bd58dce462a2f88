-- name: claim
-- Take the lease of a binding whose current epoch is $6.
select epoch, in_flight_run, in_flight_ordinal, in_flight_attempt, settle_for
from ledger.claim_v1($1, $2, $3, $4, $5, $6, $7, $8, $9);

-- name: renew
-- Extend the lease.
select ledger.renew_v1($1, $2, $3, $4);

-- name: release
-- Release the lease.
select ledger.release_v1($1, $2, $3);

-- name: append
-- Append events, update the in-flight marker and close commands. Requires the lease.
select first_position, last_position, head_hash
from ledger.append_v1($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19);

-- name: applied_and_next
-- Record the in-flight operation as applied and move the marker to the next. Requires the lease.
select first_position, last_position, head_hash
from ledger.applied_and_next_v1($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13);

-- name: close_command
-- Close a command. Requires the lease.
select ledger.close_command_v1($1, $2, $3, $4, $5);

-- name: claimable
-- The values needed to build the writer.opened event of a claim.
select url, branch, writer_epoch, session_user::text as role from ledger.binding where id = $1;
