-- migrate:up
--
-- Events that change ownership outside a run.
--
--   policy.changed         the writer's settings for the destination, appended under its lease
--   ownership.transferred  an operator released a source's claims or gave them to another source

set local role ledger_owner;

insert into ledger.event_kind (kind, by_writer, by_control) values
    ('policy.changed', true, false),
    ('ownership.transferred', false, true);
