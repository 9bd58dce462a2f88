-- name: declare_schedule
-- action: store the schedule
-- Create or update a schedule. An unchanged expression keeps its next pass.
select ledger.declare_schedule($1, $2, $3, $4, $5, $6, $7);

-- name: approve_deletes
-- The sources of binding $1 whose schedule makes their deletes wait for approval.
select distinct s.source from ledger.schedule s join ledger.binding b using (url, branch)
where b.id = $1 and s.approve_deletes order by s.source;

-- name: schedule_clock
-- The database's time, if the schedule exists.
select clock_timestamp() from ledger.schedule where name = $1;

-- name: claim_pass
-- action: claim the pass
-- Take the lease of a pass that is due.
select ledger.claim_pass($1, $2, $3, $4);

-- name: renew_pass
-- action: renew the lease of the pass
-- Extend or end the lease of a pass.
select ledger.renew_pass($1, $2, $3, $4);

-- name: control_schedule
-- action: change the schedule
-- Trigger, pause, unpause or forget a sync.
select ledger.control_schedule($1, $2, $3, $4);

-- name: pause_source
-- action: pause the sync
-- Pause the schedules of an open run's source.
select ledger.pause_source($1, $2, $3, $4);

-- name: record_pass
-- action: record the pass
-- Store the result of a source's latest pass.
select ledger.record_pass($1, $2, $3, $4, $5, $6, $7, $8);

-- name: sync_states
-- Every source that has a schedule, a pass or a commit, unless it was forgotten since. $1 selects a name.
with committed as (
    select i.source, b.url, b.branch, max(i.received_at) as committed_at
    from ledger.inbox i join ledger.binding b on b.id = i.binding_id
    where i.kind = 'commit' group by i.source, b.url, b.branch
)
select coalesce(s.name, source) as name, source, url, branch, b.id as binding_id,
       s.cron as schedule,
       case when s.paused_by is null then s.next_pass end as next_pass,
       s.triggered is true as triggered,
       s.paused_by is not null as paused, s.paused_by, s.pause_reason,
       (s.lease_expires_at > clock_timestamp()) is true as running,
       (s.polled_at > clock_timestamp() - interval '1 minute') is true as served,
       case when not p.forgotten then p.checked_at end as last_check,
       case when not p.forgotten then p.warnings else '{}' end as warnings,
       nullif(p.error, '') as error, coalesce(p.conflicts, 0) as conflicts, coalesce(p.skipped, 0) as skipped,
       p.succeeded_at as last_success
from ledger.schedule s
full join ledger.last_pass p using (source, url, branch)
full join committed c using (source, url, branch)
left join ledger.binding b using (url, branch)
where (s.name is not null or url <> '' and (p.forgotten is not true or c.committed_at > p.checked_at))
  and ($1::text is null or $1 = coalesce(s.name, source))
order by 1, s.name nulls last, url, branch;

-- name: has_open_run
-- Whether a run of source $2 is queued or in progress.
select exists (
    select from ledger.inbox queued join ledger.inbox c using (binding_id, run_id)
    where binding_id = $1 and queued.state = 'open' and queued.kind <> 'stop' and c.kind = 'commit' and c.source = $2);

-- name: plan_failures
-- How often plan $2 has failed among the last runs of sync $1 since a retry was requested, and how many seconds ago.
select count(*), coalesce(extract(epoch from clock_timestamp() - max(r.ended_at)), 0)::float8
from ledger.schedule s, lateral (
    select * from ledger.run r where (r.source, r.url, r.branch) = (s.source, s.url, s.branch)
    order by r.committed_at desc limit 10) r
where s.name = $1 and r.plan_checksum = $2 and (r.committed_at < s.retry_requested_at) is not true
  and r.state in ('refused', 'failed', 'interrupted') and not r.running;

-- name: final_runs
-- Whether each committed run among $1 has ended for good on all its destinations. The inbox says what is committed,
-- because the projections may be behind.
select i.run_id, bool_and((r.state in ('applied', 'rejected', 'superseded')) is true)
from ledger.binding b
join ledger.inbox i on i.binding_id = b.id and i.kind = 'commit' and i.run_id = any($1::text[])
left join ledger.run r on r.binding_id = b.id and r.run_id = i.run_id
group by 1;
