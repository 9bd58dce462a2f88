-- An object whose rows are missing, as while its delete waits, has no unconfirmed values (ADR 0101). That follows from
-- the log, so the projections are computed again.
truncate ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write, ledger.ownership,
    ledger.projection_cursor;
