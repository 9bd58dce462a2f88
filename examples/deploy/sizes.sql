-- Total size of each ledger table, including indexes, largest first. Needs only ledger_reader.
select c.relname as "table",
       pg_size_pretty(pg_total_relation_size(c.oid)) as size,
       pg_total_relation_size(c.oid) as bytes,
       greatest(c.reltuples, 0)::bigint as estimated_rows
from pg_class c
where c.relnamespace = 'ledger'::regnamespace and c.relkind in ('r', 'p')
order by pg_total_relation_size(c.oid) desc;
