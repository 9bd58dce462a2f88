"""Reports on what the ledger has recorded: history, drift, status and evidence for an audit."""
