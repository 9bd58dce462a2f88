-- The hashes of unmapped values outlast the rest of their claim (ADR 0081), and a claim tells which peer a name given
-- by hand means (ADR 0092). Both follow from the log, so the projections are computed again.
truncate ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write, ledger.ownership,
    ledger.projection_cursor;

create or replace view ledger.claim as
select o.binding_id, o.node_id, o.kind, c.key as source,
       (c.value -> 'identity')::jsonb as identity,
       coalesce(c.value -> 'rows', '{}')::jsonb as rows,
       coalesce(c.value -> 'values', '{}')::jsonb as "values",
       coalesce(c.value -> 'links', '{}')::jsonb as links,
       coalesce(c.value -> 'peers', '{}')::jsonb as peers,
       array(select f.key from json_each_text(o.owners) f where f.value = c.key order by f.key) as owned_fields,
       o.from_position
from ledger.ownership o
cross join json_each(o.claims) c
where o.to_position is null
  and c.value::jsonb - 'unmapped' - 'update_only' <> '{}';  -- The hashes that a removed entry leaves declare nothing.
