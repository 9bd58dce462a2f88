-- The last failure of a sync can be found after it has recovered.

alter table ledger.last_pass add column last_error text, add column last_error_at timestamptz;
update ledger.last_pass set last_error = error, last_error_at = checked_at where error <> '';

create index run_with_failure on ledger.run (binding_id, source, position)
    where status = 'refused'
       or details @? '$.timeline[*].kind ? (@ == "run.failed" || @ == "run.interrupted" || @ == "delivery.failed")';

create or replace function ledger.record_pass(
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
        last_error = case when p_error <> '' then left(p_error, 2000) else last_error end,
        -- A pass that only marks the summary as outdated repeats the stored error, but has not failed itself.
        last_error_at = case when p_error = '' or (p_error = error and v_summary ->> 'is_outdated' = 'true')
                             then last_error_at else clock_timestamp() end,
        idle_at = case when p_idle then clock_timestamp() else idle_at end,
        succeeded_at = case when p_idle and v_has_failed_write is not true then clock_timestamp() else succeeded_at end,
        -- checked_at is still the time of the previous call, which precedes the first run that skips the write.
        failed_since = case when v_has_failed_write then coalesce(failed_since, checked_at)
                            when v_has_failed_write is null then failed_since end
    where (source, url, branch) = (p_source, p_url, p_branch);
end
$$;
