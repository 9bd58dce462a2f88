insert into ledger.event_kind (kind, by_writer, by_control) values ('loss.accepted', false, false);
