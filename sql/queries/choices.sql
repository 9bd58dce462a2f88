-- name: lock_choices
-- Let one transaction at a time decide about the conflicts of the binding $1.
select pg_advisory_xact_lock(hashtextextended('ledger.choices', $1));

-- name: resolutions_after
-- The decisions about conflicts in the log of the binding $1 after the position $2, oldest first.
select binding_id as log_id, position, recorded_at, body from ledger.event
where binding_id = $1 and kind = 'conflict.resolved' and position > $2
order by position;

-- name: record_choices
-- action: resolve the conflicts
select ledger.record_choices($1, $2);
