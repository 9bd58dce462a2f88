-- The links from components to their parents (ADR 0054).

-- name: component_links
-- The nodes that have, or had, one of the peers as their parent, each with the field of that link. :parent_links has
-- the parent links of the :kinds, as Kind.field. For any other kind, they are the links in its identity.
with parent_name as (
    select node_id, object_key, identity, jsonb_build_object('identity', identity, 'peer_kind', kind) as reference
    from ledger.node_name where binding_id = :binding_id and node_id = any (:peer_ids::text[])
), written as materialized (
    select binding_id, node_id, field, peer_ids from ledger.field_write where peer_ids && :peer_ids
), claimed as materialized (
    select binding_id, node_id, claims from ledger.ownership where to_position is null and peer_ids && :peer_ids
), named as (
    -- A link that no run has written is known only by the parent's name: in an identity, or as an old value.
    -- The offsets keep these lookups by name, even without statistics.
    select m.node_id, part.key as field, m.position, p.node_id as parent_id, p.object_key
    from parent_name p
    cross join lateral (
        select * from ledger.node_name
        where jsonb_path_query_array(identity, '$.*.identity') @> jsonb_build_array(p.identity) offset 0) m
    cross join lateral jsonb_each(m.identity) part
    where m.binding_id = :binding_id and m.position > 0 and part.value = p.reference
    union all
    select w.node_id, w.field, w.position, p.node_id, p.object_key
    from parent_name p
    cross join lateral (
        select * from ledger.field_write
        where jsonb_typeof(old) in ('object', 'array')
          and jsonb_path_query_array(old, '$.identity') @> jsonb_build_array(p.identity) offset 0) w
    where w.binding_id = :binding_id and w.old in (p.reference, jsonb_build_array(p.reference))
), link as (
    select node_id, field, peer_ids[1] as parent_id from written
    where binding_id = :binding_id and peer_ids[1] = any (:peer_ids)
    union
    select node_id, peer.key, peer.value collate "default"
    from claimed, json_each(claims) claim, json_each_text(claim.value -> 'links') peer
    where binding_id = :binding_id and peer.value = any (:peer_ids)
    union
    select node_id, field, parent_id collate "default" from named
    -- A name can pass to another node. It means the one that existed then, and was last seen under it.
    where parent_id = (
        select n.node_id from ledger.node_name known join ledger.node n using (binding_id, node_id)
        where (known.binding_id, known.object_key) = (:binding_id, named.object_key)
          and named.position between coalesce(n.created_position, 0) and coalesce(n.deleted_position, named.position)
        order by greatest(n.created_position, case when known.position <= named.position then known.position end)
                 desc nulls last
        limit 1)
)
select link.node_id, link.field, link.parent_id
from link
cross join lateral (select * from ledger.node where binding_id = :binding_id and node_id = link.node_id limit 1) n
where case when n.kind = any (:kinds::text[]) then n.kind || '.' || link.field = any (:parent_links::text[])
           else n.identity ? link.field end
order by link.node_id, link.field, link.parent_id;

-- name: link_writes
-- The writes for each pair of a node in $2 and a field in $3, oldest first, without those of deletes.
select w.node_id, w.field, w.position, w.action, w.old, w.new, w.peer_ids, w.confirmed
from unnest($2::text[], $3::text[]) as wanted (node_id, field)
cross join lateral (
    select * from ledger.field_write
    where binding_id = $1 and node_id = wanted.node_id and field = wanted.field and action <> 'delete' offset 0) w
order by w.position, w.branch_position;
