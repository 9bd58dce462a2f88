-- Every name is recorded with its proof (ADR 0052). ledger/core/principal.py describes the fields.

-- Return a body with the proof that the database can give for its actor.
--
-- A writer's login is believed, because the API, the intake and the scheduler use it. From any other login, the actor
-- is a claim, and has no subject. A claim is proven if it is the name of the login itself.
create function ledger.attribute(p_body text) returns text
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_caller name := coalesce(nullif(current_setting('role'), 'none'), session_user);
    v_body jsonb := p_body::jsonb;
    v_proof text := v_body ->> 'proof';
begin
    if not pg_has_role(v_caller, 'ledger_writer', 'usage') then
        v_proof := 'claim';
        v_body := v_body - 'subject';
    elsif v_body ? 'via' or v_proof is null then
        -- It has come another way, or is the writer's copy of a commit of version 0.3.0.
        return p_body;
    end if;
    if v_proof = 'claim' and v_body ->> 'actor' = session_user::text then
        v_proof := 'database_login';
    end if;
    v_body := jsonb_set(v_body, '{authenticated}', to_jsonb(v_proof <> 'claim'), create_if_missing => false);
    return ledger.encode_json(v_body || jsonb_build_object('proof', v_proof, 'via', session_user));
end
$$;

-- Return only the principal of a body, attributed and with every field as text.
create function ledger.extract_principal(p_body text) returns jsonb
language sql
return (
    select jsonb_object_agg(key, value) from jsonb_each_text(ledger.attribute(p_body)::jsonb)
    where key in ('actor', 'proof', 'via', 'subject') and octet_length(value) <= 1024);

-- Refuse a body with a claimed name, if the binding's recorded policy has require_authentication. A branch gets its
-- policy with its first run. Until then, it is enough that any branch of the server has the setting.
create function ledger.check_authentication(p_binding ledger.binding, p_body jsonb, p_action text) returns void
language plpgsql as $$
declare
    v_is_required boolean;
begin
    if p_body ->> 'proof' <> 'claim' then
        return;
    end if;
    select policy.is_required into v_is_required
    from ledger.binding b, lateral (
        select body::jsonb @> '{"require_authentication": true}' as is_required from ledger.event
        where binding_id = b.id and kind = 'policy.changed' order by position desc limit 1) policy
    where b.url = p_binding.url
    order by b.id = p_binding.id desc, policy.is_required desc limit 1;
    if v_is_required then
        raise exception 'the destination requires a proven name to % (require_authentication)', p_action
            using errcode = 'LG036';
    end if;
end
$$;


-- Commands

create or replace function ledger.check_repeated_commit(p_first ledger.inbox, p_commit jsonb) returns void
language plpgsql as $$
declare
    v_original jsonb := p_first.body::jsonb;
    v_is_open boolean := ledger.run_is_open(p_first.binding_id, p_first.run_id);
    v_changed_fields text;
begin
    if v_original -> 'plan_checksum' is distinct from p_commit -> 'plan_checksum' then
        raise exception 'the run was committed with another plan' using errcode = 'LG013';
    end if;
    if v_is_open and v_original -> 'policy' <> p_commit -> 'policy' then
        raise exception 'the run is open with a different policy' using errcode = 'LG014';
    end if;
    select string_agg(key, ', ' order by key) into v_changed_fields
    from jsonb_each(p_commit - array[
        'committed_at', 'actor', 'proof', 'via', 'subject', 'authenticated', 'reason', 'traceparent', 'policy'])
    where v_original -> key is distinct from value and (v_is_open or key = 'artifact_digest');
    if v_changed_fields is not null then
        raise exception 'the commit exists with a different %', v_changed_fields using errcode = 'LG012';
    end if;
end
$$;

create or replace function ledger.submit_command(p_binding_id bigint, p_command_id uuid, p_kind text, p_run_id text, p_body text)
returns ledger.receipt
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_first ledger.inbox;
begin
    if p_kind not in ('resume', 'stop') then
        raise exception 'a command must be a resume or a stop' using errcode = 'LG021';
    end if;
    perform ledger.check_authentication(v_binding, p_body::jsonb, p_kind || ' a run');
    select * into v_first from ledger.inbox
    where binding_id = p_binding_id
      and (command_id = p_command_id or (run_id = p_run_id and kind = p_kind and state = 'open'))
    order by command_id = p_command_id desc limit 1;
    if p_kind = 'stop' and v_first.command_id is distinct from p_command_id then
        -- Otherwise the next scheduled pass would write the rest. If the stop is refused, the pause is rolled back.
        perform ledger.pause_source(p_binding_id, p_run_id, p_body, 'Run ' || p_run_id || ' was stopped.');
    end if;
    if v_first.inbox_id is not null then
        if (v_first.kind, v_first.run_id, v_first.body::jsonb -> 'policy')
           is distinct from (p_kind, p_run_id, p_body::jsonb -> 'policy') then
            raise exception 'a conflicting command exists' using errcode = 'LG018';
        end if;
        return (v_first.command_id, v_first.inbox_id, false, v_first.position);
    end if;
    perform ledger.check_run_accepts(p_binding_id, p_run_id, p_kind);
    if p_kind = 'resume' then
        -- A stop that came too late for the run's last attempt must not stop this one.
        update ledger.inbox set state = 'done', closed_at = clock_timestamp()
        where binding_id = p_binding_id and run_id = p_run_id and kind = 'stop' and state = 'open';
    end if;
    return ledger.insert_command(p_binding_id, p_command_id, p_kind, p_run_id, p_body, v_binding.head_position);
end
$$;

create or replace function ledger.submit_checked(p_binding_id bigint, p_command_id uuid, p_kind text, p_run_id text, p_body text)
returns ledger.receipt
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_body jsonb := p_body::jsonb - array['proof', 'via', 'subject'];
    v_principal jsonb;
    c_absent constant text := '';
    c_text constant text := '".*"';
    c_object constant text := '[{].*';
    c_name constant text := '"[A-Za-z0-9][A-Za-z0-9._-]{0,127}"';
    c_uuid constant text := '"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"';
    c_digest constant text := '"[0-9a-f]{64}"';
    c_count constant text := '[0-9]{1,15}';
begin
    -- Later events repeat the actor and the reason, and must stay below the size limit.
    if octet_length(v_body ->> 'actor') > 1024 or octet_length(v_body ->> 'reason') > 65536
       or octet_length(p_body) > 196608 then
        raise exception 'the command, its actor or its reason is too large' using errcode = 'LG007';
    end if;
    v_principal := ledger.extract_principal(p_body);
    if p_kind <> 'stop' then
        perform ledger.check_fields(v_body -> 'policy', array[
            'on_unknown', '"(stop|converge)"',
            'on_crash', '"(resume|stop)"',
            'allow_destination_change', 'true|false',
            'allow_stale', 'true|false',
            'allow_deletes', 'true|false',
            'freshness', 'null|"(objects|none)"',
            'deliver', '"(direct|proposed_change)"']);
    end if;
    if p_kind is distinct from 'commit' then
        perform ledger.check_fields(v_body, array[
            'actor', c_text,
            'reason', c_text,
            'policy', case p_kind when 'resume' then c_object else c_absent end]);
        return ledger.submit_command(
            p_binding_id, p_command_id, p_kind, p_run_id, ledger.encode_json(v_body || v_principal));
    end if;
    perform ledger.check_fields(v_body, array[
        'commit_id', c_uuid,
        'run_id', c_name,
        'source', c_name,
        'binding', c_object,
        'policy', c_object,
        'plan_checksum', c_digest,
        'artifact_digest', c_digest,
        'format_version', c_count,
        'operations_count', c_count,
        'ledger_position', 'null|' || c_count,
        'config_version', c_text,
        'artifact', c_text,
        'actor', c_text,
        'authenticated', 'true|false',
        'reason', c_text,
        'committed_at', c_text,
        'traceparent', 'null|' || c_text]);
    if v_body -> 'binding' <> jsonb_build_object('url', v_binding.url, 'branch', v_binding.branch)
       or v_body ->> 'run_id' is distinct from p_run_id
       or v_body ->> 'config_version' !~ '^[ -~]+$'
       or (v_body ->> 'ledger_position')::bigint > v_binding.head_position then
        raise exception 'the commit is not valid for this binding and run' using errcode = 'LG021';
    end if;
    v_body := v_body || v_principal
        || jsonb_build_object('authenticated', (v_principal ->> 'proof' <> 'claim') is true);
    return ledger.submit_commit(p_binding_id, p_command_id, gen_random_uuid(), ledger.encode_json(v_body));
end
$$;


-- Pauses

alter table ledger.schedule alter column paused_by type jsonb
    using case when paused_by is not null then jsonb_build_object('actor', paused_by) end;

drop function ledger.control_schedule, ledger.pause_source;

create function ledger.control_schedule(p_name text, p_action text, p_principal text, p_reason text) returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
begin
    case p_action
    when 'trigger' then
        update ledger.schedule set triggered = true where name = p_name;
    when 'retry' then
        update ledger.schedule set triggered = true, retry_requested_at = clock_timestamp() where name = p_name;
    when 'pause' then
        update ledger.schedule set paused_by = ledger.extract_principal(p_principal), pause_reason = p_reason
        where name = p_name;
    when 'unpause' then
        update ledger.schedule set paused_by = null, pause_reason = null, retry_requested_at = clock_timestamp()
        where name = p_name;
    when 'forget' then
        perform ledger.forget_sync(p_name);
    else
        raise exception 'a schedule has no action %', p_action using errcode = 'LG021';
    end case;
end
$$;

-- Pause the schedules of a run's source, if the run is queued or in progress.
create function ledger.pause_source(p_binding_id bigint, p_run_id text, p_principal text, p_reason text) returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
begin
    update ledger.schedule s set paused_by = ledger.extract_principal(p_principal), pause_reason = p_reason
    from ledger.binding b join ledger.inbox c on c.binding_id = b.id and c.run_id = p_run_id and c.kind = 'commit'
    where b.id = p_binding_id and (b.url, b.branch, c.source) = (s.url, s.branch, s.source)
      and ledger.run_is_open(p_binding_id, p_run_id);
end
$$;


-- Tokens

drop index ledger.api_token_active_name;
alter table ledger.api_token drop constraint api_token_role_check;
alter table ledger.api_token rename column role to roles;
alter table ledger.api_token
    alter column roles type text[] using array[roles],
    add check (roles <> '{}' and roles <@ array['reader', 'auditor', 'operator', 'approver', 'trigger']),
    -- The sources that the token may act for, or null for any.
    add column sources text[] check (sources <> '{}'),
    -- Set if a person got the token by signing in: the provider's issuer and its ID of the person.
    add column subject text collate "C" check (octet_length(subject) between 1 and 1024),
    -- Set if the token is a dashboard session: the token that was used to log in.
    add column parent_id text collate "C" references ledger.api_token;
create unique index api_token_active_name on ledger.api_token (name, ('approver' = any(roles)))
    where revoked_at is null and subject is null and parent_id is null;

drop function ledger.create_api_token;

-- Create a token that is valid for p_seconds, or for ever if that is null. Return its expiry time.
create function ledger.create_api_token(
    p_token_id text, p_name text, p_role text, p_digest bytea, p_seconds double precision, p_sources text[] default null)
returns timestamptz
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    -- current_user would be the owner of this function.
    v_caller name := coalesce(nullif(current_setting('role'), 'none'), session_user);
    v_expires_at timestamptz;
begin
    -- Otherwise the login that commits plans could approve them too.
    if p_role = 'approver' and not pg_has_role(v_caller, 'ledger_owner', 'member') then
        raise exception 'only the database administrator can create an approver' using errcode = 'LG031';
    end if;
    if p_seconds <= 0 or p_seconds > 10 * 366 * 86400 then
        raise exception 'the lifetime of a token must be positive and at most ten years' using errcode = 'LG021';
    end if;
    v_expires_at := clock_timestamp() + make_interval(secs => p_seconds);
    -- Release the name of an expired token.
    update ledger.api_token set revoked_at = expires_at
    where name = p_name and revoked_at is null and expires_at < clock_timestamp();
    if exists (select from ledger.api_token
               where name = p_name and ('approver' = any(roles)) = (p_role = 'approver')
                 and revoked_at is null and subject is null and parent_id is null) then
        raise exception 'an active token has this name' using errcode = 'LG030';
    end if;
    insert into ledger.api_token (token_id, name, roles, sources, digest, expires_at)
    values (p_token_id, p_name, array[p_role], p_sources, p_digest, v_expires_at);
    return v_expires_at;
end
$$;

create or replace function ledger.authenticate_approver(p_token text) returns ledger.api_token
language plpgsql as $$
declare
    v_token ledger.api_token;
begin
    -- Unlike a read, an update cannot miss a revocation by using an old snapshot.
    update ledger.api_token t set last_used_at = clock_timestamp()
    where t.digest = sha256(convert_to(p_token, 'UTF8')) and 'approver' = any(t.roles) and t.revoked_at is null
      and coalesce(t.expires_at, 'infinity') > clock_timestamp()
    returning t.* into v_token;
    if not found then
        raise exception 'the token is not an active approver''s token' using errcode = 'LG032';
    end if;
    return v_token;
end
$$;


-- Decisions

drop function ledger.decide_plan, ledger.has_submitted;

create function ledger.normalise_name(p_name text) returns text
language sql immutable
return lower(btrim(normalize(p_name, nfkc)) collate "C");

-- Return the names of the person in a body. One who signs in keeps all earlier names, so renaming changes nothing.
create function ledger.list_names(p_body jsonb) returns text[]
language sql stable
return array(
    -- Version 0.3.0 recorded no proof, and appended the token's ID to the name.
    select case when p_body ? 'proof' then ledger.normalise_name(p_body ->> 'actor')
                else ledger.parse_person(p_body ->> 'actor') end
    union
    select ledger.normalise_name(name) from ledger.api_token where subject = p_body ->> 'subject');

-- Return whether a person committed or resumed a run before it first asked for a decision.
create function ledger.has_submitted(p_binding_id bigint, p_run_id text, p_principal jsonb) returns boolean
language sql stable
return exists (
    select from ledger.inbox
    where binding_id = p_binding_id and run_id = p_run_id and kind <> 'stop'
      and ledger.list_names(body::jsonb) && ledger.list_names(p_principal)
      and position < (select min(position) from ledger.event
                      where binding_id = p_binding_id and run_id = p_run_id and kind = 'approval.requested'));

-- Approve or reject a plan, or lift a rejection. Repeating the last decision changes nothing.
--
--   p_token    an approver's token. Without one, the decision is a committer's, and is recorded under p_principal.
--   p_targets  the changes that a rejection is limited to, or an empty array
create function ledger.decide_plan(
    p_binding_id bigint, p_run_id text, p_kind text, p_checksum text, p_reason text, p_token text,
    p_principal text default null, p_targets text[] default '{}')
returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_required_kind text := case p_kind when 'rejection.lifted' then 'plan.rejected' else 'approval.requested' end;
    v_targets text[] := array(select distinct target from unnest(p_targets) target where target is not null order by 1);
    v_token ledger.api_token;
    v_principal jsonb := ledger.extract_principal(p_principal);
    v_request jsonb;
    v_last ledger.event;
    v_body jsonb;
    v_position bigint;
begin
    if p_token is not null then
        v_token := ledger.authenticate_approver(p_token);
        v_principal := jsonb_strip_nulls(jsonb_build_object(
            'actor', v_token.name,
            'proof', case when v_token.subject is null then 'token' else 'sign_in' end,
            'via', coalesce(v_token.parent_id, v_token.token_id),
            'subject', v_token.subject));
    end if;
    if (p_kind in ('plan.approved', 'plan.rejected', 'rejection.lifted') and v_principal ->> 'actor' <> ''
        and p_reason ~ '[^[:space:]]' and octet_length(p_reason) <= 16384) is not true then
        raise exception 'a decision needs a kind, an actor and a reason of at most 16 KiB' using errcode = 'LG021';
    elsif v_targets <> '{}' and p_kind <> 'plan.rejected' then
        raise exception 'only a rejection can be limited to some changes' using errcode = 'LG021';
    end if;
    v_body := v_principal || jsonb_build_object(
        'plan_checksum', p_checksum, 'token_id', coalesce(v_token.parent_id, v_token.token_id), 'reason', p_reason,
        'targets', v_targets);

    -- A rejection wins a race with plan.superseded.
    select * into v_last from ledger.event
    where binding_id = p_binding_id and run_id = p_run_id
      and kind in ('approval.requested', 'plan.approved', 'plan.rejected', 'rejection.lifted', 'plan.superseded')
    order by kind in ('plan.rejected', 'rejection.lifted') desc, position desc limit 1;
    if not found then
        raise exception 'it is not waiting for approval' using errcode = 'LG034';
    elsif v_last.kind = p_kind and v_last.body::jsonb = v_body then
        return;
    elsif v_last.kind = 'approval.requested' and p_kind = 'rejection.lifted' then
        raise exception 'its plan is not rejected' using errcode = 'LG034';
    elsif v_last.kind <> v_required_kind then
        raise exception 'its % is already %', split_part(v_last.kind, '.', 1), split_part(v_last.kind, '.', 2)
            using errcode = 'LG034';
    elsif v_last.body::jsonb ->> 'plan_checksum' is distinct from p_checksum then
        raise exception 'its plan has a different checksum' using errcode = 'LG034';
    end if;

    select coalesce(body::jsonb -> 'request', body::jsonb) into v_request from ledger.event
    where binding_id = p_binding_id and run_id = p_run_id and kind in ('approval.requested', 'proposal.ended')
    order by position desc limit 1;
    if v_token.sources is not null and not exists (
        select from ledger.inbox
        where binding_id = p_binding_id and run_id = p_run_id and kind = 'commit'
          and body::jsonb ->> 'source' = any(v_token.sources)) then
        raise exception 'the token is bound to other sources' using errcode = 'LG033';
    elsif p_token is null and v_last.body::jsonb ->> 'token_id' is not null then
        raise exception 'an approver rejected it, so only an approver can lift that' using errcode = 'LG035';
    elsif v_request -> 'needs_approver' is distinct from 'false' then
        if p_token is null then
            raise exception 'an approval rule applies, so it needs an approver''s token' using errcode = 'LG035';
        elsif p_kind <> 'plan.rejected'
              and (ledger.has_submitted(p_binding_id, p_run_id, v_principal)
                   or ledger.has_submitted(p_binding_id, v_request ->> 'narrows', v_principal)) then
            raise exception 'nobody can approve their own commit' using errcode = 'LG033';
        end if;
    end if;
    perform ledger.check_authentication(v_binding, v_principal, 'decide on a plan');

    v_position := ledger.insert_event(v_binding, null, gen_random_uuid(), p_kind, p_run_id, ledger.encode_json(v_body));
    v_body := v_principal || jsonb_build_object('reason', p_reason);
    if p_kind = 'plan.approved' then
        perform ledger.submit_command(p_binding_id, gen_random_uuid(), 'resume', p_run_id, ledger.encode_json(
            v_body || jsonb_build_object('policy', v_request -> 'policy')));
    elsif v_targets <> '{}' then
        perform ledger.insert_command(
            p_binding_id, gen_random_uuid(), 'narrow', p_run_id, ledger.encode_json(v_body), v_position);
    end if;
end
$$;

revoke all on all functions in schema ledger from public;


-- Projections. They are computed again, because approved_by no longer names somebody who only released a guard.

truncate ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write, ledger.ownership,
    ledger.projection_cursor;

alter table ledger.run
    add column actor_proof text not null,
    add column actor_via text,
    add column approver_proof text,
    add column approver_via text,
    add column released_by text,
    add column releaser_proof text,
    add column releaser_via text;
