-- A write to a relationship has the node IDs of its old peers (ADR 0092). They are in the stored plans, so the
-- projections are computed again.
truncate ledger.run, ledger.operation, ledger.node, ledger.node_name, ledger.field_write, ledger.ownership,
    ledger.projection_cursor;

alter table ledger.field_write add column old_peer_ids text[];
create index field_write_by_old_peer_id on ledger.field_write using gin (old_peer_ids) where old_peer_ids is not null;
