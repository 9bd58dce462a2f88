-- migrate:up
--
-- Rename orders to commands, the quiet period to the settle period and the mark to the in-flight marker, and reword
-- comments and error messages. No row and no logic changes.

set local role ledger_owner;

alter table ledger.binding rename column quiet_until to settle_until;
alter table ledger.inbox rename column order_id to command_id;
alter index ledger.inbox_binding_id_order_id_key rename to inbox_binding_id_command_id_key;
alter index ledger.inbox_one_open_order_of_a_kind rename to inbox_one_open_command_per_kind;
alter index ledger.event_run_mark rename to event_run_lifecycle;

-- NOT NULL constraints have names only since PostgreSQL 18.
do $rename$
begin
    if exists (select from pg_catalog.pg_constraint
               where conrelid = 'ledger.inbox'::regclass and conname = 'inbox_order_id_not_null') then
        alter table ledger.inbox rename constraint inbox_order_id_not_null to inbox_command_id_not_null;
    end if;
end
$rename$;

comment on table ledger.binding is
    'One row per destination (URL and branch): chain head, lease and in-flight marker.';
comment on table ledger.inbox is
    'Commands for the writer. position is the head on arrival, or the plan.committed event of a commit.';
comment on table ledger.relay is
    'Relay cursor and claim for each binding and topic.';
comment on table ledger.event is
    'Append-only event log. Only the append functions write to it.';
comment on table ledger.api_token is
    'Digests of HTTP API tokens. Revoked tokens are kept.';
comment on table ledger.detail is
    'Full content of lists that were truncated in an event, by SHA-256.';
comment on table ledger.projection_cursor is
    'Position and hash of the last event that each projection processed.';
comment on table ledger.worker is
    'Worker heartbeats. Used only for load balancing.';

alter function ledger.refuse_order_change rename to refuse_command_change;
alter function ledger.run_mark rename to last_lifecycle_event;
alter function ledger.run_goes_on rename to run_is_open;
alter function ledger.check_run_takes rename to check_run_accepts;
alter function ledger.close_order_locked rename to close_command_locked;
alter function ledger.close_order_v1 rename to close_command_v1;
alter function ledger.check_mark_is_ahead rename to check_marker_advances;

-- Parameters cannot be renamed in place, so these functions are dropped and created again below.
drop function ledger.check_repeated_mark;
drop function ledger.append_v1;
drop function ledger.claim_v1;
drop function ledger.insert_order;
drop function ledger.submit_commit_v1;
drop function ledger.submit_order_v1;
drop function ledger.append_events;
drop function ledger.refuse_mark;
drop function ledger.applied_and_next_v1;

create or replace function ledger.find_repeat(
    p_binding_id bigint, p_event_ids uuid[], p_kinds text[], p_schema_versions integer[], p_run_ids text[],
    p_operation_ids text[], p_ordinals bigint[], p_attempts integer[], p_bodies text[],
    out first_position bigint, out last_position bigint, out head_hash bytea)
language plpgsql set search_path = pg_catalog, pg_temp
    set enable_seqscan = off set enable_bitmapscan = off set enable_sort = off
as $$
declare
    v_same bigint;
    v_known bigint;
    v_where jsonb;
begin
    select count(*), min(e.position), max(e.position),
           jsonb_agg(jsonb_build_object('event_id', e.event_id, 'position', e.position) order by e.position),
           count(*) filter (where (e.kind, e.schema_version, e.body) = (n.kind, n.schema_version, n.body)
               and (e.run_id, e.operation_id, e.ordinal, e.attempt)
                   is not distinct from (n.run_id, n.operation_id, n.ordinal, n.attempt))
    into v_known, first_position, last_position, v_where, v_same
    from unnest(p_event_ids, p_kinds, p_schema_versions, p_run_ids, p_operation_ids, p_ordinals, p_attempts, p_bodies)
        with ordinality
        as n (event_id, kind, schema_version, run_id, operation_id, ordinal, attempt, body, place)
    cross join lateral (select * from ledger.event e
                        where e.binding_id = p_binding_id and e.event_id >= n.event_id
                        order by e.binding_id, e.event_id limit 1) e
    where e.event_id = n.event_id;
    if v_known = 0 then
        return;
    end if;
    if v_same <> cardinality(p_event_ids)
       or p_event_ids <> array(select e.event_id from ledger.event e
                               where e.binding_id = p_binding_id
                                 and e.position between first_position and last_position
                               order by e.position) then
        raise exception using errcode = 'LG004',
            message = 'the event ID exists with different content or in another batch',
            detail = json_build_object('known', v_where -> 0, 'known_count', v_known, 'same', v_same,
                                       'requested', cardinality(p_event_ids))::text;
    end if;
    select e.hash into head_hash from ledger.event e
    where e.binding_id = p_binding_id and e.position = last_position;
end
$$;

create or replace function ledger.append_locked(
    p_binding ledger.binding, p_epoch bigint, p_event_ids uuid[], p_kinds text[], p_schema_versions integer[],
    p_run_ids text[], p_operation_ids text[], p_ordinals bigint[], p_attempts integer[], p_bodies text[],
    p_expected_head bytea, out first_position bigint, out last_position bigint, out head_hash bytea,
    out repeated boolean)
language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    perform ledger.check_batch(p_event_ids, p_kinds, p_bodies, array[
        cardinality(p_kinds), cardinality(p_schema_versions), cardinality(p_run_ids), cardinality(p_operation_ids),
        cardinality(p_ordinals), cardinality(p_attempts), cardinality(p_bodies)]);
    select r.first_position, r.last_position, r.head_hash into first_position, last_position, head_hash
    from ledger.find_repeat(p_binding.id, p_event_ids, p_kinds, p_schema_versions, p_run_ids, p_operation_ids,
                            p_ordinals, p_attempts, p_bodies) r;
    repeated := first_position is not null;
    if repeated then
        return;
    end if;
    perform ledger.check_head(p_binding.head_position, p_binding.head_hash, p_expected_head);
    first_position := p_binding.head_position + 1;
    select a.last_position, a.head_hash into last_position, head_hash
    from ledger.append_events(
        p_binding.id, p_binding.url, p_binding.branch, p_binding.head_position, p_binding.head_hash, p_epoch,
        p_event_ids, p_kinds, p_schema_versions, p_run_ids, p_operation_ids, p_ordinals, p_attempts, p_bodies,
        p_binding.in_flight_run, p_binding.in_flight_ordinal, p_binding.in_flight_attempt, p_binding.settle_until) a;
end
$$;

create function ledger.check_repeated_marker(
    p_binding ledger.binding, p_marker text, p_run text, p_ordinal bigint, p_attempt integer) returns void
language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    if p_marker <> 'keep' and (p_binding.in_flight_run, p_binding.in_flight_ordinal, p_binding.in_flight_attempt)
       is distinct from (p_run, p_ordinal, p_attempt) then
        raise exception using errcode = 'LG004', message = 'an append was repeated with another operation in flight',
            detail = json_build_object('in_flight', json_build_array(p_binding.in_flight_run,
                                           p_binding.in_flight_ordinal, p_binding.in_flight_attempt),
                                       'requested', json_build_array(p_run, p_ordinal, p_attempt))::text;
    end if;
end
$$;

create function ledger.append_v1(
    p_binding_id bigint, p_owner text, p_epoch bigint, p_event_ids uuid[], p_kinds text[],
    p_schema_versions integer[], p_run_ids text[], p_operation_ids text[], p_ordinals bigint[], p_attempts integer[],
    p_bodies text[], p_expected_head bytea, p_marker text, p_marker_run text, p_marker_ordinal bigint,
    p_marker_attempt integer, p_settle double precision, p_close_commands bigint[], p_close_states text[],
    out first_position bigint, out last_position bigint, out head_hash bytea)
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    v_count integer := cardinality(p_event_ids);
    v_url text;
    v_branch text;
    v_epoch bigint;
    v_owner text;
    v_host text;
    v_run text;
    v_ordinal bigint;
    v_attempt integer;
    v_settle_until timestamptz;
    v_appended record;
    v_allowed boolean;
    v_next uuid;
    v_has_outcome boolean := false;
    v_repeated boolean := false;
begin
    if current_setting('synchronous_commit') not in ('on', 'remote_apply') then
        perform set_config('synchronous_commit', 'on', true);
    end if;
    select b.url, b.branch, b.head_position, b.head_hash, b.writer_epoch, b.lease_owner, b.lease_host, b.in_flight_run,
           b.in_flight_ordinal, b.in_flight_attempt, b.settle_until
    into v_url, v_branch, last_position, head_hash, v_epoch, v_owner, v_host, v_run,
         v_ordinal, v_attempt, v_settle_until
    from ledger.binding b where b.id = p_binding_id for update;
    -- A null owner must not match a free lease.
    if v_owner is null or v_epoch is distinct from p_epoch or v_owner is distinct from p_owner then
        perform ledger.refuse_writer(p_binding_id, p_epoch, v_epoch, v_owner, v_host);
    end if;
    if v_count is null or v_count > 500
       or (cardinality(p_kinds), cardinality(p_schema_versions), cardinality(p_run_ids), cardinality(p_operation_ids),
           cardinality(p_ordinals), cardinality(p_attempts), cardinality(p_bodies))
          is distinct from (v_count, v_count, v_count, v_count, v_count, v_count, v_count) then
        perform ledger.check_batch(p_event_ids, p_kinds, p_bodies, array[
            cardinality(p_kinds), cardinality(p_schema_versions), cardinality(p_run_ids),
            cardinality(p_operation_ids), cardinality(p_ordinals), cardinality(p_attempts), cardinality(p_bodies)]);
    end if;
    for i in 1 .. v_count loop
        select k.by_writer into v_allowed from ledger.event_kind k where k.kind = p_kinds[i];
        if v_allowed is not true then
            perform ledger.check_kinds(p_kinds, false);
        end if;
        -- The range and sort order force the event ID index, even without statistics.
        select e.event_id into v_next from ledger.event e
        where e.binding_id = p_binding_id and e.event_id >= p_event_ids[i]
        order by e.binding_id, e.event_id limit 1;
        v_repeated := v_repeated or coalesce(v_next = p_event_ids[i], false);
        v_has_outcome := v_has_outcome
            or coalesce(p_ordinals[i] = v_ordinal and p_run_ids[i] = v_run and p_attempts[i] = v_attempt
                                     and p_kinds[i] like 'operation.%', false);
    end loop;
    if v_repeated then
        select r.first_position, r.last_position, r.head_hash into first_position, last_position, head_hash
        from ledger.find_repeat(p_binding_id, p_event_ids, p_kinds, p_schema_versions, p_run_ids, p_operation_ids,
                                p_ordinals, p_attempts, p_bodies) r;
        perform ledger.check_repeated_marker(b, p_marker, p_marker_run, p_marker_ordinal, p_marker_attempt)
        from ledger.binding b where b.id = p_binding_id;
    else
        if p_expected_head is not null then
            perform ledger.check_head(last_position, head_hash, p_expected_head);
        end if;
        if p_marker = 'set' and (p_settle is not null or num_nulls(p_marker_run, p_marker_ordinal, p_marker_attempt) > 0
                               or v_settle_until > clock_timestamp())
           or p_marker is null or p_marker not in ('keep', 'clear', 'set') or p_settle < 0 or p_settle > 86400 then
            perform ledger.refuse_marker(p_marker, p_marker_run, p_marker_ordinal, p_marker_attempt, p_settle,
                v_settle_until);
        end if;
        -- The marker changes if and only if the in-flight operation gets its outcome.
        if v_run is not null and v_has_outcome <> (p_marker <> 'keep' and (p_marker_run, p_marker_ordinal,
            p_marker_attempt)
                                            is distinct from (v_run, v_ordinal, v_attempt)) then
            raise exception using errcode = 'LG022',
                message = 'the in-flight marker must change together with its outcome',
                detail = json_build_object('run', v_run, 'ordinal', v_ordinal, 'attempt', v_attempt, 'has_outcome',
                    v_has_outcome,
                                           'marker', p_marker)::text;
        end if;
        if p_marker <> 'keep' then
            v_run := case p_marker when 'set' then p_marker_run end;
            v_ordinal := case p_marker when 'set' then p_marker_ordinal end;
            v_attempt := case p_marker when 'set' then p_marker_attempt end;
        end if;
        if p_settle is not null then
            v_settle_until := greatest(v_settle_until, clock_timestamp() + make_interval(secs => p_settle));
        end if;
        first_position := last_position + 1;
        v_appended := ledger.append_events(
            p_binding_id, v_url, v_branch, last_position, head_hash, p_epoch, p_event_ids, p_kinds, p_schema_versions,
            p_run_ids, p_operation_ids, p_ordinals, p_attempts, p_bodies, v_run, v_ordinal, v_attempt, v_settle_until);
        last_position := v_appended.last_position;
        head_hash := v_appended.head_hash;
    end if;
    for i in 1 .. cardinality(p_close_commands) loop
        perform ledger.close_command_locked(p_binding_id, p_close_commands[i], p_close_states[i]);
    end loop;
end
$$;
grant execute on function ledger.append_v1 to ledger_writer;

create function ledger.claim_v1(
    p_binding_id bigint, p_owner text, p_ttl double precision, p_settle double precision, p_host text,
    p_expected_epoch bigint, p_event_id uuid, p_schema_version integer, p_body text,
    out epoch bigint, out in_flight_run text, out in_flight_ordinal bigint, out in_flight_attempt integer,
    out settle_for double precision)
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_now timestamptz := clock_timestamp();
    v_is_repeat boolean;
begin
    epoch := p_expected_epoch + 1;
    perform ledger.check_seconds(p_ttl);
    perform ledger.check_seconds(p_settle);
    if not (p_ttl > 0 and p_settle >= 0 and p_owner <> '' and p_host is not null) then
        raise exception using errcode = 'LG021', message = 'a claim requires an owner, a host and valid durations',
            detail = json_build_object('ttl', p_ttl, 'settle', p_settle)::text;
    end if;
    v_is_repeat := v_binding.writer_epoch = epoch and v_binding.lease_owner is not distinct from p_owner;
    if not v_is_repeat and v_binding.lease_expires_at > v_now then
        raise exception using errcode = 'LG003', message = 'another process holds the lease of this binding',
            detail = json_build_object(
                'owner', v_binding.lease_owner, 'host', v_binding.lease_host, 'since', v_binding.lease_taken_at,
                'epoch', v_binding.writer_epoch, 'until', v_binding.lease_expires_at,
                'seconds', extract(epoch from v_binding.lease_expires_at - v_now))::text;
    end if;
    if not v_is_repeat and v_binding.writer_epoch <> p_expected_epoch then
        raise exception using errcode = 'LG002', message = 'another claim came first',
            detail = json_build_object('epoch', v_binding.writer_epoch, 'expected', p_expected_epoch)::text;
    end if;
    perform ledger.check_writer_opened(p_body, epoch);
    perform ledger.append_locked(v_binding, epoch, array[p_event_id], array['writer.opened'], array[p_schema_version],
                                 array[null::text], array[null::text], array[null::bigint], array[null::integer],
                                 array[p_body], null);
    update ledger.binding b
    set writer_epoch = claim_v1.epoch, lease_owner = p_owner, lease_host = p_host, lease_taken_at = v_now,
        lease_expires_at = v_now + make_interval(secs => p_ttl),
        settle_until = case when b.in_flight_run is null then b.settle_until
                           else greatest(b.settle_until, v_now + make_interval(secs => p_settle)) end
    where b.id = p_binding_id
    returning b.in_flight_run, b.in_flight_ordinal, b.in_flight_attempt,
              greatest(extract(epoch from b.settle_until - v_now), 0)
    into in_flight_run, in_flight_ordinal, in_flight_attempt, settle_for;
    settle_for := coalesce(settle_for, 0);
end
$$;
grant execute on function ledger.claim_v1 to ledger_writer;

create or replace function ledger.refuse_command_change() returns trigger
language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    if tg_op = 'UPDATE' and old.state = 'open' then
        old.state := new.state;
        old.closed_at := new.closed_at;
        if old is not distinct from new then
            return new;
        end if;
    end if;
    raise exception using errcode = 'LG011', message = 'a command can only be closed, and only once',
        detail = json_build_object('table', 'ledger.inbox', 'command', tg_op)::text;
end
$$;

create or replace function ledger.last_lifecycle_event(p_binding_id bigint, p_run_id text) returns text
language sql stable
begin atomic
    select e.kind from ledger.event e
    where e.binding_id = p_binding_id and e.run_id between p_run_id and p_run_id
      and e.kind in ('plan.committed', 'plan.refused', 'run.started', 'run.resumed', 'run.stopped', 'run.applied',
                     'run.failed', 'run.interrupted')
    order by e.run_id desc, e.position desc limit 1;
end;

create or replace function ledger.run_is_open(p_binding_id bigint, p_run_id text) returns boolean
language sql stable
begin atomic
    select coalesce(ledger.last_lifecycle_event(p_binding_id, p_run_id) in ('plan.committed', 'run.started',
        'run.resumed'), false)
        or exists (select from ledger.inbox i
                   where i.binding_id = p_binding_id and i.run_id = p_run_id and i.kind in ('commit', 'resume')
                     and i.state = 'open');
end;

create function ledger.insert_command(
    p_binding ledger.binding, p_command_id uuid, p_kind text, p_run_id text, p_body text, p_position bigint,
    p_commit_id uuid, p_plan_checksum bytea, p_artifact_digest bytea, p_source text) returns void
language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    if octet_length(p_body) > 262144 then
        raise exception using errcode = 'LG007', message = 'the command is too large',
            detail = json_build_object('limit', 262144, 'found', octet_length(p_body))::text;
    end if;
    insert into ledger.inbox (binding_id, inbox_id, command_id, kind, run_id, body, position, commit_id, plan_checksum,
                              artifact_digest, source)
    select p_binding.id, coalesce(max(i.inbox_id), 0) + 1, p_command_id, p_kind, p_run_id, p_body, p_position,
           p_commit_id, p_plan_checksum, p_artifact_digest, p_source
    from ledger.inbox i where i.binding_id = p_binding.id;
end
$$;

create or replace function ledger.check_repeated_commit(p_first ledger.inbox, p_commit jsonb, p_artifact_digest bytea)
returns void
language plpgsql set search_path = pg_catalog, pg_temp
as $$
declare
    v_is_open boolean := ledger.run_is_open(p_first.binding_id, p_first.run_id);
    v_free text[] := array['committed_at', 'actor', 'reason', 'traceparent', 'policy'];
    v_fields text[];
begin
    if v_is_open and p_first.body::jsonb -> 'policy' <> p_commit -> 'policy' then
        raise exception using errcode = 'LG014', message = 'the open run has a different policy',
            detail = json_build_object('run_id', p_first.run_id, 'policy', p_first.body::jsonb -> 'policy',
                                       'requested', p_commit -> 'policy')::text;
    end if;
    select array_agg(key order by key) into v_fields
    from jsonb_each(p_commit - v_free) c
    where p_first.body::jsonb -> c.key is distinct from c.value and (v_is_open or c.key = 'artifact_digest');
    if v_fields is not null or p_first.artifact_digest <> p_artifact_digest then
        raise exception using errcode = 'LG012', message = 'the commit exists with different content',
            detail = json_build_object('run_id', p_first.run_id, 'fields', v_fields)::text;
    end if;
end
$$;

create function ledger.submit_commit_v1(
    p_binding_id bigint, p_command_id uuid, p_body text, p_event_id uuid, p_schema_version integer, p_event_body text,
    out command_id uuid, out inbox_id bigint, out first boolean, out "position" bigint)
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_commit jsonb := p_body::jsonb;
    v_run_id text := p_body::jsonb ->> 'run_id';
    v_digest bytea := decode(p_body::jsonb ->> 'artifact_digest', 'hex');
    v_first ledger.inbox;
begin
    if p_event_body::jsonb -> 'commit' is distinct from v_commit then
        raise exception using errcode = 'LG021', message = 'the commit does not match its event',
            detail = json_build_object('run_id', v_run_id)::text;
    end if;
    select i.* into v_first from ledger.inbox i
    where i.binding_id = p_binding_id and i.kind = 'commit' and i.run_id = v_run_id;
    first := not found;
    if first then
        select a.first_position into "position"
        from ledger.append_locked(v_binding, null, array[p_event_id], array['plan.committed'],
                                  array[p_schema_version], array[v_run_id], array[null::text], array[null::bigint],
                                  array[null::integer], array[p_event_body], null) a;
        perform ledger.insert_command(v_binding, p_command_id, 'commit', v_run_id, p_body, "position",
                                    (v_commit ->> 'commit_id')::uuid, decode(v_commit ->> 'plan_checksum', 'hex'),
                                    v_digest, v_commit ->> 'source');
    elsif v_first.plan_checksum <> decode(v_commit ->> 'plan_checksum', 'hex') then
        raise exception using errcode = 'LG013', message = 'this run was committed with another plan',
            detail = json_build_object('run_id', v_run_id, 'checksum', encode(v_first.plan_checksum, 'hex'),
                                       'requested', v_commit ->> 'plan_checksum')::text;
    else
        perform ledger.check_repeated_commit(v_first, v_commit, v_digest);
    end if;
    select i.command_id, i.inbox_id, i.position into strict command_id, inbox_id, "position" from ledger.inbox i
    where i.binding_id = p_binding_id and i.kind = 'commit' and i.run_id = v_run_id;
end
$$;
grant execute on function ledger.submit_commit_v1 to ledger_writer;

create or replace function ledger.check_run_accepts(p_binding_id bigint, p_kind text, p_run_id text) returns void
language plpgsql set search_path = pg_catalog, pg_temp
as $$
declare
    v_last_event text := ledger.last_lifecycle_event(p_binding_id, p_run_id);
    v_is_open boolean := ledger.run_is_open(p_binding_id, p_run_id);
begin
    if not exists (select from ledger.inbox i
                   where i.binding_id = p_binding_id and i.kind = 'commit' and i.run_id = p_run_id) then
        raise exception using errcode = 'LG015', message = 'no such run was committed on this binding',
            detail = json_build_object('run_id', p_run_id)::text;
    end if;
    if v_last_event = 'run.applied' or (p_kind = 'stop' and not v_is_open) then
        raise exception using errcode = 'LG016', message = 'this run has ended',
            detail = json_build_object('run_id', p_run_id, 'state', v_last_event, 'command', p_kind)::text;
    end if;
    if p_kind = 'resume' and v_is_open then
        raise exception using errcode = 'LG017', message = 'the run is still open',
            detail = json_build_object('run_id', p_run_id, 'state', v_last_event)::text;
    end if;
end
$$;

create function ledger.submit_command_v1(
    p_binding_id bigint, p_command_id uuid, p_kind text, p_run_id text, p_body text,
    out command_id uuid, out inbox_id bigint, out first boolean, out "position" bigint)
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_known ledger.inbox;
begin
    if p_kind not in ('resume', 'stop') or octet_length(p_body) > 262144 then
        raise exception using errcode = 'LG021', message = 'a command must be a resume or stop of at most 256 KiB',
            detail = json_build_object('kind', p_kind, 'bytes', octet_length(p_body))::text;
    end if;
    select i.* into v_known from ledger.inbox i
    where i.binding_id = p_binding_id
      and (i.command_id = p_command_id or (i.run_id = p_run_id and i.kind = p_kind and i.state = 'open'))
    order by (i.command_id = p_command_id) desc limit 1;
    first := not found;
    if first then
        perform ledger.check_run_accepts(p_binding_id, p_kind, p_run_id);
        -- Close a stop left over from before the run ended, or it would stop the resumed run.
        update ledger.inbox i set state = 'done', closed_at = clock_timestamp()
        where p_kind = 'resume' and i.binding_id = p_binding_id and i.run_id = p_run_id and i.kind = 'stop'
          and i.state = 'open';
        perform ledger.insert_command(v_binding, p_command_id, p_kind, p_run_id, p_body, v_binding.head_position,
                                    null, null, null, null);
        select i.* into strict v_known from ledger.inbox i
        where i.binding_id = p_binding_id and i.command_id = p_command_id;
    elsif (v_known.kind, v_known.run_id) is distinct from (p_kind, p_run_id)
       or v_known.body::jsonb -> 'policy' is distinct from p_body::jsonb -> 'policy' then
        raise exception using errcode = 'LG018', message = 'a conflicting command exists',
            detail = json_build_object('command_id', v_known.command_id, 'kind', v_known.kind, 'run_id', v_known.run_id,
                                       'state', v_known.state)::text;
    end if;
    command_id := v_known.command_id;
    inbox_id := v_known.inbox_id;
    "position" := v_known.position;
end
$$;
grant execute on function ledger.submit_command_v1 to ledger_writer;

create or replace function ledger.close_command_locked(p_binding_id bigint, p_inbox_id bigint,
    p_state text) returns void
language plpgsql set search_path = pg_catalog, pg_temp
as $$
declare
    v_state text;
begin
    select i.state into v_state from ledger.inbox i
    where i.binding_id = p_binding_id and i.inbox_id = p_inbox_id for update;
    if v_state = p_state and p_state <> 'open' then
        return;
    end if;
    if v_state is distinct from 'open' or p_state not in ('done', 'refused') then
        raise exception using errcode = 'LG018', message = 'the command cannot change to this state',
            detail = json_build_object('inbox_id', p_inbox_id, 'state', v_state, 'requested', p_state)::text;
    end if;
    update ledger.inbox i set state = p_state, closed_at = clock_timestamp()
    where i.binding_id = p_binding_id and i.inbox_id = p_inbox_id;
end
$$;

create or replace function ledger.close_command_v1(p_binding_id bigint, p_owner text, p_epoch bigint, p_inbox_id bigint,
                                      p_state text) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
begin
    perform ledger.lock_as_writer(p_binding_id, p_owner, p_epoch);
    perform ledger.close_command_locked(p_binding_id, p_inbox_id, p_state);
end
$$;

create or replace function ledger.check_seconds(p_seconds double precision) returns void
language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    if p_seconds > 86400 then
        raise exception using errcode = 'LG021', message = 'a lease or settle period cannot exceed one day',
            detail = json_build_object('seconds', p_seconds::text, 'limit', 86400)::text;
    end if;
end
$$;

create or replace function ledger.check_marker_advances(p_binding_id bigint, p_run text, p_ordinal bigint,
    p_attempt integer)
returns void
language plpgsql set search_path = pg_catalog, pg_temp
as $$
declare
    v_ordinal bigint;
    v_attempt integer;
begin
    -- A range instead of "=" forces the run index.
    select e.ordinal, e.attempt into v_ordinal, v_attempt from ledger.event e
    where e.binding_id = p_binding_id and e.run_id between p_run and p_run and e.ordinal is not null
    order by e.run_id desc, e.position desc limit 1;
    if (v_ordinal, v_attempt) >= (p_ordinal, p_attempt) then
        raise exception using errcode = 'LG004', message = 'the in-flight attempt already has an outcome',
            detail = json_build_object('run', p_run, 'ordinal', p_ordinal, 'attempt', p_attempt,
                                       'last', json_build_array(v_ordinal, v_attempt))::text;
    end if;
end
$$;

create function ledger.append_events(
    p_binding_id bigint, p_url text, p_branch text, p_head_position bigint, p_head_hash bytea, p_epoch bigint,
    p_event_ids uuid[], p_kinds text[], p_schema_versions integer[], p_run_ids text[], p_operation_ids text[],
    p_ordinals bigint[], p_attempts integer[], p_bodies text[], p_marker_run text, p_marker_ordinal bigint,
    p_marker_attempt integer, p_settle_until timestamptz,
    out last_position bigint, out head_hash bytea)
language plpgsql set search_path = pg_catalog, pg_temp
as $$
declare
    v_previous bytea;
    v_recorded timestamptz;
begin
    -- Event IDs identify a retry. A call that only sets the marker has none.
    if cardinality(p_event_ids) = 0 and p_marker_run is not null then
        perform ledger.check_marker_advances(p_binding_id, p_marker_run, p_marker_ordinal, p_marker_attempt);
    end if;
    last_position := p_head_position;
    head_hash := p_head_hash;
    for i in 1 .. cardinality(p_event_ids) loop
        if octet_length(p_bodies[i]) > 262144 then
            raise exception using errcode = 'LG007', message = 'an event body is too large',
                detail = json_build_object('limit', 262144, 'found', octet_length(p_bodies[i]))::text;
        end if;
        last_position := last_position + 1;
        v_previous := head_hash;
        v_recorded := clock_timestamp();
        head_hash := ledger.event_hash_v1(
            v_previous, p_url, p_branch, last_position, p_event_ids[i], p_kinds[i], p_schema_versions[i], p_epoch,
            p_run_ids[i], p_operation_ids[i], p_ordinals[i], p_attempts[i], v_recorded, p_bodies[i]);
        insert into ledger.event (binding_id, position, event_id, kind, schema_version, run_id, operation_id, ordinal,
                                  attempt, writer_epoch, recorded_at, body, prev_hash, hash)
        values (p_binding_id, last_position, p_event_ids[i], p_kinds[i], p_schema_versions[i], p_run_ids[i],
                p_operation_ids[i], p_ordinals[i], p_attempts[i], p_epoch, v_recorded, p_bodies[i], v_previous,
                head_hash);
    end loop;
    update ledger.binding b
    set head_position = append_events.last_position, head_hash = append_events.head_hash,
        in_flight_run = p_marker_run, in_flight_ordinal = p_marker_ordinal, in_flight_attempt = p_marker_attempt,
        settle_until = p_settle_until
    where b.id = p_binding_id;
end
$$;

create function ledger.refuse_marker(
    p_marker text, p_run text, p_ordinal bigint, p_attempt integer, p_settle double precision,
    p_settle_until timestamptz) returns void
language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    perform ledger.check_seconds(p_settle);
    if p_marker = 'set' and (p_settle is not null or num_nulls(p_run, p_ordinal, p_attempt) > 0)
       or p_marker is null or p_marker <> all (array['keep', 'clear', 'set']) or p_settle < 0 then
        raise exception using errcode = 'LG021', message = 'invalid in-flight marker or settle period',
            detail = json_build_object('marker', p_marker, 'run', p_run, 'ordinal', p_ordinal, 'attempt', p_attempt,
                                       'settle', p_settle)::text;
    end if;
    raise exception using errcode = 'LG006', message = 'an earlier request may still be running in the destination',
        detail = json_build_object('seconds', extract(epoch from p_settle_until - clock_timestamp()))::text;
end
$$;

create function ledger.applied_and_next_v1(
    p_binding_id bigint, p_owner text, p_epoch bigint, p_event_id uuid, p_schema_version integer, p_run_id text,
    p_operation_id text, p_ordinal bigint, p_attempt integer, p_body text, p_marker_run text, p_marker_ordinal bigint,
    p_marker_attempt integer, out first_position bigint, out last_position bigint, out head_hash bytea)
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    v_fast_path boolean;
    v_url text;
    v_branch text;
    v_previous bytea;
    v_recorded timestamptz;
begin
    if current_setting('synchronous_commit') not in ('on', 'remote_apply') then
        perform set_config('synchronous_commit', 'on', true);
    end if;
    select b.url, b.branch, b.head_position + 1, b.head_hash, clock_timestamp(),
           b.lease_owner = p_owner
           and b.writer_epoch = p_epoch
           and b.in_flight_run = p_run_id and b.in_flight_ordinal = p_ordinal and b.in_flight_attempt = p_attempt
           and (p_marker_run <> p_run_id or p_marker_ordinal <> p_ordinal or p_marker_attempt <> p_attempt)
           and num_nulls(p_marker_run, p_marker_ordinal, p_marker_attempt) = 0
           and (b.settle_until is null or b.settle_until <= clock_timestamp())
           and octet_length(p_body) <= 262144
           and (select e.event_id from ledger.event e where e.binding_id = p_binding_id and e.event_id >= p_event_id
                order by e.binding_id, e.event_id limit 1) is distinct from p_event_id
    into v_url, v_branch, last_position, v_previous, v_recorded, v_fast_path
    from ledger.binding b where b.id = p_binding_id for update;
    if v_fast_path is not true then
        select a.first_position, a.last_position, a.head_hash into first_position, last_position, head_hash
        from ledger.append_v1(
            p_binding_id, p_owner, p_epoch, array[p_event_id], array['operation.applied'], array[p_schema_version],
            array[p_run_id], array[p_operation_id], array[p_ordinal], array[p_attempt], array[p_body], null,
            'set', p_marker_run, p_marker_ordinal, p_marker_attempt, null, '{}', '{}') a;
        return;
    end if;
    first_position := last_position;
    head_hash := ledger.event_hash_v1(
        v_previous, v_url, v_branch, last_position, p_event_id, 'operation.applied', p_schema_version, p_epoch,
        p_run_id, p_operation_id, p_ordinal, p_attempt, v_recorded, p_body);
    insert into ledger.event (binding_id, position, event_id, kind, schema_version, run_id, operation_id, ordinal,
                              attempt, writer_epoch, recorded_at, body, prev_hash, hash)
    values (p_binding_id, last_position, p_event_id, 'operation.applied', p_schema_version, p_run_id, p_operation_id,
            p_ordinal, p_attempt, p_epoch, v_recorded, p_body, v_previous, head_hash);
    update ledger.binding b
    set head_position = applied_and_next_v1.last_position, head_hash = applied_and_next_v1.head_hash,
        in_flight_run = p_marker_run, in_flight_ordinal = p_marker_ordinal, in_flight_attempt = p_marker_attempt
    where b.id = p_binding_id;
end
$$;
grant execute on function ledger.applied_and_next_v1 to ledger_writer;

create or replace function ledger.create_api_token_v1(
    p_token_id text, p_name text, p_role text, p_digest bytea, p_seconds double precision) returns timestamptz
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    v_expires timestamptz;
begin
    if p_seconds is not null and (p_seconds > 0 and p_seconds <= 316224000) is not true then
        raise exception using errcode = 'LG021', message = 'token lifetime must be positive and at most ten years',
            detail = json_build_object('seconds', p_seconds)::text;
    end if;
    v_expires := clock_timestamp() + make_interval(secs => p_seconds);
    -- The name of an expired token can be reused.
    update ledger.api_token t set revoked_at = t.expires_at
    where t.name = p_name and t.revoked_at is null and t.expires_at < clock_timestamp();
    if exists (select from ledger.api_token t where t.name = p_name and t.revoked_at is null) then
        raise exception using errcode = 'LG030', message = 'an active token has this name',
            detail = json_build_object('name', p_name)::text;
    end if;
    insert into ledger.api_token (token_id, name, role, digest, expires_at)
    values (p_token_id, p_name, p_role, p_digest, v_expires);
    return v_expires;
end
$$;
