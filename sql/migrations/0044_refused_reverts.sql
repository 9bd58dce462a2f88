-- Do not report a sync as failing because a revert of one of its runs was refused.

create or replace function ledger.list_runs_of_sync(p_binding_id bigint, p_source text, p_recent jsonb)
returns table (
    run_id text, state text, running boolean, committed_at timestamptz, ended_at timestamptz, error text, message text,
    details jsonb, is_partial boolean, is_completed boolean, is_failure boolean, was_stopped boolean, phrase text,
    first_failed_at timestamptz, committed_position bigint, ended_position bigint)
language sql stable as $$
    select r.run_id, r.state, r.running, r.committed_at, r.ended_at, r.error, r.message, r.details,
           -- A refused revert says as little about the whole sync as a run that was made with --only.
           r.state = 'refused' and r.reverts is not null
               or (select a.is_partial from ledger.artifact a where (a.binding_id, a.run_id) = (p_binding_id, r.run_id))
                  is true,
           -- A request for approval counts. The first line is the condition of the index run_completed.
           (r.state in ('applied', 'proposed') or r.details -> 'approval' <> 'null')
               -- A revert and the rest of a narrowed request are made without reading the source.
               and r.reverts is null and r.details #>> '{approval,request,narrows}' is null,
           -- A run that was resumed has failed until it gets past what ended it.
           r.state in ('failed', 'interrupted', 'refused', 'stopped') and r.status not in ('deferred', 'merged')
               and not (r.running and (r.state in ('refused', 'stopped')
                                       or r.error is null and r.last_outcome_at > r.ended_at)),
           r.state = 'stopped' or r.error is not distinct from 'StoppedBeforeStartError',
           case when r.state = 'failed' or r.state = 'interrupted' and r.failed > 0 then 'failed'
                else 'was ' || r.state end,
           -- An earlier refusal of an approved run may only have deferred it.
           (select least(min((step ->> 'at')::timestamptz), r.ended_at)
            from jsonb_array_elements(r.details -> 'timeline') step
            where step ->> 'kind' in ('run.failed', 'run.interrupted', 'delivery.failed')
               or step ->> 'kind' = 'plan.refused' and r.details -> 'approval' = 'null'),
           r.committed_position, r.ended_position
    from (select *, true as is_stored from ledger.run
          union all
          select *, false from jsonb_populate_recordset(null::ledger.run, p_recent)) r
    -- An argument can have another collation than the indexes.
    where (r.binding_id, r.source) = (p_binding_id, p_source collate "default")
      and (not r.is_stored or r.run_id not in (
          select recent.run_id from jsonb_to_recordset(p_recent) recent (binding_id bigint, run_id text)
          where recent.binding_id = p_binding_id))
$$;
