-- migrate:up
--
-- The outbox of each receiver of notifications. It is not part of the log, and never contains the receiver's URL.

set local role ledger_owner;

create table ledger.receiver (
    name text collate "C" primary key check (pg_catalog.octet_length(name) between 1 and 128),
    version bigint not null,
    outbox text not null,
    locked_until timestamptz not null
);
comment on table ledger.receiver is 'What each receiver of notifications has been told, and what is still to be sent.';

-- Store the next version of an outbox. Return false if another worker has stored that version first.
create function ledger.save_outbox_v1(p_name text, p_version bigint, p_outbox text, p_lock_seconds integer)
returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    v_until timestamptz := clock_timestamp() + make_interval(secs => p_lock_seconds);
begin
    if num_nulls(p_name, p_version, p_outbox, p_lock_seconds) > 0 then
        raise exception using errcode = 'LG021', message = 'no argument may be null', detail = '{}';
    end if;
    if p_version = 1 then
        insert into ledger.receiver (name, version, outbox, locked_until) values (p_name, 1, p_outbox, v_until);
    else
        update ledger.receiver r set version = p_version, outbox = p_outbox, locked_until = v_until
        where r.name = p_name and r.version = p_version - 1;
    end if;
    return found;
exception when unique_violation then
    return false;
end
$$;

grant execute on function ledger.save_outbox_v1 to ledger_writer;
