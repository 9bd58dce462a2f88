-- The statements of the fold that writes node, node_name, field_write and ownership.
--
-- A first load fills the tables faster than they are analysed. Lateral subqueries with a limit force one key lookup for
-- each item, even without statistics.

-- name: fold_read_nodes
select n.node_id, n.kind, n.name, n.identity, n.object_key, n.created_position, n.deleted_position
from unnest($2::text[]) as wanted (node_id)
cross join lateral (select * from ledger.node where binding_id = $1 and node_id = wanted.node_id limit 1) n;

-- name: fold_read_names
-- The names of the nodes $2, oldest first.
select m.node_id, m.identity, m.position
from unnest($2::text[]) as wanted (node_id)
cross join lateral (select * from ledger.node_name where binding_id = $1 and node_id = wanted.node_id offset 0) m
order by m.position, m.object_key;

-- name: name_holders
-- For each object key in $2, the existing nodes that have had it, the most recent last.
select wanted.object_key, holder.node_id, holder.position
from unnest($2::bytea[]) as wanted (object_key)
cross join lateral (
    select m.node_id, m.position, n.object_key = m.object_key as is_current
    from ledger.node_name m
    cross join lateral (select * from ledger.node where binding_id = $1 and node_id = m.node_id limit 1) n
    where m.binding_id = $1 and m.object_key = wanted.object_key and m.position > 0 and n.deleted_position is null
    offset 0
) holder
-- A name that passed to another node on a merged branch has the same position for both.
order by holder.position, holder.is_current, holder.node_id;

-- name: fold_holders_at_fork
-- For each object key in $2 that several nodes have had, the existing one that was claimed under it when the first run
-- started on the branch that is merged at position $3. The names that the branch has used itself are left out.
with fork as materialized (
    select (e.body::json ->> 'base_position')::bigint as position
    from ledger.merge m
    cross join lateral (
        select body from ledger.event
        where binding_id = m.branch_binding_id and position > m.opened_position and kind = 'run.started'
        order by position limit 1) e
    where m.binding_id = $1 and m.position = $3
), passed as materialized (
    select object_key from unnest($2::bytea[]) as wanted (object_key)
    where (select count(*) > 1 and max(position) < $3
           from ledger.node_name where binding_id = $1 and object_key = wanted.object_key)
)
select passed.object_key as wanted_key,
       n.node_id, n.kind, n.name, n.identity, n.object_key, n.created_position, n.deleted_position
from passed
cross join lateral (select * from ledger.node_name where binding_id = $1 and object_key = passed.object_key offset 0) m
cross join lateral (select * from ledger.node where binding_id = $1 and node_id = m.node_id limit 1) n
cross join lateral (
    select claims from ledger.ownership
    where binding_id = $1 and node_id = m.node_id and from_position <= (select position from fork)
    order by from_position desc limit 1) o
where n.deleted_position is null and m.identity in (select jsonb_path_query(o.claims::jsonb, '$.*.identity'))
  -- If nobody has used the name since the fork, its last holder is the right one.
  and (select max(position) from ledger.node_name where binding_id = $1 and object_key = passed.object_key)
      > (select position from fork)
order by m.position, m.node_id;

-- name: fold_save_nodes
insert into ledger.node (binding_id, node_id, kind, name, identity, object_key, created_position, deleted_position)
select :binding_id, *
from unnest(:node_id::text[], :kind::text[], :name::text[], :identity::jsonb[],
            :object_key::bytea[], :created_position::bigint[], :deleted_position::bigint[])
on conflict (binding_id, node_id) do update
set kind = excluded.kind, name = excluded.name, identity = excluded.identity, object_key = excluded.object_key,
    created_position = excluded.created_position, deleted_position = excluded.deleted_position;

-- name: fold_save_names
insert into ledger.node_name (binding_id, node_id, object_key, kind, identity, name, search_name, position)
select :binding_id, *
from unnest(:node_id::text[], :object_key::bytea[], :kind::text[], :identity::jsonb[],
            :name::text[], :search_name::text[], :position::bigint[])
on conflict (binding_id, node_id, object_key) do update set position = excluded.position;

-- name: fold_add_search_names
insert into ledger.node_name (binding_id, node_id, object_key, kind, identity, name, search_name, position)
select :binding_id, *
from unnest(:node_id::text[], :object_key::bytea[], :kind::text[], :identity::jsonb[],
            :name::text[], :search_name::text[], :position::bigint[])
on conflict do nothing;

-- name: fold_run_start
select min(position) from ledger.event where binding_id = $1 and run_id = $2 and kind = 'run.started';

-- name: fold_deleted_since_commit
-- A part of a request is committed later, but has the claims of the first request, which its own request names.
with first_run as (
    select coalesce(min(body::json ->> 'narrows'), :run_id) as run_id from ledger.event
    where binding_id = :binding_id and run_id = :run_id and kind = 'approval.requested'
)
select node_id from ledger.node
where binding_id = :binding_id and node_id = any(:node_ids::text[]) and deleted_position < :before
  and deleted_position > (
      select min(position) from ledger.event where binding_id = :binding_id and run_id = (select run_id from first_run));

-- name: fold_read_freshness
-- The result of the freshness check with which run $2 last started or resumed before position $3.
select body::json #>> '{freshness,result}' from ledger.event
where binding_id = $1 and run_id = $2 and position < $3 and kind in ('run.started', 'run.resumed')
order by position desc limit 1;

-- name: fold_read_rules
-- The policy of binding $1 at position $2 and, on a branch, its base there, and how far that base has been projected.
select (select body from @policy_at($1, $2) policy) as policy, parent.binding_id as base_id,
       parent.position as base_position, coalesce(@projected_position(parent.binding_id), 0) as projected_position
from (select) one_row left join @base_at($1, $2) parent on true;

-- name: fold_read_run
select @last_applied_start(:binding_id, :source, :position) as previous_start,
       @fold_read_freshness(:log_binding_id, :run_id, :log_position) as freshness;

-- name: fold_read_updates
-- The coverage lines of plan $1 that update one of the nodes $2. This scans the plan, and only steps need it.
select line from ledger.plan_coverage
where plan_checksum = $1
  and case when starts_with(line, '{"action":"update",') then line::json ->> 'destination_id' = any($2::text[]) end
order by ordinal;

-- name: fold_read_applied
-- Those of the operations that a run has applied, with their coverage lines and the run's next resumption, if any.
select e.operation_id, e.position, c.line,
       (select min(position) from ledger.event
        where binding_id = :binding_id and run_id = :run_id and kind = 'run.resumed' and position > e.position)
            as resumed_position
from unnest(:operation_ids::text[]) as wanted (operation_id)
cross join lateral (
    select operation_id, position from ledger.event
    where (binding_id, run_id, operation_id) = (:binding_id, :run_id, wanted.operation_id)
      and kind = 'operation.applied' limit 1
) e
cross join lateral (
    select line from ledger.plan_coverage where plan_checksum = :plan_checksum and operation_id = e.operation_id
    order by ordinal + 0 limit 1  -- The sum keeps this a lookup by operation, even without statistics.
) c;

-- name: fold_read_last_writes
-- The last confirmed write for each pair of a node in $2 and a field in $3.
select w.*
from unnest($2::text[], $3::text[]) as wanted (node_id, field)
cross join lateral (
    select * from ledger.field_write
    where binding_id = $1 and node_id = wanted.node_id and field = wanted.field and confirmed
    order by position desc, branch_position desc limit 1
) w;

-- name: fold_read_fields
-- The last confirmed write to each field of the nodes $2.
select w.*
from unnest($2::text[]) as wanted (node_id)
cross join lateral (
    select distinct on (field) * from ledger.field_write
    where binding_id = $1 and node_id = wanted.node_id and confirmed
    order by field, position desc, branch_position desc
) w;

-- name: fold_read_baseline_writes
-- The last confirmed write to each field of some nodes, if this run made it. That of a create is left out if the claims
-- imply it, which spares a first load nearly all of its rows. Those of a revert imply nothing.
-- A list can also be implied by the claims of its members. Those are missing if another plan of the pass has them.
select w.*
from unnest(:node_ids::text[]) as wanted (node_id)
left join lateral (
    select owners::jsonb, baseline_overrides::text <> '{}' as has_overrides from ledger.ownership
    where binding_id = :binding_id and node_id = wanted.node_id and to_position is null limit 1
) o on true
cross join lateral (
    select distinct on (field) * from ledger.field_write
    where binding_id = :binding_id and node_id = wanted.node_id and confirmed and action in ('create', 'update')
    order by field, position desc, branch_position desc
) w
where w.run_id = :run_id
  and (:is_revert or w.action = 'update' or o.has_overrides
       or not (o.owners ->> w.field is not distinct from w.source
               or w.peer_ids is not null and jsonb_typeof(w.new) = 'array' and not exists (
                   select from unnest(w.peer_ids) as member (node_id)
                   left join lateral (
                       select peer_ids from ledger.ownership
                       where binding_id = :binding_id and node_id = member.node_id and to_position is null limit 1
                   ) m on true
                   where m.peer_ids is null or w.node_id <> all(m.peer_ids)
               )));

-- name: fold_read_links
-- The last confirmed writes that link to one of the peers.
with link as materialized (select * from ledger.field_write where peer_ids && :peer_ids::text[])
select * from link
where binding_id = :binding_id
  and (position, branch_position) = (
      select position, branch_position from ledger.field_write
      where binding_id = :binding_id and node_id = link.node_id and field = link.field and confirmed
      order by position desc, branch_position desc limit 1
  );

-- name: fold_delete_unsent_nulls
-- Remove the unconfirmed nulls of each field up to its position, which turned out not to have been sent.
delete from ledger.field_write
where ctid = any(array(
    select w.ctid
    from unnest(:node_ids::text[], :fields::text[], :positions::bigint[]) as unsent (node_id, field, position)
    cross join lateral (
        select ctid from ledger.field_write
        where binding_id = :binding_id and node_id = unsent.node_id and field = unsent.field
          and position <= unsent.position
          and not confirmed and peer_ids is null and new = 'null'
        offset 0
    ) w
));

-- name: fold_delete_unconfirmed
-- Remove the rows of the unknown outcome at position $2 and branch position $3.
delete from ledger.field_write where (binding_id, position, branch_position) = ($1, $2, $3) and not confirmed;

-- name: last_applied_start
-- The position at which the last run of source $2 started, or was merged, that was fully applied before position $3.
select case when r.branch_position > 0 then r.position else (
    select min(position) from ledger.event where binding_id = $1 and run_id = r.run_id and kind = 'run.started') end
from ledger.applied_run r
where r.binding_id = $1 and r.position < $3 and r.source = $2
order by r.position desc limit 1;

-- name: fold_read_successes
-- The operations of run $2 that were applied or seen up to position $3. This reads the log, which may be a branch's.
select operation_id, body::json ->> 'node_id' as node_id, position,
       body::json ->> 'adopted' = 'true' as is_adopted, body::json ->> 'peer_ids' as peer_ids
from ledger.event
where binding_id = $1 and run_id = $2 and position <= $3
  and (kind = 'operation.applied' or kind = 'write.observed' and body::json ->> 'effect' = 'seen')
order by position;

-- name: fold_nodes_of_source
-- The nodes that a source claims, created or has dropped, including those of the default branch at its position.
select distinct node_id from ledger.ownership
where (binding_id = :binding_id and to_position is null
       or binding_id = :base_id and from_position <= :base_position and coalesce(to_position > :base_position, true))
  and (coalesce(claims -> :source::text, dropped_rows -> :source::text, released -> :source::text) is not null
       or :source in (created_by, orphan_of))
order by node_id;

-- name: fold_nodes_of_kinds
-- The nodes of the kinds $2 that have an ownership.
select node_id from ledger.ownership
where binding_id = $1 and to_position is null and kind = any($2::text[])
order by node_id;

-- name: fold_nodes_naming_kinds
-- The nodes that have one of the kinds $2, or may have one in an identity. Ownership is searched from position $3.
with word as (select '\m(' || array_to_string($2::text[], '|') || ')\M' as pattern)
select node_id from ledger.node, word where binding_id = $1 and (kind = any($2) or identity::text ~ pattern)
union
select node_id from ledger.ownership, word
where binding_id = $1 and to_position is null and from_position >= $3
  and (kind = any($2) or concat(claims, dropped_rows, former_identities) ~ pattern)
order by node_id;

-- name: fold_issuers
-- The systems that issued the row IDs in the claims of source $2.
select distinct claims -> $2::text ->> 'issuer' as issuer from ledger.ownership
where binding_id = $1 and to_position is null and claims -> $2::text ->> 'issuer' is not null;

-- name: fold_nodes_linking_to
-- The nodes with a claim on a link to one of the peers, including those of the default branch at its position.
with linking as materialized (
    select binding_id, node_id, from_position from ledger.ownership
    where to_position is null and peer_ids && :peer_ids::text[]
    union all
    select binding_id, node_id, from_position from ledger.ownership
    where binding_id = :base_id and to_position > :base_position and peer_ids && :peer_ids::text[]
)
select distinct node_id from linking
where binding_id = :binding_id or binding_id = :base_id and from_position <= :base_position order by node_id;

-- name: fold_open_branch
-- Forget the objects of earlier branches of this name at position $2. A revert may still need their ownership.
with node as (delete from ledger.node where binding_id = $1),
     node_name as (delete from ledger.node_name where binding_id = $1),
     field_write as (delete from ledger.field_write where binding_id = $1)
update ledger.ownership set to_position = $2 where binding_id = $1 and to_position is null;

-- name: fold_merged_binding
-- The binding of the branch that was merged at position $2.
select branch_binding_id from ledger.merge where binding_id = $1 and position = $2;

-- name: fold_end_ownership
-- End the present versions of the nodes $2 at position $3. One that the same event began is removed instead.
with present as materialized (
    select o.ctid as row_id, o.from_position
    from unnest($2::text[]) as wanted (node_id)
    cross join lateral (
        select ctid, from_position from ledger.ownership
        where binding_id = $1 and node_id = wanted.node_id and to_position is null limit 1
    ) o
), removed as (
    delete from ledger.ownership where ctid = any(array(select row_id from present where from_position = $3))
)
update ledger.ownership set to_position = $3
where ctid = any(array(select row_id from present where from_position < $3));
