-- The index of a large source, for SQLite. See producers/narrow/index.py. A parameter that stands for several values
-- is a JSON array.

-- name: create_tables
-- The file counts only once last-pass.json names it, so building it needs no journal.
pragma journal_mode = off;
create table facts (document text not null);
-- One row for each endpoint, with one digest and one id for each of its rows. Only a change log needs the ids.
create table endpoint (name text primary key, digests blob not null, ids text not null);
-- The numbers of an endpoint's rows in which an object of NetBox or Nautobot is nested.
create table embedding (object text not null, endpoint text not null, row_numbers text not null);
create table record (
    entry integer not null,
    row_number integer not null,
    row_id text,
    name text,
    node_id text,
    is_settled integer not null,
    exclusions integer not null,
    document text
);
create table node (id text not null, kind text not null, document text not null);
-- The objects whose links take up a single end of another object, as a cable does with a port.
create table holder (node_id text not null, holder_id text not null);
-- The update time of every object of a kind, by id.
create table listing (kind text primary key, times text not null);

-- name: create_indexes
create index embedding_by_object on embedding (object);
create index record_by_number on record (row_number);
create index record_by_row_id on record (row_id) where row_id is not null;
create index record_by_name on record (name) where name is not null;
create index record_by_node on record (node_id);
create unique index node_by_id on node (id);
create index holder_by_node on holder (node_id);

-- name: read_facts
select document from facts

-- name: delete_facts
delete from facts

-- name: insert_facts
insert into facts values (?)

-- name: read_digests
select digests from endpoint where name = ?

-- name: read_row_ids
select ids from endpoint where name = ?

-- name: insert_endpoint
insert into endpoint values (?, ?, ?)

-- name: update_digests
update endpoint set digests = ? where name = ?

-- name: find_embedding
select endpoint, row_numbers from embedding where object in (select value from json_each(?))

-- name: insert_embedding
insert into embedding values (?, ?, ?)

-- name: find_records_by_number
select * from record where row_number in (select value from json_each(?))

-- name: find_records_by_row_id
select * from record where row_id in (select value from json_each(?))

-- name: find_records_by_name
select * from record where name in (select value from json_each(?))

-- name: find_records_by_node
select * from record where node_id in (select value from json_each(?))

-- name: insert_record
insert into record values (?, ?, ?, ?, ?, ?, ?, ?)

-- name: update_record
update record set document = ? where entry = ? and row_number = ?

-- name: read_nodes
select kind, id, document from node where id in (select value from json_each(?))

-- name: insert_node
insert into node values (?, ?, ?)

-- name: update_node
update node set document = ? where id = ?

-- name: find_holders
select holder_id from holder where node_id in (select value from json_each(?))

-- name: insert_holder
insert into holder values (?, ?)

-- name: read_listing
select times from listing where kind = ?

-- name: write_listing
insert or replace into listing values (?, ?)
