-- name: compare_heads
-- The head of a log, and the state of each known head. One statement reads both, so they come from the same server. The
-- rule for `abandoned` is that of the view open_loss. A standby may only be late.
select b.head_position, b.head_hash, clock_timestamp() as seen_at, pg_is_in_recovery() as is_standby,
       (select ledger_id::text from ledger.installation) as ledger_id,
       (select applied_at from ledger.schema_migration order by version limit 1) as created_at,
       @has_reported_loss(b.id) as has_reported_loss,
       array(
           select case
               when exists (select from ledger.event e
                            where (e.binding_id, e.position, e.hash) = (b.id, known.position, known.hash))
               then 'present'
               when exists (select from ledger.accepted_loss a
                            where a.binding_id = b.id and known.position <= a.head_position
                              and (known.seen_at < a.accepted_at or encode(known.hash, 'hex') = a.head_hash))
               then 'abandoned'
               else 'lost'
           end
           from unnest(:positions::bigint[], :hashes::bytea[], :seen_times::timestamptz[])
               with ordinality as known (position, hash, seen_at, number)
           order by known.number
       ) as states
from (select) one_row left join ledger.binding b on (b.url, b.branch) = (:url, :branch);

-- name: report_lost_head
-- action: report the lost events
select ledger.report_lost_head(:url, :branch, :position, :hash, :seen_at, :origin);

-- name: open_losses
-- The reported heads that nobody has abandoned, with the highest of each binding first.
select b.url, b.branch, lost.position, lost.hash, lost.seen_at, lost.origin
from ledger.open_loss lost join ledger.binding b on b.id = lost.binding_id
order by b.id, lost.position desc, lost.origin;

-- name: has_reported_loss
-- Whether a reported head stops the writers of binding $1.
select exists (select from ledger.open_loss where binding_id = $1 and stops_writers);

-- name: accept_loss
-- action: accept the loss
select ledger.accept_loss($1, $2, $3);

-- name: last_accepted_loss
select max(accepted_at) from ledger.accepted_loss where binding_id = $1;

-- name: asynchronous_standbys
-- The standbys for which a commit does not wait. Without pg_read_all_stats, a login sees no sync_state, and can only
-- tell that no standby at all is synchronous.
select application_name from pg_stat_replication
where application_name <> 'pg_basebackup'
  and (sync_state in ('async', 'potential') or current_setting('synchronous_standby_names') = '')
order by application_name;
