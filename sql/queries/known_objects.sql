-- Suggestions for mistyped kinds and objects, from a limited number of lines of the newest plans. Text matching is
-- enough because the lines are canonical JSON.

-- name: known_kinds
-- The kinds in up to $2 plan lines.
select distinct pg_catalog.substring(known.line, '"kind":"([^"]*)","operation_id"') as kind
from (
    select o.line
    from (select plan_checksum from ledger.inbox where binding_id = $1 and kind = 'commit' order by inbox_id desc) i
    cross join lateral (
        select o.line from ledger.plan_operation o where o.plan_checksum = i.plan_checksum order by o.ordinal
    ) o
    limit $2
) known
where known.line like '%"kind":"%'
order by kind;

-- name: search_plan_lines
-- Up to $3 lines that contain every text in $2, scanning at most $4 lines.
select known.line
from (
    select o.line
    from (select plan_checksum from ledger.inbox where binding_id = $1 and kind = 'commit' order by inbox_id desc) i
    cross join lateral (
        select o.line from ledger.plan_operation o where o.plan_checksum = i.plan_checksum order by o.ordinal
    ) o
    limit $4
) known
where (select pg_catalog.bool_and(pg_catalog.strpos(known.line, t) > 0) from unnest($2::text[]) as t)
limit $3;
