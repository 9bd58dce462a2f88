-- migrate:up
--
-- The claims of stored plans. They are only ever read in full, so a row holds many lines, which PostgreSQL compresses.
-- Their digest is in the plan's body, where verification checks it.

set local role ledger_owner;

create table ledger.plan_claims (
    plan_checksum bytea not null,
    ordinal bigint not null check (ordinal >= 0),
    lines text collate "C" not null check (pg_catalog.right(lines, 1) = E'\n'),
    primary key (plan_checksum, ordinal)
);
comment on table ledger.plan_claims is 'Consecutive lines of plan/claims.jsonl. The ordinal is that of the first line.';

select ledger.make_append_only('ledger.plan_claims');

create function ledger.add_plan_claims_v1(p_checksum bytea, p_first_ordinal bigint, p_lines text) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
begin
    perform ledger.require_open_plan(p_checksum);
    insert into ledger.plan_claims (plan_checksum, ordinal, lines) values (p_checksum, p_first_ordinal, p_lines);
end
$$;

grant execute on function ledger.add_plan_claims_v1 to ledger_writer;
