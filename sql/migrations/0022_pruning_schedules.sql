-- A schedule says whether it prunes (ADR 0080). Each worker declares its schedules again when it starts.
alter table ledger.schedule add column prune boolean not null default false;

drop function ledger.declare_schedule;
create function ledger.declare_schedule(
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
    -- Correct the times that were stored while a clock was ahead. A p_next_pass that has passed meanwhile would repeat
    -- a pass. No pass is leased for more than 30 seconds (MAX_LEASE_TTL), so one that still runs keeps its lease.
    update ledger.schedule set next_pass = p_next_pass
    where name = p_name and next_pass > p_next_pass and p_next_pass > clock_timestamp();
    update ledger.schedule
    set polled_at = clock_timestamp(), lease_expires_at = least(lease_expires_at, ledger.seconds_from_now(30))
    where name = p_name and polled_at > clock_timestamp();
    update ledger.schedule set source = p_source, url = p_url, branch = p_branch where name = p_name and p_url <> '';
end
$$;
