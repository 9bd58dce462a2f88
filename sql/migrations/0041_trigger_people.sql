-- A schedule keeps the people who have triggered it, so that the runs of the pass can name them.
alter table ledger.schedule
    add column trigger_people jsonb not null default '[]',
    add column pass_people jsonb not null default '[]';

-- Append the principals that are new, up to 100. A person who has signed in twice is listed once.
create function ledger.merge_people(p_people jsonb, p_more jsonb) returns jsonb
language sql immutable
return (
    select coalesce(jsonb_agg(person order by number), '[]')
    from (
        select * from (
            select distinct on (person - 'via') person, number
            from jsonb_array_elements(p_people || p_more) with ordinality as listed (person, number)
            order by person - 'via', number
        ) first_mention
        order by number limit 100
    ) kept);

create or replace function ledger.claim_pass(p_name text, p_holder text, p_ttl double precision, p_next_pass timestamptz)
returns boolean
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
begin
    perform ledger.correct_schedule_times(p_name, p_next_pass);
    update ledger.schedule set polled_at = clock_timestamp()
    where name = p_name and (polled_at is null or polled_at <= clock_timestamp() - interval '20 seconds');
    update ledger.schedule s
    set holder = p_holder, lease_expires_at = ledger.seconds_from_now(p_ttl), triggered = false, next_pass = p_next_pass,
        pass_reasons = ledger.merge_reasons(s.pass_reasons, s.trigger_reasons), trigger_reasons = '{}',
        pass_people = ledger.merge_people(s.pass_people, s.trigger_people), trigger_people = '[]'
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

drop function ledger.clear_pass_reasons;
create function ledger.clear_pass_triggers(p_name text) returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
begin
    update ledger.schedule set pass_reasons = '{}', pass_people = '[]' where name = p_name;
end
$$;

create or replace function ledger.control_schedule(p_name text, p_action text, p_principal text, p_reason text) returns void
language plpgsql strict security definer set search_path = pg_catalog, pg_temp as $$
declare
    v_was_paused boolean;
begin
    case p_action
    when 'trigger', 'retry' then
        update ledger.schedule
        set triggered = true, trigger_reasons = ledger.merge_reasons(trigger_reasons, array[p_reason]),
            trigger_people = ledger.merge_people(
                trigger_people, jsonb_build_array(ledger.extract_principal(p_principal))),
            retry_requested_at = case p_action when 'retry' then clock_timestamp() else retry_requested_at end
        where name = p_name;
    when 'follow_up' then
        update ledger.schedule set triggered = true where name = p_name;
    when 'pause' then
        perform ledger.set_pause(p_name, true, p_principal, p_reason);
    when 'unpause' then
        v_was_paused := exists (select from ledger.schedule where name = p_name and paused_by is not null);
        perform ledger.set_pause(p_name, false, p_principal, p_reason);
        update ledger.schedule set triggered = triggered or v_was_paused, retry_requested_at = clock_timestamp()
        where name = p_name;
    when 'forget' then
        perform ledger.forget_sync(p_name);
        perform ledger.end_unlisted_failures();
    else
        raise exception 'a schedule has no action %', p_action using errcode = 'LG021';
    end case;
end
$$;
