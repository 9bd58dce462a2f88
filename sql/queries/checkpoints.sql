-- name: append_control
-- action: append control events
-- Append control events, which need no lease.
select first_position, last_position, head_hash from ledger.append_control($1, $2, $3);

-- name: checkpoint_events
-- The newest $3 checkpoints of a binding, up to position $2 if it is given.
select b.url, b.branch, e.position, e.event_id, e.kind, e.schema_version, e.run_id, e.operation_id, e.ordinal,
       e.attempt, e.writer_epoch, e.recorded_at, e.body, e.prev_hash, e.hash
from ledger.event e join ledger.binding b on b.id = e.binding_id
where e.binding_id = $1 and e.kind = 'checkpoint.published' and ($2::bigint is null or e.position <= $2)
order by e.position desc limit $3;
