-- Ownership records which values no source states any more (ADR 0081). Since when follows from the whole log, so the
-- projections are computed again.
truncate ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write, ledger.ownership,
    ledger.projection_cursor;

alter table ledger.ownership add column unconfirmed json not null default '{}';
create index ownership_unconfirmed on ledger.ownership (binding_id)
    where to_position is null and unconfirmed::text <> '{}';
