-- The events that have an earlier time than the event before them. Between two such steps, times are in order, so a
-- period can be found by a binary search.
create table ledger.clock_step (
    binding_id bigint not null,
    position bigint not null,
    primary key (binding_id, position)
);
select ledger.protect_table('ledger.clock_step');

-- Record the steps among the events that follow a position.
create function ledger.record_clock_steps(p_binding_id bigint, p_after bigint) returns void
language plpgsql as $$
begin
    insert into ledger.clock_step (binding_id, position)
    select p_binding_id, position
    from (select position, recorded_at < lag(recorded_at) over (order by position) as is_step
          from ledger.event where binding_id = p_binding_id and position >= p_after) e
    where is_step;
end
$$;

select ledger.record_clock_steps(id, 0) from ledger.binding;

-- Add events to the chain of a locked binding, and return the new head. Nothing else inserts an event.
create or replace function ledger.insert_events(
    p_binding ledger.binding, p_epoch bigint, p_events ledger.new_event[],
    out last_position bigint, out last_hash bytea)
language plpgsql as $$
declare
    v_new ledger.new_event;
    v_event ledger.event;
begin
    last_position := p_binding.head_position;
    last_hash := p_binding.head_hash;
    foreach v_new in array p_events loop
        perform ledger.check_body_size(v_new.body);
        v_event := row(
            p_binding.id, last_position + 1, v_new.event_id, v_new.kind, v_new.schema_version, v_new.run_id,
            v_new.operation_id, v_new.ordinal, v_new.attempt, p_epoch, clock_timestamp(), v_new.body, last_hash, null);
        v_event.hash := ledger.hash_event(p_binding.url, p_binding.branch, v_event);
        insert into ledger.event select v_event.*;
        last_position := v_event.position;
        last_hash := v_event.hash;
    end loop;
    perform ledger.record_clock_steps(p_binding.id, p_binding.head_position);
    update ledger.binding set head_position = last_position, head_hash = last_hash where id = p_binding.id;
end
$$;
