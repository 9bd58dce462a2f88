-- name: base_at
-- If binding $1 is a branch at position $2, or now if that is null: the binding of the default branch, and the position
-- in that log on which the branch's last run has built.
select base.id as binding_id, coalesce((
    select (body::json ->> 'base_position')::bigint from ledger.event
    where binding_id = $1 and kind = 'run.started' and position between opened.position and $2
    order by position desc limit 1), 0) as position
from (
    select position, body::json ->> 'base' as base from ledger.event
    where binding_id = $1 and kind = 'branch.opened' and position <= coalesce($2::bigint, 9223372036854775807)
    order by position desc limit 1
) opened
join ledger.binding b on b.id = $1
left join ledger.binding base on (base.url, base.branch) = (b.url, opened.base);

-- name: present_ownership
-- The ownership of all nodes. A planner keeps every document in memory, so they have only the columns that it uses.
select node_id, is_empty, to_json(o) as document from ledger.ownership,
lateral (
    select kind, claims, owners, created_by, orphan_of, dropped_rows, released, former_identities, former_ids,
           baseline_overrides, choices
) o
-- The subquery hides the value from PostgreSQL, which would otherwise expect the default branch to have many of the
-- rows that ended branches leave behind, and read the whole table.
where binding_id = (select $1::bigint) and to_position is null;

-- name: ownership_by_source
-- The ownership after the event at :position, as in present_ownership: with :is_own of the nodes on which :source has
-- or had a claim, and otherwise of the rest. :wanted has node IDs as the keys of an object, for a fast lookup. If it is
-- not null, only those nodes count, and the nodes that have one of them in a list of peers.
select node_id, is_empty, to_json(planned) as document
from (
    select * from ledger.ownership where binding_id = (select :binding_id::bigint) and to_position is null
    union all
    select * from ledger.ownership where binding_id = :binding_id and to_position > :position
) o,
lateral (
    select kind, claims, owners, created_by, orphan_of, dropped_rows, released, former_identities, former_ids,
           baseline_overrides, choices
) planned
where from_position <= :position
  and (:wanted::text is null
       or (select :wanted::jsonb) ? node_id
       -- The first two conditions are cheap, and rule out most rows.
       or ((select :wanted::jsonb) ?| peer_ids and strpos(o.claims::text, '"peers"') > 0
           and exists (select from jsonb_path_query(o.claims::jsonb, '$.*.peers.*[*]') listed (peer)
                       where (select :wanted::jsonb) ? (listed.peer #>> '{}'))))
  -- Searching the text first saves parsing the JSON of the other sources' nodes.
  and :is_own = (o.orphan_of is not distinct from :source::text
                 or (strpos(o.claims::text, (select to_json(:source)::text)) > 0 and o.claims -> :source is not null)
                 or (o.dropped_rows::text <> '{}' and o.dropped_rows -> :source is not null)
                 or (o.released::text <> '{}' and o.released -> :source is not null))
limit :limit;

-- name: has_claims
-- Whether source $2 claims anything in one of the bindings $1.
select exists (
    select from ledger.ownership
    where binding_id = any($1::bigint[]) and to_position is null
      and strpos(claims::text, (select to_json($2::text)::text)) > 0 and claims -> $2 is not null
);

-- name: present_ownership_ids
-- The nodes that have a present row in one of the bindings $1.
select distinct node_id from ledger.ownership where binding_id = any ($1::bigint[]) and to_position is null;

-- name: conflicting_ownership
select node_id, is_empty, to_json(o) as document from ledger.ownership o
where binding_id = $1 and to_position is null and has_conflict
  and not exists (select from ledger.finished_branch f where f.binding_id = $1);

-- name: bindings_with_conflicts
-- Every proposal leaves a finished branch behind, so a scrape of the metrics must not visit those one by one.
select b.id, b.url, b.branch from ledger.binding b
where exists (select from ledger.ownership where binding_id = b.id and to_position is null and has_conflict offset 0)
  and not b.is_dormant and not exists (select from ledger.finished_branch where binding_id = b.id offset 0);

-- name: ownership_of_nodes
-- The ownership of the nodes $2 after the event at position $3, or at present if that is null.
select o.node_id, is_empty, to_json(o) as document
from unnest($2::text[]) as wanted (node_id)
cross join lateral (
    select * from ledger.ownership
    where binding_id = $1 and node_id = wanted.node_id and from_position <= coalesce($3::bigint, 9223372036854775807)
    order by node_id desc, from_position desc limit 1
) o
where o.to_position is null or o.to_position > $3;

-- name: ownership_versions
-- The versions of the ownership of the nodes $2 up to position $3, oldest first, each with the run that has made it, if
-- any. For a merge, that is the last run which changed the node's ownership on the branch.
with version as (
    select o.node_id, o.from_position as position, run.*,
           json_build_object('kind', o.kind, 'claims', o.claims, 'owners', o.owners, 'released', o.released,
                             'baseline_overrides', o.baseline_overrides) as document
    from unnest($2::text[]) as wanted (node_id)
    cross join lateral (
        -- The offset keeps this a lookup by node, even without statistics.
        select * from ledger.ownership where binding_id = $1 and node_id = wanted.node_id offset 0
    ) o
    left join lateral (
        select e.binding_id as log_id, e.run_id, e.recorded_at as ended_at, a.source, a.plan_checksum
        from (
            select o.binding_id, o.from_position as position
            union all
            select merged.binding_id, merged.from_position
            from ledger.merge m
            join ledger.ownership merged on (merged.binding_id, merged.node_id) = (m.branch_binding_id, o.node_id)
            where (m.binding_id, m.position) = (o.binding_id, o.from_position)
              and merged.from_position between m.opened_position and m.head_position
        ) place
        cross join lateral (
            select * from ledger.event where (binding_id, position) = (place.binding_id, place.position) limit 1) e
        join ledger.artifact a on (a.binding_id, a.run_id) = (e.binding_id, e.run_id)
        where e.kind <> 'branch.closed'
        order by e.position desc limit 1
    ) run on true
    where o.from_position <= $3
      -- An earlier branch of the same name has left its versions behind, but not its writes.
      and o.from_position > all (select position from ledger.event where binding_id = $1 and kind = 'branch.opened')
), remapped as (
    -- A manifest is slow to parse, so this reads each plan once instead of once for each version.
    -- The offset keeps the filter from being applied before the distinct.
    select plan_checksum
    from (select distinct plan_checksum from version offset 0) used
    where (select body::json ->> 'is_mapping_changed' = 'true' from ledger.plan where checksum = used.plan_checksum)
)
select node_id, position, log_id, run_id, ended_at, source, document,
       plan_checksum in (select plan_checksum from remapped) as is_mapping_changed
from version
order by position, node_id;

-- name: unwritten_baselines
-- The nodes of a default branch with a baseline that may not come from a write, up to a position. Their peers are listed
-- too, because a link that was found at one end shows at the other.
--
-- A baseline comes from a write if the attempt that has changed it has also written the field, or has created the peer
-- with the link's other end. Each of the :link_ends is a kind, a field, a peer's kind and its field, with spaces between.
-- The offsets keep the lookups by key even without statistics, and keep each value from being computed twice.
with attempt as materialized (
    -- The writes of a merge have the position of the merge itself.
    select ended.position, coalesce((
        select max(start.position) from ledger.event last join ledger.event start using (binding_id, run_id)
        where (last.binding_id, last.position) = (:binding_id, ended.position) and last.kind <> 'branch.closed'
          and start.kind in ('run.started', 'run.resumed') and start.position < last.position
    ), ended.position) as start
    from (select distinct from_position as position from ledger.ownership where binding_id = :binding_id) ended
), version as (
    select o.node_id, o.from_position as position, o.kind, stated.baseline,
           lag(stated.baseline, 1, '{}') over (partition by o.node_id order by o.from_position) as previous,
           -- Otherwise the baselines are just what the claims state.
           o.baseline_overrides::text <> '{}' or strpos(o.claims::text, '"unstated":["') > 0
               or o.kind = any (:renamed_kinds::text[]) as is_unusual
    from ledger.ownership o
    cross join lateral (select o.claims::jsonb as claims offset 0) parsed
    cross join lateral (
        select coalesce(jsonb_object_agg(field, value), '{}') as baseline from (
            select owner.key as field, coalesce(parsed.claims #> array[owner.value, 'links', owner.key],
                                                parsed.claims #> array[owner.value, 'values', owner.key]) as value
            from json_each_text(o.owners) owner
            union all
            select list.key, jsonb_agg(list.value)
            from jsonb_path_query(parsed.claims, '$.*.peers') peers, jsonb_each(peers) list
            where strpos(o.claims::text, '"peers":') > 0
            group by list.key
        ) fields
    ) stated
    where o.binding_id = :binding_id and o.from_position <= :until
), unwritten as materialized (
    select v.node_id
    from version v join attempt a using (position)
    where v.is_unusual or v.baseline <> v.previous and exists (
        select from jsonb_object_keys((v.baseline || v.previous) - array(
            select field::text from ledger.field_write
            where binding_id = :binding_id and node_id = v.node_id and action in ('create', 'update')
              -- The addition keeps the index by position out of this.
              and position + 0 between a.start and a.position
        )) as other (field)
        where v.baseline -> other.field is distinct from v.previous -> other.field and not exists (
            select
            from (select * from ledger.field_write
                  where binding_id = :binding_id and node_id = v.baseline ->> other.field offset 0) w
            where w.action = 'create' and w.old is null and w.old_peer_ids is null and v.node_id = any (w.peer_ids)
              and w.position between a.start and a.position
              and concat_ws(' ', (select kind from ledger.node where binding_id = :binding_id and node_id = v.node_id),
                            other.field,
                            (select kind from ledger.node where binding_id = :binding_id and node_id = w.node_id),
                            w.field) in (select unnest(:link_ends::text[]))
            offset 0)
        offset 0)
)
select node_id from unwritten
union
select unnest(o.peer_ids)
from (select distinct node_id from unwritten) u
cross join lateral (
    select peer_ids from ledger.ownership where binding_id = :binding_id and node_id = u.node_id offset 0) o;

-- name: nodes_with_changed_ownership
-- The nodes whose ownership has a version that begins or ends from position $2 to $3.
select node_id from ledger.ownership where binding_id = $1 and from_position between $2 and $3
union
select node_id from ledger.ownership where binding_id = $1 and to_position between $2 and $3;

-- name: is_ownership_current
-- Whether the tables include every event of the kinds $2. Those of a run that never started change nothing.
-- Nor does the refusal of a Kafka message, which has no run.
select not exists (
    select from ledger.event e
    where binding_id = $1 and kind = any($2::text[])
      and position > coalesce((select position from ledger.projection_cursor where binding_id = $1), 0)
      and ((run_id is null and kind <> 'plan.refused') or exists (
          select from ledger.event where binding_id = $1 and run_id = e.run_id and kind = 'run.started'))
);

-- name: attempt_events
-- The events of run $2 without its outcomes, as in the index event_run_lifecycle, and with only the checks that saw a write.
select position, kind from ledger.event
where binding_id = $1 and run_id = $2
  and kind not in ('operation.applied', 'operation.skipped', 'operation.failed', 'operation.unknown')
  and (kind <> 'write.observed' or body::json ->> 'effect' = 'seen')
order by position;

-- name: drift_policies
-- The on_drift settings in the last plan that each source has started, or null. Merged runs count, and reverts do not.
with recursive sources (source) as (  -- Each step reads one entry of an index.
    select min(source) from ledger.artifact
    union all
    select (select min(source) from ledger.artifact where source > s.source) from sources s where s.source is not null
), started as not materialized (
    select e.binding_id, e.position, e.body::json ->> 'source' as source, p.body ->> 'on_drift' as on_drift
    from ledger.event e
    cross join lateral (
        select body::json from ledger.plan
        where checksum = (select plan_checksum from ledger.artifact where (binding_id, run_id) = (e.binding_id, e.run_id))
        limit 1
    ) p
    where e.kind = 'run.started' and p.body ->> 'reverts' is null
), life as (
    select start_position from ledger.present_life where binding_id = $1
), last_merge as materialized (
    select source, position from ledger.last_merge where binding_id = $1
)
select s.source, case when merged.position is null then direct.on_drift else merged.on_drift end as on_drift
from (select source collate "default" from sources where source is not null) s  -- The collation of the index.
left join lateral (
    select position, on_drift from started
    -- This is a range of event_start_by_source. With `=`, the planner would expect one run, and so sort all of them.
    where binding_id = $1 and source <= s.source and (source, position) > (s.source, (select start_position from life))
    order by source desc, position desc limit 1
) direct on true
left join lateral (
    select m.position, e.on_drift
    from ledger.merge m
    cross join lateral (
        select on_drift from started
        where binding_id = m.branch_binding_id and source = s.source
          and position between m.opened_position and m.head_position
        order by position desc limit 1
    ) e
    where m.binding_id = $1 and m.position > coalesce(direct.position, (select start_position from life))
      and m.position <= (select position from last_merge where source = s.source)
    order by m.position desc limit 1
) merged on true
where coalesce(merged.position, direct.position) is not null;

-- name: drift_policies_and_heirs
-- The on_drift settings of binding $1, and where else they come from: its transfers in order, and its default branch.
select array(select array[source, on_drift] from @drift_policies($1) policy) as policies,
       array(select array[source, recipient] from @transfers($1) transfer) as transfers,
       (select binding_id from @base_at($1, null) parent) as base_id;

-- name: transfers
select position, body::json ->> 'source' as source, body::json ->> 'to' as recipient from ledger.effective_declaration
where binding_id = $1 and kind = 'ownership.transferred' and body::json ->> 'to' is not null
order by position, branch_position;

-- name: last_ownership_of_nodes
-- The last version of the ownership of the nodes $2, even if a delete has ended it.
select o.node_id, is_empty, to_json(o) as document
from unnest($2::text[]) as wanted (node_id)
cross join lateral (
    select * from ledger.ownership where binding_id = $1 and node_id = wanted.node_id
    order by node_id desc, from_position desc limit 1
) o;

-- name: ownership_before_delete
-- The ownership that some deleted nodes had last: in the binding, or else in its default branch.
select o.node_id, is_empty, to_json(o) as document
from unnest(:node_ids::text[]) as wanted (node_id)
cross join lateral (
    select * from ledger.ownership
    where node_id = wanted.node_id and not is_empty and binding_id in (:binding_id, :base_id)
      and (binding_id = :binding_id or from_position <= :base_position)
    order by binding_id = :binding_id desc, from_position desc limit 1
) o;

-- name: former_values
-- For each node and name in $3, the last value of each field that the update_only rows of the sources $2 have stated
-- under that name, with the node that it was for. $1 has a binding, followed by its default branch if it has one.
-- A name comes with the list members that hold their own links, as addresses do. Each counts as a value of its own.
with life as materialized (
    select binding_id, start_position from ledger.present_life where binding_id = any($1::bigint[])
), wanted as materialized (
    select item ->> 0 as node_id, item -> 1 as name, item -> 2 as members
    from jsonb_array_elements($3::text::jsonb) item
)
select wanted.node_id, latest.node_id as former_id, latest.kind, latest.field,
       json_build_object(latest.part, json_build_object(latest.field, latest.value)) as claim
from wanted
cross join lateral (
    with named as materialized (
        select o.binding_id, o.to_position, o.node_id, o.kind, o.owners, claim.key as source, claim.value as claim
        from (
            select * from ledger.ownership
            where claims::text like '%"row_keys":%'
              and jsonb_path_query_array(claims::jsonb, '$.*.row_keys[*]')
                  || jsonb_path_query_array(claims::jsonb, '$.*.identity') @> jsonb_build_array(wanted.name)
            offset 0  -- This keeps the lookup on ownership_by_row_name.
        ) o
        join life on life.binding_id = o.binding_id and life.start_position <= o.from_position
        cross join lateral json_each(o.claims) claim
        where claim.key = any($2::text[])
          -- Any source may have given the node its identity, but a row key must be the source's own.
          and (jsonb_typeof(wanted.name) = 'object' or (claim.value -> 'row_keys')::jsonb @> wanted.name)
    ), stated as (
        select binding_id, to_position, node_id, kind, part, cell.key as field, null as member_id, cell.value,
               part = 'peers' or owners ->> cell.key = source as has_arrived  -- Lists have no owner.
        from named
        cross join unnest(array['values', 'links', 'peers']) part
        cross join lateral json_each(claim -> part) cell
        where not coalesce((claim -> 'unstated')::jsonb ? cell.key, false)
        union all
        select peer.binding_id, peer.to_position, node.node_id, node.kind, 'peers', member ->> 0, peer.node_id,
               json_build_array(peer.node_id), peer.owners ->> link.key = claim.key
        from jsonb_array_elements(wanted.members) member
        cross join life
        cross join lateral (
            select * from ledger.ownership
            where binding_id = life.binding_id and node_id = member ->> 1 and from_position >= life.start_position
            offset 0  -- This keeps the lookup on the primary key.
        ) peer
        cross join lateral json_each(peer.claims) claim
        cross join lateral json_each_text(claim.value -> 'links') link
        join (select distinct node_id, kind from named) node on node.node_id = link.value
        where claim.key = any($2::text[])
    )
    select distinct on (kind, field, member_id) node_id, kind, part, field, value
    from stated
    where node_id <> wanted.node_id or has_arrived  -- A value that has lost a conflict on the node does not count.
    order by kind, field, member_id, array_position($1::bigint[], binding_id), to_position desc nulls first,
             node_id = wanted.node_id desc, node_id
) latest
-- What the node itself got under its identity may have come from another row.
where latest.node_id <> wanted.node_id or jsonb_typeof(wanted.name) = 'string'
order by wanted.node_id, latest.node_id, latest.field;

-- name: unapplied_plans
-- The stored plans of the sources $2 that were not applied in full, oldest first. $1 is as in former_values.
select a.plan_checksum
from ledger.artifact a
join ledger.present_life life on life.binding_id = a.binding_id
left join ledger.run r on (r.binding_id, r.run_id) = (a.binding_id, a.run_id)  -- The projection may be behind.
where a.binding_id = any($1::bigint[]) and a.source = any($2::text[])
  and (r.run_id is null or (r.status not in ('applied', 'merged') and r.position >= life.start_position))
group by a.plan_checksum
order by max(a.stored_at);

-- name: former_nodes
-- For each node and name in $3, the other nodes that rows have described under that name. See former_values.
select distinct item ->> 0 as node_id, o.node_id as former_id, o.kind
from jsonb_array_elements($3::text::jsonb) item
cross join lateral (
    select binding_id, node_id, kind, claims from ledger.ownership
    where claims::text like '%"row_keys":%'
      and jsonb_path_query_array(claims::jsonb, '$.*.row_keys[*]')
          || jsonb_path_query_array(claims::jsonb, '$.*.identity') @> jsonb_build_array(item -> 1)
    offset 0  -- This keeps the lookup on ownership_by_row_name.
) o
where o.binding_id = any($1::bigint[]) and o.node_id <> item ->> 0 and o.claims::jsonb ?| $2::text[];

-- name: runs_without_claims
-- The runs of binding $1, and of its merged branches, whose plans were made without knowledge of ownership.
select a.run_id from ledger.artifact a join ledger.plan p on p.checksum = a.plan_checksum
where (a.binding_id = $1 or a.binding_id in (select branch_binding_id from ledger.merge where binding_id = $1))
  and p.body::json ->> 'claims' is null;

-- name: bindings_with_ownership
-- The bindings in which a source claims something, without finished branches.
select b.id from ledger.binding b
where exists (select from ledger.ownership where binding_id = b.id and to_position is null and not is_empty)
  and not b.is_dormant and not exists (select from ledger.finished_branch where binding_id = b.id offset 0);

-- name: count_claimed_values
-- The number of values that each source claims, by kind, field and owner, and by whether they differ from the owner's.
-- Claims are canonical JSON, so equal values have equal texts. As in list_claimed_values, a conflict is left out if the
-- default branch has the same one.
with of_kind as not materialized (
    select * from ledger.ownership
    where binding_id = :binding_id and to_position is null and (:kind::text is null or kind = :kind)
),
-- With an `or`, a generic plan could not use the index of conflicts.
present as not materialized (
    select * from of_kind where :only_conflicts and has_conflict
    union all
    select * from of_kind where not :only_conflicts
),
-- Most objects have one source, and their claims need not be taken apart.
shared as materialized (
    select node_id, kind, claims, owners::jsonb, has_conflict, resolved from present
    where (select count(*) from json_object_keys(claims)) > 1
),
unowned as materialized (
    select o.node_id, o.kind, v.key as field, o.owners ->> v.key as owner, c.key as source, v.value::text as value,
           case when o.has_conflict then (o.claims -> (o.owners ->> v.key) -> part.name -> v.key)::text end as owner_value,
           part.name as part, o.resolved -> v.key ->> c.key as choice
    from shared o
    cross join json_each(o.claims) c
    cross join (values ('values'), ('links')) part (name)
    cross join json_each(c.value -> part.name) v
    where o.owners ->> v.key <> c.key and json_typeof(v.value) <> 'null'
      and ((c.value -> 'unstated')::jsonb ? v.key) is not true
)
select o.kind, f.key as field, f.value as owner, f.value as source, false as differs, sum(o.objects)::bigint as number,
       null as choice
-- The objects of a kind have few different sets of owners, so each set is taken apart only once.
from (select kind, owners::text, count(*) as objects from present group by 1, 2) o
cross join json_each_text(o.owners::json) f
group by 1, 2, 3
union all
select kind, field, owner, source, coalesce(value <> owner_value, false) as differs, count(*), choice
from unowned u
where owner_value is null or value = owner_value or not exists (
    select from ledger.ownership base
    where base.binding_id = :base_id and base.node_id = u.node_id and base.to_position is null
      and base.owners ->> u.field = u.owner
      and (base.claims -> u.owner -> u.part -> u.field)::text = u.owner_value
      and (base.claims -> u.source -> u.part -> u.field)::text = u.value)
group by 1, 2, 3, 4, 5, choice;

-- name: list_claimed_values
-- One page of the values that count_claimed_values has counted. The arrays are the columns of the wanted rows of its
-- result.
with present as not materialized (
    select * from ledger.ownership where binding_id = :binding_id and to_position is null and :differs and has_conflict
    union all
    select * from ledger.ownership where binding_id = :binding_id and to_position is null and not :differs
)
select o.node_id, wanted.field, wanted.source
from unnest(:kinds::text[], :fields::text[], :owners::text[], :sources::text[], :choices::text[])
    as wanted (kind, field, owner, source, choice)
join present o on o.kind = wanted.kind and o.owners ->> wanted.field = wanted.owner
left join ledger.node n on (n.binding_id, n.node_id) = (o.binding_id, o.node_id)
where o.resolved -> wanted.field ->> wanted.source is not distinct from wanted.choice
  and (wanted.source = wanted.owner or exists (
      select from (values ('values'), ('links')) part (name)
      cross join lateral (
          select (o.claims -> wanted.source -> part.name -> wanted.field)::text as value,
                 (o.claims -> wanted.owner -> part.name -> wanted.field)::text as owner_value
      ) claimed
      where claimed.value <> 'null' and (claimed.value <> claimed.owner_value) = :differs
        and ((o.claims -> wanted.source -> 'unstated')::jsonb ? wanted.field) is not true
        and not (:differs and exists (
            select from ledger.ownership base
            where base.binding_id = :base_id and base.node_id = o.node_id and base.to_position is null
              and base.owners ->> wanted.field = wanted.owner
              and (base.claims -> wanted.owner -> part.name -> wanted.field)::text = claimed.owner_value
              and (base.claims -> wanted.source -> part.name -> wanted.field)::text = claimed.value))))
order by o.kind collate "C", wanted.field collate "C", n.name, o.node_id, wanted.source
offset :offset limit :limit;

-- name: taken_fields
-- The fields of a node whose owner at a position took them from a source that still claimed a value. The versions that
-- a branch has follow those of the default branch.
with version as (
    select claims, owners, lag(owners) over in_order as previous_owners, row_number() over in_order as number
    from ledger.ownership
    where node_id = :node_id
      and (binding_id = :binding_id and from_position <= :position
           or binding_id = :base_id and from_position <= :base_position)
    window in_order as (order by binding_id = :binding_id, from_position)
),
last_change as (
    select distinct on (f.key) f.key as field, v.claims -> (v.previous_owners ->> f.key) as loser
    from version v cross join json_each_text(v.owners) f
    where f.value is distinct from v.previous_owners ->> f.key
    order by f.key, v.number desc
)
select field from last_change where coalesce(loser -> 'values' -> field, loser -> 'links' -> field) is not null;

-- name: count_unconfirmed_values
-- The number of fields with an unconfirmed value in binding $1, by source. If that is a branch, $2 is its base.
-- As in describe_unconfirmed, a single link does not count if its peer is an orphan that the source has dropped.
select s.source, count(*) as number
from ledger.ownership o
cross join json_each(o.unconfirmed) f
cross join json_array_elements_text(f.value) s (source)
left join lateral (
    select orphan_of, dropped_rows from ledger.ownership
    where binding_id in ($1, $2) and to_position is null
      and node_id = coalesce(o.released -> s.source -> 'links' ->> f.key, o.claims -> s.source -> 'links' ->> f.key)
    order by binding_id = $1 desc limit 1
) peer on true
where o.binding_id = $1 and o.to_position is null and o.unconfirmed::text <> '{}'
  and (peer.orphan_of is null or peer.dropped_rows -> s.source is null)
group by 1;

-- name: nodes_with_unconfirmed_values
select node_id from ledger.ownership
where binding_id = $1 and to_position is null and unconfirmed::text <> '{}';

-- name: unconfirmed_times
-- When each field of the nodes $2 last became unconfirmed, up to position $3.
select wanted.node_id, began.field,
       (select recorded_at from ledger.event where binding_id = $1 and position = began.position) as since
from unnest($2::text[]) as wanted (node_id)
cross join lateral (
    select f.field, max(v.from_position) as position
    from (
        select from_position, unconfirmed, lag(unconfirmed) over (order by from_position) as previous
        from ledger.ownership where binding_id = $1 and node_id = wanted.node_id and from_position <= $3
    ) v
    cross join json_object_keys(v.unconfirmed) f (field)
    where v.previous -> f.field is null
    group by f.field
) began;

-- name: release_times
-- The nodes of binding $1 that no source maps any more, with the last one that did and the time of their release.
-- Later versions, as after a transfer or an enriching source's update, continue an orphaned one and do not count.
-- A mass loss was measured with the earlier releases of its kind, so its approval covers them too.
with released as materialized (
    select o.node_id, o.orphan_of, o.kind, first.from_position as position
    from ledger.ownership o
    cross join lateral (
        select v.from_position
        from ledger.ownership v
        where v.binding_id = $1 and v.node_id = o.node_id
          and (select previous.orphan_of is not null and previous.to_position = v.from_position
               from ledger.ownership previous
               where previous.binding_id = $1 and previous.node_id = v.node_id and previous.from_position < v.from_position
               order by previous.node_id desc, previous.from_position desc limit 1) is not true
        order by v.node_id desc, v.from_position desc limit 1
    ) first
    where o.binding_id = (select $1::bigint)  -- As in present_ownership.
      and o.to_position is null and o.orphan_of is not null
), approved as materialized (
    select orphan_of, kind, max(position) as position
    from (select distinct orphan_of, kind, position from released offset 0) r
    where exists (
        select from ledger.applied_run run
        cross join lateral (
            select body::jsonb from ledger.plan where checksum = (
                select plan_checksum from ledger.artifact where (binding_id, run_id) = (run.log_binding_id, run.run_id))
            limit 1
        ) p
        cross join lateral (select jsonb_path_query(p.body, '$.holds[*]')
                            union all
                            select jsonb_path_query(p.body, '$.waived[*]')) as holds (hold)
        where (run.binding_id, run.position) = ($1, r.position)
          and hold ->> 'cause' = 'mass_delete' and hold ->> 'field' is null
          and coalesce(hold ->> 'kind', r.kind) = r.kind  -- Version 0.5.0 has not recorded the kind.
        offset 0)
    group by orphan_of, kind
)
select r.node_id, orphan_of, (r.position <= approved.position) is true as is_approved,
       (select recorded_at from ledger.event where binding_id = $1 and position = r.position) as released_at
from released r left join approved using (orphan_of, kind);

-- name: ledger_time
select clock_timestamp();
