-- A scheduled pass that could not reach a server is tried again, and a running pass has a start time.

alter table ledger.schedule
    add column pass_started_at timestamptz,
    add column outage_passes integer not null default 0,
    add column outage_position bigint;

-- Without p_keep, the pass has ended. A lease that is kept for 0 seconds hands the pass to the next worker.
create or replace function ledger.renew_pass(p_name text, p_holder text, p_ttl double precision, p_keep boolean)
returns boolean
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_schedule ledger.schedule;
    v_outage_position bigint;
begin
    update ledger.schedule
    set holder = case when p_keep then p_holder end, polled_at = clock_timestamp(),
        lease_expires_at = ledger.seconds_from_now(p_ttl)
    where name = p_name and holder = p_holder
    returning * into v_schedule;
    if not found or p_keep then
        return found;
    end if;

    -- The schedule keeps the outage, because a later pass by hand replaces the error in last_pass.
    select coalesce(last_error_position, 0) into v_outage_position from ledger.last_pass
    where (source, url, branch) = (v_schedule.source, v_schedule.url, v_schedule.branch)
      and error <> '' and last_error_code in ('DestinationUnavailableError', 'SourceUnavailableError')
      and last_error_at >= v_schedule.pass_started_at;
    update ledger.schedule
    set outage_passes = case when v_outage_position is null then 0 else outage_passes + 1 end,
        outage_position = v_outage_position
    where name = p_name;
    return true;
end
$$;

-- When a scheduled pass that could not reach a server is tried again, or null if it is not. The delay begins at the end
-- of that pass, and doubles with each failed pass, from 30 seconds to 30 minutes.
create function ledger.find_retry_time(p_name text) returns timestamptz
language plpgsql stable security definer set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    v_schedule ledger.schedule;
    v_pass ledger.last_pass;
    v_run record;
    v_doublings integer;
    v_retry_at timestamptz;
begin
    select * into v_schedule from ledger.schedule where name = p_name and holder is null and outage_passes > 0;
    select * into v_pass from ledger.last_pass
    where (source, url, branch) = (v_schedule.source, v_schedule.url, v_schedule.branch) and error <> '';
    if not found then
        return null;
    end if;

    select * into v_run
    from ledger.list_runs_of_sync(
        (select id from ledger.binding where (url, branch) = (v_pass.url, v_pass.branch)), v_pass.source, '[]')
    order by committed_position desc limit 1;
    -- The writer continues an interrupted run, and limits how often. Each new plan would have new attempts at its write.
    if v_run.state = 'interrupted'
       and v_run.ended_position > least(coalesce(v_pass.ended_position, 0), v_schedule.outage_position) then
        return null;
    end if;
    -- A new plan would repeat what a person has stopped since.
    if v_run.was_stopped and v_run.ended_position > v_schedule.outage_position then
        return null;
    end if;

    v_doublings := least(v_schedule.outage_passes - 1, 10);
    v_retry_at := v_schedule.lease_expires_at + least(interval '30 seconds' * 2 ^ v_doublings, interval '30 minutes');
    return case when v_retry_at < v_schedule.next_pass then v_retry_at end;
end
$$;

create or replace function ledger.claim_pass(p_name text, p_holder text, p_ttl double precision, p_next_pass timestamptz)
returns boolean
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform ledger.correct_schedule_times(p_name, p_next_pass);
    update ledger.schedule set polled_at = clock_timestamp()
    where name = p_name and (polled_at is null or polled_at <= clock_timestamp() - interval '20 seconds');
    update ledger.schedule s
    set holder = p_holder, lease_expires_at = ledger.seconds_from_now(p_ttl), triggered = false, next_pass = p_next_pass,
        pass_reasons = ledger.merge_reasons(s.pass_reasons, s.trigger_reasons), trigger_reasons = '{}',
        pass_people = ledger.merge_people(s.pass_people, s.trigger_people), trigger_people = '[]',
        pass_started_at = clock_timestamp()
    where s.name = p_name and s.paused_by is null and p_next_pass > clock_timestamp()
      and case when s.holder is not null then s.lease_expires_at < clock_timestamp()
               when s.triggered or s.next_pass <= clock_timestamp() then true
               -- A retry waits until a worker's probe has reached Infrahub.
               when exists (select from ledger.outage where (url, branch) = (s.url, s.branch)) then false
               else ledger.find_retry_time(s.name) <= clock_timestamp() end
      and not exists (
          select from ledger.standing_freeze
          where binding_id = (select id from ledger.binding where (url, branch) = (s.url, s.branch))
            and stops_all_writes)
      -- A pass waits for the queued runs of its source.
      and not exists (
          select from ledger.binding b
          join ledger.inbox queued on queued.binding_id = b.id and queued.state = 'open' and queued.kind <> 'stop'
          join ledger.inbox c on c.binding_id = b.id and c.run_id = queued.run_id and c.kind = 'commit'
          where (b.url, b.branch, c.source) = (s.url, s.branch, s.source));
    return found;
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

    -- Whoever reads the status of a sync calls these. They write nothing, and read only what that login can read.
    grant execute on function ledger.assess_sync, ledger.recount_conflicts, ledger.list_unpruned, ledger.find_retry_time
        to ledger_committer, ledger_projector, ledger_reader, ledger_sign_in;

    -- With sign_in(), the login that commits plans could make itself an approver.
    revoke execute on function ledger.sign_in from ledger_writer;
    grant usage on schema ledger to ledger_sign_in;
    grant select on all tables in schema ledger to ledger_sign_in;
    grant execute on function ledger.sign_in to ledger_sign_in;
end
$$;
