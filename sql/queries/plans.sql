-- name: store_plan
-- action: store the plan
select ledger.store_plan($1, $2, $3, $4, $5, convert_from($6, 'UTF8'));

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

-- name: store_artifact
-- action: store the manifest
select ledger.store_artifact($1, $2, $3, $4, $5, $6, $7);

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
