-- A person can resolve a single conflict, and then counts as a committer of the plan that writes it (ADR 0088).
insert into ledger.event_kind (kind, by_writer, by_control) values ('conflict.resolved', false, false);

alter table ledger.ownership
    add column choices json not null default '{}',
    add column resolved json not null default '{}';

-- Append conflict.resolved, and return its position. It needs no lease, because only a later run writes the values.
create function ledger.record_choices(p_binding_id bigint, p_body text) returns bigint
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_body text := ledger.attribute(p_body);
begin
    perform ledger.check_authentication(v_binding, v_body::jsonb, 'resolve a conflict');
    return ledger.insert_event(v_binding, null, gen_random_uuid(), 'conflict.resolved', null, v_body);
end
$$;

-- Return whether a person committed or resumed a run before it first asked for a decision, or chose one of its values.
create or replace function ledger.has_submitted(p_binding_id bigint, p_run_id text, p_principal jsonb) returns boolean
language sql stable
return exists (
    select from ledger.inbox
    where binding_id = p_binding_id and run_id = p_run_id and kind <> 'stop'
      and ledger.list_names(body::jsonb) && ledger.list_names(p_principal)
      and position < (select min(position) from ledger.event
                      where binding_id = p_binding_id and run_id = p_run_id and kind = 'approval.requested'))
or exists (
    select from ledger.event e cross join jsonb_array_elements(e.body::jsonb -> 'choosers') chooser
    where e.binding_id = p_binding_id and e.run_id = p_run_id and e.kind = 'approval.requested'
      and ledger.list_names(chooser || jsonb_build_object('actor', chooser -> 'name')) && ledger.list_names(p_principal));
