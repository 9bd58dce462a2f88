-- The queries read who is behind a run from two columns, which ledger/lifecycle/credits.py fills.
alter table ledger.run add column people text[], add column reasons text[];
update ledger.run
set people = array_remove(array[actor, approved_by, released_by], null),
    reasons = array_remove(array[reason, approval_reason], null);
alter table ledger.run alter column people set not null, alter column reasons set not null;

-- The timeline of a run says whether it has waited for an approval or for a confirmation.
update ledger.run r
set details = jsonb_set(details, '{timeline}', (
    select jsonb_agg(case when request.body::json ->> 'needs_approver' = 'false'
                          then step || jsonb_build_object(
                              'detail', regexp_replace(step ->> 'detail', '^for approval', 'for confirmation'))
                          else step end
                     order by number)
    from jsonb_array_elements(details -> 'timeline') with ordinality as timeline (step, number)
    left join ledger.event request
      on (request.binding_id, request.position, request.kind)
       = (r.binding_id, (step ->> 'position')::bigint, 'approval.requested')))
where details -> 'timeline' @> '[{"kind": "approval.requested"}]';

-- The history of a period lists the objects that were found deleted.
create index ownership_gone on ledger.ownership (binding_id, from_position, node_id)
    where baseline_overrides ->> 'is_gone' = 'true';
