-- Refuse new commits, approvals and resumes during a freeze.

drop function ledger.submit_commit;

-- Add a commit to the inbox and append its plan.committed event. p_body is the commit in canonical JSON.
create function ledger.insert_commit(p_binding_id bigint, p_command_id uuid, p_event_id uuid, p_body text)
returns ledger.receipt
language plpgsql as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_run_id text := p_body::jsonb ->> 'run_id';
    v_first ledger.inbox;
    v_position bigint;
begin
    select * into v_first from ledger.inbox where binding_id = p_binding_id and run_id = v_run_id and kind = 'commit';
    if found then
        perform ledger.check_repeated_commit(v_first, p_body::jsonb);
        return (v_first.command_id, v_first.inbox_id, false, v_first.position);
    end if;
    v_position := ledger.insert_event(
        v_binding, null, p_event_id, 'plan.committed', v_run_id, '{"commit":' || p_body || '}');
    return ledger.insert_command(p_binding_id, p_command_id, 'commit', v_run_id, p_body, v_position);
end
$$;

-- Accept a commit, unless it is new and the binding is frozen. A sender on Kafka waits for no answer, so its commit is
-- recorded even then, and its run ends at once with p_refusal as the body of plan.refused. Other callers pass null.
create function ledger.submit_commit(
    p_binding_id bigint, p_command_id uuid, p_event_id uuid, p_body text, p_refusal text default null)
returns ledger.receipt
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_receipt ledger.receipt := ledger.insert_commit(p_binding_id, p_command_id, p_event_id, p_body);
begin
    if not v_receipt.first then
        return v_receipt;
    elsif p_refusal is null then
        perform ledger.check_not_frozen(p_binding_id, p_stays_on_branch => true);
    elsif exists (select from ledger.standing_freeze where binding_id = p_binding_id and stops_all_writes) then
        perform ledger.insert_event(
            ledger.lock_binding(p_binding_id), null, gen_random_uuid(), 'plan.refused', p_body::jsonb ->> 'run_id',
            p_refusal);
        perform ledger.set_command_state(p_binding_id, v_receipt.inbox_id, 'refused');
    end if;
    return v_receipt;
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
        -- This also refuses an approval, which queues its run with a resume.
        perform ledger.check_not_frozen(p_binding_id, p_stays_on_branch => true);
        -- A stop that came too late for the run's last attempt must not stop this one.
        update ledger.inbox set state = 'done', closed_at = clock_timestamp()
        where binding_id = p_binding_id and run_id = p_run_id and kind = 'stop' and state = 'open';
    end if;
    return ledger.insert_command(p_binding_id, p_command_id, p_kind, p_run_id, p_body, v_binding.head_position);
end
$$;

-- The rest of a request is no new commit, so a rejection of some changes works during a freeze.
create or replace function ledger.narrow_request(p_binding_id bigint, p_run_id text, p_commit text, p_request text) returns void
language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_binding ledger.binding := ledger.lock_binding(p_binding_id);
    v_remainder text := p_commit::jsonb ->> 'run_id';
    v_receipt ledger.receipt;
begin
    perform ledger.set_command_state(p_binding_id, inbox_id, 'done') from ledger.inbox
    where binding_id = p_binding_id and run_id = p_run_id and kind = 'narrow' and state = 'open';
    if exists (select from ledger.event where binding_id = p_binding_id and run_id = p_run_id and kind = 'plan.narrowed')
    then
        return;
    end if;
    perform ledger.insert_event(v_binding, null, gen_random_uuid(), 'plan.narrowed', p_run_id,
                                ledger.encode_json(jsonb_build_object('remainder', v_remainder)));
    if v_remainder is not null then
        v_receipt := ledger.insert_commit(p_binding_id, gen_random_uuid(), gen_random_uuid(), p_commit);
        perform ledger.insert_event(
            ledger.lock_binding(p_binding_id), null, gen_random_uuid(), 'approval.requested', v_remainder, p_request);
        perform ledger.set_command_state(p_binding_id, v_receipt.inbox_id, 'done');
    end if;
end
$$;
