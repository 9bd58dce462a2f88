-- Do not report a sync as failing while its pass replaces a stale plan.

create or replace function ledger.assess_sync(
    p_source text, p_url text, p_branch text, p_recent jsonb,
    out last_success timestamptz, out failing_since timestamptz, out error_code text, out error text)
language plpgsql stable security definer set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    v_binding_id bigint := (select id from ledger.binding where (url, branch) = (p_url, p_branch));
    v_pass ledger.last_pass;
    v_idle_at timestamptz;
    v_pass_ended_at timestamptz;
    v_completed_at timestamptz;
    v_recovered_at timestamptz;
    v_is_paused boolean;
    v_run record;
    v_next_action text;
begin
    select * into v_pass from ledger.last_pass where (source, url, branch) = (p_source, p_url, p_branch);
    v_idle_at := coalesce(v_pass.idle_at, '-infinity');
    v_completed_at := coalesce((
        select committed_at from ledger.list_runs_of_sync(v_binding_id, p_source, p_recent)
        where is_completed and not is_partial
        order by committed_at desc limit 1), '-infinity');
    last_success := greatest(v_pass.succeeded_at, (
        select committed_at from ledger.list_runs_of_sync(v_binding_id, p_source, p_recent)
        where is_completed and not is_partial and committed_at < coalesce(v_pass.failed_since, 'infinity')
        order by committed_at desc limit 1));

    -- The error of a pass stands while later passes try again. A pass that leaves out a denied write records an error
    -- too, which the run with its other writes must not end.
    v_recovered_at := case when v_pass.error = '' then v_completed_at else coalesce(last_success, '-infinity') end;
    if v_pass.error_since is not null and v_pass.last_error_at > v_recovered_at then
        failing_since := v_pass.error_since;
        error_code := v_pass.last_error_code;
        error := v_pass.last_error;
    end if;

    -- A pass records its problems when it ends.
    begin
        v_pass_ended_at := v_pass.summary ->> 'problems_at';
    exception when data_exception then  -- One damaged summary must not break the list of syncs.
        v_pass_ended_at := 'infinity';
    end;

    -- The latest run that has a result decides, and so does the one with the held changes, which can be older.
    select * into v_run
    from ((select * from ledger.list_runs_of_sync(v_binding_id, p_source, p_recent)
           where state not in ('open', 'superseded') and not is_partial and committed_at >= v_completed_at
             -- Leave out the stale plans of a pass that has not ended. Every pass records that it has committed a
             -- plan. The scheduler's plans are recognised at once, even if the writer refuses them before that record.
             and (state = 'refused' and details -> 'approval' = 'null'
                  and details #>> '{ending,body,findings,0,code}' in ('StalePlanError', 'OwnershipConflictError')
                  and committed_at > coalesce(v_pass_ended_at, '-infinity')
                  and (committed_at < v_pass.checked_at
                       or details -> 'commit' @> '{"actor": "scheduler", "proof": "database_login"}')) is not true
           order by committed_at desc limit 1)
          union all
          select * from ledger.list_runs_of_sync(v_binding_id, p_source, p_recent)
          where run_id = v_pass.summary ->> 'held_run' collate "C") r
    where is_failure and ended_at >= v_idle_at
    order by committed_at desc limit 1;
    if not found then
        return;
    end if;

    v_is_paused := exists (
        select from ledger.schedule where (source, url, branch) = (p_source, p_url, p_branch) and paused_by is not null);
    if v_run.was_stopped and v_is_paused then
        return;
    end if;
    -- A later run is no retry if it follows a stop, or if its pass has set the bad write aside as a problem.
    if (v_run.was_stopped
        or v_run.details #>> '{failure,remedy}' = 'replan' and v_pass.summary ->> 'has_failed_write' = 'true')
       and exists (select from ledger.list_runs_of_sync(v_binding_id, p_source, p_recent)
                   where state = 'open' and committed_at > v_run.committed_at) then
        return;
    end if;

    failing_since := least(failing_since, greatest(v_run.first_failed_at, v_idle_at), (
        select first_failed_at from ledger.list_runs_of_sync(v_binding_id, p_source, p_recent)
        where is_failure and not was_stopped and not is_partial and committed_at > greatest(v_completed_at, v_idle_at)
        order by committed_at limit 1));
    if error is not null and v_pass.error <> '' then  -- The last pass has failed itself.
        return;
    end if;

    if v_run.state in ('failed', 'interrupted') then
        -- The writes of a proposal are in the log of its branch.
        error_code := (
            select o.cause from ledger.operation o
            where o.run_id = v_run.run_id and o.binding_id = (
                select id from ledger.binding
                where (url, branch) = (p_url, coalesce(v_run.details #>> '{proposal,branch}', p_branch)))
            order by o.ordinal desc, o.position desc limit 1);
    else
        error_code := null;
    end if;
    error_code := coalesce(error_code, v_run.error, v_run.state);
    v_next_action := v_run.details #>> '{ending,body,findings,0,next_action}';
    error := concat_ws(
        ' ', format('Run %s %s.', v_run.run_id, v_run.phrase), v_run.message,
        upper(left(v_next_action, 1)) || regexp_replace(substr(v_next_action, 2), '([^.?])$', '\1.'),
        format('See `apply-ledger runs show %s`.', v_run.run_id));
end
$$;
