-- Any committer may keep a manual edit, and a new rejection under a rule on a field leaves the other fields free.
create or replace function ledger.decide_plan(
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
    elsif v_targets <> '{}' and p_kind = 'plan.approved' then
        raise exception 'an approval cannot be limited to some changes' using errcode = 'LG021';
    end if;
    v_body := v_principal || jsonb_build_object(
        'plan_checksum', p_checksum, 'token_id', coalesce(v_token.parent_id, v_token.token_id), 'reason', p_reason,
        'targets', v_targets);

    -- A rejection wins a race with plan.superseded. It stays the last decision if only some of its changes are freed.
    select * into v_last from ledger.event
    where binding_id = p_binding_id and run_id = p_run_id
      and kind in ('approval.requested', 'plan.approved', 'plan.rejected', 'rejection.lifted', 'plan.superseded')
      and (kind <> 'rejection.lifted' or coalesce(body::jsonb -> 'targets', '[]') = '[]' or body::jsonb = v_body)
    order by kind in ('plan.rejected', 'rejection.lifted') desc, position desc limit 1;
    if not found then
        raise exception 'it is not waiting for approval' using errcode = 'LG034';
    elsif v_last.kind = p_kind and v_last.body::jsonb - 'frees_unprotected_fields' = v_body then
        return;
    elsif v_last.kind = 'approval.requested' and p_kind = 'rejection.lifted' then
        raise exception 'its plan is not rejected' using errcode = 'LG034';
    elsif v_last.kind = 'rejection.lifted' then
        raise exception 'it was rejected, and is already reopened' using errcode = 'LG034';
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
        raise exception 'an approver rejected it, so only an approver can reopen it' using errcode = 'LG035';
    elsif p_kind = 'plan.rejected' and v_request -> 'only_undoes_edits' = 'true' then
        null;  -- To keep an edit writes nothing, so any committer may.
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

    if p_kind = 'plan.rejected' and v_request @? '$.holds[*].rule' then
        v_body := v_body || '{"frees_unprotected_fields": true}';
    end if;
    v_position := ledger.insert_event(v_binding, null, gen_random_uuid(), p_kind, p_run_id, ledger.encode_json(v_body));
    v_body := v_principal || jsonb_build_object('reason', p_reason);
    if p_kind = 'plan.approved' then
        perform ledger.submit_command(p_binding_id, gen_random_uuid(), 'resume', p_run_id, ledger.encode_json(
            v_body || jsonb_build_object('policy', v_request -> 'policy')));
    elsif p_kind = 'plan.rejected' and v_targets <> '{}' then
        perform ledger.insert_command(
            p_binding_id, gen_random_uuid(), 'narrow', p_run_id, ledger.encode_json(v_body), v_position);
    end if;
end
$$;

-- Replace a waiting request by two, and approve the first. Each has a commit and a request, as in narrow_request().
-- If decide_plan() refuses the approval, nothing is split.
create function ledger.approve_part(
    p_binding_id bigint, p_run_id text, p_checksum text, p_commits text[], p_requests text[], p_reason text,
    p_token text, p_principal text)
returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_part jsonb := p_commits[1]::jsonb;
    v_last ledger.event;
    v_whole jsonb;
    v_request jsonb;
    v_receipt ledger.receipt;
begin
    select * into v_last from ledger.event
    where binding_id = p_binding_id and run_id = p_run_id
      and kind in ('approval.requested', 'plan.approved', 'plan.rejected', 'plan.narrowed', 'plan.superseded')
    order by kind = 'plan.narrowed' desc, position desc limit 1;
    if v_last.kind is distinct from 'approval.requested' then
        raise exception 'it is not waiting for approval' using errcode = 'LG034';
    elsif v_last.body::jsonb ->> 'plan_checksum' is distinct from p_checksum then
        raise exception 'its plan has a different checksum' using errcode = 'LG034';
    end if;

    v_whole := v_last.body::jsonb;
    foreach v_request in array array[p_requests[1], p_requests[2]]::jsonb[] loop
        if (v_request ->> 'narrows' = coalesce(v_whole ->> 'narrows', p_run_id)
            and (v_request -> 'needs_approver' = 'true' or v_whole -> 'needs_approver' = 'false')) is not true then
            raise exception 'each part must name its request, and need the same authority' using errcode = 'LG021';
        end if;
    end loop;

    -- The approved part is requested first. It is then the older request, which a pass leaves as it is.
    v_receipt := ledger.insert_commit(p_binding_id, gen_random_uuid(), gen_random_uuid(), p_commits[1]);
    perform ledger.insert_event(
        ledger.lock_binding(p_binding_id), null, gen_random_uuid(), 'approval.requested', v_part ->> 'run_id',
        p_requests[1]);
    perform ledger.set_command_state(p_binding_id, v_receipt.inbox_id, 'done');
    perform ledger.decide_plan(
        p_binding_id, v_part ->> 'run_id', 'plan.approved', v_part ->> 'plan_checksum', p_reason, p_token, p_principal);
    perform ledger.narrow_request(p_binding_id, p_run_id, p_commits[2], p_requests[2]);
    perform ledger.insert_event(
        ledger.lock_binding(p_binding_id), null, gen_random_uuid(), 'plan.superseded', p_run_id,
        ledger.encode_json(jsonb_build_object(
            'plan_checksum', p_checksum, 'superseded_by', v_part ->> 'run_id', 'duplicate', false)));
end
$$;

-- Do not report a sync as failing because a revert of one of its runs was refused.

create or replace function ledger.list_runs_of_sync(p_binding_id bigint, p_source text, p_recent jsonb)
returns table (
    run_id text, state text, running boolean, committed_at timestamptz, ended_at timestamptz, error text, message text,
    details jsonb, is_partial boolean, is_completed boolean, is_failure boolean, was_stopped boolean, phrase text,
    first_failed_at timestamptz, committed_position bigint, ended_position bigint)
language sql stable as $$
    select r.run_id, r.state, r.running, r.committed_at, r.ended_at, r.error, r.message, r.details,
           -- A refused revert says as little about the whole sync as a run that was made with --only.
           r.state = 'refused' and r.reverts is not null
               or (select a.is_partial from ledger.artifact a where (a.binding_id, a.run_id) = (p_binding_id, r.run_id))
                  is true,
           -- A request for approval counts. The first line is the condition of the index run_completed.
           (r.state in ('applied', 'proposed') or r.details -> 'approval' <> 'null')
               -- A revert and the rest of a narrowed request are made without reading the source.
               and r.reverts is null and r.details #>> '{approval,request,narrows}' is null,
           -- A run that was resumed has failed until it gets past what ended it.
           r.state in ('failed', 'interrupted', 'refused', 'stopped') and r.status not in ('deferred', 'merged')
               and not (r.running and (r.state in ('refused', 'stopped')
                                       or r.error is null and r.last_outcome_at > r.ended_at)),
           r.state = 'stopped' or r.error is not distinct from 'StoppedBeforeStartError',
           case when r.state = 'failed' or r.state = 'interrupted' and r.failed > 0 then 'failed'
                else 'was ' || r.state end,
           -- An earlier refusal of an approved run may only have deferred it.
           (select least(min((step ->> 'at')::timestamptz), r.ended_at)
            from jsonb_array_elements(r.details -> 'timeline') step
            where step ->> 'kind' in ('run.failed', 'run.interrupted', 'delivery.failed')
               or step ->> 'kind' = 'plan.refused' and r.details -> 'approval' = 'null'),
           r.committed_position, r.ended_position
    from (select *, true as is_stored from ledger.run
          union all
          select *, false from jsonb_populate_recordset(null::ledger.run, p_recent)) r
    -- An argument can have another collation than the indexes.
    where (r.binding_id, r.source) = (p_binding_id, p_source collate "default")
      and (not r.is_stored or r.run_id not in (
          select recent.run_id from jsonb_to_recordset(p_recent) recent (binding_id bigint, run_id text)
          where recent.binding_id = p_binding_id))
$$;

-- The title of a request names the device of many ports, and an object that was deleted by hand, and it cuts long names
-- in the middle. The names are stored with the run, so the projections are computed again.
truncate ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write, ledger.ownership,
    ledger.projection_cursor;
