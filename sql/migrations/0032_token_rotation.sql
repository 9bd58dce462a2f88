-- Let a name have a second active token with the same role and sources.

drop index ledger.api_token_active_name;

create or replace function ledger.create_api_token(
    p_token_id text, p_name text, p_role text, p_digest bytea, p_seconds double precision,
    p_sources text[] default null, p_actor text default null)
returns timestamptz
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    -- current_user would be the owner of this function.
    v_caller name := coalesce(nullif(current_setting('role'), 'none'), session_user);
    v_expires_at timestamptz;
    v_count bigint;
    v_has_same_rights boolean;
begin
    -- Otherwise the login that commits plans could approve them too.
    if p_role = 'approver' and not pg_has_role(v_caller, 'ledger_owner', 'member') then
        raise exception 'only the database administrator can create an approver' using errcode = 'LG031';
    end if;
    if p_seconds <= 0 or p_seconds > 10 * 366 * 86400 then
        raise exception 'the lifetime of a token must be positive and at most ten years' using errcode = 'LG021';
    end if;
    -- The lock lets one creation see the token of the other, but only if each statement takes a new snapshot.
    if current_setting('transaction_isolation') <> 'read committed' then
        raise exception 'a token can only be created at the isolation level read committed' using errcode = 'LG021';
    end if;
    perform pg_advisory_xact_lock(hashtextextended('apply-ledger token ' || p_name, 0));
    select expires_at into v_expires_at from ledger.api_token where token_id = p_token_id and digest = p_digest;
    if found then  -- The response to the first call was lost.
        return v_expires_at;
    end if;

    select count(*), bool_and(roles = array[p_role]
                              and coalesce(sources @> p_sources and sources <@ p_sources,
                                           sources is null and p_sources is null))
    into v_count, v_has_same_rights
    from ledger.api_token
    where name = p_name and ('approver' = any(roles)) = (p_role = 'approver') and subject is null and parent_id is null
      and revoked_at is null and coalesce(expires_at, 'infinity') > clock_timestamp();
    if not v_has_same_rights then
        raise exception 'an active token has this name, but another role or other sources' using errcode = 'LG030';
    elsif v_count >= 2 then
        raise exception 'two active tokens have this name' using errcode = 'LG030';
    end if;
    v_expires_at := clock_timestamp() + make_interval(secs => p_seconds);
    insert into ledger.api_token (token_id, name, roles, sources, digest, expires_at, created_actor)
    values (p_token_id, p_name, array[p_role], p_sources, p_digest, v_expires_at, p_actor);
    return v_expires_at;
end
$$;
