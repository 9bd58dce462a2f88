-- The status of a sync shows its unpruned objects, and omits the conflicts that have ended since its last pass.

-- The position that a log had reached when the last complete pass of a sync ended, or null if there was no such pass.
create function ledger.find_pass_position(p_binding_id bigint, p_summary jsonb) returns bigint
language plpgsql stable as $$
declare
    v_ended_at timestamptz := p_summary ->> 'problems_at';
begin
    if v_ended_at is null then
        return null;
    end if;
    return coalesce((
        select position from ledger.event where binding_id = p_binding_id and recorded_at <= v_ended_at
        order by position desc limit 1), 0);
end
$$;

-- The conflicts of a source that no person has decided, in each version of the ownership that was valid after a
-- position. Claims are canonical JSON, so equal values have equal texts.
create function ledger.list_conflict_versions(p_binding_id bigint, p_source text, p_position bigint)
returns table (node_id text, kind text, field text, owner text, disputed_values text, is_present boolean)
language sql stable as $$
    select o.node_id, o.kind, claimed.key, owned.owner, concat(owned.value, ' ', claimed.value), o.to_position is null
    from (select * from ledger.ownership where binding_id = p_binding_id and has_conflict and to_position is null
          union all
          select * from ledger.ownership where binding_id = p_binding_id and has_conflict and to_position > p_position) o
    cross join (values ('values'), ('links')) part (name)
    cross join json_each(o.claims -> p_source -> part.name) claimed
    cross join lateral (
        select o.owners ->> claimed.key as owner,
               o.claims -> (o.owners ->> claimed.key) -> part.name -> claimed.key as value) owned
    where owned.value::text <> claimed.value::text and json_typeof(claimed.value) <> 'null'
      and ((o.claims -> p_source -> 'unstated')::jsonb ? claimed.key) is not true
      and o.resolved -> claimed.key ->> p_source is null
$$;

-- The problems of a sync whose conflicts have ended or changed since its last pass, with the number that remain.
-- A pass also reports conflicts that are not in the ledger, because their claims wait for a decision. A conflict has
-- therefore ended only if the ledger has had it, and no longer has it.
create function ledger.recount_conflicts(p_source text, p_url text, p_branch text)
returns table (problem_key text, kind text, field text, owner text, remaining bigint)
language plpgsql stable security definer set search_path = pg_catalog, pg_temp set jit = off as $$
#variable_conflict use_column
declare
    v_binding_id bigint := (select id from ledger.binding where (url, branch) = (p_url, p_branch));
    v_pass ledger.last_pass;
    v_position bigint;
    v_policy record;
    v_precedence jsonb;
begin
    select * into v_pass from ledger.last_pass where (source, url, branch) = (p_source, p_url, p_branch);
    if not exists (select from json_array_elements(v_pass.problems) p where p ->> 'code' = 'OwnershipConflictError') then
        return;
    end if;
    -- The summaries of old releases do not say when their pass ended.
    v_position := coalesce(
        ledger.find_pass_position(v_binding_id, v_pass.summary),
        ledger.find_pass_position(v_binding_id, jsonb_build_object('problems_at', v_pass.checked_at)));
    select position, body into v_policy from ledger.event
    where binding_id = v_binding_id and kind = 'policy.changed' order by position desc limit 1;
    if v_policy.position > v_position then
        v_precedence := v_policy.body::jsonb -> 'precedence';
    elsif not exists (
        select from ledger.ownership where binding_id = v_binding_id and has_conflict and to_position > v_position) then
        return;
    end if;

    return query
    with versions as (
        -- As in Precedence.rank, a list decides between two sources if it names either of them.
        select v.*, v.is_present and not coalesce(
                   v_precedence -> 'sources' ?| array[p_source, v.owner]
                   or v_precedence -> 'kinds' -> v.kind ?| array[p_source, v.owner]
                   or v_precedence -> 'fields' -> (v.kind || '.' || v.field) ?| array[p_source, v.owner],
                   false) as is_open
        from ledger.list_conflict_versions(v_binding_id, p_source, v_position) v
    ), conflicts as (
        select kind, field, array_agg(distinct owner) as owners, min(owner) filter (where is_open) as present_owner,
               count(distinct (owner, disputed_values)) > 1 as has_changed
        from versions group by node_id, kind, field
    ), by_key as (
        -- This is the key from build_conflict_key. A conflict that a new owner has inherited has not ended.
        select format('PlanningError:%s:%s owned by %s', kind, field, former.owner) as problem_key, kind, field,
               coalesce(min(present_owner), former.owner) as owner,
               count(present_owner) as still_open, count(*) - count(present_owner) as ended
        from conflicts cross join unnest(owners) former (owner)
        group by kind, field, former.owner
        having bool_or(has_changed or present_owner is null)
    )
    select k.problem_key, k.kind, k.field, k.owner, greatest((p ->> 'count')::bigint - k.ended, k.still_open)
    from by_key k join json_array_elements(v_pass.problems) p on p ->> 'key' = k.problem_key;
exception when data_exception then  -- One damaged pass must not break the list of syncs.
    return;
end
$$;

-- The objects that the last pass of a sync has left unpruned. Those that a later run has deleted or synced again, as
-- with --only, are left out.
create function ledger.list_unpruned(
    p_source text, p_url text, p_branch text, out unpruned_objects integer, out unpruned_examples text[])
language plpgsql stable security definer set search_path = pg_catalog, pg_temp set jit = off as $$
declare
    v_binding_id bigint := (select id from ledger.binding where (url, branch) = (p_url, p_branch));
    v_summary jsonb := (
        select summary from ledger.last_pass where (source, url, branch) = (p_source, p_url, p_branch) and not forgotten);
    v_counted integer;
    v_position bigint;
    v_ended_ids text[];
begin
    unpruned_objects := 0;
    unpruned_examples := '{}';
    v_counted := v_summary ->> 'unpruned_objects';
    if coalesce(v_counted, 0) <= 0 then
        return;
    end if;
    v_position := ledger.find_pass_position(v_binding_id, v_summary);
    v_ended_ids := array(
        select o.node_id from ledger.ownership o
        where o.binding_id = v_binding_id and o.to_position > v_position and o.from_position <= v_position
          and o.orphan_of = p_source collate "default"
          and not exists (
              select from ledger.ownership present
              where (present.binding_id, present.node_id, present.orphan_of) = (o.binding_id, o.node_id, o.orphan_of)
                and present.to_position is null));
    unpruned_examples := array(
        select example ->> 'name' from jsonb_array_elements(v_summary -> 'unpruned_examples') example
        where example ->> 'name' is not null and example ->> 'node_id' <> all(v_ended_ids));
    unpruned_objects := greatest(v_counted - cardinality(v_ended_ids), cardinality(unpruned_examples));
exception when data_exception then  -- One damaged pass must not break the list of syncs.
    return;
end
$$;

create or replace view ledger.sync as
select k.binding_id, k.name, k.source, k.url, k.branch, k.paused, k.last_check,
       health.last_success, health.failing_since, health.error_code, health.error,
       case when json_typeof(p.problems) = 'array' then json_array_length(p.problems) else 0 end - (
           select count(*)::integer from ledger.recount_conflicts(k.source, k.url, k.branch) where remaining = 0
       ) as problems,
       unpruned.unpruned_objects, unpruned.unpruned_examples
from ledger.known_sync k
left join ledger.last_pass p using (source, url, branch)
cross join ledger.assess_sync(k.source, k.url, k.branch, '[]') health
cross join ledger.list_unpruned(k.source, k.url, k.branch) unpruned;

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
    grant execute on function ledger.refresh_statistics to ledger_projector;
    for v_function in select oid from pg_proc where pronamespace = 'ledger'::regnamespace and prosecdef loop
        execute format('grant execute on function %s to ledger_writer', v_function);
    end loop;

    -- These need a token's secret and give no more than it does, so a server with any login may call them.
    grant execute on function ledger.begin_session, ledger.end_session
        to ledger_committer, ledger_projector, ledger_reader;

    -- The view ledger.sync calls these as whoever reads it. They write nothing, and read only what that login can read.
    grant execute on function ledger.assess_sync, ledger.recount_conflicts, ledger.list_unpruned
        to ledger_committer, ledger_projector, ledger_reader, ledger_sign_in;

    -- With sign_in(), the login that commits plans could make itself an approver.
    revoke execute on function ledger.sign_in from ledger_writer;
    grant usage on schema ledger to ledger_sign_in;
    grant select on all tables in schema ledger to ledger_sign_in;
    grant execute on function ledger.sign_in to ledger_sign_in;
end
$$;

-- The title of a request names its deleted devices first. The names are stored with the run, so the projections are
-- computed again.
truncate ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write, ledger.ownership,
    ledger.projection_cursor;
