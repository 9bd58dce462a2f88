-- migrate:up
--
-- The events of approvals. A run has at most one of each.
--
--   approval.requested  the writer stored the plan and closed its command without applying it
--   plan.superseded     the writer took another plan of the same source in its place
--   plan.approved, plan.rejected, plan.reopened
--                       an approver's decisions, which no general append function accepts

set local role ledger_owner;

insert into ledger.event_kind (kind, by_writer, by_control) values
    ('approval.requested', true, false),
    ('plan.superseded', true, false),
    ('plan.approved', false, false),
    ('plan.rejected', false, false),
    ('plan.reopened', false, false);

drop index ledger.event_run_lifecycle;
create index event_run_lifecycle on ledger.event (binding_id, run_id, position)
    where kind in ('plan.committed', 'plan.refused', 'run.started', 'run.resumed', 'run.stopped', 'run.applied',
                   'run.failed', 'run.interrupted', 'approval.requested', 'plan.approved', 'plan.rejected',
                   'plan.reopened', 'plan.superseded');

create or replace function ledger.last_lifecycle_event(p_binding_id bigint, p_run_id text) returns text
language sql stable
begin atomic
    select e.kind from ledger.event e
    where e.binding_id = p_binding_id and e.run_id between p_run_id and p_run_id
      and e.kind in ('plan.committed', 'plan.refused', 'run.started', 'run.resumed', 'run.stopped', 'run.applied',
                     'run.failed', 'run.interrupted', 'approval.requested', 'plan.approved', 'plan.rejected',
                     'plan.reopened', 'plan.superseded')
    order by e.run_id desc, e.position desc limit 1;
end;

create or replace function ledger.check_run_accepts(p_binding_id bigint, p_kind text, p_run_id text) returns void
language plpgsql set search_path = pg_catalog, pg_temp
as $$
declare
    v_last_event text := ledger.last_lifecycle_event(p_binding_id, p_run_id);
    v_is_open boolean := ledger.run_is_open(p_binding_id, p_run_id);
begin
    if not exists (select from ledger.inbox i
                   where i.binding_id = p_binding_id and i.kind = 'commit' and i.run_id = p_run_id) then
        raise exception using errcode = 'LG015', message = 'no such run was committed on this binding',
            detail = json_build_object('run_id', p_run_id)::text;
    end if;
    if v_last_event = 'approval.requested' then
        raise exception using errcode = 'LG040', message = 'the run is waiting for approval',
            detail = json_build_object('run_id', p_run_id, 'command', p_kind)::text;
    end if;
    if v_last_event in ('plan.rejected', 'plan.reopened', 'plan.superseded') then
        raise exception using errcode = 'LG041', message = 'the plan was rejected or superseded',
            detail = json_build_object('run_id', p_run_id, 'state', v_last_event, 'command', p_kind)::text;
    end if;
    if v_last_event = 'run.applied' or (p_kind = 'stop' and not v_is_open) then
        raise exception using errcode = 'LG016', message = 'this run has ended',
            detail = json_build_object('run_id', p_run_id, 'state', v_last_event, 'command', p_kind)::text;
    end if;
    if p_kind = 'resume' and v_is_open then
        raise exception using errcode = 'LG017', message = 'the run is still open',
            detail = json_build_object('run_id', p_run_id, 'state', v_last_event)::text;
    end if;
end
$$;
