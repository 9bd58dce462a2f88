-- Finished runs and ended branches cost everyday work nothing (ADR 0063).

-- The same rows as before. The end of a branch is looked up by its id, and never among all those of the default branch.
create or replace view ledger.branch_life as
select b.id as binding_id, b.url, b.branch, opened.branch_id, opened.base, opened.branched_from,
       o.position as opened_position, o.recorded_at as opened_at, c.binding_id as base_binding_id,
       c.position as closed_position, closed.head_position, closed.merged
from ledger.binding b
join ledger.event o on o.binding_id = b.id and o.kind = 'branch.opened'
cross join json_to_record(o.body::json) as opened (branch_id text, base text, branched_from text)
left join lateral (
    select binding_id, position, body from ledger.event
    where kind = 'branch.closed' and body::json ->> 'branch_id' = opened.branch_id
    offset 0
) c on c.binding_id = (select id from ledger.binding where (url, branch) = (b.url, opened.base))
left join json_to_record(c.body::json) as closed (head_position bigint, merged boolean) on true;

-- A binding is dormant while its branch has ended, no command is open and the projections include its whole log. An
-- index cannot span those tables, so triggers keep this column, in the transactions that change them.
alter table ledger.binding add column is_dormant boolean not null default false;
create index binding_active on ledger.binding (id) where not is_dormant;

create function ledger.can_be_dormant(p_binding_id bigint) returns boolean
language plpgsql as $$
begin
    if not exists (select from ledger.event where binding_id = p_binding_id and kind = 'branch.opened') then
        return false;
    end if;
    return exists (select from ledger.finished_branch where binding_id = p_binding_id)
       and exists (select from ledger.binding b join ledger.projection_cursor c on c.binding_id = b.id
                   where b.id = p_binding_id and (c.position, c.hash) = (b.head_position, b.head_hash));
end
$$;

update ledger.binding set is_dormant = true where ledger.can_be_dormant(id);

-- This has the owner's rights, because a projector may move a cursor but not change a binding.
create function ledger.update_dormancy() returns trigger
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_id bigint;
begin
    if tg_op = 'TRUNCATE' then
        update ledger.binding set is_dormant = false where is_dormant;
        return null;
    elsif tg_table_name = 'binding' then
        v_id := new.id;
    elsif tg_table_name = 'event' then
        select id into v_id from ledger.binding
        where url = (select url from ledger.binding where id = new.binding_id) and branch = new.body::json ->> 'branch';
    else
        v_id := coalesce(old.binding_id, new.binding_id);
    end if;
    -- Whoever adds an event or a command holds the binding's lock, so deciding again under it cannot hide work. Only a
    -- change takes the lock, so a projector never waits for a writer at work. Two concurrent transactions can leave a
    -- binding active that could be dormant, which is harmless.
    if (select is_dormant from ledger.binding where id = v_id) <> ledger.can_be_dormant(v_id) then
        perform from ledger.binding where id = v_id for no key update;
        update ledger.binding set is_dormant = ledger.can_be_dormant(v_id) where id = v_id;
    end if;
    return null;
end
$$;

revoke all on function ledger.can_be_dormant, ledger.update_dormancy from public;

create trigger update_dormancy after insert on ledger.event
    for each row when (new.kind = 'branch.closed') execute function ledger.update_dormancy();
create trigger update_dormancy after update of head_position on ledger.binding
    for each row when (new.is_dormant) execute function ledger.update_dormancy();
create trigger update_dormancy after insert or update on ledger.inbox
    for each row execute function ledger.update_dormancy();
create trigger update_dormancy after update or delete on ledger.projection_cursor
    for each row execute function ledger.update_dormancy();
create trigger end_dormancy after truncate on ledger.projection_cursor
    for each statement execute function ledger.update_dormancy();

-- The bindings whose branch has not ended. `verify` compares this view, and so notices one that was made dormant by hand.
create view ledger.open_binding as
select b.id as binding_id from ledger.binding b
where not b.is_dormant and not (select is_closed from ledger.present_life where binding_id = b.id);

-- The bindings of a run.
create index inbox_commit_by_run on ledger.inbox (run_id) where kind = 'commit';

-- The latest proposal of each source, and those whose branches still exist.
create index event_delivery_by_source on ledger.event (binding_id, (body::json ->> 'source'), position)
    where kind = 'delivery.started';
create index run_with_branch on ledger.run (binding_id, committed_at)
    where details #>> '{proposal,is_branch_removed}' = 'false' and details #>> '{proposal,state}' <> 'preparing';
create index run_with_unproposed_branch on ledger.run (binding_id)
    where details #>> '{proposal,is_branch_removed}' = 'false' and details #>> '{proposal,state}' = 'preparing';

-- Few logs have these kinds, so a search starts at the events and not at the bindings.
create index event_of_rare_kind on ledger.event (kind, binding_id, position)
    where kind in ('schema.recorded', 'ownership.transferred');
create index event_closed_by_name on ledger.event ((body::json ->> 'branch') collate "C") where kind = 'branch.closed';
create index artifact_source on ledger.artifact (source, binding_id);

-- The schema records and transfers of effective_event, found without a visit to each merged branch.
create view ledger.effective_declaration as
select binding_id, position, 0::bigint as branch_position, kind, body
from ledger.event where kind in ('schema.recorded', 'ownership.transferred')
union all
select closed.binding_id, closed.position, e.position, e.kind, e.body
from ledger.event e
cross join lateral (select url, branch from ledger.binding where id = e.binding_id limit 1) b
cross join lateral (
    select binding_id, position, body::json from ledger.event c
    where kind = 'branch.closed' and body::json ->> 'branch' = b.branch
      and (select url from ledger.binding where id = c.binding_id) = b.url
    offset 0
) closed
where e.kind in ('schema.recorded', 'ownership.transferred') and closed.body ->> 'merged' = 'true'
  and e.position between (closed.body ->> 'opened_position')::bigint and (closed.body ->> 'head_position')::bigint;

-- The last run that a source has started.
create index event_start_by_source on ledger.event (binding_id, (body::json ->> 'source'), position)
    where kind = 'run.started';

-- The same rows as before. Looking up each branch by key lets a query read the latest merges and then stop.
create or replace view ledger.merge as
select e.binding_id, e.position, branch.id as branch_binding_id, e.body::json ->> 'branch' as branch,
       closed.opened_position, closed.head_position, coalesce(closed.merged_at, e.recorded_at) as merged_at,
       closed.merged_by, closed.proposal_id
from ledger.event e
cross join json_to_record(e.body::json) as closed (
    branch text, opened_position bigint, head_position bigint, merged boolean, merged_at timestamptz, merged_by text,
    proposal_id text)
join ledger.binding b on b.id = e.binding_id
cross join lateral (select id from ledger.binding where (url, branch) = (b.url, closed.branch) limit 1) branch
where e.kind = 'branch.closed' and closed.merged;

-- The last merge of a branch on which a source had a run. That of a busy source is among the latest merges. That of a
-- quiet source is found through its own branches, so the merges of other sources cost it nothing.
create view ledger.last_merge as
with recursive sources (source) as (  -- Each step reads one entry of an index.
    select min(source) from ledger.artifact
    union all
    select (select min(source) from ledger.artifact where source > s.source) from sources s where s.source is not null
), started as not materialized (
    select binding_id, position, body::json ->> 'source' as source from ledger.event where kind = 'run.started'
)
select b.id as binding_id, s.source, last.position
from ledger.binding b
cross join lateral (  -- There is nothing to find if no branch has ended, or if the source has only written directly.
    select source from sources s
    where (select max(position) from ledger.event where binding_id = b.id and kind = 'branch.closed') is not null
      and (select min(binding_id) <> b.id or max(binding_id) <> b.id from ledger.artifact where source = s.source)
    offset 0
) s
cross join lateral (
    (select m.position
     from (select * from ledger.merge where binding_id = b.id order by position desc limit 20) m
     where exists (select from started where (binding_id, source) = (m.branch_binding_id, s.source)
                   and position between m.opened_position and m.head_position offset 0)
     order by m.position desc limit 1)
    union all
    (select m.position
     from (select binding_id from ledger.artifact where source = s.source and binding_id < b.id
           union
           select binding_id from ledger.artifact where source = s.source and binding_id > b.id) own
     cross join lateral (
         select * from ledger.merge where branch = (select branch from ledger.binding where id = own.binding_id) offset 0
     ) m
     where m.binding_id = b.id
       and exists (select from started where (binding_id, source) = (m.branch_binding_id, s.source)
                   and position between m.opened_position and m.head_position offset 0)
     order by m.position desc limit 1)
    limit 1  -- The second search runs only if the first finds nothing.
) last;

-- The requests that may yet start.
create index run_pending on ledger.run (binding_id)
    where details #>> '{approval,state}' in ('waiting', 'approved')
      and details #>> '{approval,admission}' is distinct from 'passed';

-- The status of a sync, and the writes that keep failing or repeating.
drop index ledger.inbox_commit_by_source;
create index inbox_commit_by_source on ledger.inbox (binding_id, source, received_at) where kind = 'commit';
create index run_of_sync on ledger.run (binding_id, source, committed_at, run_id);
create index run_needing_attention on ledger.run (binding_id, source, state, committed_at, run_id)
    where state in ('waiting', 'rejected', 'failed', 'interrupted');
create index run_with_creates on ledger.run (binding_id, source, committed_at) where created > 0;

-- The number of runs.
create index binding_of_destination on ledger.binding (id) where branch not like 'apply-ledger-%';
create index inbox_other_command on ledger.inbox (binding_id) where kind <> 'commit';
create index run_on_foreign_branch on ledger.run (binding_id)
    where branch like 'apply-ledger-%' and branch <> 'apply-ledger-' || run_id collate "default";

-- The present address of a server.
create index event_server_by_time on ledger.event (recorded_at) where kind = 'server.identified';

-- The runs that can have written to their own binding.
create index run_direct_by_activity on ledger.run (binding_id, source, position) where details #>> '{proposal,id}' is null;

-- The run.applied events of effective_event, in a form that can be read from the end of the log.
create index event_applied_or_closed on ledger.event (binding_id, position) where kind in ('run.applied', 'branch.closed');

create view ledger.applied_run as
select e.binding_id, e.position, applied.branch_position, a.run_id, a.source, a.is_partial, a.binding_id as log_binding_id
from ledger.event e
cross join lateral (
    select e.binding_id, e.run_id, 0::bigint as branch_position where e.kind = 'run.applied'
    union all
    select merged.* from ledger.merge m cross join lateral (
        select binding_id, run_id, position from ledger.event
        where binding_id = m.branch_binding_id and kind = 'run.applied'
          and position between m.opened_position and m.head_position
        offset 0
    ) merged
    where e.kind = 'branch.closed' and (m.binding_id, m.position) = (e.binding_id, e.position)
) applied
cross join lateral (
    select * from ledger.artifact where (binding_id, run_id) = (applied.binding_id, applied.run_id) limit 1
) a
where e.kind in ('run.applied', 'branch.closed');
