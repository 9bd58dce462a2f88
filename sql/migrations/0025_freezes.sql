-- Freeze a destination, and record the pauses of syncs.

insert into ledger.event_kind (kind, by_writer, by_control) values
    ('destination.frozen',    false, false),
    ('destination.unfrozen',  false, false),
    ('sync.paused',           false, false),
    ('sync.unpaused',         false, false);

create index event_freeze on ledger.event (binding_id) where kind = 'destination.frozen';

-- The destination.frozen events that no destination.unfrozen has followed, for each binding that they concern. Those of
-- a default branch stop all writes to its branches for proposals, and the branch-agnostic ones of its other branches.
create view ledger.standing_freeze as
select b.id as binding_id, frozen.id = b.id or b.branch like 'apply-ledger-%' as stops_all_writes,
       frozen.id as frozen_binding_id, b.url, frozen.branch, e.position, e.recorded_at, e.body
from ledger.binding b
left join lateral (
    select body::json ->> 'base' as base from ledger.event
    where binding_id = b.id and kind = 'branch.opened' order by position desc limit 1
) opened on true
cross join lateral (
    select b.id, b.branch
    union all
    (select id, branch from ledger.binding where (url, branch) = (b.url, opened.base) limit 1)
) frozen
cross join lateral (
    select position, recorded_at, body from ledger.event
    where binding_id = frozen.id and kind = 'destination.frozen'
      and position > (select coalesce(max(position), 0) from ledger.event
                      where binding_id = frozen.id and kind = 'destination.unfrozen')
    offset 0
) e;

-- Append destination.frozen, with the marker of the operation that may still finish. A repeat is recorded too, unless
-- it has the principal and the reason of a standing freeze.
create function ledger.freeze_binding(p_binding_id bigint, p_body text) returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_body jsonb := ledger.attribute(p_body)::jsonb - 'in_flight';
    v_marker jsonb;
begin
    perform ledger.check_authentication(v_binding, v_body, 'freeze it');
    if exists (select from ledger.standing_freeze
               where binding_id = p_binding_id and frozen_binding_id = p_binding_id and body::jsonb @> v_body) then
        return;
    end if;
    if v_binding.in_flight_run is not null then
        v_marker := jsonb_build_object(
            'run_id', v_binding.in_flight_run,
            'ordinal', v_binding.in_flight_ordinal,
            'attempt', v_binding.in_flight_attempt);
    end if;
    v_body := v_body || jsonb_build_object('in_flight', v_marker);
    perform ledger.insert_event(
        v_binding, null, gen_random_uuid(), 'destination.frozen', null, ledger.encode_json(v_body));
end
$$;

-- Append destination.unfrozen if the binding is frozen. p_position is the last destination.frozen that the caller has
-- seen, so that nobody lifts a freeze unawares.
create function ledger.unfreeze_binding(p_binding_id bigint, p_body text, p_position bigint) returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_body text := ledger.attribute(p_body);
    v_position bigint;
begin
    perform ledger.check_authentication(v_binding, v_body::jsonb, 'unfreeze it');
    select max(position) into v_position from ledger.standing_freeze
    where binding_id = p_binding_id and frozen_binding_id = p_binding_id;
    if v_position is null then
        return;
    end if;
    if v_position <> p_position then
        raise exception 'somebody has frozen it again in the meantime' using errcode = 'LG071';
    end if;
    perform ledger.insert_event(v_binding, null, gen_random_uuid(), 'destination.unfrozen', null, v_body);
end
$$;

-- Fail if a freeze forbids a write to a locked binding. The default branch is not locked for the write of another
-- branch: if its freeze commits after this check, that write is the one in flight.
create function ledger.check_not_frozen(p_binding_id bigint, p_stays_on_branch boolean) returns void
language plpgsql as $$
begin
    if exists (select from ledger.standing_freeze
               where binding_id = p_binding_id and (stops_all_writes or not p_stays_on_branch)) then
        raise exception 'the destination is frozen' using errcode = 'LG070';
    end if;
end
$$;

-- Pause or unpause a schedule, and record that in the log of its destination unless nothing changes. A sync whose
-- configuration has never been readable has no destination, and so no log.
create function ledger.set_pause(p_name text, p_is_paused boolean, p_principal text, p_reason text) returns void
language plpgsql as $$
declare
    v_principal jsonb := '{"actor": ""}' || coalesce(ledger.extract_principal(p_principal), '{}');
    v_paused_by jsonb := case when p_is_paused then v_principal end;
    v_pause_reason text := case when p_is_paused then p_reason end;
    v_kind text := case when p_is_paused then 'sync.paused' else 'sync.unpaused' end;
    v_schedule ledger.schedule;
    v_binding ledger.binding;
    v_body jsonb;
begin
    select * into v_schedule from ledger.schedule where name = p_name;
    if v_schedule.url <> '' then
        -- A stop also locks the binding before the schedule.
        v_binding := ledger.lock_binding(ledger.register_binding(v_schedule.url, v_schedule.branch));
    end if;
    update ledger.schedule set paused_by = v_paused_by, pause_reason = v_pause_reason
    where name = p_name and (paused_by, pause_reason) is distinct from (v_paused_by, v_pause_reason);
    if found and v_binding.id is not null then
        v_body := v_principal || jsonb_build_object('sync', p_name, 'source', v_schedule.source, 'reason', p_reason);
        perform ledger.insert_event(v_binding, null, gen_random_uuid(), v_kind, null, ledger.encode_json(v_body));
    end if;
end
$$;

create or replace function ledger.append(
    p_binding_id bigint, p_owner text, p_epoch bigint,
    p_events jsonb, p_next jsonb, p_settle double precision, p_close jsonb,
    out first_position bigint, out last_position bigint, out head_hash bytea)
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_binding ledger.binding := ledger.lock_as_writer(p_binding_id, p_owner, p_epoch);
    v_events ledger.new_event[] := ledger.parse_events(p_events, p_control => false);
    v_next ledger.marker := jsonb_populate_record(null::ledger.marker, p_next);
    v_marker ledger.marker;
begin
    select * into last_position, head_hash from ledger.find_earlier_append(p_binding_id, v_events);
    if last_position is not null then
        -- The caller sends its request if this call succeeds, so the earlier call must have set the same marker.
        v_marker := (v_binding.in_flight_run, v_binding.in_flight_ordinal, v_binding.in_flight_attempt);
        if p_next is not null and v_next is distinct from v_marker then
            raise exception 'an append was repeated with another operation in flight' using errcode = 'LG004';
        end if;
    else
        if p_settle is not null then
            v_binding.settle_until := greatest(v_binding.settle_until, ledger.seconds_from_now(p_settle));
        end if;
        -- A retry without events repeats a marker that is already stored, and so starts nothing.
        v_marker := (v_binding.in_flight_run, v_binding.in_flight_ordinal, v_binding.in_flight_attempt);
        if p_next is not null and v_next is distinct from v_marker then
            perform ledger.check_not_frozen(p_binding_id, p_next @> '{"stays_on_branch": true}');
        elsif exists (select from unnest(v_events)
                      where kind in ('run.started', 'run.resumed', 'delivery.started', 'proposal.withdrawn')) then
            perform ledger.check_not_frozen(p_binding_id, p_stays_on_branch => true);
        end if;
        v_marker := ledger.advance_marker(v_binding, v_events, v_next);
        select * into last_position, head_hash from ledger.insert_events(v_binding, p_epoch, v_events);
        update ledger.binding
        set in_flight_run = v_marker.run_id, in_flight_ordinal = v_marker.ordinal,
            in_flight_attempt = v_marker.attempt, settle_until = v_binding.settle_until
        where id = p_binding_id;
    end if;
    perform ledger.set_command_state(p_binding_id, key::bigint, value) from jsonb_each_text(p_close);
    first_position := last_position - cardinality(v_events) + 1;
end
$$;

create or replace function ledger.claim_pass(p_name text, p_holder text, p_ttl double precision, p_next_pass timestamptz)
returns boolean
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
begin
    update ledger.schedule set polled_at = clock_timestamp()
    where name = p_name and (polled_at is null or polled_at <= clock_timestamp() - interval '20 seconds');
    update ledger.schedule s
    set holder = p_holder, lease_expires_at = ledger.seconds_from_now(p_ttl), triggered = false, next_pass = p_next_pass
    where s.name = p_name and s.paused_by is null and p_next_pass > clock_timestamp()
      and case when s.holder is null then s.triggered or s.next_pass <= clock_timestamp()
               else s.lease_expires_at < clock_timestamp() end
      and not exists (
          select from ledger.standing_freeze
          where binding_id = (select id from ledger.binding where (url, branch) = (s.url, s.branch))
            and stops_all_writes)
      -- A pass waits for the queued runs of its source.
      and not exists (
          select from ledger.binding b
          join ledger.inbox queued on queued.binding_id = b.id and queued.state = 'open' and queued.kind <> 'stop'
          join ledger.inbox c on c.binding_id = b.id and c.run_id = queued.run_id and c.kind = 'commit'
          where (b.url, b.branch, c.source) = (s.url, s.branch, s.source));
    return found;
end
$$;

create or replace function ledger.control_schedule(p_name text, p_action text, p_principal text, p_reason text) returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
begin
    case p_action
    when 'trigger' then
        update ledger.schedule set triggered = true where name = p_name;
    when 'retry' then
        update ledger.schedule set triggered = true, retry_requested_at = clock_timestamp() where name = p_name;
    when 'pause' then
        perform ledger.set_pause(p_name, true, p_principal, p_reason);
    when 'unpause' then
        perform ledger.set_pause(p_name, false, p_principal, p_reason);
        update ledger.schedule set retry_requested_at = clock_timestamp() where name = p_name;
    when 'forget' then
        perform ledger.forget_sync(p_name);
    else
        raise exception 'a schedule has no action %', p_action using errcode = 'LG021';
    end case;
end
$$;

create or replace function ledger.pause_source(p_binding_id bigint, p_run_id text, p_principal text, p_reason text) returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform ledger.set_pause(s.name, true, p_principal, p_reason)
    from ledger.schedule s, ledger.binding b
    join ledger.inbox c on c.binding_id = b.id and c.run_id = p_run_id and c.kind = 'commit'
    where b.id = p_binding_id and (b.url, b.branch, c.source) = (s.url, s.branch, s.source)
      and ledger.run_is_open(p_binding_id, p_run_id);
end
$$;
