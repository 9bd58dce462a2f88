-- migrate:up
--
-- The warnings of the last pass, which nobody sees in a terminal if a worker runs it. A failed pass has none,
-- because the earlier ones may describe a configuration that has changed since.

set local role ledger_owner;

alter table ledger.last_pass add column warnings text[] not null default '{}';

drop function ledger.record_pass_v1;

create function ledger.record_pass_v1(
    p_source text, p_url text, p_branch text, p_succeeded boolean, p_error text, p_conflicts integer,
    p_skipped integer, p_warnings text[]) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    -- Any committer can call this, so the stored array is made flat, short and free of nulls.
    v_warnings text[] := array(select left(item, 2000) from unnest(p_warnings) item where item is not null limit 20);
begin
    perform ledger.check_no_nulls(
        num_nulls(p_source, p_url, p_branch, p_succeeded, p_error, p_conflicts, p_skipped, p_warnings));
    perform pg_advisory_xact_lock(hashtextextended('last_pass ' || p_source, 0));
    update ledger.last_pass
    set checked_at = clock_timestamp(), error = left(p_error, 2000), forgotten = false, warnings = v_warnings,
        conflicts = case when p_error = '' then p_conflicts else conflicts end,
        skipped = case when p_error = '' then p_skipped else skipped end,
        succeeded_at = case when p_succeeded then clock_timestamp() else succeeded_at end
    where (source, url, branch) = (p_source, p_url, p_branch);
    if not found then
        insert into ledger.last_pass
        values (p_source, p_url, p_branch, clock_timestamp(), case when p_succeeded then clock_timestamp() end,
                left(p_error, 2000), p_conflicts, p_skipped, false, v_warnings);
    end if;
end
$$;

grant execute on function ledger.record_pass_v1 to ledger_writer, ledger_committer;
