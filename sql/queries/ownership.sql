-- name: use_snapshot
-- Make all queries of the transaction see the same documents.
set transaction isolation level repeatable read, read only;

-- name: try_lock_projection_cursor
-- Returns no row while another process updates the projection.
select position, hash from ledger.document_cursor
where projection = $1 and version = $2 and slot = $3 and binding_id = $4
for update skip locked;

-- name: last_event
-- The last event at or before position $2, or of the whole log if it is null.
select position, hash from ledger.event
where binding_id = $1 and position <= coalesce($2::bigint, 9223372036854775807)
order by position desc limit 1;

-- name: scan_projection_documents
-- The documents of subject $5, for a cursor.
select item, document from ledger.projection_document
where projection = $1 and version = $2 and slot = $3 and binding_id = $4 and subject = $5;

-- name: delete_projection_document
delete from ledger.projection_document
where projection = $1 and version = $2 and slot = $3 and binding_id = $4 and subject = $5 and item = $6;
