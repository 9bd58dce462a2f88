-- Runs and passes are ordered by their positions in the log, because a clock can be wrong. A table lists the
-- destinations that cannot be reached.

alter table ledger.last_pass
    add column checked_position bigint not null default 0,
    add column succeeded_position bigint,
    add column idle_position bigint,
    add column last_error_position bigint,
    add column ended_position bigint,
    add column failed_position bigint;

-- The recorded passes have only times, so each gets the position of the last event before its time.
create function ledger.find_position_at(p_url text, p_branch text, p_time text) returns bigint
language plpgsql stable strict as $$
begin
    return ledger.find_pass_position(
        (select id from ledger.binding where (url, branch) = (p_url, p_branch)),
        jsonb_build_object('problems_at', p_time));
exception when data_exception then  -- One damaged summary must not stop the upgrade.
    return null;
end
$$;

update ledger.last_pass
set checked_position = coalesce(ledger.find_position_at(url, branch, to_jsonb(checked_at) #>> '{}'), 0),
    succeeded_position = ledger.find_position_at(url, branch, to_jsonb(succeeded_at) #>> '{}'),
    idle_position = ledger.find_position_at(url, branch, to_jsonb(idle_at) #>> '{}'),
    last_error_position = ledger.find_position_at(url, branch, to_jsonb(last_error_at) #>> '{}'),
    ended_position = ledger.find_position_at(url, branch, summary ->> 'problems_at'),
    failed_position = ledger.find_position_at(url, branch, to_jsonb(failed_since) #>> '{}');

alter table ledger.last_pass drop column failed_since;
drop function ledger.find_position_at, ledger.find_pass_position;

drop index ledger.inbox_commit_by_source;
drop index ledger.run_by_time;
drop index ledger.run_of_sync;
drop index ledger.run_completed;
drop index ledger.run_needing_attention;
create index inbox_commit_by_source on ledger.inbox (binding_id, source, position) where kind = 'commit';
create index run_by_time on ledger.run (committed_at, binding_id, committed_position);
create index run_of_sync on ledger.run (binding_id, source, committed_at, committed_position);
create index run_completed on ledger.run (binding_id, source, committed_position)
    where state in ('applied', 'proposed') or details -> 'approval' <> 'null';
create index run_needing_attention on ledger.run (binding_id, source, state, committed_position)
    where state in ('waiting', 'rejected', 'failed', 'interrupted');
create index run_in_log_order on ledger.run (binding_id, source, committed_position);

create table ledger.outage (
    url text collate "C" not null check (octet_length(url) <= 2048),
    branch text collate "C" not null check (octet_length(branch) <= 2048),
    started_at timestamptz not null default clock_timestamp(),
    error text not null,
    primary key (url, branch)
);

create function ledger.record_outage(p_url text, p_branch text, p_error text) returns void
language sql strict security definer set search_path = pg_catalog, pg_temp as $$
    insert into ledger.outage (url, branch, error) values (p_url, p_branch, left(p_error, 2000))
    on conflict (url, branch) do update set error = excluded.error
$$;

create function ledger.end_outage(p_url text, p_branch text) returns void
language sql strict security definer set search_path = pg_catalog, pg_temp as $$
    delete from ledger.outage where (url, branch) = (p_url, p_branch)
$$;

create function ledger.read_head_position(p_url text, p_branch text) returns bigint
language sql stable as $$
    select coalesce((select head_position from ledger.binding where (url, branch) = (p_url, p_branch)), 0)
$$;

create or replace view ledger.known_sync as
with recursive commits as not materialized (
    select binding_id, source, position, 'apply-ledger-' || run_id collate "default" as own_branch
    from ledger.inbox where kind = 'commit'
), latest as (  -- Each step reads one entry of an index: the last commit of the next source.
    select b.id, b.url, b.branch, first.* from ledger.binding b cross join lateral (
        select source, position from commits where binding_id = b.id and own_branch <> b.branch
        order by source desc, position desc limit 1
    ) first
    where not b.is_dormant
    union all
    select b.id, b.url, b.branch, next.* from latest b cross join lateral (
        select source, position from commits where binding_id = b.id and own_branch <> b.branch and source < b.source
        order by source desc, position desc limit 1
    ) next
), committed as (
    select source, url, branch, position as committed_position from latest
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
where (s.name is not null or url <> '' and (p.forgotten is not true or c.committed_position > p.checked_position))
  and (s.name is not null or not exists (select from ledger.finished_branch f where f.binding_id = b.id offset 0));

drop function ledger.list_runs_of_sync;
create function ledger.list_runs_of_sync(p_binding_id bigint, p_source text, p_recent jsonb)
returns table (
    run_id text, state text, running boolean, committed_at timestamptz, ended_at timestamptz, error text, message text,
    details jsonb, is_partial boolean, is_completed boolean, is_failure boolean, was_stopped boolean, phrase text,
    first_failed_at timestamptz, committed_position bigint, ended_position bigint)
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

-- The function gains results. Dropping the view ledger.sync with it would break whatever users have built on that view.
alter function ledger.assess_sync rename to former_assess_sync;

create function ledger.assess_sync(
    p_source text, p_url text, p_branch text, p_recent jsonb,
    out last_success timestamptz, out failing_since timestamptz, out error_code text, out error text,
    out success_position bigint, out unreachable_since timestamptz)
language plpgsql stable security definer set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    v_binding_id bigint := (select id from ledger.binding where (url, branch) = (p_url, p_branch));
    v_pass ledger.last_pass;
    v_idle_position bigint;
    v_completed_position bigint;
    v_recovered_position bigint;
    v_outage ledger.outage;
    v_is_paused boolean;
    v_run record;
    v_next_action text;
begin
    select * into v_pass from ledger.last_pass where (source, url, branch) = (p_source, p_url, p_branch);
    v_idle_position := coalesce(v_pass.idle_position, 0);
    v_completed_position := coalesce((
        select committed_position from ledger.list_runs_of_sync(v_binding_id, p_source, p_recent)
        where is_completed and not is_partial
        order by committed_position desc limit 1), 0);
    select committed_at, committed_position into last_success, success_position
    from ledger.list_runs_of_sync(v_binding_id, p_source, p_recent)
    where is_completed and not is_partial
      and committed_position <= coalesce(v_pass.failed_position, v_completed_position)
    order by committed_position desc limit 1;
    if v_pass.succeeded_position >= coalesce(success_position, 0) then
        last_success := v_pass.succeeded_at;
        success_position := v_pass.succeeded_position;
    end if;

    -- The error of a pass stands while later passes try again. A pass that leaves out a denied write records an error
    -- too, which the run with its other writes must not end.
    v_recovered_position := case when v_pass.error = '' then v_completed_position else coalesce(success_position, 0) end;
    if v_pass.error_since is not null and v_pass.last_error_position >= v_recovered_position then
        failing_since := v_pass.error_since;
        error_code := v_pass.last_error_code;
        error := v_pass.last_error;
    end if;

    -- An outage fails every sync of the destination, whoever has met it. A more specific error takes its place.
    select * into v_outage from ledger.outage where (url, branch) = (p_url, p_branch);
    if found then
        unreachable_since := v_outage.started_at;
        failing_since := least(failing_since, unreachable_since);
        error_code := coalesce(error_code, 'DestinationUnavailableError');
        error := coalesce(error, v_outage.error);
    end if;

    -- The latest run that has a result decides, and so does the one with the held changes, which can be older.
    select * into v_run
    from ((select * from ledger.list_runs_of_sync(v_binding_id, p_source, p_recent)
           where state not in ('open', 'superseded') and not is_partial and committed_position >= v_completed_position
             -- Leave out the stale plans of a pass that has not ended. Every pass records that it has committed a
             -- plan. The scheduler's plans are recognised at once, even if the writer refuses them before that record.
             and (state = 'refused' and details -> 'approval' = 'null'
                  and details #>> '{ending,body,findings,0,code}' in ('StalePlanError', 'OwnershipConflictError')
                  and committed_position > coalesce(v_pass.ended_position, 0)
                  and (committed_position <= v_pass.checked_position
                       or details -> 'commit' @> '{"actor": "scheduler", "proof": "database_login"}')) is not true
           order by committed_position desc limit 1)
          union all
          select * from ledger.list_runs_of_sync(v_binding_id, p_source, p_recent)
          where run_id = v_pass.summary ->> 'held_run' collate "C") r
    where is_failure and ended_position > v_idle_position
    order by committed_position desc limit 1;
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
                   where state = 'open' and committed_position > v_run.committed_position) then
        return;
    end if;

    -- A run that failed before an idle pass, and again after it, counts from that pass.
    failing_since := least(failing_since, greatest(v_run.first_failed_at, v_pass.idle_at), v_run.ended_at, (
        select first_failed_at from ledger.list_runs_of_sync(v_binding_id, p_source, p_recent)
        where is_failure and not was_stopped and not is_partial
          and committed_position > greatest(v_completed_position, v_idle_position)
        order by committed_position limit 1));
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

create or replace view ledger.sync as
select k.binding_id, k.name, k.source, k.url, k.branch, k.paused, k.last_check,
       health.last_success, health.failing_since, health.error_code, health.error,
       case when json_typeof(p.problems) = 'array' then json_array_length(p.problems) else 0 end - (
           select count(*)::integer from ledger.recount_conflicts(k.source, k.url, k.branch) where remaining = 0
       ) as problems,
       unpruned.unpruned_objects, unpruned.unpruned_examples
from ledger.known_sync k
left join ledger.last_pass p using (source, url, branch)
cross join ledger.assess_sync(k.source, k.url, k.branch, '[]') health
cross join ledger.list_unpruned(k.source, k.url, k.branch) unpruned;

drop function ledger.former_assess_sync;

create or replace function ledger.recount_conflicts(p_source text, p_url text, p_branch text)
returns table (problem_key text, kind text, field text, owner text, remaining bigint)
language plpgsql stable security definer set search_path = pg_catalog, pg_temp set jit = off as $$
#variable_conflict use_column
declare
    v_binding_id bigint := (select id from ledger.binding where (url, branch) = (p_url, p_branch));
    v_pass ledger.last_pass;
    v_position bigint;
    v_policy record;
    v_precedence jsonb;
begin
    select * into v_pass from ledger.last_pass where (source, url, branch) = (p_source, p_url, p_branch);
    if not exists (select from json_array_elements(v_pass.problems) p where p ->> 'code' = 'OwnershipConflictError') then
        return;
    end if;
    v_position := coalesce(v_pass.ended_position, v_pass.checked_position);  -- Old releases did not record the end.
    select position, body into v_policy from ledger.event
    where binding_id = v_binding_id and kind = 'policy.changed' order by position desc limit 1;
    if v_policy.position > v_position then
        v_precedence := v_policy.body::jsonb -> 'precedence';
    elsif not exists (
        select from ledger.ownership where binding_id = v_binding_id and has_conflict and to_position > v_position) then
        return;
    end if;

    return query
    with versions as (
        -- As in Precedence.rank, a list decides between two sources if it names either of them.
        select v.*, v.is_present and not coalesce(
                   v_precedence -> 'sources' ?| array[p_source, v.owner]
                   or v_precedence -> 'kinds' -> v.kind ?| array[p_source, v.owner]
                   or v_precedence -> 'fields' -> (v.kind || '.' || v.field) ?| array[p_source, v.owner],
                   false) as is_open
        from ledger.list_conflict_versions(v_binding_id, p_source, v_position) v
    ), conflicts as (
        select kind, field, array_agg(distinct owner) as owners, min(owner) filter (where is_open) as present_owner,
               count(distinct (owner, disputed_values)) > 1 as has_changed
        from versions group by node_id, kind, field
    ), by_key as (
        -- This is the key from build_conflict_key. A conflict that a new owner has inherited has not ended.
        select format('PlanningError:%s:%s owned by %s', kind, field, former.owner) as problem_key, kind, field,
               coalesce(min(present_owner), former.owner) as owner,
               count(present_owner) as still_open, count(*) - count(present_owner) as ended
        from conflicts cross join unnest(owners) former (owner)
        group by kind, field, former.owner
        having bool_or(has_changed or present_owner is null)
    )
    select k.problem_key, k.kind, k.field, k.owner, greatest((p ->> 'count')::bigint - k.ended, k.still_open)
    from by_key k join json_array_elements(v_pass.problems) p on p ->> 'key' = k.problem_key;
exception when data_exception then  -- One damaged pass must not break the list of syncs.
    return;
end
$$;

create or replace function ledger.list_unpruned(
    p_source text, p_url text, p_branch text, out unpruned_objects integer, out unpruned_examples text[])
language plpgsql stable security definer set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    v_binding_id bigint := (select id from ledger.binding where (url, branch) = (p_url, p_branch));
    v_summary jsonb := (
        select summary from ledger.last_pass where (source, url, branch) = (p_source, p_url, p_branch) and not forgotten);
    v_counted integer;
    v_position bigint;
    v_ended_ids text[];
begin
    unpruned_objects := 0;
    unpruned_examples := '{}';
    v_counted := v_summary ->> 'unpruned_objects';
    if coalesce(v_counted, 0) <= 0 then
        return;
    end if;
    select ended_position into v_position from ledger.last_pass where (source, url, branch) = (p_source, p_url, p_branch);
    v_ended_ids := array(
        select o.node_id from ledger.ownership o
        where o.binding_id = v_binding_id and o.to_position > v_position and o.from_position <= v_position
          and o.orphan_of = p_source collate "default"
          and not exists (
              select from ledger.ownership present
              where (present.binding_id, present.node_id, present.orphan_of) = (o.binding_id, o.node_id, o.orphan_of)
                and present.to_position is null));
    unpruned_examples := array(
        select example ->> 'name' from jsonb_array_elements(v_summary -> 'unpruned_examples') example
        where example ->> 'name' is not null and example ->> 'node_id' <> all(v_ended_ids));
    unpruned_objects := greatest(v_counted - cardinality(v_ended_ids), cardinality(unpruned_examples));
exception when data_exception then  -- One damaged pass must not break the list of syncs.
    return;
end
$$;

create or replace function ledger.record_pass(
    p_source text, p_url text, p_branch text, p_idle boolean, p_error text, p_problems text, p_warnings text[],
    p_summary text default '', p_error_code text default '')
returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
declare
    -- Any committer can call this, so the stored array is made flat, short and free of nulls.
    v_warnings text[] := array(select left(item, 2000) from unnest(p_warnings) item where item is not null limit 20);
    v_summary jsonb := nullif(p_summary, '')::jsonb;
    v_has_failed_write boolean := v_summary ->> 'has_failed_write';
    v_is_success boolean := p_idle and v_has_failed_write is not true;
    v_has_ended boolean := p_problems <> '';
    v_head bigint := ledger.read_head_position(p_url, p_branch);
begin
    if v_has_ended then  -- The pass has read the destination.
        perform ledger.end_outage(p_url, p_branch);
    end if;
    insert into ledger.last_pass (source, url, branch, checked_position) values (p_source, p_url, p_branch, v_head)
    on conflict (source, url, branch) do nothing;
    -- A call that only marks the summary as outdated repeats the stored error without a code, and is no new failure.
    if p_error_code <> '' then
        update ledger.last_pass
        set last_error = left(p_error, 2000), last_error_code = left(p_error_code, 100),
            last_error_at = clock_timestamp(), last_error_position = v_head,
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
        succeeded_at = case when v_is_success then clock_timestamp() else succeeded_at end,
        checked_position = v_head,
        idle_position = case when p_idle then v_head else idle_position end,
        succeeded_position = case when v_is_success then v_head else succeeded_position end,
        ended_position = case when v_has_ended then v_head else ended_position end,
        -- checked_position is still that of the previous call, which precedes the first run that skips the write.
        failed_position = case when v_has_failed_write then coalesce(failed_position, checked_position)
                               when v_has_failed_write is null then failed_position end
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
    insert into ledger.last_pass (source, url, branch, forgotten, checked_position)
    select source, url, branch, true, ledger.read_head_position(url, branch) from hidden
    on conflict (source, url, branch) do update
    set checked_at = clock_timestamp(), checked_position = excluded.checked_position, error = '', error_since = null,
        failed_position = null, problems = '[]', forgotten = true;
    delete from ledger.schedule where name = p_name;
end
$$;
