-- Queries of the HTTP API and the dashboard. Lists use keyset pagination. The first page passes a sentinel instead of
-- NULL, because a nullable condition cannot start an index scan.

-- name: runs_page
-- Up to $4 runs before the key ($1, $2, $3), newest first.
select i.binding_id, i.inbox_id, i.run_id, i.source, i.received_at, i.state,
       left(i.body::jsonb ->> 'reason', 300) as reason, d.document
from ledger.inbox i
left join ledger.projection_document d
    on d.projection = $5 and d.version = $6 and d.slot = 'live'
    and d.binding_id = i.binding_id and d.subject = i.run_id and d.item = ''
where i.kind = 'commit' and (i.received_at, i.binding_id, i.inbox_id) < ($1, $2, $3)
order by i.received_at desc, i.binding_id desc, i.inbox_id desc limit $4;

-- name: runs_page_of_binding
-- Up to $3 runs of binding $1 before inbox ID $2.
select i.binding_id, i.inbox_id, i.run_id, i.source, i.received_at, i.state,
       left(i.body::jsonb ->> 'reason', 300) as reason, d.document
from ledger.inbox i
left join ledger.projection_document d
    on d.projection = $4 and d.version = $5 and d.slot = 'live'
    and d.binding_id = i.binding_id and d.subject = i.run_id and d.item = ''
where i.kind = 'commit' and i.binding_id = $1 and i.inbox_id < $2
order by i.inbox_id desc limit $3;

-- name: run_row
-- A run's commit and its projected list entry.
select i.binding_id, i.inbox_id, i.run_id, i.source, i.received_at, i.state, i.body,
       left(i.body::jsonb ->> 'reason', 300) as reason, d.document
from ledger.inbox i
left join ledger.projection_document d
    on d.projection = $3 and d.version = $4 and d.slot = 'live'
    and d.binding_id = i.binding_id and d.subject = i.run_id and d.item = ''
where i.kind = 'commit' and i.binding_id = $1 and i.run_id = $2;

-- name: run_document
-- A run's projected state, without its operations.
select document from ledger.projection_document
where projection = $1 and version = $2 and slot = 'live' and binding_id = $3 and subject = $4 and item = '';

-- name: newest_lifecycle_events
-- A run's lifecycle events, newest first.
select position, kind, recorded_at, body, writer_epoch from ledger.event
where binding_id = $1 and run_id = $2
  and kind not in ('operation.applied', 'operation.skipped', 'operation.failed', 'operation.unknown')
order by position desc limit $3;

-- name: succeeded_operations
-- A run's applied and skipped operations, in log order.
select operation_id, kind from ledger.event
where binding_id = $1 and run_id = $2 and kind in ('operation.applied', 'operation.skipped')
order by position;

-- name: operations_page
-- Up to $3 operations of plan $1 after ordinal $2, with their state in run $7 of binding $6.
select o.ordinal, o.operation_id, o.line, d.document
from ledger.plan_operation o
left join ledger.projection_document d
    on d.projection = $4 and d.version = $5 and d.slot = 'live'
    and d.binding_id = $6 and d.subject = $7 and d.item = o.operation_id
where o.plan_checksum = $1 and o.ordinal > $2
order by o.ordinal limit $3;

-- name: operations_at
-- Like operations_page, for the ordinals in $2.
select o.ordinal, o.operation_id, o.line, d.document
from ledger.plan_operation o
left join ledger.projection_document d
    on d.projection = $3 and d.version = $4 and d.slot = 'live'
    and d.binding_id = $5 and d.subject = $6 and d.item = o.operation_id
where o.plan_checksum = $1 and o.ordinal = any ($2::bigint[])
order by o.ordinal;

-- name: written_nodes
-- The ordinal and node ID of the outcomes at the positions $2.
select ordinal, body::jsonb ->> 'node_id' from ledger.event where binding_id = $1 and position = any ($2::bigint[]);

-- name: events_of_operation
-- The outcomes of one operation at positions ($2, $3].
select b.url, b.branch, e.position, e.event_id, e.kind, e.schema_version, e.run_id, e.operation_id, e.ordinal,
       e.attempt, e.writer_epoch, e.recorded_at, e.body, e.prev_hash, e.hash
from ledger.event e join ledger.binding b on b.id = e.binding_id
where e.binding_id = $1 and e.run_id = $5 and e.operation_id = $6
  and e.kind in ('operation.applied', 'operation.skipped', 'operation.failed', 'operation.unknown')
  and e.position > $2 and ($3::bigint is null or e.position <= $3)
order by e.position limit $4;

-- name: events_of_kind
-- Events of kind $2 before position $3, newest first.
select b.url, b.branch, e.position, e.event_id, e.kind, e.schema_version, e.run_id, e.operation_id, e.ordinal,
       e.attempt, e.writer_epoch, e.recorded_at, e.body, e.prev_hash, e.hash
from ledger.event e join ledger.binding b on b.id = e.binding_id
where e.binding_id = $1 and e.kind = $2 and e.position < $3
order by e.position desc limit $4;

-- name: attempted_ordinals
-- The first $7 ordinals above $6 for which run $3 has an event of kind $2 at positions ($4, $5].
select distinct ordinal from ledger.event
where binding_id = $1 and kind = $2 and run_id = $3 and position > $4 and position <= $5 and ordinal > $6
order by ordinal limit $7;

-- name: refusals_page
-- Plan refusals before the key ($1, $2, $3), newest first.
select binding_id, run_id, position, recorded_at, body from ledger.event
where kind = 'plan.refused' and (recorded_at, binding_id, position) < ($1, $2, $3)
order by recorded_at desc, binding_id desc, position desc limit $4;

-- name: writer_openings
-- The writer.opened event of each pair of binding ($1) and epoch ($2).
select e.binding_id, e.writer_epoch, e.position, e.recorded_at, e.body
from unnest($1::bigint[], $2::bigint[]) as n (id, epoch)
join ledger.event e on e.binding_id = n.id and e.writer_epoch = n.epoch and e.kind = 'writer.opened'
order by e.binding_id, e.writer_epoch;

-- name: run_commands
-- The commands of run $2, newest first.
select inbox_id, command_id, kind, run_id, state, body, position, received_at, closed_at from ledger.inbox
where binding_id = $1 and run_id = $2
order by inbox_id desc limit $3;

-- name: lines_of_runs
-- The projected list entry of each pair of binding ($1) and run ($2).
select n.id as binding_id, n.run_id, d.document
from unnest($1::bigint[], $2::text[]) as n (id, run_id)
join ledger.projection_document d
    on d.projection = $3 and d.version = $4 and d.slot = 'live'
    and d.binding_id = n.id and d.subject = n.run_id and d.item = '';

-- name: command_backlogs
-- The number of open commands of each binding, and the arrival time of the oldest.
select binding_id, count(*) as commands, min(received_at) as since from ledger.inbox
where state = 'open' group by binding_id;

-- name: commands_page
-- A binding's commands before inbox ID $2, newest first.
select inbox_id, command_id, kind, run_id, state, body, position, received_at, closed_at
from ledger.inbox where binding_id = $1 and inbox_id < $2
order by inbox_id desc limit $3;

-- name: refused_messages_page
-- Refused Kafka messages before the key ($1, $2, $3, $4), newest first.
select topic, partition, "offset", digest, reason, recorded_at from ledger.intake_refusal
where (recorded_at, topic, partition, "offset") < ($1, $2, $3::bigint, $4)
order by recorded_at desc, topic desc, partition desc, "offset" desc limit $5;

-- name: live_workers
-- Workers with a current heartbeat.
select worker_id, host, serves, extract(epoch from expires_at - clock_timestamp())::float8 as expires_in
from ledger.worker where expires_at >= clock_timestamp() order by worker_id;

-- name: projection_positions
-- A projection's position on each binding.
select binding_id, position from ledger.document_cursor
where projection = $1 and version = $2 and slot = 'live';

-- name: projections_behind
-- Whether any of the projections ($1, $2) has unprocessed events.
select exists (
    select from ledger.binding b
    cross join unnest($1::text[], $2::integer[]) as n (projection, version)
    left join ledger.document_cursor c
        on c.projection = n.projection and c.version = n.version and c.slot = 'live' and c.binding_id = b.id
    where coalesce(c.position, 0) < b.head_position);
