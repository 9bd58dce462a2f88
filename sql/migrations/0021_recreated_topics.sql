-- migrate:up
--
-- Support Kafka topics that are deleted and created again under the same name (G10).
--
-- Such a topic re-uses its offsets, so a refused message is identified by its digest as well as its location. It has
-- also lost the events that were relayed to it, so a relay cursor is valid for one topic id only.

set local role ledger_owner;

alter table ledger.intake_refusal
    drop constraint intake_refusal_pkey,
    add primary key (topic, partition, "offset", digest);

create or replace function ledger.refuse_message_v1(
    p_topic text, p_partition integer, p_offset bigint, p_digest bytea, p_reason text, p_binding_id bigint,
    p_event_id uuid, p_schema_version integer, p_event_body text, out first boolean)
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    v_binding ledger.binding;
begin
    perform ledger.require_durable_commit();
    if octet_length(p_topic) not between 1 and 249 or octet_length(p_reason) > 262144
       or (p_binding_id is null) <> (num_nulls(p_event_id, p_schema_version, p_event_body) = 3) then
        raise exception using errcode = 'LG021',
            message = 'a refused message needs a topic, a reason and a complete event',
            detail = json_build_object('topic_bytes', octet_length(p_topic), 'reason_bytes', octet_length(p_reason),
                                       'binding_id', p_binding_id)::text;
    end if;
    if p_binding_id is not null then
        v_binding := ledger.lock_binding(p_binding_id);
    end if;
    -- Serialise processes that read the same message, so that the second sees the row of the first.
    perform pg_advisory_xact_lock(hashtextextended(format('%s/%s/%s', p_topic, p_partition, p_offset), 0));
    first := not exists (
        select from ledger.intake_refusal r
        where r.topic = p_topic and r.partition = p_partition and r."offset" = p_offset and r.digest = p_digest);
    if not first then
        return;
    end if;
    insert into ledger.intake_refusal (topic, partition, "offset", digest, reason)
    values (p_topic, p_partition, p_offset, p_digest, p_reason);
    if p_binding_id is not null then
        perform ledger.append_locked(v_binding, null, array[p_event_id], array['plan.refused'],
                                     array[p_schema_version], array[null::text], array[null::text],
                                     array[null::bigint], array[null::integer], array[p_event_body], null);
    end if;
end
$$;

alter table ledger.relay
    add column topic_id text collate "C" check (pg_catalog.octet_length(topic_id) between 1 and 64);

create or replace function ledger.refuse_relay_change() returns trigger
language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    if tg_op = 'UPDATE' and new.binding_id = old.binding_id and new.topic = old.topic and new.epoch >= old.epoch
       and (new.position >= old.position or (new.position = 0 and new.topic_id <> old.topic_id)) then
        return new;
    end if;
    raise exception using errcode = 'LG011', message = 'a relay cannot be removed or moved backwards',
        detail = json_build_object('table', 'ledger.relay', 'command', tg_op)::text;
end
$$;

-- Record the topic's id and return the cursor, which is reset if it belonged to a different id.
create function ledger.set_relay_topic_v1(
    p_binding_id bigint, p_topic text, p_owner text, p_epoch bigint, p_topic_id text,
    out "position" bigint, out hash bytea)
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    v_relay ledger.relay;
begin
    perform ledger.check_relay_call(p_owner, 1);
    v_relay := ledger.lock_relay(p_binding_id, p_topic);
    if (v_relay.owner = p_owner and v_relay.epoch = p_epoch) is not true then
        raise exception using errcode = 'LG026', message = 'this relay no longer holds the binding',
            detail = json_build_object('own_epoch', p_epoch, 'epoch', v_relay.epoch, 'owner', v_relay.owner)::text;
    end if;
    if v_relay.topic_id <> p_topic_id then
        v_relay.position := 0;
        v_relay.hash := decode(repeat('00', 32), 'hex');
    end if;
    update ledger.relay r
    set topic_id = coalesce(p_topic_id, r.topic_id), position = v_relay.position, hash = v_relay.hash
    where r.binding_id = p_binding_id and r.topic = p_topic
    returning r.position, r.hash into "position", hash;
end
$$;

grant execute on function ledger.set_relay_topic_v1 to ledger_writer;
