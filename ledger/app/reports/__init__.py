"""Reports on what the ledger has recorded: history, conflicts, drift, status and evidence for an audit."""
