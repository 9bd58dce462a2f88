-- Publish the health of each sync as the view ledger.sync (ADR 0117).

alter table ledger.last_pass add column last_error_code text, add column error_since timestamptz;
-- Earlier versions kept neither the code of an error nor the time of the first one.
update ledger.last_pass set last_error_code = 'ApplyLedgerError' where last_error is not null;
update ledger.last_pass set error_since = last_error_at where error <> '';
update ledger.last_pass set failed_since = null where forgotten;

create index run_completed on ledger.run (binding_id, source, committed_at)
    where state in ('applied', 'proposed') or details -> 'approval' <> 'null';

create view ledger.known_sync as
with recursive commits as not materialized (
    select binding_id, source, received_at, 'apply-ledger-' || run_id collate "default" as own_branch
    from ledger.inbox where kind = 'commit'
), latest as (  -- Each step reads one entry of an index: the last commit of the next source.
    select b.id, b.url, b.branch, first.* from ledger.binding b cross join lateral (
        select source, received_at from commits where binding_id = b.id and own_branch <> b.branch
        order by source desc, received_at desc limit 1
    ) first
    where not b.is_dormant
    union all
    select b.id, b.url, b.branch, next.* from latest b cross join lateral (
        select source, received_at from commits where binding_id = b.id and own_branch <> b.branch and source < b.source
        order by source desc, received_at desc limit 1
    ) next
), committed as (
    select source, url, branch, received_at as committed_at from latest
)
select coalesce(s.name, source) as name, source, url, branch, b.id as binding_id, s.name as schedule_name,
       s.paused_by is not null as paused, case when not p.forgotten then p.checked_at end as last_check
from ledger.schedule s
full join ledger.last_pass p using (source, url, branch)
full join committed c using (source, url, branch)
left join lateral (
    select id from ledger.binding
    where url = coalesce(s.url, p.url, c.url) and branch = coalesce(s.branch, p.branch, c.branch) limit 1
) b on true
where (s.name is not null or url <> '' and (p.forgotten is not true or c.committed_at > p.checked_at))
  and (s.name is not null or not exists (select from ledger.finished_branch f where f.binding_id = b.id offset 0));

create function ledger.list_runs_of_sync(p_binding_id bigint, p_source text, p_recent jsonb)
returns table (
    run_id text, state text, running boolean, committed_at timestamptz, ended_at timestamptz, error text, message text,
    details jsonb, is_partial boolean, is_completed boolean, is_failure boolean, was_stopped boolean, phrase text,
    first_failed_at timestamptz)
language sql stable as $$
    select r.run_id, r.state, r.running, r.committed_at, r.ended_at, r.error, r.message, r.details,
           (select a.is_partial from ledger.artifact a where (a.binding_id, a.run_id) = (p_binding_id, r.run_id))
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
               or step ->> 'kind' = 'plan.refused' and r.details -> 'approval' = 'null')
    from (select *, true as is_stored from ledger.run
          union all
          select *, false from jsonb_populate_recordset(null::ledger.run, p_recent)) r
    -- An argument can have another collation than the indexes.
    where (r.binding_id, r.source) = (p_binding_id, p_source collate "default")
      and (not r.is_stored or r.run_id not in (
          select recent.run_id from jsonb_to_recordset(p_recent) recent (binding_id bigint, run_id text)
          where recent.binding_id = p_binding_id))
$$;

create function ledger.assess_sync(
    p_source text, p_url text, p_branch text, p_recent jsonb,
    out last_success timestamptz, out failing_since timestamptz, out error_code text, out error text)
language plpgsql stable security definer set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    v_binding_id bigint := (select id from ledger.binding where (url, branch) = (p_url, p_branch));
    v_pass ledger.last_pass;
    v_idle_at timestamptz;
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

    -- The latest run that has a result decides, and so does the one with the held changes, which can be older.
    select * into v_run
    from ((select * from ledger.list_runs_of_sync(v_binding_id, p_source, p_recent)
           where state not in ('open', 'superseded') and not is_partial and committed_at >= v_completed_at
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

create view ledger.sync as
select k.binding_id, k.name, k.source, k.url, k.branch, k.paused, k.last_check,
       health.last_success, health.failing_since, health.error_code, health.error,
       case when json_typeof(p.problems) = 'array' then json_array_length(p.problems) else 0 end as problems
from ledger.known_sync k
left join ledger.last_pass p using (source, url, branch)
cross join ledger.assess_sync(k.source, k.url, k.branch, '[]') health;

drop function ledger.record_pass;

create function ledger.record_pass(
    p_source text, p_url text, p_branch text, p_idle boolean, p_error text, p_problems text, p_warnings text[],
    p_summary text default '', p_error_code text default '')
returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
declare
    -- Any committer can call this, so the stored array is made flat, short and free of nulls.
    v_warnings text[] := array(select left(item, 2000) from unnest(p_warnings) item where item is not null limit 20);
    v_summary jsonb := nullif(p_summary, '')::jsonb;
    v_has_failed_write boolean := v_summary ->> 'has_failed_write';
begin
    insert into ledger.last_pass (source, url, branch) values (p_source, p_url, p_branch)
    on conflict (source, url, branch) do nothing;
    -- A call that only marks the summary as outdated repeats the stored error without a code, and is no new failure.
    if p_error_code <> '' then
        update ledger.last_pass
        set last_error = left(p_error, 2000), last_error_code = left(p_error_code, 100),
            last_error_at = clock_timestamp(),
            error_since = coalesce((ledger.assess_sync(p_source, p_url, p_branch, '[]')).failing_since,
                                   clock_timestamp())
        where (source, url, branch) = (p_source, p_url, p_branch);
    end if;
    update ledger.last_pass
    set checked_at = clock_timestamp(), error = left(p_error, 2000), forgotten = false, warnings = v_warnings,
        problems = coalesce(nullif(p_problems, '')::json, problems),
        summary = coalesce(v_summary, summary),
        error_since = case when p_error = '' and (p_idle or not v_has_failed_write) then null else error_since end,
        idle_at = case when p_idle then clock_timestamp() else idle_at end,
        succeeded_at = case when p_idle and v_has_failed_write is not true then clock_timestamp() else succeeded_at end,
        -- checked_at is still the time of the previous call, which precedes the first run that skips the write.
        failed_since = case when v_has_failed_write then coalesce(failed_since, checked_at)
                            when v_has_failed_write is null then failed_since end
    where (source, url, branch) = (p_source, p_url, p_branch);
end
$$;

create or replace function ledger.forget_sync(p_name text) returns void
language plpgsql as $$
begin
    with known as (
        select source, url, branch from ledger.last_pass
        union
        select i.source, b.url, b.branch
        from ledger.inbox i join ledger.binding b on b.id = i.binding_id where i.kind = 'commit'
    ), hidden as (
        select source, url, branch from ledger.schedule where name = p_name
        union
        select * from known where source = p_name and not exists (select from ledger.schedule where name = p_name)
        -- The source of a renamed sync keeps its status.
        except
        select source, url, branch from ledger.schedule where name <> p_name
    )
    insert into ledger.last_pass (source, url, branch, forgotten)
    select source, url, branch, true from hidden
    on conflict (source, url, branch) do update
    set checked_at = clock_timestamp(), error = '', error_since = null, failed_since = null, problems = '[]',
        forgotten = true;
    delete from ledger.schedule where name = p_name;
end
$$;

create or replace function ledger.grant_privileges() returns void
language plpgsql as $$
declare
    v_function regprocedure;
begin
    grant usage on schema ledger to ledger_writer, ledger_committer, ledger_projector, ledger_reader;
    grant select on all tables in schema ledger to ledger_writer, ledger_committer, ledger_projector, ledger_reader;
    grant insert, update, delete on
        ledger.projection_cursor, ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write,
        ledger.ownership
        to ledger_projector, ledger_writer;
    grant execute on function ledger.refresh_statistics to ledger_projector;
    for v_function in select oid from pg_proc where pronamespace = 'ledger'::regnamespace and prosecdef loop
        execute format('grant execute on function %s to ledger_writer', v_function);
    end loop;

    -- These need a token's secret and give no more than it does, so a server with any login may call them.
    grant execute on function ledger.begin_session, ledger.end_session
        to ledger_committer, ledger_projector, ledger_reader;

    -- The view ledger.sync calls this as whoever reads it. It writes nothing, and reads only what they can read.
    grant execute on function ledger.assess_sync to ledger_committer, ledger_projector, ledger_reader, ledger_sign_in;

    -- With sign_in(), the login that commits plans could make itself an approver.
    revoke execute on function ledger.sign_in from ledger_writer;
    grant usage on schema ledger to ledger_sign_in;
    grant select on all tables in schema ledger to ledger_sign_in;
    grant execute on function ledger.sign_in to ledger_sign_in;
end
$$;
