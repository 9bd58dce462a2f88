-- The title of a request names the device of many ports, and an object that was deleted by hand, and it cuts long names
-- in the middle. The names are stored with the run, so the projections are computed again.
truncate ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write, ledger.ownership,
    ledger.projection_cursor;
