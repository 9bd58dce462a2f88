-- name: submit_commit
-- Put a commit into the inbox and its plan.committed into the log. During a freeze, fail or record the refusal.
select command_id, inbox_id, first, "position"
from ledger.submit_commit(:binding_id, :command_id, :event_id, ledger.attribute(:body), :refusal);

-- name: submit_command
-- Put a resume or a stop into the inbox.
select command_id, inbox_id, first, "position"
from ledger.submit_command(:binding_id, :command_id, :kind, :run_id, ledger.attribute(:body));

-- name: attribute
-- Add this login to the fields of a principal.
select ledger.attribute($1);

-- name: open_commands
-- A binding's open commands, oldest first.
select inbox_id, command_id, kind, run_id, state, body, position, received_at, closed_at
from ledger.inbox where binding_id = $1 and state = 'open' order by inbox_id;

-- name: queued_runs
-- The runs of source $2 that an open command starts or continues, oldest first. Only a commit names the source.
select run_id from ledger.inbox queued
where binding_id = $1 and state = 'open' and kind <> 'stop'
  and $2 = (select source from ledger.inbox where (binding_id, run_id, kind) = ($1, queued.run_id, 'commit'))
order by inbox_id;

-- name: queue_state
-- The fields of QueueState for run $2 of binding $1.
select exists (select from @open_commands($1) command where run_id = $2 and kind <> 'stop') as is_queued,
       not exists (select from @open_commands($1) command where run_id <> $2) as is_alone,
       @has_reported_loss($1) as has_reported_loss,
       exists @freezes_of_binding($1) as is_frozen;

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

-- name: bindings_of_run
select binding_id from ledger.inbox where run_id = $1 and kind = 'commit' order by binding_id;

-- name: run_ids_with_ending
-- The committed runs whose ID ends with $1 in any case, of the source $2 and the plan $3 unless those are null. An ID
-- that equals $1 comes first, so that the limit cannot hide it.
select run_id from ledger.inbox
where kind = 'commit' and lower(right(run_id, length($1)) collate "C") = lower($1 collate "C")
  and ($2::text is null or source = $2) and ($3::text is null or plan_checksum = decode($3, 'hex'))
group by run_id
order by run_id <> $1, length(run_id), run_id desc
limit 5;

-- name: interrupted_runs
-- The fields of InterruptedRun for one branch of a server, or for all. A delivered run is listed under the default
-- branch, where it has failed. :writer is the writer as a principal.
select r.binding_id, coalesce(own.id, r.binding_id) as outcome_binding_id, r.run_id, r.ended_position,
       commands.policy::text, commands.continuations
from ledger.run r
left join lateral (
    select id from ledger.binding where (url, branch) = (r.url, r.details #>> '{proposal,branch}') limit 1
) own on true
cross join lateral (
    select (array_agg(body::jsonb -> 'policy' order by inbox_id desc))[1] as policy,
           count(*) filter (where kind = 'resume' and body::jsonb @> :writer::jsonb) as continuations,
           bool_or(kind = 'stop' or state = 'open' or position >= r.ended_position) as is_attended
    from ledger.inbox where (binding_id, run_id) = (r.binding_id, r.run_id)
) commands
where r.url = :url and r.branch = coalesce(:branch, r.branch)
  and r.branch <> 'apply-ledger-' || r.run_id collate "default"
  and r.state in ('interrupted', 'failed')
  and r.ended_at between now() - :max_age::interval and now() - :min_age::interval
  and not commands.is_attended
  and r.ended_position > (select start_position from ledger.present_life where binding_id = r.binding_id)
  and not exists (
      select from ledger.unchecked_write where (binding_id, run_id) = (coalesce(own.id, r.binding_id), r.run_id))
  and not exists (
      select from ledger.run later
      where (later.binding_id, later.source) = (r.binding_id, r.source) and later.position > r.ended_position
        and greatest(later.committed_position, later.started_position) > r.ended_position)
  -- A later pass has found the source in sync without the rest of the run, or the sync is paused. Both concern the
  -- changes of the source, and say nothing about a revert.
  and (r.reverts is not null or not exists (
      select from ledger.last_pass p
      where (p.source, p.url, p.branch) = (r.source, r.url, r.branch) and p.succeeded_position >= r.ended_position
      union all
      select from ledger.schedule s
      where (s.source, s.url, s.branch) = (r.source, r.url, r.branch) and s.paused_by is not null))
order by r.ended_at;

-- name: retry_obstacle
-- The first RetryObstacle of a run, or null. Pauses and passes say nothing about a revert.
select case
    when 'stop' = (select kind from ledger.inbox where (binding_id, run_id) = (:binding_id, :run_id)
                   order by inbox_id desc limit 1)
        then 'stopped'
    when exists (
        select from ledger.inbox later
        where (later.binding_id, later.kind, later.source) = (:binding_id, 'commit', c.source)
          and later.inbox_id > c.inbox_id)
        then 'later_commit'
    when :is_revert then null
    when exists (
        select from ledger.schedule s
        where (s.source, s.url, s.branch) = (c.source, b.url, b.branch) and s.paused_by is not null)
        then 'paused'
    -- The pass that has committed the run also records its result afterwards.
    when exists (
        select from ledger.last_pass p
        where (p.source, p.url, p.branch) = (c.source, b.url, b.branch) and p.checked_position >= :ended_position
          and (p.error <> '' or not coalesce(p.summary -> 'runs' ? c.run_id, false)))
        then 'later_pass'
end
from ledger.inbox c join ledger.binding b on b.id = c.binding_id
where (c.binding_id, c.run_id, c.kind) = (:binding_id, :run_id, 'commit');

-- name: refuse_message
-- action: record the refused message
-- Record an invalid Kafka message.
select ledger.refuse_message(:topic, :partition, :offset, :digest, :reason, :binding_id, :event_id, :event_body);

-- name: message_refusal
-- The reason why the message at this offset was refused. A null digest matches any message.
select reason from ledger.intake_refusal
where topic = :topic and partition = :partition and "offset" = :offset and digest = coalesce(:digest, digest)
order by recorded_at desc limit 1;

-- name: refused_messages
select topic, partition, "offset", encode(digest, 'hex') as digest, reason, recorded_at from ledger.intake_refusal
where :before_time::timestamptz is null
   or (recorded_at, topic, partition, "offset") <
       (:before_time, :before_topic, :before_partition::bigint, :before_offset)
order by recorded_at desc, topic desc, partition desc, "offset" desc limit :limit;
