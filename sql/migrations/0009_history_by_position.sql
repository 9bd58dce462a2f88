-- `history` reads the writes of a period in the order of the log (ADR 0054).
create index field_write_by_position on ledger.field_write (binding_id, position, branch_position);
create index operation_unknown on ledger.operation (binding_id, position) where outcome = 'unknown';
create index operation_repeated on ledger.operation (binding_id, position) where is_repeat;
