-- The history says what the writer has checked, and who made an overwritten edit (ADR 0054). Whether an earlier write
-- was checked follows from the log, so the projections are computed again.
truncate ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write, ledger.ownership,
    ledger.projection_cursor;

alter table ledger.field_write
    add column is_old_checked boolean not null default false,
    add column edit_author jsonb,
    add column found_name text;
