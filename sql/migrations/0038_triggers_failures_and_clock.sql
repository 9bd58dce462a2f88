-- A trigger carries a reason, and unpausing requests a pass. A table lists the periods in which syncs were failing.
-- A schedule recovers when a clock that was ahead is corrected, and the log notes where the clock went backwards.

alter table ledger.schedule
    add column trigger_reasons text[] not null default '{}',
    add column pass_reasons text[] not null default '{}';

-- The periods in which a sync was failing. docs/reference/sql.md describes this table.
create table ledger.sync_failure (
    -- Null if the destination had no log yet.
    binding_id bigint,
    source text collate "C" not null,
    url text collate "C" not null,
    branch text collate "C" not null,
    started_at timestamptz not null,
    ended_at timestamptz,
    failed_passes integer not null,
    error_code text,
    error text,
    primary key (source, url, branch, started_at)
);
create index sync_failure_ongoing on ledger.sync_failure (source, url, branch) where ended_at is null;

-- Correct the times that were stored while the clock was ahead. p_next_pass is the next scheduled time from now.
create function ledger.correct_schedule_times(p_name text, p_next_pass timestamptz) returns void
language plpgsql as $$
begin
    -- A p_next_pass that has passed meanwhile would repeat a pass.
    update ledger.schedule set next_pass = p_next_pass
    where name = p_name and next_pass > p_next_pass and p_next_pass > clock_timestamp();
    -- No pass is leased for more than 30 seconds (MAX_LEASE_TTL), so one that still runs keeps its lease.
    update ledger.schedule
    set polled_at = clock_timestamp(), lease_expires_at = least(lease_expires_at, ledger.seconds_from_now(30))
    where name = p_name and polled_at > clock_timestamp();
end
$$;

-- Create or update a schedule. An empty p_url means that the worker could not read the sync's configuration.
create or replace function ledger.declare_schedule(
    p_name text, p_source text, p_url text, p_branch text, p_cron text, p_next_pass timestamptz,
    p_approve_deletes boolean, p_prune boolean)
returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_former ledger.schedule;
begin
    -- A sync that was renamed stays paused.
    select * into v_former from ledger.schedule where (source, url, branch) = (p_source, p_url, p_branch)
    order by polled_at desc nulls last limit 1;
    insert into ledger.schedule (
        name, source, url, branch, cron, approve_deletes, prune, next_pass, paused_by, pause_reason)
    values (p_name, p_source, p_url, p_branch, p_cron, p_approve_deletes, p_prune, p_next_pass, v_former.paused_by,
            v_former.pause_reason)
    on conflict (name) do update set approve_deletes = p_approve_deletes, prune = p_prune;
    update ledger.schedule set cron = p_cron, next_pass = p_next_pass where name = p_name and cron <> p_cron;
    perform ledger.correct_schedule_times(p_name, p_next_pass);
    update ledger.schedule set source = p_source, url = p_url, branch = p_branch where name = p_name and p_url <> '';
end
$$;

-- Append the reasons that are new. The list stops growing once it is longer than the reason of a run can show.
create function ledger.merge_reasons(p_reasons text[], p_more text[]) returns text[]
language plpgsql immutable as $$
declare
    v_reason text;
begin
    foreach v_reason in array p_more loop
        exit when length(array_to_string(p_reasons, '')) > 10000;
        if v_reason <> '' and v_reason <> all(p_reasons) then
            p_reasons := p_reasons || v_reason;
        end if;
    end loop;
    return p_reasons;
end
$$;

-- Take the lease of a pass that is due: at its time, after a trigger, or because its holder died.
create or replace function ledger.claim_pass(p_name text, p_holder text, p_ttl double precision, p_next_pass timestamptz)
returns boolean
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform ledger.correct_schedule_times(p_name, p_next_pass);
    update ledger.schedule set polled_at = clock_timestamp()
    where name = p_name and (polled_at is null or polled_at <= clock_timestamp() - interval '20 seconds');
    update ledger.schedule s
    set holder = p_holder, lease_expires_at = ledger.seconds_from_now(p_ttl), triggered = false, next_pass = p_next_pass,
        pass_reasons = ledger.merge_reasons(s.pass_reasons, s.trigger_reasons), trigger_reasons = '{}'
    where s.name = p_name and s.paused_by is null and p_next_pass > clock_timestamp()
      and case when s.holder is null then s.triggered or s.next_pass <= clock_timestamp()
               else s.lease_expires_at < clock_timestamp() end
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

-- Forget the reasons of a pass that has ended well, so that the next pass does not inherit them.
create function ledger.clear_pass_reasons(p_name text) returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
begin
    update ledger.schedule set pass_reasons = '{}' where name = p_name;
end
$$;

-- End the periods of failure of the syncs that are no longer listed, because no pass will end them.
create function ledger.end_unlisted_failures() returns void
language plpgsql as $$
begin
    update ledger.sync_failure f set ended_at = greatest(f.started_at, clock_timestamp())
    where f.ended_at is null and not exists (
        select from ledger.known_sync k where (k.source, k.url, k.branch) = (f.source, f.url, f.branch));
end
$$;

-- Bring the periods of failure up to date when a pass has ended. A period is identified by the failing_since of
-- assess_sync, so the table agrees with the view ledger.sync. p_recent is as for that function.
create function ledger.track_failure(p_source text, p_url text, p_branch text, p_recent jsonb) returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    v_health record;
    v_recovered_at timestamptz;
begin
    -- Two passes of a source that end together take turns.
    perform from ledger.last_pass where (source, url, branch) = (p_source, p_url, p_branch) for update;
    select * into v_health from ledger.assess_sync(p_source, p_url, p_branch, p_recent);

    -- A run that was applied by hand can have ended a period long before this pass.
    v_recovered_at := least(v_health.failing_since, clock_timestamp());
    update ledger.sync_failure
    set ended_at = case when v_health.last_success between started_at and v_recovered_at then v_health.last_success
                        else greatest(started_at, v_recovered_at) end
    where (source, url, branch) = (p_source, p_url, p_branch) and ended_at is null
      and started_at is distinct from v_health.failing_since;
    perform ledger.end_unlisted_failures();
    if v_health.failing_since is null then
        return;
    end if;

    insert into ledger.sync_failure as f (
        binding_id, source, url, branch, started_at, failed_passes, error_code, error)
    values ((select id from ledger.binding where (url, branch) = (p_url, p_branch)),
            p_source, p_url, p_branch, v_health.failing_since, 1, v_health.error_code, left(v_health.error, 2000))
    on conflict (source, url, branch, started_at) do update
    set binding_id = excluded.binding_id, ended_at = null, failed_passes = f.failed_passes + 1,
        error_code = excluded.error_code, error = excluded.error;
    delete from ledger.sync_failure
    where (source, url, branch) = (p_source, p_url, p_branch) and started_at <= (
        select started_at from ledger.sync_failure where (source, url, branch) = (p_source, p_url, p_branch)
        order by started_at desc offset 1000 limit 1);
end
$$;

create or replace function ledger.control_schedule(p_name text, p_action text, p_principal text, p_reason text) returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_was_paused boolean;
begin
    case p_action
    when 'trigger', 'retry' then
        update ledger.schedule
        set triggered = true, trigger_reasons = ledger.merge_reasons(trigger_reasons, array[p_reason]),
            retry_requested_at = case p_action when 'retry' then clock_timestamp() else retry_requested_at end
        where name = p_name;
    when 'pause' then
        perform ledger.set_pause(p_name, true, p_principal, p_reason);
    when 'unpause' then
        v_was_paused := exists (select from ledger.schedule where name = p_name and paused_by is not null);
        perform ledger.set_pause(p_name, false, p_principal, p_reason);
        update ledger.schedule set triggered = triggered or v_was_paused, retry_requested_at = clock_timestamp()
        where name = p_name;
    when 'forget' then
        perform ledger.forget_sync(p_name);
        perform ledger.end_unlisted_failures();
    else
        raise exception 'a schedule has no action %', p_action using errcode = 'LG021';
    end case;
end
$$;

-- The events that have an earlier time than the event before them. Between two such steps, times are in order, so a
-- period can be found by a binary search.
create table ledger.clock_step (
    binding_id bigint not null,
    position bigint not null,
    primary key (binding_id, position)
);
select ledger.protect_table('ledger.clock_step');

-- Record the steps among the events that follow a position.
create function ledger.record_clock_steps(p_binding_id bigint, p_after bigint) returns void
language plpgsql as $$
begin
    insert into ledger.clock_step (binding_id, position)
    select p_binding_id, position
    from (select position, recorded_at < lag(recorded_at) over (order by position) as is_step
          from ledger.event where binding_id = p_binding_id and position >= p_after) e
    where is_step;
end
$$;

select ledger.record_clock_steps(id, 0) from ledger.binding;

-- Add events to the chain of a locked binding, and return the new head. Nothing else inserts an event.
create or replace function ledger.insert_events(
    p_binding ledger.binding, p_epoch bigint, p_events ledger.new_event[],
    out last_position bigint, out last_hash bytea)
language plpgsql as $$
declare
    v_new ledger.new_event;
    v_event ledger.event;
begin
    last_position := p_binding.head_position;
    last_hash := p_binding.head_hash;
    foreach v_new in array p_events loop
        perform ledger.check_body_size(v_new.body);
        v_event := row(
            p_binding.id, last_position + 1, v_new.event_id, v_new.kind, v_new.schema_version, v_new.run_id,
            v_new.operation_id, v_new.ordinal, v_new.attempt, p_epoch, clock_timestamp(), v_new.body, last_hash, null);
        v_event.hash := ledger.hash_event(p_binding.url, p_binding.branch, v_event);
        insert into ledger.event select v_event.*;
        last_position := v_event.position;
        last_hash := v_event.hash;
    end loop;
    perform ledger.record_clock_steps(p_binding.id, p_binding.head_position);
    update ledger.binding set head_position = last_position, head_hash = last_hash where id = p_binding.id;
end
$$;
