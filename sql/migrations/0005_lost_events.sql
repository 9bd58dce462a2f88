-- A failover or a restore can take the end of a log away (ADR 0053). Only a process that knows a later head can tell.

insert into ledger.event_kind (kind, by_writer, by_control) values ('loss.accepted', false, false);

-- The heads that a process has missed in the log. Reporting one stops the processes that never saw it.
create table ledger.lost_head (
    binding_id bigint not null references ledger.binding,
    position bigint not null check (position > 0),
    hash bytea not null check (length(hash) = 32),
    seen_at timestamptz not null,
    origin text not null check (origin in ('process', 'receipt', 'checkpoint', 'topic')),
    primary key (binding_id, position, hash, origin)
);
select ledger.protect_table('ledger.lost_head');

-- An acceptance abandons the head that it names, and the earlier heads that were seen before it.
create view ledger.accepted_loss as
select e.binding_id, e.position, e.recorded_at as accepted_at, accepted.head_position, accepted.head_hash
from ledger.event e
cross join json_to_record(e.body::json) as accepted (head_position bigint, head_hash text)
where e.kind = 'loss.accepted';

-- The reported heads that are not abandoned. Others can publish to a topic, so its heads stop only the relay.
create view ledger.open_loss as
select lost.*, lost.origin <> 'topic' as stops_writers
from ledger.lost_head lost
where not exists (
    select from ledger.accepted_loss a
    where a.binding_id = lost.binding_id and lost.position <= a.head_position
      and (lost.seen_at < a.accepted_at or encode(lost.hash, 'hex') = a.head_hash));

-- Report a head that the log lacks. The binding may have been lost too.
create function ledger.report_lost_head(
    p_url text, p_branch text, p_position bigint, p_hash bytea, p_seen_at timestamptz, p_origin text)
returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_binding ledger.binding := ledger.lock_binding(ledger.register_binding(p_url, p_branch));
begin
    if not exists (select from ledger.event where (binding_id, position, hash) = (v_binding.id, p_position, p_hash)) then
        insert into ledger.lost_head (binding_id, position, hash, seen_at, origin)
        values (v_binding.id, p_position, p_hash, p_seen_at, p_origin)
        on conflict do nothing;
    end if;
end
$$;

-- Return p_binding_id, or fail if the log has an open loss or lacks the given event. A writer calls this in the
-- statement of each append, so that no failover can come between the two.
create function ledger.require_head(p_binding_id bigint, p_position bigint, p_hash bytea) returns bigint
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_hash bytea := (select hash from ledger.event where binding_id = p_binding_id and position = p_position);
begin
    if v_hash is distinct from p_hash
       or exists (select from ledger.open_loss where binding_id = p_binding_id and stops_writers) then
        raise exception 'the log has lost events' using errcode = 'LG060';
    end if;
    return p_binding_id;
end
$$;

-- Append loss.accepted, unless its head is already abandoned. The marker of a request may have been lost too, so this
-- starts a settle period.
create function ledger.accept_loss(p_binding_id bigint, p_body text, p_settle double precision) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_position bigint := p_body::jsonb ->> 'head_position';
    v_hash bytea := decode(p_body::jsonb ->> 'head_hash', 'hex');
begin
    if exists (select from ledger.open_loss where (binding_id, position, hash) = (p_binding_id, v_position, v_hash)) then
        perform ledger.insert_event(v_binding, null, gen_random_uuid(), 'loss.accepted', null, p_body);
        -- A writer from before the loss must not go on with what it has admitted.
        update ledger.binding
        set settle_until = greatest(settle_until, ledger.seconds_from_now(p_settle)),
            lease_owner = case when lease_owner is not null then gen_random_uuid()::text end
        where id = p_binding_id;
    end if;
end
$$;
