-- name: open_plan
-- Start storing a plan. Returns false if it already exists.
select ledger.open_plan($1, $2, $3, $4, $5);

-- name: add_plan_lines
-- Add operation lines to an open plan.
select ledger.add_plan_lines($1, $2, $3, $4);

-- name: add_plan_coverage
-- Add coverage lines to an open plan. A null leaves its ordinal to a pooled line.
select ledger.add_plan_coverage($1, $2, $3);

-- name: pool_coverage
-- Return the pool IDs of coverage lines, adding those that are missing.
select ledger.pool_coverage($1, $2);

-- name: add_plan_coverage_range
-- Add the pooled lines of one tier to an open plan.
select ledger.add_plan_coverage_range($1, $2, $3);

-- name: seal_plan
-- Check the plan's counts and checksum, and close it.
select ledger.seal_plan($1);

-- name: plan
-- A plan's header and the number of its seals.
select checksum, body, operations_count, coverage_count, coverage_digest,
       (select count(*) from ledger.plan_seal s where s.checksum = $1) as seals
from ledger.plan where checksum = $1;

-- name: plan_lines
-- One page of a plan's lines from ordinal $2 on.
select line from ledger.plan_operation where plan_checksum = $1 and ordinal >= $2 order by ordinal limit $3;

-- name: plan_operations
-- Like plan_lines, with the lookup columns.
select line, operation_id, object_key
from ledger.plan_operation where plan_checksum = $1 and ordinal >= $2 order by ordinal limit $3;

-- name: plan_batch
-- Like plan_operations, as bytes.
select textsend(line), textsend(operation_id), object_key
from ledger.plan_operation where plan_checksum = $1 and ordinal >= $2 order by ordinal limit $3;

-- name: coverage_lines
-- One page of a plan's own coverage lines, starting at ordinal $2.
select ordinal, line from ledger.plan_coverage where plan_checksum = $1 and ordinal >= $2 order by ordinal limit $3;

-- name: pooled_coverage_ids
-- The IDs of a plan's pooled lines by tier, in order. "offset 0" forces one index scan per range.
select r.tier, array(
    select p.id from unnest(r.ids) as s (span)
    cross join lateral (select id, sort_key from ledger.coverage_pool
                        where id >= lower(s.span) and id < upper(s.span) offset 0) p
    order by p.sort_key) as ids
from ledger.plan_coverage_range r where r.plan_checksum = $1 order by r.tier;

-- name: pooled_coverage
-- The pooled lines with the IDs $1, in that order.
select (select p.prefix from ledger.coverage_pool p where p.id = n.id limit 1)
from unnest($1::bigint[]) with ordinality as n (id, place) order by n.place;

-- name: store_artifact
-- Store a run's manifest.
select ledger.store_artifact($1, $2, $3, $4, $5, $6);

-- name: artifact
-- The manifest of a run, as it was verified.
select run_id, plan_checksum, source, manifest, artifact_digest
from ledger.artifact where binding_id = $1 and run_id = $2;

-- name: add_plan_claims
-- Add lines of the claims file to an open plan.
select ledger.add_plan_claims($1, $2, $3);

-- name: claim_lines
-- The lines of a plan's claims that start at ordinal $2.
select lines from ledger.plan_claims where plan_checksum = $1 and ordinal = $2;

-- name: store_detail
-- action: store the event details
-- Store a list that is too long for an event body.
select ledger.store_detail($1);

-- name: detail
-- A stored list by its SHA-256.
select data from ledger.detail where sha256 = $1;

-- name: coverage_line
-- The first of a plan's own coverage lines from ordinal $2 on.
select line from ledger.plan_coverage where plan_checksum = $1 and ordinal >= $2 order by ordinal limit 1;

-- name: coverage_of_update
-- The line of a plan's coverage for the update of node $2. Only steps need this scan; other lines are found by order.
select line from ledger.plan_coverage
where plan_checksum = $1
    and starts_with(line, '{"action":"update",')
    and strpos(line, ',"destination_id":' || to_json($2::text)::text || ',"differences":') > 0
order by ordinal limit 1;

-- name: plan_lines_between
-- The lines of a plan from ordinal $2 to $3, with their objects.
select ordinal, object_key, line from ledger.plan_operation
where plan_checksum = $1 and ordinal between $2 and $3 order by ordinal;
