-- name: ensure_projection_cursor
-- Create a cursor at position 0 unless one exists.
insert into ledger.document_cursor (projection, version, slot, binding_id, position, hash)
values ($1, $2, $3, $4, 0, decode(repeat('00', 32), 'hex'))
on conflict do nothing;

-- name: projection_cursor
select position, hash from ledger.document_cursor
where projection = $1 and version = $2 and slot = $3 and binding_id = $4;

-- name: lock_projection_cursor
select position, hash from ledger.document_cursor
where projection = $1 and version = $2 and slot = $3 and binding_id = $4
for update;

-- name: move_projection_cursor
-- Compare-and-set. Returns no row if another process moved the cursor.
update ledger.document_cursor set position = $5, hash = $6
where projection = $1 and version = $2 and slot = $3 and binding_id = $4 and position = $7 and hash = $8
returning position;

-- name: projection_documents
-- The lateral subquery with "offset 0" forces one key lookup per document, even without statistics.
select d.subject, d.item, d.document
from unnest($5::text[], $6::text[]) as n (subject, item)
cross join lateral (
    select p.subject, p.item, p.document from ledger.projection_document p
    where p.projection = $1 and p.version = $2 and p.slot = $3 and p.binding_id = $4
      and p.subject = n.subject and p.item = n.item
    offset 0
) as d;

-- name: put_projection_documents
insert into ledger.projection_document (projection, version, slot, binding_id, subject, item, document)
select $1, $2, $3, $4, n.subject, n.item, n.document
from unnest($5::text[], $6::text[], $7::text[]) as n (subject, item, document)
on conflict (projection, version, slot, binding_id, subject, item) do update set document = excluded.document;

-- name: all_projection_documents
select subject, item, document from ledger.projection_document
where projection = $1 and version = $2 and slot = $3 and binding_id = $4
order by subject, item;

-- name: drop_projection_documents
delete from ledger.projection_document where projection = $1 and version = $2 and slot = $3 and binding_id = $4;

-- name: drop_projection_cursor
delete from ledger.document_cursor where projection = $1 and version = $2 and slot = $3 and binding_id = $4;

-- name: promote_projection_documents
update ledger.projection_document set slot = 'live'
where projection = $1 and version = $2 and slot = 'rebuild' and binding_id = $3;

-- name: promote_projection_cursor
update ledger.document_cursor set slot = 'live'
where projection = $1 and version = $2 and slot = 'rebuild' and binding_id = $3;

-- name: try_lock_rebuild
select pg_try_advisory_xact_lock(hashtextextended('ledger.projection_rebuild', 0));

-- name: documents_of_bindings
-- The binding-level document of each binding in $3.
select binding_id, document from ledger.projection_document
where projection = $1 and version = $2 and slot = 'live' and binding_id = any($3::bigint[]) and subject = '';
