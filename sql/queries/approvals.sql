-- name: pending_approvals
-- The runs of source $2, or of any if it is null, that have neither started nor been closed since their request.
select array(
    select r.run_id from ledger.event r
    where r.binding_id = $1 and r.kind = 'approval.requested'
      and r.position > (select start_position from ledger.present_life where binding_id = $1)
      and ($2::text is null or r.body::jsonb ->> 'source' = $2)
      and (select e.position from ledger.event e
           where e.binding_id = $1 and e.run_id = r.run_id
             and e.kind in ('approval.requested', 'plan.rejected', 'plan.superseded', 'run.started', 'run.resumed',
                            'delivery.started')
           order by e.position desc limit 1) = r.position
    order by r.position);

-- name: rejected_runs
-- The runs of source $2, or of any if it is null, that have ever been rejected.
select array(
    select r.run_id from ledger.event r
    where r.binding_id = $1 and r.kind = 'plan.rejected'
      and r.position > (select start_position from ledger.present_life where binding_id = $1)
      and ($2::text is null or $2 = (select i.source from ledger.inbox i
                                     where i.binding_id = $1 and i.run_id = r.run_id and i.kind = 'commit'))
    order by r.position);

-- name: approval_events
-- The events that determine the approvals of the runs $2, run by run.
select b.url, b.branch, e.position, e.event_id, e.kind, e.schema_version, e.run_id, e.operation_id, e.ordinal,
       e.attempt, e.writer_epoch, e.recorded_at, e.body, e.prev_hash, e.hash
from ledger.event e join ledger.binding b on b.id = e.binding_id
where binding_id = $1 and run_id = any($2::text[])
  and kind in ('approval.requested', 'plan.approved', 'plan.rejected', 'plan.narrowed', 'plan.superseded',
               'rejection.lifted', 'rejection.withdrawn', 'plan.refused', 'run.started', 'run.resumed',
               'delivery.started', 'proposal.ended')
order by array_position($2, run_id), position;

-- name: decide_plan
-- action: record the decision
-- Record a decision. $6 is an approver's whole token, or null.
select ledger.decide_plan($1, $2, $3, $4, $5, $6, $7, $8);

-- name: narrow_request
-- action: record the rest of the request
select ledger.narrow_request($1, $2, $3, $4);
