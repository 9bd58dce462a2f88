-- migrate:up
--
-- Schedules and the results of passes. Both tables are updated in place and are not part of the log.

set local role ledger_owner;

create table ledger.schedule (
    name text collate "C" primary key,
    source text collate "C" not null,
    url text collate "C" not null,  -- Empty until the sync's configuration could be read.
    branch text collate "C" not null,
    cron text not null,
    next_pass timestamptz not null,
    triggered boolean not null default false,
    retry_requested_at timestamptz,
    paused_by text,
    pause_reason text,
    holder text,
    lease_expires_at timestamptz,
    polled_at timestamptz
) with (fillfactor = 10);
comment on table ledger.schedule is 'The [[sync]] entries of all workers, each with the lease of its current pass.';

create table ledger.last_pass (
    source text collate "C" check (source ~ '^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$'),
    url text collate "C",
    branch text collate "C",
    checked_at timestamptz not null,
    succeeded_at timestamptz,
    error text not null check (pg_catalog.length(error) <= 2000),
    conflicts integer not null check (conflicts >= 0),
    skipped integer not null check (skipped >= 0),
    primary key (source, url, branch)
) with (fillfactor = 10);
comment on table ledger.last_pass is 'The latest pass of each source. The result of a committed plan is in the log.';

create function ledger.check_no_nulls(p_nulls integer) returns void
language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    if p_nulls <> 0 then
        raise exception using errcode = 'LG021', message = 'an argument is null', detail = '{}';
    end if;
end
$$;

create function ledger.declare_schedule_v1(
    p_name text, p_source text, p_url text, p_branch text, p_cron text, p_next_pass timestamptz) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
begin
    perform ledger.check_no_nulls(num_nulls(p_name, p_source, p_url, p_branch, p_cron, p_next_pass));
    perform pg_advisory_xact_lock(hashtextextended('schedule ' || p_name, 0));
    insert into ledger.schedule (name, source, url, branch, cron, next_pass)
    select p_name, p_source, p_url, p_branch, p_cron, p_next_pass
    where not exists (select from ledger.schedule where name = p_name);
    update ledger.schedule set cron = p_cron, next_pass = p_next_pass where name = p_name and cron <> p_cron;
    update ledger.schedule set source = p_source, url = p_url, branch = p_branch where name = p_name and p_url <> '';
end
$$;

-- A pass is due at its time, after a trigger, or if its holder died. It waits for the source's queued runs.
create function ledger.claim_pass_v1(p_name text, p_holder text, p_ttl double precision, p_next_pass timestamptz)
returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
begin
    perform ledger.check_no_nulls(num_nulls(p_name, p_holder, p_ttl, p_next_pass));
    update ledger.schedule set polled_at = clock_timestamp()
    where name = p_name and (polled_at > clock_timestamp() - interval '20 seconds') is not true;
    update ledger.schedule s
    set holder = p_holder, lease_expires_at = clock_timestamp() + make_interval(secs => p_ttl),
        triggered = false, next_pass = p_next_pass
    where s.name = p_name and s.paused_by is null and p_next_pass > clock_timestamp()
      and case when s.holder is null then s.triggered or s.next_pass <= clock_timestamp()
               else s.lease_expires_at < clock_timestamp() end
      and not exists (
          select from ledger.binding b
          join ledger.inbox o on o.binding_id = b.id and o.state = 'open' and o.kind <> 'stop'
          join ledger.inbox c on c.binding_id = b.id and c.run_id = o.run_id and c.kind = 'commit'
          where (b.url, b.branch, c.source) = (s.url, s.branch, s.source));
    return found;
end
$$;

-- Without p_keep, the pass has ended. A lease that is kept for 0 seconds hands the pass to the next worker.
create function ledger.renew_pass_v1(p_name text, p_holder text, p_ttl double precision, p_keep boolean)
returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
begin
    perform ledger.check_no_nulls(num_nulls(p_name, p_holder, p_ttl, p_keep));
    update ledger.schedule
    set holder = case when p_keep then p_holder end, polled_at = clock_timestamp(),
        lease_expires_at = clock_timestamp() + make_interval(secs => p_ttl)
    where name = p_name and holder = p_holder;
    return found;
end
$$;

create function ledger.control_schedule_v1(p_name text, p_action text, p_by text, p_reason text) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
begin
    perform ledger.check_no_nulls(num_nulls(p_name, p_action, p_by, p_reason));
    case p_action
    when 'trigger' then
        update ledger.schedule set triggered = true where name = p_name;
    when 'retry' then
        update ledger.schedule set triggered = true, retry_requested_at = clock_timestamp() where name = p_name;
    when 'pause' then
        update ledger.schedule set paused_by = p_by, pause_reason = p_reason where name = p_name;
    when 'unpause' then
        update ledger.schedule set paused_by = null, pause_reason = null, retry_requested_at = clock_timestamp()
        where name = p_name;
    when 'forget' then
        delete from ledger.last_pass p using ledger.schedule s
        where s.name = p_name and (p.source, p.url, p.branch) = (s.source, s.url, s.branch);
        delete from ledger.schedule where name = p_name;
        delete from ledger.last_pass where source = p_name and not found;
    else
        raise exception using errcode = 'LG021', message = 'no such action', detail = '{}';
    end case;
end
$$;

-- Pause the schedules of the source of a run, which must be queued or in progress.
create function ledger.pause_source_v1(p_binding_id bigint, p_run_id text, p_by text, p_reason text) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
begin
    perform ledger.check_no_nulls(num_nulls(p_binding_id, p_run_id, p_by, p_reason));
    update ledger.schedule s set paused_by = p_by, pause_reason = p_reason
    from ledger.binding b join ledger.inbox c on c.binding_id = b.id and c.run_id = p_run_id and c.kind = 'commit'
    where b.id = p_binding_id and (b.url, b.branch, c.source) = (s.url, s.branch, s.source)
      and ledger.run_is_open(p_binding_id, p_run_id);
end
$$;

create function ledger.record_pass_v1(
    p_source text, p_url text, p_branch text, p_succeeded boolean, p_error text, p_conflicts integer,
    p_skipped integer) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
begin
    perform ledger.check_no_nulls(num_nulls(p_source, p_url, p_branch, p_succeeded, p_error, p_conflicts, p_skipped));
    perform pg_advisory_xact_lock(hashtextextended('last_pass ' || p_source, 0));
    update ledger.last_pass
    set checked_at = clock_timestamp(), error = left(p_error, 2000), conflicts = p_conflicts, skipped = p_skipped,
        succeeded_at = case when p_succeeded then clock_timestamp() else succeeded_at end
    where (source, url, branch) = (p_source, p_url, p_branch);
    if not found then
        insert into ledger.last_pass
        values (p_source, p_url, p_branch, clock_timestamp(), case when p_succeeded then clock_timestamp() end,
                left(p_error, 2000), p_conflicts, p_skipped);
    end if;
end
$$;

grant execute on function ledger.declare_schedule_v1, ledger.claim_pass_v1, ledger.renew_pass_v1,
    ledger.control_schedule_v1, ledger.pause_source_v1, ledger.record_pass_v1 to ledger_writer;
-- For `sync` and `stop`.
grant execute on function ledger.pause_source_v1, ledger.record_pass_v1 to ledger_committer;

alter table ledger.api_token drop constraint api_token_role_check,
    add constraint api_token_role_check check (role in ('reader', 'auditor', 'operator', 'approver', 'trigger'));
