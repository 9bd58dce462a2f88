-- name: submit_commit
-- Put a commit into the inbox and its plan.committed into the log.
select command_id, inbox_id, first, "position" from ledger.submit_commit($1, $2, $3, $4);

-- name: submit_command
-- Put a resume or a stop into the inbox.
select command_id, inbox_id, first, "position" from ledger.submit_command($1, $2, $3, $4, $5);

-- name: open_commands
-- A binding's open commands, oldest first.
select inbox_id, command_id, kind, run_id, state, body, position, received_at, closed_at
from ledger.inbox where binding_id = $1 and state = 'open' order by inbox_id;

-- name: commands
-- Up to $3 commands of a binding before inbox ID $2, newest first.
select inbox_id, command_id, kind, run_id, state, body, position, received_at, closed_at
from ledger.inbox where binding_id = $1 and ($2::bigint is null or inbox_id < $2)
order by inbox_id desc limit $3;

-- name: pending_stop
-- A run's open stop command.
select inbox_id, command_id, kind, run_id, state, body, position, received_at, closed_at
from ledger.inbox where binding_id = $1 and run_id = $2 and kind = 'stop' and state = 'open';

-- name: command_by_id
-- One command in any state.
select inbox_id, command_id, kind, run_id, state, body, position, received_at, closed_at
from ledger.inbox where binding_id = $1 and command_id = $2;

-- name: run_commit
-- The body of a run's commit.
select body from ledger.inbox where binding_id = $1 and run_id = $2 and kind = 'commit';

-- name: submit_checked
-- Put a committer's commit, resume or stop into the inbox.
select command_id, inbox_id, first, "position" from ledger.submit_checked($1, $2, $3, $4, $5);

-- name: refuse_message
-- action: record the refused message
-- Record an invalid Kafka message.
select ledger.refuse_message($1, $2, $3, $4, $5, $6, $7, $8);

-- name: message_refusal
-- The reason why the message at this offset was refused. A null digest matches any message.
select reason from ledger.intake_refusal
where topic = $1 and partition = $2 and "offset" = $3 and digest = coalesce($4, digest) limit 1;

-- name: refused_messages
-- Up to $5 refused messages before the key ($1, $2, $3, $4), newest first.
select topic, partition, "offset", encode(digest, 'hex') as digest, reason, recorded_at from ledger.intake_refusal
where $1::timestamptz is null or (recorded_at, topic, partition, "offset") < ($1, $2, $3::bigint, $4)
order by recorded_at desc, topic desc, partition desc, "offset" desc limit $5;
