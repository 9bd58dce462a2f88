-- The writer checks each write whose outcome is unknown, and records what it sees (ADR 0046).

insert into ledger.event_kind (kind, by_writer, by_control) values ('write.observed', true, false);

create unique index event_one_observation on ledger.event (binding_id, run_id, operation_id, attempt)
    where kind = 'write.observed';

-- The unknown outcomes that the next writer has to check. Version 0.3.0 made no checks: of its outcomes, this leaves
-- out those that a retry has applied, and those of a branch that has ended.
create view ledger.unchecked_write as
select b.id as binding_id, e.position, e.run_id, e.operation_id, e.ordinal, e.attempt, e.recorded_at, e.body
from ledger.binding b
cross join lateral (
    -- Checks follow the order of the log, so the last one says where to start.
    select * from ledger.event
    where binding_id = b.id and kind = 'operation.unknown' and position > coalesce((
        select (body::json ->> 'outcome_position')::bigint from ledger.event
        where binding_id = b.id and kind = 'write.observed' order by position desc limit 1), 0)
    offset 0
) e
where e.position > (select start_position from ledger.present_life where binding_id = e.binding_id)
  and not exists (
      select from ledger.event
      where (binding_id, run_id, operation_id) = (b.id, e.run_id, e.operation_id) and kind = 'operation.applied');

alter table ledger.operation add column effect text, add column observed_position bigint,
    add column is_repeat boolean not null default false;

create index run_by_early_end on ledger.run (ended_at) where state in ('interrupted', 'failed');
