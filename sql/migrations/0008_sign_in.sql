-- A dashboard session is an expiring token, so that it works on every API process (ADR 0052). A person gets one by
-- signing in with OpenID Connect, or in exchange for another token, which is then its parent.

-- The role ledger_sign_in issues tokens to people who have signed in. Only `serve` has a login with it.
reset role;
do $$
begin
    if to_regrole('ledger_sign_in') is null then
        create role ledger_sign_in nologin;
    end if;
exception when duplicate_object or unique_violation then
    -- Roles belong to the server, so the migration of another database may be creating it too.
    null;
end
$$;
set local role ledger_owner;

create index api_token_by_subject on ledger.api_token (subject) where subject is not null;
create index api_token_by_parent on ledger.api_token (parent_id) where parent_id is not null;

create or replace function ledger.refuse_token_change() returns trigger
language plpgsql as $$
begin
    -- Events name the parent, so nothing refers to such a session.
    if tg_op = 'DELETE' and old.parent_id is not null then
        return old;
    end if;
    if tg_op = 'UPDATE' and (old.revoked_at is null or new.revoked_at = old.revoked_at) then
        old.revoked_at := new.revoked_at;
        old.last_used_at := new.last_used_at;
        if old is not distinct from new then
            return new;
        end if;
    end if;
    raise exception 'a token can only be used and revoked' using errcode = 'LG011';
end
$$;

create function ledger.delete_sessions() returns trigger
language plpgsql as $$
begin
    delete from ledger.api_token where parent_id = new.token_id;
    return null;
end
$$;
create trigger delete_sessions after update of revoked_at on ledger.api_token
    for each row execute function ledger.delete_sessions();

create function ledger.session_expiry(p_seconds double precision) returns timestamptz
language sql
return clock_timestamp() + make_interval(secs => least(p_seconds, 30 * 86400));

-- Store the token of a person whom the identity provider has identified. A repeat changes nothing.
create function ledger.sign_in(
    p_token_id text, p_digest bytea, p_name text, p_subject text, p_roles text[], p_seconds double precision)
returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
begin
    insert into ledger.api_token (token_id, digest, name, subject, roles, expires_at)
    values (p_token_id, p_digest, p_name, p_subject, p_roles, ledger.session_expiry(p_seconds))
    on conflict (token_id) do nothing;
end
$$;

-- Exchange the secret of a token for a session with the same rights. Return false if that token is not active, or is a
-- session itself. A token keeps its newest 20 sessions.
create function ledger.begin_session(p_parent text, p_token_id text, p_digest bytea, p_seconds double precision)
returns boolean
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_parent ledger.api_token;
begin
    -- The update makes a concurrent revocation wait, so that it deletes this session too.
    update ledger.api_token t set last_used_at = clock_timestamp()
    where t.digest = sha256(convert_to(p_parent, 'UTF8')) and t.parent_id is null and t.subject is null
      and t.revoked_at is null and coalesce(t.expires_at, 'infinity') > clock_timestamp()
    returning t.* into v_parent;
    if not found then
        return false;
    end if;
    insert into ledger.api_token (token_id, digest, parent_id, name, roles, sources, expires_at)
    values (p_token_id, p_digest, v_parent.token_id, v_parent.name, v_parent.roles, v_parent.sources,
            least(v_parent.expires_at, ledger.session_expiry(p_seconds)))
    on conflict (token_id) do nothing;
    delete from ledger.api_token where token_id in (
        select token_id from ledger.api_token where parent_id = v_parent.token_id order by created_at desc offset 20);
    return true;
end
$$;

-- Revoke a session of either kind, given its secret.
create function ledger.end_session(p_token text) returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
begin
    update ledger.api_token set revoked_at = clock_timestamp()
    where digest = sha256(convert_to(p_token, 'UTF8')) and revoked_at is null
      and (parent_id is not null or subject is not null);
end
$$;

create or replace function ledger.grant_privileges() returns void
language plpgsql as $$
declare
    v_function regprocedure;
begin
    grant usage on schema ledger to ledger_writer, ledger_committer, ledger_projector, ledger_reader;
    grant select on all tables in schema ledger to ledger_writer, ledger_committer, ledger_projector, ledger_reader;
    grant insert, update, delete on
        ledger.projection_cursor, ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write,
        ledger.ownership
        to ledger_projector, ledger_writer;
    grant execute on function ledger.submit_checked, ledger.decide_plan, ledger.pause_source, ledger.record_pass,
        ledger.register_binding to ledger_committer;
    for v_function in select oid from pg_proc where pronamespace = 'ledger'::regnamespace and prosecdef loop
        execute format('grant execute on function %s to ledger_writer', v_function);
    end loop;

    -- These need a token's secret and give no more than it does, so a server with any login may call them.
    grant execute on function ledger.begin_session, ledger.end_session
        to ledger_committer, ledger_projector, ledger_reader;

    -- With sign_in(), the login that commits plans could make itself an approver.
    revoke execute on function ledger.sign_in from ledger_writer;
    grant usage on schema ledger to ledger_sign_in;
    grant select on all tables in schema ledger to ledger_sign_in;
    grant execute on function ledger.sign_in to ledger_sign_in;
end
$$;

revoke all on all functions in schema ledger from public;
