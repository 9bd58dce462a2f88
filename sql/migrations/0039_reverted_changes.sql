-- A change that a revert has undone waits for a person, so every plan looks up the reverts of its source.
create index run_reverting on ledger.run (source, url) where reverts is not null;

-- The writer no longer pauses a schedule when it admits a revert. Only submit_command() still needs this, for a stop.
alter function ledger.pause_source security invoker;
revoke execute on function ledger.pause_source from ledger_writer;
