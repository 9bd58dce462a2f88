-- Ownership records the baselines that differ from the claims (ADR 0048). They follow from the whole log, so the
-- projections are computed again.
truncate ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write, ledger.ownership,
    ledger.projection_cursor;

alter table ledger.ownership add column baseline_overrides json not null default '{}';
