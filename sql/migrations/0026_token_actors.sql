-- Record who created and who revoked each token.

alter table ledger.api_token add column created_actor text, add column revoked_by text, add column revoked_actor text;

create or replace function ledger.refuse_token_change() returns trigger
language plpgsql as $$
begin
    -- Events name the parent, so nothing refers to such a session.
    if tg_op = 'DELETE' and old.parent_id is not null then
        return old;
    end if;
    if tg_op = 'UPDATE' and (old.revoked_at is null or new.revoked_at = old.revoked_at) then
        if old.revoked_at is null and new.revoked_at is not null then
            old.revoked_by := new.revoked_by;
            old.revoked_actor := new.revoked_actor;
        end if;
        old.revoked_at := new.revoked_at;
        old.last_used_at := new.last_used_at;
        if old is not distinct from new then
            return new;
        end if;
    end if;
    raise exception 'a token can only be used and revoked' using errcode = 'LG011';
end
$$;

drop function ledger.create_api_token;
create function ledger.create_api_token(
    p_token_id text, p_name text, p_role text, p_digest bytea, p_seconds double precision,
    p_sources text[] default null, p_actor text default null)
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
    insert into ledger.api_token (token_id, name, roles, sources, digest, expires_at, created_actor)
    values (p_token_id, p_name, array[p_role], p_sources, p_digest, v_expires_at, p_actor);
    return v_expires_at;
end
$$;

drop function ledger.revoke_api_token;
create function ledger.revoke_api_token(p_token_id text, p_actor text default null) returns boolean
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
    update ledger.api_token set revoked_at = clock_timestamp(), revoked_by = session_user, revoked_actor = p_actor
    where token_id = p_token_id and revoked_at is null;
    return exists (select from ledger.api_token where token_id = p_token_id);
end
$$;
