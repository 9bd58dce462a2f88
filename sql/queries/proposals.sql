-- name: proposal_events
-- The events that determine the proposals of source $2, or of any if it is null, whose branches have not been removed.
select b.url, b.branch, e.position, e.event_id, e.kind, e.schema_version, e.run_id, e.operation_id, e.ordinal,
       e.attempt, e.writer_epoch, e.recorded_at, e.body, e.prev_hash, e.hash
from ledger.event e join ledger.binding b on b.id = e.binding_id
where binding_id = $1 and kind in ('delivery.started', 'run.proposed', 'proposal.withdrawn', 'proposal.ended')
  and run_id in (
      select run_id from ledger.event
      where binding_id = $1 and kind = 'delivery.started' and ($2::text is null or body::jsonb ->> 'source' = $2)
      except
      select run_id from ledger.event where binding_id = $1 and kind = 'branch.removed')
order by position;
