-- migrate:up
--
-- A forgotten source stays hidden although it has commits, a failed pass keeps the counts of the previous one, and a
-- renamed sync stays paused.

set local role ledger_owner;

alter table ledger.last_pass add column forgotten boolean not null default false;

create or replace function ledger.declare_schedule_v1(
    p_name text, p_source text, p_url text, p_branch text, p_cron text, p_next_pass timestamptz) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
begin
    perform ledger.check_no_nulls(num_nulls(p_name, p_source, p_url, p_branch, p_cron, p_next_pass));
    perform pg_advisory_xact_lock(hashtextextended('schedule ' || p_name, 0));
    insert into ledger.schedule (name, source, url, branch, cron, next_pass, paused_by, pause_reason)
    select p_name, p_source, p_url, p_branch, p_cron, p_next_pass, former.paused_by, former.pause_reason
    from (select) one left join (
        select paused_by, pause_reason from ledger.schedule where (source, url, branch) = (p_source, p_url, p_branch)
        order by polled_at desc nulls last limit 1) former on true
    where not exists (select from ledger.schedule where name = p_name);
    update ledger.schedule set cron = p_cron, next_pass = p_next_pass where name = p_name and cron <> p_cron;
    update ledger.schedule set source = p_source, url = p_url, branch = p_branch where name = p_name and p_url <> '';
end
$$;

create or replace function ledger.control_schedule_v1(p_name text, p_action text, p_by text, p_reason text)
returns void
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
        merge into ledger.last_pass p
        using (
            select source, url, branch from ledger.schedule where name = p_name
            union select * from (
                select source, url, branch from ledger.last_pass
                union select i.source, b.url, b.branch
                from ledger.inbox i join ledger.binding b on b.id = i.binding_id where i.kind = 'commit') known
            where source = p_name and not exists (select from ledger.schedule where name = p_name)
            -- The source of a renamed sync keeps its status.
            except select source, url, branch from ledger.schedule where name <> p_name
        ) t on (p.source, p.url, p.branch) = (t.source, t.url, t.branch)
        when matched then
            update set checked_at = clock_timestamp(), error = '', conflicts = 0, skipped = 0, forgotten = true
        when not matched then
            insert values (t.source, t.url, t.branch, clock_timestamp(), null, '', 0, 0, true);
        delete from ledger.schedule where name = p_name;
    else
        raise exception using errcode = 'LG021', message = 'no such action', detail = '{}';
    end case;
end
$$;

create or replace function ledger.record_pass_v1(
    p_source text, p_url text, p_branch text, p_succeeded boolean, p_error text, p_conflicts integer,
    p_skipped integer) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
begin
    perform ledger.check_no_nulls(num_nulls(p_source, p_url, p_branch, p_succeeded, p_error, p_conflicts, p_skipped));
    perform pg_advisory_xact_lock(hashtextextended('last_pass ' || p_source, 0));
    update ledger.last_pass
    set checked_at = clock_timestamp(), error = left(p_error, 2000), forgotten = false,
        conflicts = case when p_error = '' then p_conflicts else conflicts end,
        skipped = case when p_error = '' then p_skipped else skipped end,
        succeeded_at = case when p_succeeded then clock_timestamp() else succeeded_at end
    where (source, url, branch) = (p_source, p_url, p_branch);
    if not found then
        insert into ledger.last_pass
        values (p_source, p_url, p_branch, clock_timestamp(), case when p_succeeded then clock_timestamp() end,
                left(p_error, 2000), p_conflicts, p_skipped);
    end if;
end
$$;
