-- The entries of a history that are not writes: rejections, reopenings and found deletions (ADR 0054).

-- name: decision_events
-- The rejections and reopenings from position :first to :last, oldest first. Each filter may be null.
-- The person and the reason select nothing here, because an edit in the source may have them instead.
select e.position, e.run_id, a.source, a.plan_checksum,
       (:actor::text is null or e.body::json ->> 'actor' = :actor) as has_person,
       (:reason_pattern::text is null or e.body::json ->> 'reason' ~ :reason_pattern) as has_reason
from ledger.event e
join ledger.artifact a using (binding_id, run_id)
where e.binding_id = :binding_id and e.kind in ('plan.rejected', 'rejection.lifted')
  and e.position between :first and :last
  and (:source::text is null or a.source = :source)
order by e.position;

-- name: decided_lines
-- A page of the changes in some plans, in the order of :checksums. Only the first plan starts at :first_ordinal.
--
-- A plan's claims follow its operations, from the ordinal :claims_ordinal on. A claim needs a decision of its own if it
-- gives something up, or if its plan writes nothing.
--
-- The filters may be null. They keep a whole line if any of its objects may match. Unless a plan is among the
-- :whole_plans, only its :operation_ids are read.
with page as (
    select plan.number, plan.checksum, change.*
    from unnest(:checksums::bytea[]) with ordinality as plan (checksum, number)
    cross join lateral (select case plan.number when 1 then :first_ordinal::bigint else 0 end as ordinal) start
    cross join lateral (
        (select o.ordinal, o.operation_id, o.line as operation, null as claim
         from ledger.plan_operation o
         where o.plan_checksum = plan.checksum and o.ordinal >= start.ordinal
           and (plan.checksum = any (:whole_plans::bytea[]) or o.operation_id in (select unnest(:operation_ids::text[])))
           -- Only a delete with a cascade is executed, and a step belongs to another operation.
           and (not starts_with(o.line, '{"action":"delete"') or starts_with(o.line, '{"action":"delete","cascade":'))
           and (strpos(o.line, '"step":') = 0 or o.line::json -> 'step' is null)
           and case when :node_keys::text[] is null then true
                    when starts_with(o.line, '{"action":"delete"') then exists (
                        select from json_array_elements(o.line::json -> 'cascade') removed
                        where removed ->> 'id' in (select unnest(:node_keys)))
                    when starts_with(o.line, '{"action":"create"') then
                        encode(o.object_key, 'hex') in (select unnest(:node_keys)) or o.operation_id in (
                            -- The condition on the line is that of the index plan_coverage_with_edits.
                            select operation_id from ledger.plan_coverage c
                            where c.plan_checksum = plan.checksum and strpos(c.line, '"undone_edits":["') > 0
                              and c.line::json ->> 'recreates' in (select unnest(:node_keys)))
                    else coalesce(o.line::json ->> 'destination_id', encode(o.object_key, 'hex'))
                         in (select unnest(:node_keys)) end
           -- The kind may have been renamed since.
           and (:kind::text is null or strpos(o.line, :kind) > 0 or :kind = (
               select kind from ledger.node
               where binding_id = :binding_id and node_id = o.line::json ->> 'destination_id'))
         order by o.ordinal limit :limit)
        union all
        (select :claims_ordinal + c.number, null, null, c.line
         from ledger.plan p
         cross join lateral (
             select not exists (
                 select from ledger.plan_operation
                 where plan_checksum = plan.checksum
                   and (not starts_with(line, '{"action":"delete"') or starts_with(line, '{"action":"delete","cascade":')))
                    as writes_nothing
             offset 0) whole
         cross join lateral string_to_table(
             case when whole.writes_nothing or strpos(p.claims, '"loss":{') > 0 then p.claims end, E'\n'
         ) with ordinality as c (line, number)
         where p.checksum = plan.checksum and p.checksum = any (:whole_plans) and :claims_ordinal + c.number >= start.ordinal
           and case when c.line = '' or not (whole.writes_nothing or strpos(c.line, '"loss":{') > 0) then false
                    else :node_keys is null or c.line::json ->> 'node' in (select unnest(:node_keys)) end
         order by c.number limit :limit)
    ) change
    order by plan.number, change.ordinal
    limit :limit
)
select page.number - 1 as plan_index, page.ordinal, page.operation_id, page.operation, page.claim,
       coverage.ordinal as coverage_ordinal, coverage.line as coverage
from page
left join lateral (
    select ordinal, line from ledger.plan_coverage
    where plan_checksum = page.checksum and operation_id = page.operation_id order by ordinal limit 1
) coverage on true
order by page.number, page.ordinal;

-- name: rejected_objects
-- The objects in the rejected plans of some bindings that have :key as their node id or object key, or have :text in
-- their identity. This reads all of those plans, so it is only for objects that the other tables lack.
select e.binding_id, b.url, b.branch, object.node_id, object.kind, object.identity
from ledger.event e
join ledger.binding b on b.id = e.binding_id
join ledger.artifact a using (binding_id, run_id)
cross join lateral (
    select line::json as document, encode(object_key, 'hex') as object_key from ledger.plan_operation
    where plan_checksum = a.plan_checksum
      and (strpos(line, :key) > 0 or encode(object_key, 'hex') = :key or strpos(lower(line), lower(:text collate "C")) > 0)
    offset 0
) o
cross join lateral (
    select document ->> 'destination_id' as node_id, document ->> 'kind' as kind, document -> 'identity' as identity
    where document ->> 'action' <> 'delete' and document -> 'step' is null
    union all
    select removed ->> 'id', removed ->> 'kind', removed -> 'identity'
    from json_array_elements(document -> 'cascade') removed
) object
where e.binding_id = any (:binding_ids::bigint[]) and e.kind = 'plan.rejected'
  and (coalesce(object.node_id, o.object_key) = :key
       or strpos(lower(object.identity::text collate "C"), lower(:text collate "C")) > 0)
order by octet_length(object.identity::text), e.position desc
limit :limit;

-- name: gone_versions
-- A page of the versions of ownership records that mark their object as deleted in Infrahub, after a key. Each filter may
-- be null. Only the log of a merged branch says which run has found a deletion, so the filters on runs let merges pass.
with selected as not materialized (
    select o.from_position as position, o.node_id
    from ledger.ownership o
    -- This is the condition of the index ownership_gone.
    where o.binding_id = :binding_id and o.baseline_overrides ->> 'is_gone' = 'true'
      and o.from_position between :first and :last
      and (:node_keys::text[] is null or o.node_id = any (:node_keys))
      and (:kind::text is null or :kind = coalesce(
          (select kind from ledger.node where (binding_id, node_id) = (o.binding_id, o.node_id)), o.kind))
      and exists (
          select from ledger.event e left join ledger.run r using (run_id)
          where (e.binding_id, e.position) = (o.binding_id, o.from_position)
            and (e.kind = 'branch.closed'
                 or (:source::text is null or r.source = :source)
                    and (:actor::text is null or :actor = any (r.people))
                    and (:reason_pattern::text is null
                         or exists (select from unnest(r.reasons) given where given ~ :reason_pattern)))
          offset 0)
)
(select * from selected where not :newest_first::boolean and (position, node_id) > (:after_position, :after_node_id)
 order by position, node_id limit :limit)
union all
(select * from selected where :newest_first and (position, node_id) < (:after_position, :after_node_id)
 order by position desc, node_id desc limit :limit);

-- name: recreation_requests
-- Each object that a request from position :first to :last would create again, because it was deleted in Infrahub.
-- :node_ids may be null. A request is left out if the object's ownership record already had the deletion.
select e.position, recreated.node_id, e.recorded_at, a.source, e.run_id,
       (select coalesce(bool_or(kind in ('plan.superseded', 'rejection.withdrawn'))
                        or bool_or(kind = 'plan.narrowed') and not bool_or(kind = 'plan.rejected'), false)
        from ledger.event
        where (binding_id, run_id) = (e.binding_id, e.run_id) and position <= :last
          and kind in ('plan.superseded', 'rejection.withdrawn', 'plan.narrowed', 'plan.rejected')) as is_withdrawn
from ledger.event e
join ledger.artifact a using (binding_id, run_id)
cross join lateral (
    select line::json ->> 'recreates' as node_id from ledger.plan_coverage
    -- The first condition on the line is that of the index plan_coverage_with_edits.
    where plan_checksum = a.plan_checksum and strpos(line, '"undone_edits":["') > 0
      and strpos(line, '"recreates":"') > 0 and operation_id is not null
    offset 0
) recreated
where e.binding_id = :binding_id and e.kind = 'approval.requested' and e.position between :first and :last
  -- The history describes a finding by its run, which the tables must have.
  and e.position <= (select position from ledger.projection_cursor where binding_id = :binding_id)
  and recreated.node_id is not null
  and (:node_ids::text[] is null or recreated.node_id in (select unnest(:node_ids)))
  and not exists (
      select from ledger.ownership o
      where (o.binding_id, o.node_id) = (e.binding_id, recreated.node_id)
        and o.from_position < e.position and (o.to_position is null or o.to_position > e.position)
        and o.baseline_overrides ->> 'is_gone' = 'true'
      offset 0)
order by e.position, recreated.node_id collate "C";
