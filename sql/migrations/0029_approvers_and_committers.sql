-- migrate:up
--
-- Separation of duties: the token role `approver`, and the database role ledger_committer.
--
--   submit_checked_v1  submits a commit, resume or stop for a login that is not trusted
--   decide_plan_v1     records a decision, if it comes with the secret of an approver's token

do $roles$
begin
    if pg_catalog.to_regrole('ledger_committer') is null then
        create role ledger_committer nologin;
    end if;
exception when duplicate_object or unique_violation then
    raise notice 'role ledger_committer was created by another session';
end
$roles$;

set local role ledger_owner;

-- As a member of ledger_reader, it could end that role's sessions.
grant usage on schema ledger to ledger_committer;
grant select on all tables in schema ledger to ledger_committer;
alter default privileges for role ledger_owner in schema ledger grant select on tables to ledger_committer;

alter table ledger.api_token drop constraint api_token_role_check,
    add constraint api_token_role_check check (role in ('reader', 'auditor', 'operator', 'approver'));

-- A person who commits and approves has two tokens of the same name, which is how their own commits are recognized.
drop index ledger.api_token_one_of_a_name;
create unique index api_token_active_name on ledger.api_token (name, (role = 'approver')) where revoked_at is null;

create or replace function ledger.create_api_token_v1(
    p_token_id text, p_name text, p_role text, p_digest bytea, p_seconds double precision) returns timestamptz
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    v_caller name := coalesce(nullif(current_setting('role'), 'none'), session_user);
    v_expires timestamptz;
begin
    if p_role = 'approver' and not pg_has_role(v_caller, 'ledger_owner', 'member') then
        raise exception using errcode = 'LG031', message = 'only the database administrator can create an approver';
    end if;
    if p_seconds is not null and (p_seconds > 0 and p_seconds <= 316224000) is not true then
        raise exception using errcode = 'LG021', message = 'token lifetime must be positive and at most ten years',
            detail = json_build_object('seconds', p_seconds)::text;
    end if;
    v_expires := clock_timestamp() + make_interval(secs => p_seconds);
    -- Release the name of an expired token.
    update ledger.api_token t set revoked_at = t.expires_at
    where t.name = p_name and t.revoked_at is null and t.expires_at < clock_timestamp();
    if exists (select from ledger.api_token t
               where t.name = p_name and (t.role = 'approver') = (p_role = 'approver') and t.revoked_at is null) then
        raise exception using errcode = 'LG030', message = 'an active token has this name',
            detail = json_build_object('name', p_name)::text;
    end if;
    insert into ledger.api_token (token_id, name, role, digest, expires_at)
    values (p_token_id, p_name, p_role, p_digest, v_expires);
    return v_expires;
end
$$;

-- Return the canonical JSON (A14) of a value without arrays or fractions.
create function ledger.encode_json(p_value jsonb) returns text
language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    if jsonb_typeof(p_value) <> 'object' then
        return p_value::text;
    end if;
    return concat('{', (select string_agg(to_json(key)::text || ':' || ledger.encode_json(value), ','
                                          order by key collate "C") from jsonb_each(p_value)), '}');
end
$$;

-- Require each field's JSON text to match its pattern. A missing field counts as empty, and an unknown one fails.
create function ledger.check_fields(p_value jsonb, p_patterns text[]) returns void
language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    if exists (select from jsonb_each(p_value) f full join jsonb_each_text(jsonb_object(p_patterns)) p using (key)
               where (coalesce(f.value::text, '') ~ ('^(?:' || p.value || ')$')) is not true) then
        raise exception using errcode = 'LG021', message = 'the command has a missing, unknown or invalid field';
    end if;
end
$$;

-- The other submit functions trust their caller. One malformed body, or the ID of an event that the writer has yet to
-- append, would block a log for ever. So this one checks every field, and uses a random event ID.
create function ledger.submit_checked_v1(
    p_binding_id bigint, p_command_id uuid, p_kind text, p_run_id text, p_body text,
    out command_id uuid, out inbox_id bigint, out first boolean, out "position" bigint)
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_body jsonb := p_body::jsonb - 'authenticated';
    c_text constant text := '".*"';
    c_object constant text := '[{].*';
    c_name constant text := '"[A-Za-z0-9][A-Za-z0-9._-]{0,127}"';
    c_digest constant text := '"[0-9a-f]{64}"';
    c_count constant text := '[0-9]{1,15}';
begin
    if octet_length(concat(v_body ->> 'actor', v_body ->> 'by')) > 1024 or octet_length(v_body ->> 'reason') > 65536
       or octet_length(p_body) > 196608 then
        raise exception using errcode = 'LG007', message = 'the command, its actor or its reason is too large';
    end if;
    if p_kind <> 'stop' then
        perform ledger.check_fields(v_body -> 'policy', array[
            'on_unknown', '"(stop|converge)"', 'on_crash', '"(resume|stop)"', 'on_overlap', '|"(warn|refuse)"',
            'allow_destination_change', 'true|false', 'allow_stale', 'true|false', 'allow_deletes', '|true',
            'freshness', '|"(objects|replan|none)"', 'require_approval', '|"(always|deletes)"']);
    end if;
    if p_kind is distinct from 'commit' then
        perform ledger.check_fields(v_body, array[
            'by', c_text, 'reason', c_text, 'policy', case p_kind when 'resume' then c_object else '' end]);
        select * into command_id, inbox_id, first, "position"
        from ledger.submit_command_v1(p_binding_id, p_command_id, p_kind, p_run_id, ledger.encode_json(v_body));
        return;
    end if;
    perform ledger.check_fields(v_body, array[
        'commit_id', '"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"', 'run_id', c_name, 'source', c_name,
        'binding', c_object, 'policy', c_object, 'plan_checksum', c_digest, 'artifact_digest', c_digest,
        'format_version', c_count, 'operations_count', c_count, 'ledger_position', 'null|' || c_count,
        'config_version', c_text, 'artifact', c_text, 'actor', c_text, 'reason', c_text, 'committed_at', c_text,
        'traceparent', 'null|' || c_text]);
    if v_body -> 'binding' <> jsonb_build_object('url', v_binding.url, 'branch', v_binding.branch)
       or v_body ->> 'run_id' is distinct from p_run_id or v_body ->> 'config_version' !~ '^[ -~]+$'
       or (v_body ->> 'ledger_position')::bigint > v_binding.head_position then
        raise exception using errcode = 'LG021', message = 'the commit is not valid for this binding and run';
    end if;
    select * into command_id, inbox_id, first, "position"
    from ledger.submit_commit_v1(p_binding_id, p_command_id, ledger.encode_json(v_body), gen_random_uuid(), 1,
                                 ledger.encode_json(jsonb_build_object('commit', v_body)));
end
$$;

-- Return the person in an actor such as "Ada (token 0123456789abcdef)", for comparison.
create function ledger.parse_person(p_actor text) returns text
language plpgsql set search_path = pg_catalog, pg_temp
as $$
begin
    return lower(btrim(regexp_replace(normalize(p_actor, nfkc), '( [(]token [0-9a-f]{16}[)])+$', '')) collate "C");
end
$$;

-- An approval also queues the run. Repeating the last decision changes nothing.
create function ledger.decide_plan_v1(
    p_binding_id bigint, p_run_id text, p_kind text, p_checksum text, p_reason text, p_token text) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp
as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_required text := case p_kind when 'plan.reopened' then 'plan.rejected' else 'approval.requested' end;
    v_token ledger.api_token;
    v_last ledger.event;
    v_body jsonb;
begin
    if (p_kind in ('plan.approved', 'plan.rejected', 'plan.reopened')
        and p_reason ~ '[^[:space:]]' and octet_length(p_reason) <= 16384) is not true then
        raise exception using errcode = 'LG021', message = 'a decision needs a kind and a reason of at most 16 KiB';
    end if;
    -- Unlike a read, an update cannot miss a revocation by using an old snapshot.
    update ledger.api_token t set last_used_at = clock_timestamp()
    where t.digest = sha256(convert_to(p_token, 'UTF8')) and t.role = 'approver' and t.revoked_at is null
      and coalesce(t.expires_at, 'infinity') > clock_timestamp()
    returning t.* into v_token;
    if not found then
        raise exception using errcode = 'LG032', message = 'the token is not an active approver''s token';
    end if;
    v_body := jsonb_build_object(
        'plan_checksum', p_checksum, 'by', v_token.name, 'token_id', v_token.token_id, 'reason', p_reason);
    -- A rejection wins a race with plan.superseded.
    select e.* into v_last from ledger.event e
    where e.binding_id = p_binding_id and e.run_id = p_run_id
      and e.kind in ('approval.requested', 'plan.approved', 'plan.rejected', 'plan.reopened', 'plan.superseded')
    order by e.kind in ('plan.rejected', 'plan.reopened') desc, e.position desc limit 1;
    if v_last.kind = p_kind and v_last.body::jsonb = v_body then
        return;
    elsif v_last.kind is distinct from v_required then
        raise exception using errcode = 'LG034', message = case v_last.kind
            when 'approval.requested' then 'its plan has not been rejected'
            else coalesce('its plan is already ' || split_part(v_last.kind, '.', 2), 'it is not waiting for approval') end;
    elsif v_last.body::jsonb ->> 'plan_checksum' is distinct from p_checksum then
        raise exception using errcode = 'LG034', message = 'its plan has a different checksum';
    end if;
    -- Resuming a refused run submits it too.
    if p_kind = 'plan.approved' and ledger.parse_person(v_token.name) in (
            select ledger.parse_person(i.body::jsonb ->> case i.kind when 'commit' then 'actor' else 'by' end)
            from ledger.inbox i where i.binding_id = p_binding_id and i.run_id = p_run_id and i.kind <> 'stop') then
        raise exception using errcode = 'LG033', message = 'nobody can approve their own commit';
    end if;
    perform ledger.append_locked(v_binding, null, array[gen_random_uuid()], array[p_kind], array[1], array[p_run_id],
        array[null::text], array[null::bigint], array[null::integer], array[ledger.encode_json(v_body)], null);
    if p_kind = 'plan.approved' then
        perform ledger.submit_command_v1(p_binding_id, gen_random_uuid(), 'resume', p_run_id, ledger.encode_json(
            jsonb_build_object('by', v_token.name, 'reason', p_reason, 'policy', v_last.body::jsonb -> 'policy')));
    end if;
end
$$;

grant execute on function ledger.submit_checked_v1, ledger.decide_plan_v1 to ledger_writer, ledger_committer;
