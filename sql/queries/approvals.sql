-- name: pending_approvals
-- The runs of source $2, or of any if it is null, that have neither started nor been closed since their request.
select array(
    select r.run_id from ledger.event r
    where r.binding_id = $1 and r.kind = 'approval.requested'
      and r.kind !~~ 'operation.applied' and r.kind !~~ 'operation.skipped'
      and ($2::text is null or r.body::jsonb ->> 'source' = $2)
      and (select e.kind from ledger.event e
           where e.binding_id = $1 and e.run_id between r.run_id and r.run_id
             and e.kind in ('approval.requested', 'plan.rejected', 'plan.superseded', 'run.started', 'run.resumed')
           order by e.run_id desc, e.position desc limit 1) = 'approval.requested'
    order by r.position);

-- name: rejected_runs
-- The runs of source $2, or of any if it is null, that have ever been rejected.
select array(
    select r.run_id from ledger.event r
    where r.binding_id = $1 and r.kind = 'plan.rejected'
      and r.kind !~~ 'operation.applied' and r.kind !~~ 'operation.skipped'
      and ($2::text is null or $2 = (select i.source from ledger.inbox i
                                     where i.binding_id = $1 and i.run_id = r.run_id and i.kind = 'commit'))
    order by r.position);

-- name: approval_events
-- The events that determine the approvals of the runs $2, run by run.
select r.run_id, e.position, e.kind, e.recorded_at, textsend(e.body), e.writer_epoch
from unnest($2::text[]) with ordinality as r (run_id, place)
cross join lateral (
    select * from ledger.event e
    where e.binding_id = $1 and e.run_id between r.run_id and r.run_id
      and e.kind in ('approval.requested', 'plan.approved', 'plan.rejected', 'plan.reopened', 'plan.superseded',
                     'plan.refused', 'run.started', 'run.resumed')
    order by e.run_id, e.position offset 0
) e
order by r.place, e.position;

-- name: decide_plan
-- action: record the decision
-- Record an approver's decision. $6 is the whole token.
select ledger.decide_plan($1, $2, $3, $4, $5, $6);
