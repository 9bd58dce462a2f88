-- migrate:up
--
-- The outbox of each receiver of notifications. It is not part of the log, and never contains the receiver's URL.

set local role ledger_owner;

create table ledger.receiver (
    name text collate "C" primary key check (pg_catalog.octet_length(name) between 1 and 128),
    version bigint not null,
    outbox jsonb not null,
    locked_until timestamptz not null
);
comment on table ledger.receiver is 'What each receiver of notifications has been told, and what is still to be sent.';

-- Store the next version of an outbox. Return false if another worker has stored that version first.
create function ledger.save_outbox_v1(p_name text, p_version bigint, p_outbox jsonb, p_lock_seconds integer)
returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
begin
    insert into ledger.receiver as r (name, version, outbox, locked_until)
    values (p_name, p_version, p_outbox, clock_timestamp() + make_interval(secs => p_lock_seconds))
    on conflict (name) do update
    set version = excluded.version, outbox = excluded.outbox, locked_until = excluded.locked_until
    where r.version = excluded.version - 1;
    return found;
end
$$;

grant execute on function ledger.save_outbox_v1 to ledger_writer;
