-- name: store_plan
-- action: store the plan
select ledger.store_plan(:checksum, :body, :lines, :object_keys, :coverage, convert_from(:claims, 'UTF8'));

-- name: plan
-- The checksummed part of a plan's manifest.
select body from ledger.plan where checksum = $1;

-- name: plan_claims
-- The claims file of a plan.
select claims from ledger.plan where checksum = $1;

-- name: plan_lines
-- One page of a plan's operations from ordinal $2 on.
select ordinal, line from ledger.plan_operation where plan_checksum = $1 and ordinal >= $2 order by ordinal limit $3;

-- name: coverage_lines
-- One page of a plan's changed coverage lines from ordinal $2 on.
select ordinal, line from ledger.plan_coverage where plan_checksum = $1 and ordinal >= $2 order by ordinal limit $3;

-- name: coverage_of_operation
-- The coverage line of operation $2.
select line from ledger.plan_coverage where plan_checksum = $1 and operation_id = $2;

-- name: coverage_of_update
-- The coverage line for the update of node $2. This scans the plan's lines, and only steps need it.
select line from ledger.plan_coverage
where plan_checksum = $1 and starts_with(line, '{"action":"update","') and line::json ->> 'destination_id' = $2
order by ordinal limit 1;

-- name: repair_lines
-- The main operations of plan $1 that undo a manual edit and have one of the targets $2, with their coverage lines.
-- The condition on the line is that of the index plan_coverage_with_edits.
select p.line as operation, c.line as coverage
from ledger.plan_coverage c join ledger.plan_operation p using (plan_checksum, operation_id)
where c.plan_checksum = $1 and strpos(c.line, '"undone_edits":["') > 0
  and coalesce(c.line::json ->> 'destination_id', c.operation_id) = any($2::text[])
order by c.ordinal;

-- name: store_artifact
-- action: store the manifest
select ledger.store_artifact(:binding_id, :run_id, :plan_checksum, :source, :manifest, :artifact_digest, :is_partial);

-- name: artifact
-- The manifest of a run, as it was verified.
select run_id, plan_checksum, source, manifest, artifact_digest
from ledger.artifact where binding_id = $1 and run_id = $2;

-- name: store_detail
-- action: store the event details
-- Store the texts of an event, or a list that is too long for its body.
select ledger.store_detail($1);

-- name: details
-- The details with the digests $1.
select sha256, data from ledger.detail where sha256 = any($1::bytea[]);

-- name: plan_excerpt
-- The objects of plan $1 by kind and category, and the ordinals of the operations on its first $2 changed objects:
-- deletes with the largest cascades, then updates, then creates. A step belongs to the operation with its target.
with operation as materialized (
    select p.ordinal, r.kind, r.step, r.cascade,
           coalesce(r.destination_id, r.created_by, p.operation_id) as target,
           case when r.action = 'delete' and r.cascade is null then 'kept' else r.action end as category
    from ledger.plan_operation p,
         json_to_record(p.line::json) as r (
             action text, kind text, step bigint, cascade json, destination_id text, created_by text)
    where p.plan_checksum = $1
),
objects as (
    select kind, category from operation where step is null and cascade is null
    union all
    select removed ->> 'kind', 'delete' from operation, json_array_elements(cascade) as removed
),
writes as not materialized (select * from operation where step is null and category <> 'kept'),
first_writes as (
    select target from writes
    order by json_array_length(cascade) desc nulls last, category = 'create', ordinal
    limit $2
)
select (select count(*) from writes) as writes,
       array(select json_build_array(kind, category, count(*)) from objects group by kind, category) as counts,
       array(select ordinal from operation where target in (select target from first_writes)) as ordinals;

-- name: excerpt_lines
-- The operations of plan $1 with the ordinals $2, each with its coverage line if it has one.
select p.ordinal, p.line,
       (select line from ledger.plan_coverage
        where plan_checksum = $1 and operation_id = p.operation_id order by ordinal limit 1) as coverage
from ledger.plan_operation p
where p.plan_checksum = $1 and p.ordinal = any($2::bigint[])
order by p.ordinal;
