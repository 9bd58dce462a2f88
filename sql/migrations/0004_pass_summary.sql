-- The status of a sync describes its data, so a pass also stores what it has left undone (ADR 0049).
alter table ledger.last_pass
    -- The end of the latest pass that had nothing more to do. It was no success if it skipped a failed write.
    add column idle_at timestamptz,
    -- Set while passes leave a write failed. The runs that are committed after this time are no success of the sync.
    add column failed_since timestamptz,
    -- See PassSummary in ledger/store/syncs.py.
    add column summary jsonb not null default '{}' check (octet_length(summary::text) <= 4000000);

update ledger.last_pass set idle_at = succeeded_at;

drop function ledger.record_pass;

-- Store the result of a pass. An empty p_problems or p_summary keeps that of the previous one.
create function ledger.record_pass(
    p_source text, p_url text, p_branch text, p_idle boolean, p_error text, p_problems text, p_warnings text[],
    p_summary text default '')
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
    update ledger.last_pass
    set checked_at = clock_timestamp(), error = left(p_error, 2000), forgotten = false, warnings = v_warnings,
        problems = coalesce(nullif(p_problems, '')::json, problems),
        summary = coalesce(v_summary, summary),
        idle_at = case when p_idle then clock_timestamp() else idle_at end,
        succeeded_at = case when p_idle and v_has_failed_write is not true then clock_timestamp() else succeeded_at end,
        -- checked_at is still the time of the previous call, which precedes the first run that skips the write.
        failed_since = case when v_has_failed_write then coalesce(failed_since, checked_at)
                            when v_has_failed_write is null then failed_since end
    where (source, url, branch) = (p_source, p_url, p_branch);
end
$$;

revoke all on function ledger.record_pass from public;
