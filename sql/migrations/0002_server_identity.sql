insert into ledger.event_kind (kind, by_writer, by_control) values ('server.identified', true, false);

-- Every plan for a default branch checks whether one of these nodes is back.
create index node_deleted on ledger.node (binding_id) where deleted_position is not null;
