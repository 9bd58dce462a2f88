-- Links by node id, from both of their ends (ADR 0054). The offsets keep the lookups by key, even without statistics.

-- name: claimed_names
-- For each of the nodes $2, the identity that was the last to appear in its claims up to position $3, and the peers
-- that the owners of its links claim at that position.
select wanted.node_id, named.position, named.identity, named.peer_ids
from unnest($2::text[]) as wanted (node_id)
cross join lateral (
    with version as materialized (
        select from_position, claims::jsonb, owners from ledger.ownership
        where binding_id = $1 and node_id = wanted.node_id and from_position <= $3
    )
    select v.from_position as position, name.identity, (
        select jsonb_object_agg(field, last.claims -> (last.owners ->> field) -> 'links' -> field)
        from (select * from version order by from_position desc limit 1) last, jsonb_object_keys(name.identity) field
    ) as peer_ids
    from (select *, lag(claims, 1, '{}') over (order by from_position) as previous from version) v
    cross join lateral (select key as source, value -> 'identity' as identity from jsonb_each(v.claims)) name
    where jsonb_typeof(name.identity) = 'object'
      and not jsonb_path_query_array(v.previous, '$.*.identity') @> jsonb_build_array(name.identity)
    order by v.from_position desc, name.source collate "C"
    limit 1
) named;

-- name: claimed_links
-- The peers in each version of the claims on the nodes $2.
select o.node_id, unnest(o.peer_ids) as peer_id, o.from_position, o.to_position
from unnest($2::text[]) as wanted (node_id)
cross join lateral (select * from ledger.ownership where binding_id = $1 and node_id = wanted.node_id offset 0) o;

-- name: presently_linking_nodes
-- The nodes of some kinds whose present claims link to one of the peers.
with linking as materialized (
    select binding_id, node_id, kind, peer_ids from ledger.ownership
    where peer_ids && :peer_ids::text[] and to_position is null
)
select node_id, peer_id from linking, unnest(peer_ids) peer_id
where binding_id = :binding_id and kind = any (:kinds::text[]) and peer_id = any (:peer_ids);

-- name: formerly_linking_nodes
-- The same for earlier claims. These have no index by peer, so the cost grows with the number of changed claims.
select distinct node_id, peer_id from ledger.ownership, unnest(peer_ids) peer_id
where binding_id = $1 and to_position is not null and kind = any ($3::text[])
  and peer_id in (select unnest($2::text[]));

-- name: all_name_holders
-- The nodes that have ever had one of the object keys $2.
select wanted.object_key, n.node_id, n.created_position, n.deleted_position, m.position as named_position
from unnest($2::bytea[]) as wanted (object_key)
cross join lateral (
    select node_id, position from ledger.node_name
    where binding_id = $1 and object_key = wanted.object_key and position > 0 offset 0) m
cross join lateral (select * from ledger.node where binding_id = $1 and node_id = m.node_id limit 1) n;

-- name: written_relationships
select distinct field from ledger.field_write where binding_id = $1 and peer_ids is not null;

-- name: other_ends
-- The :fields of other nodes that may have linked to one of the :peer_ids, or to which one of those has linked.
with written as materialized (
    select binding_id, node_id, field, peer_ids from ledger.field_write where peer_ids && :peer_ids::text[]
    union all
    select binding_id, node_id, field, old_peer_ids from ledger.field_write where old_peer_ids && :peer_ids
), candidate as (
    select linked collate "C" as node_id, node_id as peer_id from written, unnest(peer_ids) linked
    where binding_id = :binding_id and field = any (:fields::text[]) and linked = any (:peer_ids)
    union
    select node_id, unnest(peer_ids) from ledger.field_write
    where binding_id = :binding_id and node_id = any (:peer_ids)
    union
    select node_id, unnest(peer_ids) from ledger.ownership where binding_id = :binding_id and node_id = any (:peer_ids)
)
select c.node_id, c.peer_id, n.kind as peer_kind, w.field as peer_field
from candidate c
cross join lateral (
    select distinct field from ledger.field_write
    where binding_id = :binding_id and node_id = c.peer_id and field = any (:fields)) w
cross join lateral (select kind from ledger.node where binding_id = :binding_id and node_id = c.peer_id limit 1) n
where c.node_id <> c.peer_id;

-- name: writes_of_fields
-- The creates, updates and deletes for each pair of a node and a field, oldest first.
select w.node_id, w.field, position, action, run_id, source, recorded_at, old, new, peer_ids, confirmed, repeats,
       branch_position, is_old_checked, edit_author, found_name, source_edits, old_peer_ids
from unnest(:node_ids::text[], :fields::text[]) as wanted (node_id, field)
cross join lateral (
    select * from ledger.field_write
    where binding_id = :binding_id and node_id = wanted.node_id and field = wanted.field offset 0) w
where position <= :until and action <> 'unlink'
order by position, branch_position;

-- name: claimed_ends
-- The single links in the claims on the nodes $2, each with the list at its other end if the claims show it.
-- A source that writes a list claims it, unless the other end is single. Then it claims that end instead. So a written
-- list that nobody claims is the other end of the only link by which one of its peers leads back.
with link as materialized (
    select o.node_id, peer.value collate "C" as peer_id, array_agg(distinct peer.key) as fields
    from unnest($2::text[]) as wanted (node_id)
    cross join lateral (select * from ledger.ownership where binding_id = $1 and node_id = wanted.node_id offset 0) o
    cross join lateral json_each(o.claims) claim
    cross join lateral json_each_text(claim.value -> 'links') peer
    group by o.node_id, peer.value
), unclaimed_list as materialized (
    select w.*
    from (select distinct peer_id from link) peer
    cross join lateral (
        select node_id, field, unnest(peer_ids || old_peer_ids) collate "C" as listed_id from ledger.field_write
        where binding_id = $1 and node_id = peer.peer_id and 'array' in (jsonb_typeof(old), jsonb_typeof(new))
        offset 0) w
    where not exists (
        select from ledger.ownership o, json_each(o.claims) claim
        where o.binding_id = $1 and o.node_id = w.node_id
          and coalesce(claim.value -> 'peers' -> w.field, claim.value -> 'links' -> w.field) is not null
        offset 0)
)
select distinct (select kind from ledger.node where binding_id = $1 and node_id = link.node_id) as kind,
       unnest(link.fields) as field, w.field as peer_field,
       (select kind from ledger.node where binding_id = $1 and node_id = w.node_id) as peer_kind
from link
left join unclaimed_list w on (w.node_id, w.listed_id) = (link.peer_id, link.node_id) and cardinality(link.fields) = 1
order by 1, 2, 3, 4;
